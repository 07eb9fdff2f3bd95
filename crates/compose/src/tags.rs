//! The YAML tags `!reset` and `!override`. A tree has them at the ends of its keys, as in
//! `ports!override`, until it is put on top of another.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::Tagged;

/// Takes a key away.
pub(super) const RESET: &str = "!reset";
/// Takes a value in place of what is below.
pub(super) const OVERRIDE: &str = "!override";

/// A value of YAML, read with its tags.
pub(super) struct Tree(pub Value);

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Reader).map(Self)
    }
}

struct Reader;

macro_rules! scalars {
    ($($visit:ident($kind:ty)),*) => {
        $(fn $visit<E>(self, value: $kind) -> Result<Value, E> {
            Ok(value.into())
        })*
    };
}

impl<'de> Visitor<'de> for Reader {
    type Value = Value;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a value")
    }

    scalars!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(Tagged(Tree(value), tag)) = list.next_element()? {
            if tag.is_some_and(|tag| is_custom(&tag)) {
                return Err(Error::custom(
                    "a list item cannot have a tag (!); tag the whole list, or put quotes around a text",
                ));
            }
            values.push(value);
        }
        Ok(values.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Value, A::Error> {
        let mut tree = Map::new();
        while let Some((key, Tagged(Tree(value), tag))) = mapping.next_entry::<String, _>()? {
            let tag = tag.filter(|tag| is_custom(tag));
            // Without its tag, a list would be added to the list that it was meant to replace.
            if tag.as_deref().is_some_and(|tag| ![RESET, OVERRIDE].contains(&tag)) {
                // It may be a password that lacks its quotes.
                return Err(Error::custom(format!(
                    "{key}: unknown tag (!); write {RESET} or {OVERRIDE}, or put quotes around a text"
                )));
            }
            tree.insert(key + &tag.unwrap_or_default(), value);
        }
        Ok(tree.into())
    }
}

/// Whether a tag is not one of YAML's own, such as `!!str`.
fn is_custom(tag: &str) -> bool {
    tag.strip_prefix('!').is_some_and(|name| !name.is_empty() && !name.starts_with('!'))
}

/// Without the tags that had nothing below them to take away or to replace.
pub(super) fn untagged(value: Value) -> Value {
    let tree = match value {
        Value::Object(tree) => tree,
        Value::Array(list) => return list.into_iter().map(untagged).collect(),
        value => return value,
    };
    let kept = tree.into_iter().filter(|(key, _)| !key.ends_with(RESET));
    let plain = |key: String| key.strip_suffix(OVERRIDE).map(str::to_owned).unwrap_or(key);
    Value::Object(kept.map(|(key, value)| (plain(key), untagged(value))).collect())
}

/// Gives `merged` the tags again that `over` had.
pub(super) fn restore(merged: &mut Value, over: &Value) {
    let (Value::Object(merged), Value::Object(over)) = (merged, over) else { return };
    for (key, value) in over {
        if let Some(plain) = key.strip_suffix(RESET).or(key.strip_suffix(OVERRIDE)) {
            merged.remove(plain);
            merged.insert(key.clone(), value.clone());
        } else if let Some(below) = merged.get_mut(key) {
            restore(below, value);
        }
    }
}

/// The value of a key, also if it has `!override`.
pub(super) fn at<'a>(tree: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Value> {
    let is_it = |own: &str| own.strip_suffix(OVERRIDE).unwrap_or(own) == key;
    tree.iter_mut().find_map(|(own, value)| is_it(own).then_some(value))
}
