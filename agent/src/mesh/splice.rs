//! Bulk between two TCP connections without copying it through this process: socket to pipe to socket, in the kernel.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::{io::Interest, net::TcpStream};

/// Fewer turns than the default of 64 KiB; an unprivileged process may not always have it.
const PIPE: usize = 512 * 1024;

/// How a direction has ended.
#[derive(Debug)]
pub enum Forwarded {
    /// With its sender's end.
    All,
    /// Its receiver takes nothing more.
    Refused,
}

/// Moves everything until the end of `from`, then closes the sending half of `to`.
///
/// # Errors
/// `from` broke.
pub async fn forward(from: &TcpStream, to: &TcpStream, on_data: impl Fn()) -> io::Result<Forwarded> {
    let (outlet, inlet) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    // A smaller pipe only takes more turns.
    let size = fcntl_setpipe_size(&inlet, PIPE).unwrap_or(64 * 1024);
    loop {
        let mut held = fill(from, &inlet, size).await?;
        if held == 0 {
            break;
        }
        on_data();
        while held > 0 {
            let Ok(taken) = empty(&outlet, to, held).await else { return Ok(Forwarded::Refused) };
            held -= taken;
        }
    }
    rustix::net::shutdown(to, rustix::net::Shutdown::Write).or_else(already_gone)?;
    Ok(Forwarded::All)
}

async fn fill(from: &TcpStream, inlet: &OwnedFd, size: usize) -> io::Result<usize> {
    let filled = || match moved(from, inlet, size) {
        Ok(0) => copied(from, inlet),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => copied(from, inlet),
        other => other,
    };
    from.async_io(Interest::READABLE, filled).await
}

/// `splice` stops for good at a byte of urgent data, as if nothing more had come. A read steps over
/// it. The pipe is empty, so it takes all that was read.
fn copied(from: &TcpStream, inlet: &OwnedFd) -> io::Result<usize> {
    let mut bytes = [0_u8; 512];
    let length = rustix::io::read(from, &mut bytes)?;
    Ok(rustix::io::write(inlet, &bytes[..length])?)
}

async fn empty(outlet: &OwnedFd, to: &TcpStream, held: usize) -> io::Result<usize> {
    to.async_io(Interest::WRITABLE, || moved(outlet, to, held)).await
}

fn moved(from: impl AsFd, to: impl AsFd, most: usize) -> io::Result<usize> {
    let flags = SpliceFlags::NONBLOCK | SpliceFlags::MOVE;
    Ok(splice(from, None, to, None, most, flags)?)
}

fn already_gone(error: rustix::io::Errno) -> io::Result<()> {
    if error == rustix::io::Errno::NOTCONN { Ok(()) } else { Err(error.into()) }
}
