//! Questions that are not ours: asked of the host's resolvers, or of those that the container brings along,
//! byte for byte but for the number and a cookie.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use mesh::names::DNS_PORT;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout, timeout_at},
};

/// One resolver may take this long until the next is asked.
const EACH: Duration = Duration::from_millis(900);
/// The same for one that is silent. It keeps its turn: the next one may not know the site's names.
const SILENT: Duration = Duration::from_millis(50);
/// It is after so many questions in a row that it has not answered in time.
const MISSES: u8 = 3;
/// Silent ones that are remembered; containers bring resolvers of their own.
const MAX_SILENT: usize = 64;
/// All of them together: shorter than the asker's own patience.
const ALL: Duration = Duration::from_secs(4);
/// A datagram is sent again after so long. The asker would not do that: glibc takes our failure for
/// one kind of address as final once it has the answer for the other.
const AGAIN: Duration = Duration::from_millis(1_200);
/// Response codes that say something of the resolver, not of the name: SERVFAIL, NOTIMP, REFUSED.
const FAILURES: [u8; 3] = [2, 4, 5];
/// The header's first two bytes.
const NUMBER: usize = 2;
/// In the header's third byte: it is an answer.
const IS_ANSWER: u8 = 0x80;
const HEADER: usize = 12;
const LONGEST_DATAGRAM: usize = 4096;

/// Asks resolvers, and remembers which of them are silent.
#[derive(Debug, Clone, Default)]
pub struct Forwarder {
    /// Questions that each has not answered in time since its last answer.
    misses: Arc<Mutex<BTreeMap<SocketAddr, u8>>>,
    /// Held while late answers to one question are waited for.
    late: Arc<tokio::sync::Mutex<()>>,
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
        let resolvers = resolvers.into_iter().map(|resolver| SocketAddr::from((resolver, DNS_PORT)));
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
        let one = |address| self.clone().ask_one(address, question.to_vec(), by_tcp);
        let (mut asking, mut failure, until) = (FuturesUnordered::new(), None, Instant::now() + ALL);
        while Instant::now() < until {
            let next = resolvers.next();
            asking.extend(next.map(one));
            let patience = if next.is_some_and(|next| self.is_silent(next)) { SILENT } else { EACH };
            match timeout_at(until.min(Instant::now() + patience), asking.next()).await {
                Ok(None) => break,
                Ok(Some(Some(answer))) if FAILURES.contains(&(answer[3] & 0x0f)) => failure = Some(answer),
                Ok(Some(Some(answer))) => {
                    // One that is only farther away than the next must be able to get its time back.
                    if !asking.is_empty()
                        && let Ok(alone) = self.late.clone().try_lock_owned()
                    {
                        tokio::spawn(async move { drop((timeout(EACH, asking.count()).await, alone)) });
                    }
                    return Some(answer);
                }
                Ok(Some(None)) => {}
                Err(_) => next.into_iter().for_each(|next| self.has_missed(next)),
            }
        }
        failure
    }

    async fn ask_one(self, address: SocketAddr, question: Vec<u8>, by_tcp: bool) -> Option<Vec<u8>> {
        let answer =
            if by_tcp { by_stream(address, &question).await } else { by_datagram(address, &question).await };
        let answer = answer.inspect_err(|error| tracing::debug!(%address, %error, "no answer")).ok()?;
        self.misses().remove(&address);
        Some(answer)
    }

    fn is_silent(&self, resolver: SocketAddr) -> bool {
        self.misses().get(&resolver).is_some_and(|misses| *misses >= MISSES)
    }

    fn has_missed(&self, resolver: SocketAddr) {
        let mut misses = self.misses();
        if misses.len() < MAX_SILENT || misses.contains_key(&resolver) {
            let count = misses.entry(resolver).or_default();
            *count = count.saturating_add(1);
        }
    }

    fn misses(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, u8>> {
        self.misses.lock().unwrap_or_else(PoisonError::into_inner)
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
    let mut bytes = vec![0; LONGEST_DATAGRAM];
    loop {
        socket.send(question).await?;
        let again = Instant::now() + AGAIN;
        while let Ok(received) = timeout_at(again, socket.recv(&mut bytes)).await {
            let answer = &bytes[..received?];
            if is_answer(answer, question) {
                return Ok(answer.to_vec());
            }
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
    async fn a_question_that_was_lost_is_sent_again() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut bytes = [0; HEADER];
            socket.recv_from(&mut bytes).await.unwrap();
            let (_, asker) = socket.recv_from(&mut bytes).await.unwrap();
            bytes[2] = IS_ANSWER;
            socket.send_to(&bytes, asker).await.unwrap();
        });
        assert!(Forwarder::default().ask_in_turn([address].into_iter(), &[0; HEADER], false).await.is_some());
    }

    #[tokio::test]
    async fn a_resolver_that_was_silent_is_waited_for_less_until_it_answers() {
        let forwarder = Forwarder::default();
        let code_after = async |first| {
            let both = [first, resolver(0, Duration::ZERO).await];
            forwarder.ask_in_turn(both.into_iter(), &[0; HEADER], false).await.unwrap()[3]
        };
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let dead = socket.local_addr().unwrap();
        for _ in 0..MISSES {
            assert!(!forwarder.is_silent(dead));
            assert_eq!(code_after(dead).await, 0);
        }
        assert!(forwarder.is_silent(dead));

        drop(forwarder.late.lock().await);
        let far = resolver(3, EACH * 3 / 4).await;
        (0..MISSES).for_each(|_| forwarder.has_missed(far));
        assert_eq!(code_after(far).await, 0);
        drop(forwarder.late.lock().await);
        assert!(!forwarder.is_silent(far));
    }
}
