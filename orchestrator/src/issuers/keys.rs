//! The keys of issuers as they were last fetched, for the tokens of pipelines and of logins.
//!
//! They are fetched when a token comes that needs them, never by what a token says but its issuer's
//! name: whose keys there are and where they lie was declared. A token with an unknown key makes them be
//! fetched anew, once a minute: issuers change their keys, and strangers invent names. All of it is
//! soft: the next leader fetches anew.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::{IdToken, KeySet, fetch};

/// So long keys are relied on: a key that an issuer withdrew verifies nothing after it.
const KEPT: Duration = Duration::from_secs(15 * 60);
/// Between two fetches because of a key that is not known.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(60);
/// Between two fetches when the first one failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Calls that wait for one issuer's keys.
const MAX_WAITING: usize = 256;
/// More than are declared; what was declared before goes with the rest.
const MAX_ISSUERS: usize = 64;

/// All issuers that a token came from. Clones share them.
#[derive(Clone, Default)]
pub struct Keys(Arc<Mutex<BTreeMap<Place, Arc<Known>>>>);

/// Where an issuer is, and whose certificates vouch for it.
type Place = (String, Option<String>);

#[derive(Default)]
struct Known {
    kept: Mutex<Kept>,
    /// One call at a time asks the issuer; the others wait for what it is told.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Kept {
    keys: Option<(KeySet, Instant)>,
    /// When they were last asked for, and why that failed.
    tried: Option<(Instant, Option<String>)>,
}

/// What there is to verify a token with.
#[derive(Debug)]
enum Choice {
    Use(KeySet),
    Fetch,
    Failed(String),
}

impl Keys {
    /// An issuer's keys, fetched again when they are old, or lack this token's and were not asked for just
    /// now.
    ///
    /// # Errors
    /// Why there are none: try again later.
    pub async fn of(&self, url: &str, authority: Option<&str>, token: &IdToken) -> Result<KeySet, String> {
        let known = {
            let mut all = locked(&self.0);
            if all.len() >= MAX_ISSUERS {
                all.clear();
            }
            all.entry((url.to_owned(), authority.map(str::to_owned))).or_default().clone()
        };
        match locked(&known.kept).choose(|keys| token.has_key_in(keys), Instant::now()) {
            Choice::Use(keys) => return Ok(keys),
            Choice::Failed(why) => return Err(why),
            Choice::Fetch if Arc::strong_count(&known) > MAX_WAITING => {
                return Err(format!("{MAX_WAITING} calls wait for them; retry"));
            }
            Choice::Fetch => {}
        }
        let _turn = known.turn.lock().await;
        // Whoever had the turn before may have fetched them.
        match locked(&known.kept).choose(|keys| token.has_key_in(keys), Instant::now()) {
            Choice::Use(keys) => return Ok(keys),
            Choice::Failed(why) => return Err(why),
            Choice::Fetch => {}
        }
        let fetched = fetch::keys(url, authority).await;
        locked(&known.kept).take(&fetched, Instant::now());
        fetched
    }
}

impl Kept {
    fn choose(&self, has_key: impl Fn(&KeySet) -> bool, now: Instant) -> Choice {
        let kept = self.keys.as_ref().filter(|(_, since)| now.duration_since(*since) < KEPT);
        match (kept, &self.tried) {
            (Some((keys, _)), _) if has_key(keys) => Choice::Use(keys.clone()),
            (_, Some((since, Some(why)))) if now.duration_since(*since) < FAILURE_PAUSE => {
                Choice::Failed(why.clone())
            }
            (Some((keys, _)), Some((since, None))) if now.duration_since(*since) < UNKNOWN_KEY_PAUSE => {
                Choice::Use(keys.clone())
            }
            _ => Choice::Fetch,
        }
    }

    fn take(&mut self, fetched: &Result<KeySet, String>, now: Instant) {
        self.tried = Some((now, fetched.as_ref().err().cloned()));
        if let Ok(keys) = fetched {
            self.keys = Some((keys.clone(), now));
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str) -> KeySet {
        let modulus = "z".repeat(344);
        let text =
            format!(r#"{{"keys":[{{"kty":"RSA","use":"sig","kid":"{name}","n":"{modulus}","e":"AQAB"}}]}}"#);
        KeySet::parse(text.as_bytes()).expect("a key set")
    }

    #[test]
    fn strangers_make_keys_be_fetched_once_a_minute_and_issuers_change_theirs() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let mut kept = Kept::default();
        let ask = |kept: &Kept, key: &str, seconds| match kept.choose(|keys| keys.has(key), at(seconds)) {
            Choice::Use(_) => "known",
            Choice::Fetch => "fetch",
            Choice::Failed(_) => "failed",
        };
        assert_eq!(ask(&kept, "one", 0), "fetch");
        kept.take(&Err("down".into()), at(1));
        assert_eq!(ask(&kept, "one", 2), "failed");
        assert_eq!(ask(&kept, "one", 6), "fetch");
        kept.take(&Ok(set("one")), at(6));
        assert_eq!(ask(&kept, "one", 6), "known");
        assert_eq!(ask(&kept, "invented", 6), "known", "it is refused by what is known");
        assert_eq!(ask(&kept, "two", 66), "fetch");
        assert_eq!(ask(&kept, "one", 66), "known", "nobody with a good key waits for it");
        kept.take(&Ok(set("two")), at(67));
        assert_eq!(ask(&kept, "two", 68), "known");
        assert_eq!(ask(&kept, "one", 68), "known", "withdrawn: refused by what is known");
        assert_eq!(ask(&kept, "two", 67 + KEPT.as_secs()), "fetch", "nothing is relied on for ever");
    }
}
