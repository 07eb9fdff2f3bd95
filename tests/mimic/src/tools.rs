//! What tests do inside a container that has no shell: datagrams, files and Unix sockets.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(2);

/// Answers each datagram at a port with the host name, a space and the datagram.
pub fn echo(port: u16, hostname: String) -> io::Result<()> {
    let socket = UdpSocket::bind(("0.0.0.0", port))?;
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            drop(socket.send_to(&[hostname.as_bytes(), b" ", &buffer[..length]].concat(), client));
        }
    });
    Ok(())
}

/// Sends so many bytes to an [`echo`], and returns its host name if they come back from that address.
pub fn ask(address: &str, size: &str) -> io::Result<String> {
    let sent = Vec::from_iter(
        (0..size.parse().map_err(io::Error::other)?).map(|index: usize| b'a' + (index % 26) as u8),
    );
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.send(&sent)?;
    let mut buffer = vec![0; 1 << 16];
    let length = socket.recv(&mut buffer)?;
    let name = buffer[..length]
        .strip_suffix(&sent[..])
        .ok_or_else(|| io::Error::other("another datagram came back"))?;
    Ok(String::from_utf8_lossy(name).trim().to_owned())
}

/// Adds a line to a file.
pub fn append(path: &str, line: &str) -> io::Result<String> {
    writeln!(File::options().create(true).append(true).open(path)?, "{line}").map(|()| String::new())
}

/// The text of a file, or the names in a directory.
pub fn show(path: &str) -> io::Result<String> {
    let Ok(entries) = fs::read_dir(path) else { return fs::read_to_string(path) };
    let mut names =
        Vec::from_iter(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()));
    names.sort();
    Ok(names.join(" "))
}

/// The whole answer to an HTTP request at a Unix socket.
pub fn get(socket: &str, path: &str) -> io::Result<String> {
    let (mut stream, mut answer) = (UnixStream::connect(socket)?, String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nhost: docker\r\nconnection: close\r\n\r\n")?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

/// Prints what a tool has found.
pub fn print(found: io::Result<String>) -> ExitCode {
    match found {
        Ok(text) => println!("{text}"),
        Err(error) => {
            eprintln!("mimic: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
