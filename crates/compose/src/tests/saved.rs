//! Files as people save them: the clean file's result, or the line and the cause.

use super::*;

const WITH_ENV: &str = "services:\n  a:\n    image: a:1\n    env_file: a.env\n";

#[test]
fn a_mistake_in_yaml_is_told_by_its_line_and_cause() {
    for (wrong, says) in [
        ("      PW: hunter2", "line 6: PW is there twice, first in line 5"),
        ("      B:\u{a0}hunter2", "line 6: column 9 has a no-break"),
        ("      B\u{a0}: hunter2", "line 6: column 8 has a no-break"),
        ("\u{a0}\u{a0}    B: hunter2", "line 6: column 1 has a no-break"),
        ("    command:\n      -\u{a0}hunter2", "line 7: column 8 has a no-break"),
        ("\tB: hunter2", "line 6: there is a tab"),
        ("      B: !hunter2", "line 5 or below: B: unknown tag"),
        ("      B: a: hunter2", "line 6: a colon"),
    ] {
        let text = format!("services:\n  a:\n    image: a:1\n    environment:\n      PW: hunter1\n{wrong}\n");
        let told = stack_of(&text).unwrap_err().to_string();
        assert!(told.contains(says) && !told.contains("hunter"), "{wrong}: {told}");
    }
}

#[test]
fn a_no_break_space_in_a_value_is_kept() {
    let values =
        "      A: 5\u{a0}keV\n      B: |\n        \u{a0}b:\u{a0}c\n      C: 'c:\u{a0}d'\n      # a:\u{a0}b\n";
    let stack = one(&format!("services:\n  a:\n    image: a:1\n    environment:\n{values}"));
    let env = &stack.services[0].template.container.env;
    assert_eq!([&env["A"], &env["B"], &env["C"]], ["5\u{a0}keV", "\u{a0}b:\u{a0}c\n", "c:\u{a0}d"]);
}

#[test]
fn files_in_utf_16_are_read() {
    let wide = |text: &str| -> Vec<u8> {
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let files = [("compose.yaml", WITH_ENV), ("a.env", "A=${B}\n"), (".env", "B=é\n")];
    let files = files.map(|(name, text)| (name.to_owned(), wide(text)));
    let stack = Upload::new(None, files, BTreeMap::new()).stack("lab", []).unwrap();
    assert_eq!(stack.services[0].template.container.env["A"], "é");
}

#[test]
fn a_line_without_its_equals_sign_is_named_whatever_the_password_has() {
    let raw = WITH_ENV.replace("a.env", "[{ path: a.env, format: raw }]");
    for line in ["PW hunter2", "PW hunter2==", "PW hunter2:x", "hunter2 horse", "PW\u{a0}hunter2=x"] {
        for (text, file) in [(WITH_ENV, "a.env"), (&raw, "a.env"), (WITH_ENV, ".env")] {
            let files = [("c.yaml", text), ("a.env", ""), (file, &format!("A=1\n{line}\n"))];
            let told = stack(&["c.yaml"], &files).unwrap_err().to_string();
            assert!(told.contains(".env:2: ") && !told.contains("hunter"), "{line}: {told}");
        }
    }
    let stack = stack(&["c.yaml"], &[("c.yaml", WITH_ENV), ("a.env", "TAG\nPWhunter2\n")]).unwrap();
    assert!(matches!(verdict(&stack, "a.env:2"), Verdict::Ignored(why) if !why.contains("hunter")));
}
