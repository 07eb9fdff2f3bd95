//! Values that must lie nowhere: random, planted where secrets come in, then looked for in everything that stays.

use std::path::Path;

use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use memchr::memmem::Finder;

/// What is no secret, to see that looking finds.
pub const CONTROL: &str = "control";

/// A fresh value that occurs nowhere else.
///
/// # Errors
/// The machine has no entropy.
pub fn fresh() -> Result<String> {
    Ok(format!("canary-{}", hex(&random::<12>()?)))
}

/// Bytes that nobody guesses.
///
/// # Errors
/// The machine has no entropy.
pub fn random<const COUNT: usize>() -> Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())?;
    Ok(bytes)
}

/// A value, by all names under which it may lie somewhere.
#[derive(Debug)]
struct Canary {
    what: &'static str,
    shapes: Vec<Vec<u8>>,
}

/// All that were planted.
#[derive(Debug, Default)]
pub struct Canaries(Vec<Canary>);

/// Where one was found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Find {
    pub what: &'static str,
    pub place: String,
}

/// What was looked through, and found.
#[derive(Debug, Default)]
pub struct Search {
    pub files: usize,
    pub bytes: u64,
    pub finds: Vec<Find>,
}

impl Canaries {
    /// One more: looked for as it is, in hex, in base64 and as a list of numbers.
    pub fn plant(&mut self, what: &'static str, value: &[u8]) {
        let mut shapes =
            vec![value.to_vec(), hex(value).into_bytes(), hex(value).to_uppercase().into_bytes()];
        shapes.extend((0..3).map(|lead| within_base64(value, lead)));
        // What `[u8; 32]` and `Vec<u8>` become in `Debug`, in JSON and in MessagePack.
        let numbers: Vec<String> = value.iter().map(u8::to_string).collect();
        shapes.extend([", ", ","].map(|between| numbers.join(between).into_bytes()));
        let packed = |byte: &u8| if byte.is_ascii() { vec![*byte] } else { vec![0xcc, *byte] };
        shapes.push(value.iter().flat_map(packed).collect());
        self.0.push(Canary { what, shapes });
    }

    /// The secret of a join token or a deploy token, which the managers get as bytes.
    ///
    /// # Panics
    /// The text is no such token.
    pub fn plant_token(&mut self, what: &'static str, token: &str) {
        let secret = token.rsplit('-').nth(1).expect("a secret before the check digits");
        let byte = |at: usize| u8::from_str_radix(&secret[2 * at..2 * at + 2], 16).expect("hex");
        self.plant(what, &std::array::from_fn::<u8, 32, _>(byte));
    }

    /// One more that is looked for as it is only.
    pub fn plant_text(&mut self, what: &'static str, text: &str) {
        self.0.push(Canary { what, shapes: vec![text.as_bytes().to_vec()] });
    }

    /// How many secrets there are.
    pub fn count(&self) -> usize {
        let mut names: Vec<&str> = self.0.iter().map(|canary| canary.what).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter(|name| *name != CONTROL).count()
    }

    /// Looks through some bytes.
    pub fn look(&self, search: &mut Search, place: &str, bytes: &[u8]) {
        search.files += 1;
        search.bytes += bytes.len() as u64;
        let bytes = without_reserve(bytes);
        for canary in &self.0 {
            if canary.shapes.iter().any(|shape| Finder::new(shape).find(bytes).is_some()) {
                search.finds.push(Find { what: canary.what, place: place.to_owned() });
            }
        }
    }

    /// Looks through every file below a directory but those whose path `skip` takes: what a daemon keeps for itself.
    ///
    /// # Errors
    /// One cannot be read.
    pub fn look_below(&self, search: &mut Search, dir: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<()> {
        for path in crate::files::below(dir)? {
            if skip(&path) {
                continue;
            }
            match std::fs::read(&path) {
                Ok(bytes) => self.look(search, &path.display().to_string(), &bytes),
                // A daemon that runs renames and removes files.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(error).with_context(|| path.display().to_string()),
            }
        }
        Ok(())
    }
}

impl Search {
    /// Finds that are a leak.
    pub fn leaks(&self) -> impl Iterator<Item = &Find> {
        self.finds.iter().filter(|find| find.what != CONTROL)
    }

    /// Whether what is no secret was found: otherwise nothing would have been.
    pub fn can_find(&self) -> bool {
        self.finds.iter().any(|find| find.what == CONTROL)
    }
}

/// Nearly all of a manager's disk is zeros at the ends of files, which each shape would go through.
/// One block of them stays, for a value that ends in zeros.
fn without_reserve(mut bytes: &[u8]) -> &[u8] {
    const BLOCK: usize = 4096;
    while bytes.ends_with(&[0; 2 * BLOCK]) {
        bytes = &bytes[..bytes.len() - BLOCK];
    }
    bytes
}

/// The part of a text in base64 that a value gives it, whatever stands around it; `lead` says where in a group of three bytes it begins.
fn within_base64(value: &[u8], lead: usize) -> Vec<u8> {
    let whole = STANDARD.encode([&vec![0; lead][..], value].concat());
    let begin = [0, 2, 3][lead];
    let bits = (lead + value.len()) * 8;
    whole.as_bytes()[begin..bits / 6].to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(text: &str) -> bool {
        let mut canaries = Canaries::default();
        canaries.plant("one", b"canary-0123");
        let mut search = Search::default();
        canaries.look(&mut search, "here", text.as_bytes());
        search.leaks().next().is_some()
    }

    #[test]
    fn a_value_is_found_in_every_shape_and_at_every_place() {
        assert!(finds("x canary-0123 y") && finds(&hex(b"a canary-0123")));
        for lead in ["", "a", "ab", "abc"] {
            for rest in ["", "z", "zy"] {
                assert!(finds(&STANDARD.encode(format!("{lead}canary-0123{rest}"))), "{lead} {rest}");
            }
        }
        assert!(!finds("canary-9123") && !finds(&STANDARD.encode("canary-9123")));
    }

    #[test]
    fn a_tokens_secret_is_found_as_the_programs_would_write_it() {
        let secret: [u8; 32] = std::array::from_fn(|at| [0xf0, 0][at % 2]);
        let mut canaries = Canaries::default();
        canaries.plant_token("token", &format!("ORCHD1-ab-7-{}-c0ffee", hex(&secret)));
        let mut search = Search::default();
        let packed = [&proto::codec::encode(&secret)[..], &vec![0; 20_000][..]].concat();
        let json = serde_json::to_vec(&secret).expect("JSON");
        for bytes in [packed, json, format!("{secret:?}").into_bytes(), hex(&secret).into_bytes()] {
            canaries.look(&mut search, "here", &bytes);
        }
        assert_eq!(search.leaks().count(), 4);
    }

    #[test]
    fn the_control_is_no_leak_and_says_that_looking_finds() {
        let mut canaries = Canaries::default();
        canaries.plant("login", b"hunter2hunter2");
        canaries.plant(CONTROL, b"nothing-secret");
        let mut search = Search::default();
        canaries.look(&mut search, "here", b"nothing-secret");
        assert_eq!((search.leaks().count(), search.can_find()), (0, true));
        canaries.look(&mut search, "there", b"hunter2hunter2");
        assert_eq!(search.leaks().count(), 1);
        assert_eq!(canaries.count(), 1);
    }
}
