//! What is hidden in declarations and messages from readers who may not see all of them.

use std::{borrow::Cow, sync::LazyLock};

use regex::Regex;

/// What stands for the value of an environment variable, or for a password of a mount, where
/// whoever reads a declaration may not see it.
pub const HIDDEN: &str = "(hidden)";

/// Options of a mount, or a message that quotes them, with [`HIDDEN`] for the passwords in them.
pub fn without_passwords(text: &str) -> Cow<'_, str> {
    // mount.cifs takes NAME%PASSWORD too, and two commas for one. A password ends at the next
    // option. If it is the last one, an engine's error goes on after the last ": ".
    static PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
        let before =
            r"(?i-u:(?:pass(?:word|wd|phrase)?2?|pwd|secret|token|key)=|\buser(?:name)?=[\w.@/\\-]*%)";
        let value = "(?:,,|[^,])*";
        Regex::new(&format!(r"({before})(?:{value}(,(?-u:\b)|: )|{value})")).expect("a pattern")
    });
    static LOGIN: LazyLock<Regex> = LazyLock::new(|| Regex::new("(//[^/ :]*:)[^/ ]+@").expect("a pattern"));
    let text = if text.contains('=') {
        PASSWORD.replace_all(text, format!("${{1}}{HIDDEN}$2"))
    } else {
        text.into()
    };
    if text.contains('@') && LOGIN.is_match(&text) {
        return LOGIN.replace_all(&text, format!("${{1}}{HIDDEN}@")).into_owned().into();
    }
    text
}

/// The value of a volume's option, with [`HIDDEN`] for what may be a password.
pub fn concealed_option(name: &str, value: &str) -> String {
    let name = name.to_ascii_lowercase();
    if ["pass", "pwd", "secret", "token", "key"].iter().any(|word| name.contains(word)) {
        return HIDDEN.to_owned();
    }
    // Unlike in a message, ": " ends no password here.
    let joined = value.replace(": ", ":");
    let concealed = without_passwords(&joined);
    if concealed == joined { value.to_owned() } else { concealed.into_owned() }
}

/// Hides what a message quotes of the output of a health check, a probe or a backup's hook, and
/// all behind it: like a log, that may have passwords. Of a probe it leaves what was asked, without
/// the query, and what the agent itself has seen, such as a status.
///
/// It goes by the words in front of the output, so that it holds for messages that quote other
/// messages, for stored ones and for those of older agents.
pub fn hide_output(message: &mut String) {
    static OUTPUT: LazyLock<Regex> = LazyLock::new(|| {
        let probe = r#"probe says: [^"]*?(?:ended with -?[0-9]+: |(?<quoted>"))"#;
        let hook = "hook wrote nothing: |ended with exit code -?[0-9]+: ";
        Regex::new(&format!("health check says: |{probe}|{hook}")).expect("a pattern")
    });
    static QUERY: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(probe says: [A-Z]+ :[^ ?]*\?)[^ ]*[^ :]").expect("a pattern"));
    if !message.contains(": ") {
        return;
    }
    let begins = |found: regex::Captures<'_>| {
        found.name("quoted").map(|quote| quote.start()).or(found.get(0).map(|words| words.end()))
    };
    if let Some(at) = OUTPUT.captures(message).and_then(begins) {
        message.replace_range(at.., HIDDEN);
    }
    if let Cow::Owned(shown) = QUERY.replace_all(message, format!("${{1}}{HIDDEN}")) {
        *message = shown;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_hidden_and_what_the_agent_has_seen_is_not() {
        for (before, output) in [
            ("unhealthy: its health check says: ", "pw is wrong; next attempt in 2 s"),
            ("slot 1: its liveness probe says: mysql: ended with 1: ", "pw is \"wrong\""),
            ("its readiness probe says: GET :80/: the body does not match ^ok: ", "\"pw\""),
            ("its readiness probe says: GET :80/: /db is ", "\"pw\", not up"),
            ("the last try: nothing was backed up: the hook ended with exit code 2: ", "pw"),
            ("the last try: nothing was backed up: the hook wrote nothing: ", "pw"),
        ] {
            assert_eq!(hidden(&format!("{before}{output}")), format!("{before}(hidden)"));
        }
        let status = |query| format!("its start-up probe says: GET :80/ready?{query}: status 503");
        assert_eq!(hidden(&status("token=pw")), status(HIDDEN));
        for plain in ["its liveness probe says: TCP :80: connection refused", "no node \"a\": it is gone"] {
            assert_eq!(hidden(plain), plain);
        }
    }

    fn hidden(message: &str) -> String {
        let mut message = message.to_owned();
        hide_output(&mut message);
        message
    }

    #[test]
    fn passwords_of_other_drivers_and_in_addresses_are_hidden() {
        for (name, value, shown) in [
            ("o", "user=ann,ssh_password=pw,port=22", "user=ann,ssh_password=(hidden),port=22"),
            ("o", "secret_access_key=pw", "secret_access_key=(hidden)"),
            ("o", "name=ann,key=pw", "name=ann,key=(hidden)"),
            ("pwd", "pw", "(hidden)"),
            ("url", "https://ann:p@w@dav.example/a@b", "https://ann:(hidden)@dav.example/a@b"),
        ] {
            assert_eq!(concealed_option(name, value), shown);
        }
        for plain in ["addr=nas,vers=4,secretfile=/etc/ceph", "//nas:445/ann@lab", "ssh://ann@nas:22/"] {
            assert_eq!(concealed_option("o", plain), plain);
        }
    }
}
