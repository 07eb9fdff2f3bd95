//! Connections for images between two agents. They come in where nodes reach each other, under a
//! protocol of their own, and are handed on to the agent: it can ask the engine, this process
//! cannot.

use std::path::Path;

use anyhow::{Context, Result};
use model::node::session::ImageSource;
use rpc::tls::{CertReloader, NodeTls};
use tokio::{
    io::copy_bidirectional,
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::TlsStream;

use super::{conn, dialler::CONNECT};
use crate::identity::{FILE, load};

/// The name of the protocol in the TLS handshake.
pub const ALPN: &[u8] = b"images/1";

/// Connects an agent with that of a node that has an image. `directory`: the agent's.
///
/// # Errors
/// The node cannot be reached.
pub async fn dial(directory: &Path, source: &ImageSource) -> Result<TlsStream<TcpStream>> {
    let identity = load(&directory.join(FILE))?;
    let credentials = CertReloader::new(identity.credentials()?);
    let tls = NodeTls::new(&identity.authority, identity.cluster, credentials, &[ALPN])?;
    let connected = timeout(CONNECT, TcpStream::connect(&source.address)).await;
    let socket = connected.context("it does not answer")??;
    conn::tune(&socket)?;
    Ok(tls.dial(socket, source.node).await?)
}

/// Whether the other end wants an image.
pub fn is_wanted(stream: &TlsStream<TcpStream>) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(ALPN)
}

/// Carries a connection to the agent, until one of both ends it.
pub async fn hand_on(mut stream: TlsStream<TcpStream>, socket: &Path) {
    match UnixStream::connect(socket).await {
        // Both ends see what is missing.
        Ok(mut agent) => drop(copy_bidirectional(&mut stream, &mut agent).await),
        Err(error) => tracing::info!(%error, "the agent gives no images at the moment"),
    }
}
