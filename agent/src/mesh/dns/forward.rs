//! Questions that are not ours: asked of the host's resolvers, or of those that the container brings along,
//! byte for byte but for the number.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout_at},
};

use super::PORT;

/// One resolver may take this long until the next is asked.
const EACH: Duration = Duration::from_millis(900);
/// The same for one that has not answered anything since it last took longer. It keeps its turn:
/// the next one may not know the site's names.
const SILENT: Duration = Duration::from_millis(50);
/// Silent ones that are remembered; containers bring resolvers of their own.
const MAX_SILENT: usize = 64;
/// All of them together: shorter than the asker's own patience.
const ALL: Duration = Duration::from_secs(4);
/// Response codes that say something of the resolver, not of the name: SERVFAIL, NOTIMP, REFUSED.
const FAILURES: [u8; 3] = [2, 4, 5];
/// The header's first two bytes.
const NUMBER: usize = 2;
/// In the header's third byte: it is an answer.
const IS_ANSWER: u8 = 0x80;
const HEADER: usize = 12;
const LONGEST_DATAGRAM: usize = 4096;

/// Asks resolvers, and remembers which of them are silent.
#[derive(Debug, Default)]
pub struct Forwarder {
    silent: Mutex<BTreeSet<SocketAddr>>,
}

impl Forwarder {
    /// The resolvers' answer to a question, given the same way as it was asked; `None` when nobody
    /// answered in time.
    pub async fn ask(
        &self,
        resolvers: Vec<IpAddr>,
        question: &[u8],
        by_tcp: bool,
        number: u16,
    ) -> Option<Vec<u8>> {
        let mut asked = question.to_vec();
        asked.get_mut(..NUMBER)?.copy_from_slice(&number.to_be_bytes());
        let resolvers = resolvers.into_iter().map(|resolver| SocketAddr::from((resolver, PORT)));
        let mut answer = self.ask_in_turn(resolvers, &asked, by_tcp).await?;
        answer[..NUMBER].copy_from_slice(&question[..NUMBER]);
        Some(answer)
    }

    /// The next one is asked when one is slow or fails; the answer of a slow one still counts.
    async fn ask_in_turn(
        &self,
        mut resolvers: impl Iterator<Item = SocketAddr>,
        question: &[u8],
        by_tcp: bool,
    ) -> Option<Vec<u8>> {
        let one = |address| async move {
            let answer = if by_tcp {
                by_stream(address, question).await
            } else {
                by_datagram(address, question).await
            };
            let answer = answer.inspect_err(|error| tracing::debug!(%address, %error, "no answer")).ok()?;
            self.silent().remove(&address);
            Some(answer)
        };
        let (mut asking, mut failure, until) = (FuturesUnordered::new(), None, Instant::now() + ALL);
        while Instant::now() < until {
            let next = resolvers.next();
            asking.extend(next.map(one));
            let patience = if next.is_some_and(|next| self.silent().contains(&next)) { SILENT } else { EACH };
            match timeout_at(until.min(Instant::now() + patience), asking.next()).await {
                Ok(None) => break,
                Ok(Some(Some(answer))) if FAILURES.contains(&(answer[3] & 0x0f)) => failure = Some(answer),
                Ok(Some(Some(answer))) => return Some(answer),
                Ok(Some(None)) => {}
                Err(_) => {
                    let mut silent = self.silent();
                    let has_room = silent.len() < MAX_SILENT;
                    silent.extend(next.filter(|_| has_room && patience == EACH));
                }
            }
        }
        failure
    }

    fn silent(&self) -> MutexGuard<'_, BTreeSet<SocketAddr>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn by_datagram(resolver: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // A port of its own for each question, and connected: nobody else's datagram gets in.
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(question).await?;
    let mut bytes = vec![0; LONGEST_DATAGRAM];
    loop {
        let length = socket.recv(&mut bytes).await?;
        if is_answer(&bytes[..length], question) {
            bytes.truncate(length);
            return Ok(bytes);
        }
    }
}

async fn by_stream(resolver: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(resolver).await?;
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let length = stream.read_u16().await?;
    let mut bytes = vec![0; usize::from(length)];
    stream.read_exact(&mut bytes).await?;
    if is_answer(&bytes, question) { Ok(bytes) } else { Err(io::ErrorKind::InvalidData.into()) }
}

fn is_answer(answer: &[u8], question: &[u8]) -> bool {
    answer.len() >= HEADER && answer[..NUMBER] == question[..NUMBER] && answer[2] & IS_ANSWER != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resolver that answers once, with this code, after so long.
    async fn resolver(code: u8, after: Duration) -> SocketAddr {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut bytes = [0; HEADER];
            let (_, asker) = socket.recv_from(&mut bytes).await.unwrap();
            (bytes[2], bytes[3]) = (IS_ANSWER, code);
            tokio::time::sleep(after).await;
            socket.send_to(&bytes, asker).await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn a_slow_answer_counts_and_a_failure_only_when_nobody_does_better() {
        let now = Duration::ZERO;
        let cases = [
            (vec![resolver(0, EACH * 5 / 4).await], 0),
            (vec![resolver(2, now).await, resolver(3, now).await], 3),
            (vec![resolver(5, now).await], 5),
        ];
        for (resolvers, code) in cases {
            let answer = Forwarder::default().ask_in_turn(resolvers.into_iter(), &[0; HEADER], false).await;
            assert_eq!(answer.map(|answer| answer[3]), Some(code));
        }
    }

    #[tokio::test]
    async fn a_resolver_that_was_silent_is_waited_for_less_until_it_answers() {
        let (forwarder, question) = (Forwarder::default(), [0; HEADER]);
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let first = socket.local_addr().unwrap();
        let both = [first, resolver(0, Duration::ZERO).await];
        assert!(forwarder.ask_in_turn(both.into_iter(), &question, false).await.is_some());
        assert!(forwarder.silent().contains(&first));

        let slow = resolver(3, EACH * 9 / 10).await;
        forwarder.silent().insert(slow);
        let both = [slow, resolver(0, Duration::ZERO).await];
        assert_eq!(forwarder.ask_in_turn(both.into_iter(), &question, false).await.unwrap()[3], 0);

        let back = resolver(0, Duration::ZERO).await;
        forwarder.silent().insert(back);
        assert!(forwarder.ask_in_turn([back].into_iter(), &question, false).await.is_some());
        assert!(!forwarder.silent().contains(&back));
    }
}
