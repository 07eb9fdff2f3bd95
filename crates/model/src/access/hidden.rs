//! What is hidden in declarations and messages from readers who may not see all of them.

use std::{borrow::Cow, sync::LazyLock};

use regex::Regex;

use crate::status::{Message, ReasonCode};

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

/// Hides what health checks, probes and hooks have printed, and the queries that probes ask: those
/// can hold anything, also passwords.
pub fn hide_output(message: &mut Message) {
    const PROBE: &str = "probe says: ";
    *message = message.with_fields(&|reason, field, text| match (reason, field) {
        (ReasonCode::HealthCheckFailed, "output") | (ReasonCode::HealthCheckOutput, "detail") => {
            HIDDEN.to_owned()
        }
        (ReasonCode::ProbeFailed, "output") => {
            without_output(&format!("{PROBE}{text}")).split_off(PROBE.len())
        }
        _ => without_output(text),
    });
}

/// The same for text in which an agent quotes a probe or hook, and for sentences of earlier releases.
pub fn without_output(text: &str) -> String {
    static OUTPUT: LazyLock<Regex> = LazyLock::new(|| {
        let probe = r#"probe says: [^"]*?(?:ended with -?[0-9]+: |(?<quoted>"))"#;
        let hook = "hook wrote nothing: |ended with exit code -?[0-9]+: ";
        Regex::new(&format!("health check says: |{probe}|{hook}")).expect("a pattern")
    });
    static QUERY: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(probe says: [A-Z]+ :[^ ?]*\?)[^ ]*[^ :]").expect("a pattern"));
    let mut message = text.to_owned();
    if !message.contains(": ") {
        return message;
    }
    let begins = |found: regex::Captures<'_>| {
        found.name("quoted").map(|quote| quote.start()).or(found.get(0).map(|words| words.end()))
    };
    if let Some(at) = OUTPUT.captures(&message).and_then(begins) {
        message.replace_range(at.., HIDDEN);
    }
    QUERY.replace_all(&message, format!("${{1}}{HIDDEN}")).into_owned()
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
        message = without_output(&message);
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
