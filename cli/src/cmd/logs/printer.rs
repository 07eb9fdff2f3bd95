//! Frames of many sources, put together into lines that say whose they are.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Write as _},
};

use model::{id::TaskId, node::session::LogOrigin, request::LogSource};

use super::last::{self, Kept};
use crate::output::{self, for_terminal, json::escaped};

/// A line that never ends is printed in pieces of this size.
const LONGEST_LINE: usize = 64 << 10;

/// How lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// With task and node before each line.
    Prefixed,
    /// The line alone.
    Bare,
    /// As `Bare`, of one container at a time: a file or a pipe gets its bytes as they are.
    Exact,
    /// One JSON document per line.
    Json,
}

/// Whose a line is.
struct Whose<'a> {
    task: &'a str,
    label: &'a str,
    node: &'a str,
    release: Option<u64>,
}

/// Puts frames together into lines.
pub struct Printer {
    style: Style,
    /// Lines go there and are not printed.
    kept: Option<Kept>,
    width: usize,
    /// Found lines begin with their time.
    times: bool,
    /// What of a line has come, per task and stream.
    partial: BTreeMap<(TaskId, bool), (LogSource, Vec<u8>)>,
}

impl Printer {
    /// A printer without sources.
    pub fn new(style: Style) -> Self {
        Self { style, kept: None, width: 0, times: false, partial: BTreeMap::new() }
    }

    /// One that prints nothing and keeps the last lines of each task.
    pub fn keeping(kept: Kept) -> Self {
        Self { kept: Some(kept), ..Self::new(Style::Bare) }
    }

    /// Whether it is one of [`keeping`](Self::keeping).
    pub fn is_keeping(&self) -> bool {
        self.kept.is_some()
    }

    /// Whether found lines begin with their time.
    pub fn with_times(self, times: bool) -> Self {
        Self { times, ..self }
    }

    /// Makes room for the names of a plan's sources.
    pub fn add(&mut self, plan: &[LogSource]) {
        let widths = plan.iter().map(|source| source.label.len() + source.node.len() + 1);
        self.width = widths.fold(self.width, usize::max);
    }

    /// Prints the lines that these bytes complete.
    pub fn data(&mut self, source: &LogSource, stderr: bool, bytes: &[u8]) {
        if self.style == Style::Exact && !stderr && !io::stdout().is_terminal() {
            return output::raw(bytes);
        }
        let task = source.task.to_string();
        for line in self.lines(source, stderr, bytes) {
            self.emit(&task, source, stderr, &line);
        }
    }

    /// Prints lines that a node found, each of which begins with its time.
    pub fn found(&mut self, node: &str, of: &LogOrigin, stderr: bool, lines: &[u8]) {
        let label = if of.file.is_empty() { of.label.clone() } else { format!("{}/{}", of.label, of.file) };
        let whose = Whose { task: &of.task.to_string(), label: &label, node, release: Some(of.release) };
        self.width = self.width.max(label.len() + node.len() + 1);
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let text = line.iter().position(|byte| *byte == b' ').map_or(0, |blank| blank + 1);
            let line = if self.times { line } else { &line[text..] };
            self.print(&whose, stderr, line);
        }
    }

    /// The lines that these bytes complete.
    fn lines(&mut self, source: &LogSource, stderr: bool, bytes: &[u8]) -> Vec<Vec<u8>> {
        let (_, partial) =
            self.partial.entry((source.task, stderr)).or_insert_with(|| (source.clone(), Vec::new()));
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            partial.extend_from_slice(piece);
            if partial.ends_with(b"\n") || partial.len() >= LONGEST_LINE {
                let mut line = std::mem::take(partial);
                while line.last().is_some_and(|byte| matches!(byte, b'\n' | b'\r')) {
                    line.pop();
                }
                lines.push(line);
            }
        }
        lines
    }

    /// Prints what is left of a task whose logs have ended.
    pub fn end(&mut self, task: TaskId) {
        for stderr in [false, true] {
            if let Some((source, line)) =
                self.partial.remove(&(task, stderr)).filter(|(_, line)| !line.is_empty())
            {
                self.emit(&task.to_string(), &source, stderr, &line);
            }
        }
    }

    fn emit(&self, task: &str, LogSource { label, node, .. }: &LogSource, stderr: bool, line: &[u8]) {
        match &self.kept {
            Some(kept) => last::keep(kept, task, line),
            None => self.print(&Whose { task, label, node, release: None }, stderr, line),
        }
    }

    fn print(&self, whose: &Whose<'_>, stderr: bool, line: &[u8]) {
        let line = self.format(whose, stderr, line);
        // Standard error of a task goes to ours, as Docker does it; JSON says it in a field instead.
        if stderr && self.style != Style::Json {
            let mut out = io::stderr().lock();
            let text = for_terminal(&line, out.is_terminal());
            let _ = out.write_all(&[&text, &b"\n"[..]].concat());
        } else {
            output::raw(&[&line, &b"\n"[..]].concat());
        }
    }

    fn format(&self, whose: &Whose<'_>, stderr: bool, line: &[u8]) -> Vec<u8> {
        let Whose { task, label, node, release } = whose;
        match self.style {
            Style::Bare | Style::Exact => line.to_vec(),
            Style::Prefixed => {
                let mut text =
                    format!("{:<width$} | ", format!("{label}@{node}"), width = self.width).into_bytes();
                text.extend_from_slice(line);
                text
            }
            Style::Json => {
                let stream = if stderr { "stderr" } else { "stdout" };
                let line = String::from_utf8_lossy(line);
                let mut document = serde_json::json!({ "task": task, "label": label, "node": node, "stream": stream, "line": line });
                if let Some(release) = release {
                    document["release"] = (*release).into();
                }
                escaped(&document.to_string()).into_bytes()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(task: u64) -> LogSource {
        let label = format!("a.{task}");
        LogSource { stream: Some(1), task: TaskId(task), label, node: "h1".into(), missing: None }
    }

    fn printer(style: Style) -> Printer {
        let mut printer = Printer::new(style);
        printer.add(&[source(10)]);
        printer.add(&[source(1)]);
        printer
    }

    #[test]
    fn frames_become_lines_per_task_and_stream() {
        let mut printer = printer(Style::Prefixed);
        assert!(printer.lines(&source(1), false, b"one").is_empty());
        assert!(printer.lines(&source(10), false, b"other").is_empty());
        assert!(printer.lines(&source(1), true, b"err").is_empty());
        assert_eq!(
            printer.lines(&source(1), false, b" two\r\nthree\nfo"),
            [b"one two".to_vec(), b"three".to_vec()]
        );
        assert_eq!(printer.partial[&(TaskId(1), false)].1, b"fo");
        let long = vec![b'x'; LONGEST_LINE + 1];
        assert_eq!(printer.lines(&source(10), true, &long).len(), 1);
    }

    #[test]
    fn a_terminal_gets_no_escapes_of_a_container_and_a_file_gets_every_byte() {
        let line = b"\x1b]0;you\x07\x1b[2Jhello \xff";
        assert_eq!(*for_terminal(line, false), line[..]);
        assert_eq!(*for_terminal(line, true), *"hello \u{fffd}".as_bytes());
    }

    #[test]
    fn a_line_says_whose_it_is() {
        let whose = |label| Whose { task: "t", label, node: "h1", release: None };
        assert_eq!(printer(Style::Prefixed).format(&whose("a.1"), false, b"hello"), b"a.1@h1  | hello");
        assert_eq!(printer(Style::Bare).format(&whose("a.1"), false, b"hello"), b"hello");
        let json: serde_json::Value =
            serde_json::from_slice(&printer(Style::Json).format(&whose("a.10"), true, b"h\"i")).unwrap();
        assert_eq!(
            (&json["label"], &json["stream"], &json["line"]),
            (&"a.10".into(), &"stderr".into(), &"h\"i".into())
        );
    }
}
