//! Declarations as TOML or JSON files, as `service inspect --spec` prints them and `--file` reads them.

use std::path::Path;

use declaration::text::{json_error, toml_tree};
use model::service::ServiceSpec;
use serde_json::Value;

pub use declaration::{Loaded, tree};

use crate::{InputError, Source, yaml};

/// Reads a declaration; `-` is standard input. JSON when the text begins with `{`, TOML otherwise.
///
/// # Errors
/// It cannot be read; or all unknown fields and wrong values, each with its path.
pub fn load(path: &Path, source: &dyn Source) -> Result<Loaded, InputError> {
    parse(&read_text(path, source)?).map_err(|mut failure| {
        failure.message = format!("{}: {}", path.display(), failure.message);
        failure
    })
}

/// The text of a file; `-` is standard input.
///
/// # Errors
/// It cannot be read, or is empty: that is what a program leaves which failed to make it, and as a
/// declaration it would take everything away.
pub fn read_text(path: &Path, source: &dyn Source) -> Result<String, InputError> {
    let text = source.text(path).map_err(|error| InputError::unreadable(path, &error))?;
    if text.trim().is_empty() {
        let name = if path.as_os_str() == "-" { Path::new("standard input") } else { path };
        return Err(InputError::invalid(format!("{} is empty", name.display())));
    }
    Ok(text)
}

/// JSON when the text begins with `{`, TOML otherwise.
///
/// # Errors
/// The text is neither.
pub fn tree_of_text(text: &str) -> Result<Value, InputError> {
    let tree = if text.trim_start().starts_with('{') {
        yaml::check(text).and_then(|()| serde_json::from_str(text).map_err(|error| json_error(text, &error)))
    } else {
        toml_tree(text)
    };
    tree.map_err(InputError::invalid)
}

/// Reads a declaration.
///
/// # Errors
/// As for [`load`].
pub fn parse(text: &str) -> Result<Loaded, InputError> {
    Ok(declaration::read(tree_of_text(text)?)?)
}

/// The declaration as a TOML file.
pub fn to_toml(spec: &ServiceSpec) -> String {
    toml::to_string_pretty(&tree(spec)).expect("a tree without null is TOML")
}
