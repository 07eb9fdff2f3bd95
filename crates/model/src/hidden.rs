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

#[cfg(test)]
mod tests {
    use super::*;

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
