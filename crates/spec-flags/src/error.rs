//! What is wrong with flags or files.

use std::{fmt, io, path::Path};

use model::validate::Problem;

/// Why flags or files give no spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputError {
    /// What is wrong, and what to do.
    pub message: String,
    /// Each mistake with its path, if the input could be read that far.
    pub problems: Vec<Problem>,
    /// A file could not be read.
    pub is_unreadable: bool,
}

impl InputError {
    /// A mistake without a path.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { message: message.into(), problems: Vec::new(), is_unreadable: false }
    }

    /// A file that could not be read.
    pub fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self { is_unreadable: true, ..Self::invalid(format!("cannot read {}: {error}", path.display())) }
    }
}

impl From<Vec<Problem>> for InputError {
    fn from(problems: Vec<Problem>) -> Self {
        let message = match &problems[..] {
            [only] => only.to_string(),
            _ => format!("{} problems:", problems.len()),
        };
        Self { message, problems, is_unreadable: false }
    }
}

impl fmt::Display for InputError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        // The message quotes a single problem.
        let mut listed = self.problems.iter().filter(|_| self.problems.len() > 1);
        listed.try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for InputError {}

/// A syntax error of TOML without the lines that it quotes, for files that may hold
/// secrets: errors end up in the logs of pipelines.
pub fn without_excerpt(error: impl std::fmt::Display) -> String {
    let is_quoted = |line: &str| {
        let line = line.trim_start_matches(|letter: char| letter == ' ' || letter.is_ascii_digit());
        line.starts_with('|') || line.starts_with("-->") || line.starts_with("...")
    };
    error.to_string().lines().filter(|line| !is_quoted(line)).collect::<Vec<_>>().join(": ")
}
