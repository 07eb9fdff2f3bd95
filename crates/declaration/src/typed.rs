//! From a tree to a type, as people and their templates write values: a number may have quotes, and
//! a key without a value is an empty list or mapping. Errors never quote a value, which may be a
//! password.

use std::fmt;

use serde::de::{
    self, DeserializeOwned, Deserializer, Error as _, Expected, IntoDeserializer, Unexpected, Visitor,
    value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer},
};
use serde_json::{Map, Value};

/// A [`Cause`], and the path of its value.
pub type Mismatch = serde_path_to_error::Error<Cause>;

/// Why a tree is not of a type.
#[derive(Debug)]
pub enum Cause {
    /// This field is required.
    Missing(&'static str),
    /// What is wrong with a key or a value.
    Wrong(String),
}

/// Reads a tree as a type.
///
/// # Errors
/// The first value that does not fit.
pub fn from_tree<T: DeserializeOwned>(tree: Value) -> Result<T, Mismatch> {
    serde_path_to_error::deserialize(Reader(tree))
}

/// Reads a tree as a type and writes it again, with the defaults of what it leaves out.
///
/// # Errors
/// The first value that does not fit.
pub fn whole<T: serde::Serialize + DeserializeOwned>(tree: Value) -> Result<Value, Mismatch> {
    Ok(serde_json::to_value(from_tree::<T>(tree)?).expect("what was read from a tree is plain data"))
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(field) => write!(f, "{field} is missing"),
            Self::Wrong(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Cause {}

impl de::Error for Cause {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::Wrong(why.to_string())
    }

    fn invalid_type(_: Unexpected<'_>, _: &dyn Expected) -> Self {
        Self::custom("another kind of value is expected here")
    }

    fn invalid_value(_: Unexpected<'_>, _: &dyn Expected) -> Self {
        Self::custom("this value is not possible here")
    }

    fn invalid_length(_: usize, _: &dyn Expected) -> Self {
        Self::custom("another number of values is expected here")
    }

    fn unknown_variant(_: &str, known: &'static [&'static str]) -> Self {
        expected(format_args!("one of {}", known.join(", ")))
    }

    fn unknown_field(_: &str, known: &'static [&'static str]) -> Self {
        Self::custom(format_args!("unknown field; known here are {}", known.join(", ")))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }
}

fn expected(what: impl fmt::Display) -> Cause {
    Cause::Wrong(format!("{what} is expected here"))
}

struct Reader(Value);

impl Reader {
    /// A number or truth, with or without quotes. JSON has no `0440`, which may be meant as octal.
    fn unquoted<T: DeserializeOwned>(self) -> Option<T> {
        let text = match self.0 {
            Value::String(text) => text,
            other => other.to_string(),
        };
        serde_json::from_str(text.strip_suffix(".0").unwrap_or(&text)).ok()
    }
}

fn entries<'de>(
    fields: Map<String, Value>,
) -> MapDeserializer<'de, impl Iterator<Item = (Reader, Reader)>, Cause> {
    MapDeserializer::new(fields.into_iter().map(|(key, value)| (Reader(key.into()), Reader(value))))
}

impl IntoDeserializer<'_, Cause> for Reader {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! whole_numbers {
    ($($read:ident $visit:ident $kind:ty),*) => {
        $(fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
            let is_padded = self.0.as_str().is_some_and(|text| text.starts_with('0'));
            let hint = if is_padded { " without leading zeros" } else { "" };
            let wrong = || expected(format_args!("a whole number from {} to {}{hint}", <$kind>::MIN, <$kind>::MAX));
            visitor.$visit(self.unquoted().ok_or_else(wrong)?)
        })*
    };
}

impl<'de> Deserializer<'de> for Reader {
    type Error = Cause;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(truth) => visitor.visit_bool(truth),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(whole), _) => visitor.visit_u64(whole),
                (_, Some(whole)) => visitor.visit_i64(whole),
                _ => visitor.visit_f64(number.as_f64().unwrap_or_default()),
            },
            Value::String(text) => visitor.visit_string(text),
            Value::Array(items) => SeqDeserializer::new(items.into_iter().map(Self)).deserialize_any(visitor),
            Value::Object(fields) => entries(fields).deserialize_any(visitor),
        }
    }

    whole_numbers!(
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64,
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64
    );

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        visitor.visit_bool(self.unquoted().ok_or_else(|| expected("true or false"))?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        self.deserialize_string(visitor)
    }

    /// A number is no text: how it was spelled (`1.10`, `007`) is lost.
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        match self.0 {
            Value::String(text) => visitor.visit_string(text),
            _ => Err(expected("a text in quotes")),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Cause> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        match self.0 {
            Value::Null => Self(Value::Array(Vec::new())).deserialize_any(visitor),
            Value::Array(_) => self.deserialize_any(visitor),
            _ => Err(expected("a list")),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Cause> {
        match self.0 {
            Value::Object(fields) => entries(fields).deserialize_any(visitor),
            empty if empty.as_array().map_or(empty.is_null(), Vec::is_empty) => {
                entries(Map::new()).deserialize_any(visitor)
            }
            _ => Err(expected("a mapping of keys to values")),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Cause> {
        // `read_units` has made mappings of those that were written as texts.
        if name == "Duration" && !self.0.is_object() {
            return Err(expected("a duration such as 10s or 1m30s"));
        }
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Cause> {
        match self.0 {
            Value::String(word) => visitor.visit_enum(word.into_deserializer()),
            Value::Object(fields) if fields.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(entries(fields)))
            }
            _ => Err(Cause::unknown_variant("", known)),
        }
    }

    serde::forward_to_deserialize_any! {
        i128 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}
