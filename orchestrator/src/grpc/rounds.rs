//! Answers that many ask for at once, as open dashboards do after each event: what one of them had made is for all who asked before it
//! was begun, and for a moment also for others while nothing has changed. Nobody misses a change that one would see alone.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::body::Bytes;
use tokio::{sync, time::Instant};

/// Questions whose last answer is kept: more than there are sets of rights, usually.
const MAX_QUESTIONS: usize = 64;

/// What no entry of the log tells of, such as a manager that falls silent, is seen so much later.
const SAME_FOR: Duration = Duration::from_secs(2);

type Last = Arc<sync::Mutex<Option<Made>>>;

#[derive(Debug)]
struct Made {
    begun: Instant,
    /// The index of the log that was applied by then.
    index: u64,
    answer: Bytes,
}

/// The last answer to each question.
#[derive(Debug, Clone, Default)]
pub struct Rounds(Arc<Mutex<HashMap<String, Last>>>);

impl Rounds {
    /// What `make` answers to `question`, or has answered to somebody else since this was asked or `index` was applied here.
    ///
    /// # Errors
    /// As `make` says; others try for themselves.
    pub async fn answer<E>(
        &self,
        (question, index): (String, u64),
        make: impl Future<Output = Result<Bytes, E>>,
    ) -> Result<Bytes, E> {
        let asked = Instant::now();
        let last = self.last(question);
        let mut last = last.lock().await;
        let is_new =
            |last: &&Made| last.begun > asked || (last.index == index && last.begun.elapsed() < SAME_FOR);
        if let Some(last) = last.as_ref().filter(is_new) {
            return Ok(last.answer.clone());
        }
        let begun = Instant::now();
        let answer = make.await?;
        *last = Some(Made { begun, index, answer: answer.clone() });
        Ok(answer)
    }

    fn last(&self, question: String) -> Last {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MAX_QUESTIONS && !all.contains_key(&question) {
            all.clear();
        }
        all.entry(question).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::atomic::{AtomicU32, Ordering},
    };

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn whoever_asks_meanwhile_shares_the_next_answer() {
        let (rounds, made) = (Rounds::default(), AtomicU32::new(0));
        let ask = |index| {
            rounds.answer(("all".into(), index), async {
                let number = made.fetch_add(1, Ordering::Relaxed) + 1;
                tokio::task::yield_now().await;
                Ok::<_, Infallible>(Bytes::from(number.to_string()))
            })
        };
        let answers = join_all((0..100).map(ask)).await;
        let answers: Vec<_> = answers.into_iter().map(|Ok(answer)| answer).collect();
        assert_eq!((&answers[0][..], &answers[1][..], &answers[99][..]), (&b"1"[..], &b"2"[..], &b"2"[..]));
        let Ok(later) = ask(100).await;
        assert_eq!(&later[..], b"3", "what is asked after a change is answered anew");
    }
}
