//! Frames of many sources, put together into lines that say whose they are.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Write as _},
};

use model::{request::LogSource, session::LogOrigin};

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
    /// Per source: task, label and node.
    sources: Vec<(String, String, String)>,
    width: usize,
    /// Found lines begin with their time.
    times: bool,
    /// What of a line has come, per source and stream.
    partial: BTreeMap<(usize, bool), Vec<u8>>,
}

impl Printer {
    /// A printer without sources.
    pub fn new(style: Style) -> Self {
        Self { style, kept: None, sources: Vec::new(), width: 0, times: false, partial: BTreeMap::new() }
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

    /// Adds the sources of a plan; returns the number of the first, the others follow it.
    pub fn add(&mut self, plan: &[LogSource]) -> usize {
        let first = self.sources.len();
        self.sources.extend(plan.iter().map(|s| (s.task.to_string(), s.label.clone(), s.node.clone())));
        self.width =
            self.sources.iter().map(|(_, label, node)| label.len() + node.len() + 1).max().unwrap_or(0);
        first
    }

    /// Prints the lines that these bytes complete.
    pub fn data(&mut self, source: usize, stderr: bool, bytes: &[u8]) {
        for line in self.lines(source, stderr, bytes) {
            self.emit(source, stderr, &line);
        }
    }

    /// Prints lines that a source of the plan found, each of which begins with its time.
    pub fn found(&mut self, source: usize, of: &LogOrigin, stderr: bool, lines: &[u8]) {
        let Some((_, _, node)) = self.sources.get(source) else { return };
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
    fn lines(&mut self, source: usize, stderr: bool, bytes: &[u8]) -> Vec<Vec<u8>> {
        let partial = self.partial.entry((source, stderr)).or_default();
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

    /// Prints what is left of a source that has ended.
    pub fn end(&mut self, source: usize) {
        for stderr in [false, true] {
            if let Some(line) = self.partial.remove(&(source, stderr)).filter(|line| !line.is_empty()) {
                self.emit(source, stderr, &line);
            }
        }
    }

    fn emit(&self, source: usize, stderr: bool, line: &[u8]) {
        if let (Some(kept), Some((task, _, _))) = (&self.kept, self.sources.get(source)) {
            return last::keep(kept, task, line);
        }
        if let Some((task, label, node)) = self.sources.get(source) {
            self.print(&Whose { task, label, node, release: None }, stderr, line);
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
            Style::Bare => line.to_vec(),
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
    use model::id::TaskId;

    use super::*;

    fn printer(style: Style) -> Printer {
        let source = |label: &str, node: &str| LogSource {
            stream: Some(1),
            task: TaskId(1),
            label: label.into(),
            node: node.into(),
            missing: None,
        };
        let mut printer = Printer::new(style);
        assert_eq!(printer.add(&[source("a.1", "h1")]), 0);
        assert_eq!(printer.add(&[source("a.10", "h1")]), 1);
        printer
    }

    #[test]
    fn frames_become_lines_per_task_and_stream() {
        let mut printer = printer(Style::Prefixed);
        assert!(printer.lines(0, false, b"one").is_empty());
        assert!(printer.lines(1, false, b"other").is_empty());
        assert!(printer.lines(0, true, b"err").is_empty());
        assert_eq!(printer.lines(0, false, b" two\r\nthree\nfo"), [b"one two".to_vec(), b"three".to_vec()]);
        assert_eq!(printer.partial[&(0, false)], b"fo");
        let long = vec![b'x'; LONGEST_LINE + 1];
        assert_eq!(printer.lines(1, true, &long).len(), 1);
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
