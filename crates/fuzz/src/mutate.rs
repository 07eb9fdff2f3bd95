//! From inputs to other inputs: a few small changes at a time.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rmpv::Value;

/// Longer inputs are cut: the readers' limits are tested apart.
const MAX_INPUT: usize = 64 << 10;
/// Numbers at which lengths and indices go wrong.
const NUMBERS: [u64; 12] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0xffff,
    0x7fff_ffff,
    0xffff_ffff,
    0x7fff_ffff_ffff_ffff,
    0xffff_ffff_ffff_fffe,
    u64::MAX,
];

pub(crate) struct Mutator(ChaCha8Rng);

impl Mutator {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Another input, made from one or two of the pool.
    pub(crate) fn mutate(&mut self, pool: &[Vec<u8>]) -> Vec<u8> {
        let mut input = pool[self.below(pool.len())].clone();
        for _ in 0..1 + self.below(6) {
            self.change(&mut input, pool);
        }
        input.truncate(MAX_INPUT);
        input
    }

    /// The same of MessagePack behind the byte of a format. Nearly every change of its bytes makes it
    /// unreadable, so mostly a value or two are changed.
    pub(crate) fn mutate_packed(&mut self, pool: &[Vec<u8>]) -> Vec<u8> {
        let (format, mut rest) = pool[self.below(pool.len())].split_at_checked(1).unwrap_or_default();
        let whole = rmpv::decode::read_value(&mut rest).ok().filter(|_| self.below(4) > 0);
        let Some(mut whole) = whole else { return self.mutate(pool) };
        for _ in 0..1 + self.below(2) {
            let mut ahead = self.below(size(&whole));
            if let Some(value) = nth(&mut whole, &mut ahead) {
                self.change_value(value);
            }
        }
        let mut input = format.to_vec();
        rmpv::encode::write_value(&mut input, &whole).expect("memory takes it");
        input.truncate(MAX_INPUT);
        input
    }

    fn change_value(&mut self, value: &mut Value) {
        match value {
            Value::Boolean(flag) => *flag = !*flag,
            Value::Integer(_) if self.below(2) == 0 => *value = self.below(8).into(),
            Value::Integer(_) => *value = NUMBERS[self.below(NUMBERS.len())].into(),
            Value::Array(all) if self.below(2) == 0 => all.clear(),
            Value::Array(all) => all.extend_from_within(..),
            Value::Map(all) if !all.is_empty() => drop(all.remove(self.below(all.len()))),
            Value::String(text) => {
                let mut letters: Vec<char> = text.as_str().unwrap_or_default().chars().collect();
                let at = self.below(letters.len() + 1);
                match self.below(4) {
                    0 => letters.truncate(at),
                    1 => letters = letters.repeat(40),
                    2 => letters.insert(at, 'é'),
                    _ => letters.insert(at, char::from(self.below(128) as u8)),
                }
                *value = String::from_iter(letters).into();
            }
            _ => {}
        }
    }

    fn change(&mut self, input: &mut Vec<u8>, pool: &[Vec<u8>]) {
        let at = self.below(input.len() + 1);
        match self.below(9) {
            0 if at < input.len() => input[at] ^= 1 << self.below(8),
            1 if at < input.len() => input[at] = self.0.random(),
            2 => input.insert(at, self.0.random()),
            3 => {
                let end = (at + 1 + self.below(16)).min(input.len());
                input.drain(at..end);
            }
            4 => {
                let end = (at + 1 + self.below(64)).min(input.len());
                let piece = input[at..end].to_vec();
                let to = self.below(input.len() + 1);
                input.splice(to..to, piece);
            }
            5 | 6 => self.put_number(input, at),
            7 => {
                let other = &pool[self.below(pool.len())];
                let from = self.below(other.len() + 1);
                let end = (from + self.below(256)).min(other.len());
                let stop = (at + self.below(64)).min(input.len());
                input.splice(at..stop, other[from..end].iter().copied());
            }
            _ => input.truncate(at),
        }
    }

    /// Overwrites one to eight bytes with a number at which something may go wrong, in either order.
    fn put_number(&mut self, input: &mut [u8], at: usize) {
        let number = NUMBERS[self.below(NUMBERS.len())];
        let width = [1, 2, 4, 8][self.below(4)];
        let mut bytes = number.to_le_bytes();
        if self.0.random() {
            bytes[..width].reverse();
        }
        for (place, byte) in input[at..].iter_mut().zip(&bytes[..width]) {
            *place = *byte;
        }
    }

    fn below(&mut self, count: usize) -> usize {
        self.0.random_range(0..count)
    }
}

/// How many values it is, with those inside it; keys do not count.
fn size(value: &Value) -> usize {
    1 + match value {
        Value::Array(all) => all.iter().map(size).sum(),
        Value::Map(all) => all.iter().map(|(_, value)| size(value)).sum(),
        _ => 0,
    }
}

/// The one of those that has so many ahead of it.
fn nth<'v>(value: &'v mut Value, ahead: &mut usize) -> Option<&'v mut Value> {
    let Some(fewer) = ahead.checked_sub(1) else { return Some(value) };
    *ahead = fewer;
    match value {
        Value::Array(all) => all.iter_mut().find_map(|value| nth(value, ahead)),
        Value::Map(all) => all.iter_mut().find_map(|(_, value)| nth(value, ahead)),
        _ => None,
    }
}
