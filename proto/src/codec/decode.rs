//! Reads MessagePack with field names, as [`encode`](mod@super::encode) writes it.
//!
//! `rmp-serde`'s own reader looks at the bytes first and then calls whichever method of the visitor fits, so that each
//! of the model's hundreds of types is compiled with the code for every kind of value: 40 % of all that the compiler
//! had to translate for the managers. This reader goes by what the type asks for. It is stricter in one way: a struct is a
//! map with names, never a list of values.

use std::fmt::Display;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
    value::BorrowedStrDeserializer,
};

/// Lists and maps inside each other; the model's own types stay below 20.
const MAX_DEPTH: u16 = 128;

/// Bytes that are not the expected value. Boxed, since every field of every type passes one on.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Error(Box<Flaw>);

impl From<Flaw> for Error {
    #[cold]
    #[inline(never)]
    fn from(flaw: Flaw) -> Self {
        Self(Box::new(flaw))
    }
}

#[derive(Debug, thiserror::Error)]
enum Flaw {
    /// The bytes end within a value.
    #[error("the message is cut off")]
    Cut,
    /// A byte that begins no value, or an extension, which nobody writes.
    #[error("no value begins with the byte {0:#04x}")]
    Unknown(u8),
    /// Another kind of value.
    #[error("expected {wanted}, found {found}")]
    Kind {
        /// What the type asks for.
        wanted: &'static str,
        /// What is there.
        found: &'static str,
    },
    /// A list or map with more entries than the type has.
    #[error("{0} entries too many")]
    Excess(usize),
    /// More than [`MAX_DEPTH`] lists and maps inside each other.
    #[error("nested too deeply")]
    Deep,
    /// A text that is not UTF-8.
    #[error("a text is not UTF-8")]
    Text,
    /// What the type itself says.
    #[error("{0}")]
    Type(String),
}

impl serde::de::Error for Error {
    #[cold]
    fn custom<T: Display>(message: T) -> Self {
        Flaw::Type(message.to_string()).into()
    }
}

/// The head of a value: all of a small one, the length of a list or map.
enum Head<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de [u8]),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

impl Head<'_> {
    #[cold]
    fn instead_of(&self, wanted: &'static str) -> Error {
        let found = match self {
            Head::Nil => "nothing",
            Head::Bool(_) => "a boolean",
            Head::Unsigned(_) | Head::Signed(_) => "an integer",
            Head::Float(_) => "a fraction",
            Head::Text(_) => "a text",
            Head::Bytes(_) => "bytes",
            Head::List(_) => "a list",
            Head::Map(_) => "a map",
        };
        Flaw::Kind { wanted, found }.into()
    }
}

/// The bytes that are not read yet.
pub struct Decoder<'de> {
    input: &'de [u8],
    depth: u16,
}

impl<'de> Decoder<'de> {
    /// Reads from the start of `input`; what follows the value is left alone.
    pub fn new(input: &'de [u8]) -> Self {
        Self { input, depth: 0 }
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8], Error> {
        let (taken, rest) = self.input.split_at_checked(length).ok_or(Flaw::Cut)?;
        self.input = rest;
        Ok(taken)
    }

    /// A big-endian number of `width` bytes, eight at most.
    fn number(&mut self, width: usize) -> Result<u64, Error> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn length(&mut self, width: usize) -> Result<usize, Error> {
        usize::try_from(self.number(width)?).map_err(|_| Flaw::Cut.into())
    }

    fn head(&mut self) -> Result<Head<'de>, Error> {
        let first = self.take(1)?[0];
        Ok(match first {
            0x00..=0x7f => Head::Unsigned(first.into()),
            0x80..=0x8f => Head::Map((first & 0x0f).into()),
            0x90..=0x9f => Head::List((first & 0x0f).into()),
            0xa0..=0xbf => Head::Text(self.take((first & 0x1f).into())?),
            0xc0 => Head::Nil,
            0xc2 | 0xc3 => Head::Bool(first == 0xc3),
            0xc4..=0xc6 => {
                let length = self.length(1 << (first - 0xc4))?;
                Head::Bytes(self.take(length)?)
            }
            0xca => Head::Float(f32::from_bits(self.number(4)? as u32).into()),
            0xcb => Head::Float(f64::from_bits(self.number(8)?)),
            0xcc..=0xcf => Head::Unsigned(self.number(1 << (first - 0xcc))?),
            0xd0 => Head::Signed((self.number(1)? as i8).into()),
            0xd1 => Head::Signed((self.number(2)? as i16).into()),
            0xd2 => Head::Signed((self.number(4)? as i32).into()),
            0xd3 => Head::Signed(self.number(8)? as i64),
            0xd9..=0xdb => {
                let length = self.length(1 << (first - 0xd9))?;
                Head::Text(self.take(length)?)
            }
            0xdc | 0xdd => Head::List(self.length(2 << (first - 0xdc))?),
            0xde | 0xdf => Head::Map(self.length(2 << (first - 0xde))?),
            0xe0..=0xff => Head::Signed((first as i8).into()),
            0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return Err(Flaw::Unknown(first).into()),
        })
    }

    #[inline(never)]
    fn text(&mut self) -> Result<&'de str, Error> {
        match self.head()? {
            Head::Text(text) => utf8(text),
            other => Err(other.instead_of("a text")),
        }
    }

    /// Passes over a value without recursion: a field that this program does not know may hold anything.
    #[inline(never)]
    fn skip(&mut self) -> Result<(), Error> {
        let mut left = 1_usize;
        while left > 0 {
            left -= 1;
            let inside = match self.head()? {
                Head::List(length) => length,
                Head::Map(length) => length.checked_mul(2).ok_or(Flaw::Cut)?,
                _ => 0,
            };
            left = left.checked_add(inside).ok_or(Flaw::Cut)?;
        }
        Ok(())
    }

    fn deeper(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err(Flaw::Deep.into()) } else { Ok(()) }
    }

    fn entries(&mut self, left: usize) -> Result<Entries<'_, 'de>, Error> {
        self.deeper()?;
        Ok(Entries { left, decoder: self })
    }

    // These two are apart from the methods that need them: those are compiled once for each type.
    #[inline(never)]
    fn list(&mut self) -> Result<Entries<'_, 'de>, Error> {
        match self.head()? {
            Head::List(length) => self.entries(length),
            other => Err(other.instead_of("a list")),
        }
    }

    #[inline(never)]
    fn map(&mut self) -> Result<Entries<'_, 'de>, Error> {
        match self.head()? {
            Head::Map(length) => self.entries(length),
            other => Err(other.instead_of("a map")),
        }
    }
}

fn utf8(text: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(text).map_err(|_| Flaw::Text.into())
}

/// Methods that read one kind of value. Serde's own check of a number's range stays with the type.
macro_rules! integers {
    ($($name:ident)*) => {$(
        #[inline(never)]
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.head()? {
                Head::Unsigned(number) => visitor.visit_u64(number),
                Head::Signed(number) => visitor.visit_i64(number),
                other => Err(other.instead_of("an integer")),
            }
        }
    )*};
}

macro_rules! texts {
    ($($name:ident)*) => {$(
        #[inline(never)]
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_borrowed_str(self.text()?)
        }
    )*};
}

// Not inlined: the reader of a type would be optimised again in every type that has a field of it.
impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Nil => visitor.visit_unit(),
            Head::Bool(value) => visitor.visit_bool(value),
            Head::Unsigned(number) => visitor.visit_u64(number),
            Head::Signed(number) => visitor.visit_i64(number),
            Head::Float(number) => visitor.visit_f64(number),
            Head::Text(text) => visitor.visit_borrowed_str(utf8(text)?),
            Head::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Head::List(length) => {
                let mut entries = self.entries(length)?;
                let value = visitor.visit_seq(&mut entries)?;
                entries.end(value)
            }
            Head::Map(length) => {
                let mut entries = self.entries(length)?;
                let value = visitor.visit_map(&mut entries)?;
                entries.end(value)
            }
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.skip()?;
        visitor.visit_unit()
    }

    #[inline(never)]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Bool(value) => visitor.visit_bool(value),
            other => Err(other.instead_of("a boolean")),
        }
    }

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Float(number) => visitor.visit_f64(number),
            other => Err(other.instead_of("a fraction")),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_f64(visitor)
    }

    texts! { deserialize_char deserialize_str deserialize_string deserialize_identifier }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            other => Err(other.instead_of("bytes")),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    #[inline(never)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.input.split_first() {
            Some((0xc0, rest)) => {
                self.input = rest;
                visitor.visit_none()
            }
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            // The second is how a struct without fields is written.
            Head::Nil | Head::List(0) => visitor.visit_unit(),
            other => Err(other.instead_of("nothing")),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    #[inline(never)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.list()?;
        let value = visitor.visit_seq(&mut entries)?;
        entries.end(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    #[inline(never)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.map()?;
        let value = visitor.visit_map(&mut entries)?;
        entries.end(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Text(name) => {
                let name: BorrowedStrDeserializer<'de, Error> = BorrowedStrDeserializer::new(utf8(name)?);
                visitor.visit_enum(name)
            }
            Head::Map(1) => {
                self.deeper()?;
                let value = visitor.visit_enum(&mut *self)?;
                self.depth -= 1;
                Ok(value)
            }
            other => Err(other.instead_of("the name of a variant")),
        }
    }
}

/// The entries of a list or map that are still to come.
struct Entries<'a, 'de> {
    left: usize,
    decoder: &'a mut Decoder<'de>,
}

impl Entries<'_, '_> {
    fn end<T>(self, value: T) -> Result<T, Error> {
        self.decoder.depth -= 1;
        if self.left == 0 { Ok(value) } else { Err(Flaw::Excess(self.left).into()) }
    }

    /// False at the end.
    fn next(&mut self) -> bool {
        let more = self.left > 0;
        self.left -= usize::from(more);
        more
    }

    /// Each entry takes a byte at least, whatever its head claims: no memory is reserved for more.
    fn hint(&self) -> usize {
        self.left.min(self.decoder.input.len())
    }
}

impl<'de> SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.next() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        if self.next() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

impl<'de> EnumAccess<'de> for &mut Decoder<'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let name: BorrowedStrDeserializer<'de, Error> = BorrowedStrDeserializer::new(self.text()?);
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.deserialize_unit(serde::de::IgnoredAny).map(drop)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::net::IpAddr;
    use std::time::Duration;

    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::codec::{decode_bare, encode_bare};

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Unit;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Plain,
        One(u8),
        Two(String, i64),
        Named { bytes: bytes::Bytes, unit: Unit },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Number(i32),
        List(Vec<f64>),
        Text(String),
    }

    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
        let bytes = encode_bare(&value).expect("it has an encoding");
        assert_eq!(bytes, rmp_serde::to_vec_named(&value).expect("the library writes it"));
        assert_eq!(rmp_serde::from_slice::<T>(&bytes).expect("the library reads it"), value);
        assert_eq!(decode_bare::<T>(&bytes).expect("we read it"), value);
    }

    fn flaw<T: Debug>(read: Result<T, Error>) -> Flaw {
        *read.expect_err("it is no such value").0
    }

    /// Written by an iterator that does not know how many it has.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Uncounted(
        #[serde(serialize_with = "uncounted_list")] Vec<u16>,
        #[serde(serialize_with = "uncounted_map")] BTreeMap<u16, Kind>,
    );

    fn uncounted_list<S: serde::Serializer>(list: &[u16], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(list.iter().filter(|_| true))
    }

    fn uncounted_map<S: serde::Serializer>(map: &BTreeMap<u16, Kind>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(map.iter().filter(|_| true))
    }

    #[test]
    fn lists_and_maps_of_unknown_length_get_their_heads_afterwards() {
        for length in [0, 1, 15, 16, 300] {
            check(Uncounted((0..length).collect(), (0..length).map(|key| (key, Kind::One(7))).collect()));
        }
    }

    #[test]
    fn every_kind_of_value_is_written_and_read_as_the_library_does_it() {
        check([0, 127, 128, 255, 256, 65_535, 65_536, u64::from(u32::MAX) + 1, u64::MAX]);
        check([0, -1, -32, -33, -128, -129, -32_769, i64::from(i32::MIN) - 1, i64::MIN]);
        check((1.5_f32, -2.25_f64, true, false, 'ä', ()));
        check(["".to_owned(), "a".repeat(31), "b".repeat(32), "c".repeat(300), "d".repeat(70_000)]);
        check((vec![7_u8; 20], vec![1_u16; 70_000], Vec::<u8>::new()));
        check([None, Some(3_u32)]);
        let kinds = [Kind::Plain, Kind::One(200), Kind::Two("x".into(), -5)];
        check(kinds.iter().cloned().enumerate().collect::<BTreeMap<usize, Kind>>());
        check(Kind::Named { bytes: vec![9; 300].into(), unit: Unit });
        check([Either::Number(-4), Either::List(vec![0.5, 1.5]), Either::Text("t".into())]);
        check(("::1".parse::<IpAddr>().expect("an address"), Duration::from_millis(1_500)));
    }

    #[test]
    fn bytes_that_are_cut_too_many_or_too_deep_are_refused() {
        let whole = encode_bare(&Kind::Two("text".into(), 70_000)).expect("it has an encoding");
        for length in 0..whole.len() {
            assert!(decode_bare::<Kind>(&whole[..length]).is_err(), "{length} bytes");
        }
        assert!(matches!(flaw(decode_bare::<(u8, u8)>(&[0x93, 1, 2, 3])), Flaw::Excess(1)));
        assert!(matches!(flaw(decode_bare::<Vec<u8>>(&[0xdd, 0xff, 0xff, 0xff, 0xff])), Flaw::Cut));
        #[derive(Debug, Deserialize)]
        struct Nest(#[expect(dead_code, reason = "only its depth matters")] Vec<Nest>);
        assert!(matches!(flaw(decode_bare::<Nest>(&[0x91; 100_000])), Flaw::Deep));
        assert!(matches!(flaw(decode_bare::<serde::de::IgnoredAny>(&[0x91; 100_000])), Flaw::Cut));
    }
}
