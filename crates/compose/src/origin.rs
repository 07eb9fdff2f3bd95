//! Finds the files in which a key is written. Problems are found in the merged tree, which no
//! longer says where a key came from.

use std::{collections::BTreeSet, path::PathBuf};

use serde_json::Value;

use super::tags::OVERRIDE;

/// The names of the `documents` that contain the longest part of `path`, such as
/// `services.web.ports[0]`. Lists are merged, so a list may come from several files.
pub(super) fn files(documents: &[(PathBuf, Value)], path: &str) -> Vec<String> {
    let deepest = documents.iter().map(|(_, tree)| depth(tree, path)).max().unwrap_or_default();
    let found = documents.iter().filter(|(_, tree)| deepest > 0 && depth(tree, path) == deepest);
    let names: BTreeSet<String> = found.map(|(file, _)| file.display().to_string()).collect();
    names.into_iter().collect()
}

/// How many keys of `path` a tree has. A key may contain dots, so the path cannot be split first.
fn depth(tree: &Value, path: &str) -> usize {
    let below = |(key, value): (&String, &Value)| {
        let rest = path.strip_prefix(key.strip_suffix(OVERRIDE).unwrap_or(key))?;
        match rest.strip_prefix('.') {
            Some(rest) => Some(1 + depth(value, rest)),
            None => (rest.is_empty() || rest.starts_with(['[', ':'])).then_some(1),
        }
    };
    tree.as_object().into_iter().flatten().filter_map(below).max().unwrap_or_default()
}
