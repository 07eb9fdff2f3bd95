//! Whether a manager that joins is reached where it says: it listens there while it joins, and the
//! leader asks back before it is admitted. One that nobody reaches would be a member that never
//! votes.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

/// A host that is there answers within this time, on any line that Raft works over.
const PATIENCE: Duration = Duration::from_secs(3);
/// Longer than any fingerprint.
const MAX_WORDS: u64 = 128;

/// Tells whoever connects this fingerprint, for as long as it is polled.
pub async fn answer(listener: TcpListener, fingerprint: String) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else { continue };
        let fingerprint = fingerprint.clone();
        tokio::spawn(async move {
            let told = async {
                stream.write_all(fingerprint.as_bytes()).await?;
                stream.shutdown().await?;
                // Whoever closes first keeps the port busy, and the manager is about to need it.
                stream.take(MAX_WORDS).read_to_end(&mut Vec::new()).await
            };
            // Strangers may hang up as they like.
            drop(timeout(PATIENCE, told).await);
        });
    }
}

/// Asks at an address for a fingerprint.
///
/// # Errors
/// What happened there, in words.
pub async fn ask(address: &str, fingerprint: &str) -> Result<(), String> {
    let silent = |_| format!("no answer within {} s", PATIENCE.as_secs());
    let stream = timeout(PATIENCE, TcpStream::connect(address)).await.map_err(silent)?;
    let stream = stream.map_err(|error| error.to_string())?;
    let mut words = String::new();
    let read = timeout(PATIENCE, stream.take(MAX_WORDS).read_to_string(&mut words)).await;
    match read {
        Ok(Ok(_)) if words == fingerprint => Ok(()),
        _ => Err("something else answers there".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_one_that_joins_is_taken_for_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let joiner = tokio::spawn(answer(listener, "1f2e-aaaa".into()));
        assert_eq!(ask(&address, "1f2e-aaaa").await, Ok(()));
        assert_eq!(ask(&address, "1f2e-bbbb").await, Err("something else answers there".into()));
        joiner.abort();
        joiner.await.expect_err("it was ended");
        let refused = ask(&address, "1f2e-aaaa").await.expect_err("nobody is there");
        assert!(refused.contains("refused"), "{refused}");
        let unknown = ask("no-such-host.invalid:1", "1f2e-aaaa").await;
        assert!(unknown.is_err());
    }
}
