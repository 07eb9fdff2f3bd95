//! `docs/reasons.md` lists every reason. `UPDATE=1 cargo test -p tests --test reasons` writes it.

use std::{fmt::Write as _, fs};

use model::status::ReasonCode;

const HEAD: &str = "\
# Reasons

Errors, conditions, exits and waits have a `reason` for programs, with its fields in `metadata`. Names
and fields are stable. Messages may change in any release, so do not match them. This page is generated.

A message may have a `cause` and `notes`, which are messages with reasons of their own. A field of
`metadata` is text, a number, a list, or such a message.
";

#[test]
fn the_manual_lists_every_reason() {
    let mut all = ReasonCode::ALL.to_vec();
    all.sort_unstable();
    let mut text = format!("{HEAD}\n| reason | metadata | message |\n|---|---|---|\n");
    for (name, fields, words) in all {
        let (anchor, fields) = (name.to_ascii_lowercase(), fields.join(", "));
        let words = words.replace("{}", "…").replace('`', "'").replace('|', "\\|").replace('\n', " ");
        writeln!(text, "| <a id=\"{anchor}\"></a>{name} | {fields} | `{words}` |").expect("text");
    }
    let file = tests::binaries::workspace().join("docs/reasons.md");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&file, &text).expect("the page can be written");
    }
    let kept = fs::read_to_string(file).unwrap_or_default();
    assert!(kept == text, "docs/reasons.md is outdated: see this test's head");
}
