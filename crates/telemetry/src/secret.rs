//! A value that must not appear in a log, an answer or an error.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read},
    path::Path,
};

/// Bytes of a line with a secret: more than any token of ours has.
const LONGEST: u64 = 4096;

/// Holds a secret: no `Display`, no serialisation, and `Debug` prints `<redacted>`.
///
/// So a structure that contains one can derive `Debug` and be logged as a whole; the one way to the value is
/// [`Secret::expose`], which a reviewer can search for.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret<T>(T);

impl<T> Secret<T> {
    /// Wraps a secret.
    pub const fn new(value: T) -> Self {
        Self(value)
    }

    /// The value, for the one place that needs it.
    pub const fn expose(&self) -> &T {
        &self.0
    }
}

impl Secret<String> {
    /// What a command was told as `what`, such as "join token": by the first line of a file (`-`: standard input), or else by an argument or
    /// variable. Those can be read by others on the machine, so that they cost a warning.
    ///
    /// # Errors
    /// The file cannot be read, or there is no secret.
    pub fn told(what: &str, file: Option<&Path>, argument: Option<String>) -> io::Result<Self> {
        let Some(path) = file else {
            crate::note!(
                "warning: others on this machine can read a {what} that is an argument or a variable; name a file with --token-file, or - \
                 for standard input"
            );
            return argument.map(Self).ok_or_else(|| io::Error::other(format!("there is no {what}")));
        };
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let line = if path == Path::new("-") {
            if io::stdin().is_terminal() {
                crate::output::err(format_args!("{what}: "));
            }
            first_line(io::stdin().lock())
        } else {
            File::open(path).and_then(first_line)
        };
        let line = line.map_err(named)?;
        if line.is_empty() {
            return Err(named(io::Error::other(format!("there is no {what} in its first line"))));
        }
        Ok(Self(line))
    }
}

fn first_line(from: impl Read) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(from.take(LONGEST)).read_line(&mut line)?;
    Ok(line.trim().to_owned())
}

impl<T> From<T> for Secret<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "only its Debug output is looked at")]
    struct Login {
        user: &'static str,
        password: Secret<String>,
    }

    #[test]
    fn a_structure_with_a_secret_can_be_logged() {
        let login = Login { user: "anna", password: Secret::new("hunter2".into()) };
        assert_eq!(format!("{login:?}"), r#"Login { user: "anna", password: <redacted> }"#);
    }

    #[test]
    fn a_secret_is_told_by_the_first_line_of_a_file_before_all_else() {
        let place = std::env::temp_dir().join(format!("orch-secret-{}", std::process::id()));
        std::fs::write(&place, "  token one \nanother\n").unwrap();
        let told = |file: Option<&Path>| Secret::told("join token", file, Some("an argument".into()));
        assert_eq!(told(Some(&place)).unwrap().expose(), "token one");
        assert_eq!(told(None).unwrap().expose(), "an argument");
        std::fs::write(&place, "\n").unwrap();
        assert!(told(Some(&place)).unwrap_err().to_string().contains("no join token"));
        std::fs::remove_file(&place).unwrap();
        assert!(told(Some(&place)).unwrap_err().to_string().contains("orch-secret"), "the file is named");
    }

    #[test]
    fn the_value_is_there_for_who_asks() {
        let secret = Secret::from("hunter2");
        assert_eq!(*secret.expose(), "hunter2");
    }
}
