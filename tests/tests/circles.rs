//! Files of the product that import each other in a circle lie in one folder: a folder can be read,
//! and moved, without those above it.
//!
//! Imports are read as text. A module may use what the modules around it define, as `super::Name`
//! does; that is no import here. The simulator is left out: its checks are methods of the world that
//! holds them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use tests::binaries::workspace;
use tests::files;

/// As `["mesh", "http"]`; the root has no names.
type Module = Vec<String>;

/// The modules below a `src`, each with its file; those that are only tests left out.
fn modules(sources: &Path) -> BTreeMap<Module, PathBuf> {
    let module = |file: PathBuf| {
        let path = file.strip_prefix(sources).ok()?.to_str()?.strip_suffix(".rs")?;
        let names = path.split('/').filter(|name| !["mod", "lib", "main"].contains(name));
        let names: Module = names.map(str::to_owned).collect();
        (!names.iter().any(|name| name == "tests" || name == "testing")).then_some((names, file))
    };
    let mut files = files::below(sources).expect("sources");
    // Of a library with a program the library is the root.
    files.sort_by_key(|file| file.ends_with("lib.rs"));
    files.into_iter().filter_map(module).collect()
}

/// Every path in a text, with `a::{b, c}` as `a::b` and `a::c`.
fn paths(text: &str) -> Vec<Module> {
    let code = text.split("mod tests {").next().unwrap_or_default();
    let code: Vec<&str> = code.lines().filter_map(|line| line.split("//").next()).collect();
    let (code, mut found) = (code.join("\n").replace("::", "\0"), Vec::new());
    // What stands before each brace that is open.
    let mut open: Vec<Module> = Vec::new();
    for piece in code.split_inclusive(|sign: char| !sign.is_alphanumeric() && !"_\0".contains(sign)) {
        let word = piece.trim_end_matches(|sign: char| !sign.is_alphanumeric() && !"_\0".contains(sign));
        let names = word.split('\0').filter(|name| !name.is_empty()).map(str::to_owned);
        let path: Module = open.last().into_iter().flatten().cloned().chain(names).collect();
        if piece.ends_with('{') {
            open.push(if word.ends_with('\0') { path } else { Module::new() });
            continue;
        }
        if !word.is_empty() && path.len() > 1 {
            found.push(path);
        }
        if piece.ends_with('}') {
            open.pop();
        }
    }
    found
}

/// The module that a path in `own` leads into, unless that is `own` or one around it. `root`: the
/// paths in the root's file, by which `crate::Name` is known to lie elsewhere.
fn imported(
    own: &Module,
    path: &[String],
    all: &BTreeMap<Module, PathBuf>,
    root: &[Module],
) -> Option<Module> {
    let mut module = own.clone();
    for name in path {
        match name.as_str() {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ if all.contains_key(&[&module[..], std::slice::from_ref(name)].concat()) => {
                module.push(name.clone());
            }
            _ if module.is_empty() && !own.is_empty() => {
                let source = root.iter().find(|path| path.last() == Some(name))?;
                module = imported(&module, source, all, root)?;
                break;
            }
            _ => break,
        }
    }
    (!own.starts_with(&module)).then_some(module)
}

/// The files of each circle that lies in more than one folder.
fn circles(sources: &Path) -> BTreeSet<Vec<PathBuf>> {
    let all = modules(sources);
    let paths_in = |file: &PathBuf| paths(&std::fs::read_to_string(file).expect("a source"));
    let root = all.get(&Module::new()).map(paths_in).unwrap_or_default();
    let imports_of = |(own, file): (&Module, &PathBuf)| {
        (own.clone(), paths_in(file).iter().filter_map(|path| imported(own, path, &all, &root)).collect())
    };
    let imports: BTreeMap<Module, BTreeSet<Module>> = all.iter().map(imports_of).collect();
    let reached_from = |from| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            next.extend(imports[module].iter().filter(|module| reached.insert(*module)));
        }
        (from, reached)
    };
    let reached: BTreeMap<&Module, BTreeSet<&Module>> = all.keys().map(reached_from).collect();
    let circle = |own| -> Vec<PathBuf> {
        let members = reached[own].iter().filter(|other| reached[**other].contains(own));
        members.map(|module| all[*module].clone()).collect()
    };
    let spans = |files: &Vec<PathBuf>| files.iter().any(|file| file.parent() != files[0].parent());
    all.keys().map(circle).filter(spans).collect()
}

#[test]
fn no_circle_of_imports_spans_more_than_one_folder() {
    let crates = std::fs::read_dir(workspace().join("crates")).expect("crates").flatten();
    let crates = crates.map(|entry| entry.path()).filter(|path| !path.ends_with("sim"));
    let programs = ["orchestrator", "agent", "cli", "proto"].map(|name| workspace().join(name));
    let found: Vec<_> = crates.chain(programs).flat_map(|package| circles(&package.join("src"))).collect();
    assert!(found.is_empty(), "move what they share into a file below both: {found:#?}");
}

#[test]
fn a_circle_is_found_however_its_imports_are_written() {
    let sources = tempfile::tempdir().expect("a directory");
    let write = |path: &str, text: &str| {
        let path = sources.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(path, text).expect("a file");
    };
    write("store.rs", "use crate::{time::Now, http::{self, Caller}};");
    write("http/mod.rs", "mod caller;\npub use caller::Caller;");
    write("http/caller.rs", "use super::Refusal; // crate::store::Store");
    assert_eq!(circles(sources.path()).len(), 0);
    write("lib.rs", "pub use store::Store;");
    for import in [
        "fn ask() { if true { super::super::store::read(); } }",
        "#[cfg(test)]\nmod tests;\nuse crate::store;",
        "use crate::Store;",
    ] {
        write("http/caller.rs", import);
        assert_eq!(circles(sources.path()).iter().map(Vec::len).collect::<Vec<_>>(), [3], "{import}");
    }
}
