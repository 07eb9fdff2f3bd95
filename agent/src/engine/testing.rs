//! An engine that answers from a script, for what a real one does only by accident.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
};

use serde_json::{Value, json};

use super::Engine;

/// `script` gets a call, such as `GET /volumes/data`, and returns the status and the body. A login
/// for a registry follows the call, after a space.
pub fn scripted(script: impl Fn(&str) -> (u16, Value) + Send + 'static) -> Engine {
    scripted_as("1.41", script)
}

/// The same with this version of the API.
pub fn scripted_as(api: &'static str, script: impl Fn(&str) -> (u16, Value) + Send + 'static) -> Engine {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let engine = Engine::new(&format!("http://{}", listener.local_addr().expect("bound")));
    let answer = move |mut stream: &TcpStream| -> io::Result<u64> {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        let mut call = lines.next().unwrap_or_default().replace(" HTTP/1.1", "");
        for header in lines.take_while(|line| !line.is_empty()) {
            call.push_str(header.strip_prefix("x-registry-auth:").unwrap_or_default());
        }
        let (status, body) = match call.as_str() {
            "GET /version" => (200, json!({ "ApiVersion": api })),
            call => script(call),
        };
        let body = body.to_string();
        let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        // What is left unread would reset the connection.
        io::copy(&mut stream, &mut io::sink())
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream))));
    engine
}

/// Drops `work` while the engine is busy with its first call that begins with `slow`. The engine
/// answers that call afterwards.
pub async fn give_up_during<T>(
    slow: &'static str,
    script: impl Fn(&str) -> (u16, Value) + Send + 'static,
    work: impl AsyncFnOnce(Engine) -> T,
) {
    let (asked, mut is_asked) = tokio::sync::mpsc::unbounded_channel();
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let engine = scripted(move |call| {
        if call.starts_with(slow) {
            let _ = asked.send(());
            let _ = held.recv();
        }
        script(call)
    });
    tokio::select! {
        _ = work(engine) => panic!("it has ended before {slow}"),
        _ = is_asked.recv() => {}
    }
    drop(hold);
}

/// What an engine says of a volume of its own.
pub fn volume(name: &str, directory: &str) -> Value {
    json!({
        "Name": name, "Driver": "local", "Mountpoint": directory,
        "Labels": {}, "Options": {}, "Scope": "local",
    })
}
