//! What a failed replica said, for who asks why it failed.

use std::{cell::RefCell, collections::BTreeMap, collections::VecDeque, rc::Rc};

use model::time::ClusterTime;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Lines kept of one task: a server that is asked to stop writes some dozens.
const KEPT: usize = 400;
/// Lines shown of one task: a stack trace and what led to it.
const SHOWN: usize = 20;
/// Of those, errors that stand further up.
const ERRORS: usize = 8;
/// What stands in the line of an error, in the words of servers and languages.
const WORDS: [&str; 7] = ["ERROR", "FATAL", "SEVERE", "Exception", "Error:", "error:", "panicked"];

/// The last lines of each task, by its id, each behind its time as the engine writes it.
pub type Kept = Rc<RefCell<BTreeMap<String, VecDeque<String>>>>;

/// Keeps one more line of a task.
pub fn keep(kept: &Kept, task: &str, line: &[u8]) {
    let mut kept = kept.borrow_mut();
    let lines = kept.entry(task.to_owned()).or_default();
    lines.push_back(String::from_utf8_lossy(line).into_owned());
    if lines.len() > KEPT {
        // The latest errors stay: a thread dump (`--diagnose`) is longer than all that is kept.
        let oldest = lines.iter().take(ERRORS + 1).position(|line| !is_error(line));
        lines.remove(oldest.unwrap_or(0));
    }
}

/// Not a frame of a stack trace: many a class has `Exception` in its name.
fn is_error(line: &str) -> bool {
    !line.contains("\tat ") && WORDS.iter().any(|word| line.contains(word))
}

/// The lines that say most: those before the task was asked to stop, errors that stand further up first. `stopped`: when that was.
pub fn telling(lines: &VecDeque<String>, stopped: Option<ClusterTime>) -> Vec<&str> {
    let split = |line: &'_ String| line.find(' ').map_or((0, 0), |end| (end, end + 1));
    let is_before = |line: &&String| {
        let written = OffsetDateTime::parse(&line[..split(line).0], &Rfc3339).ok();
        let micros = written.map_or(0, |at| at.unix_timestamp_nanos() / 1_000);
        stopped.is_none_or(|stopped| micros <= i128::from(stopped.0))
    };
    let text = |line: &'_ String| split(line).1;
    let mut before: Vec<&str> = lines.iter().filter(is_before).map(|line| &line[text(line)..]).collect();
    if before.is_empty() {
        before = lines.iter().map(|line| &line[text(line)..]).collect();
    }
    let first = before.len().saturating_sub(SHOWN);
    if !before[..first].iter().any(|line| is_error(line)) {
        return before.split_off(first);
    }
    let last = before.split_off(first + ERRORS);
    before.retain(|line| is_error(line));
    [&before[before.len().saturating_sub(ERRORS)..], &["…"], &last[..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(texts: impl IntoIterator<Item = (u64, String)>) -> VecDeque<String> {
        texts
            .into_iter()
            .map(|(second, text)| format!("1970-01-01T00:{:02}:{:02}Z {text}", second / 60, second % 60))
            .collect()
    }

    #[test]
    fn lines_of_a_tidy_stop_do_not_hide_the_cause() {
        let said = (0..60).map(|number| {
            let text = if number == 5 { "ERROR no datasource".to_owned() } else { format!("line {number}") };
            (number, text)
        });
        let said = lines(said.chain((60..100).map(|number| (number, "stopped something".to_owned()))));
        let told = telling(&said, Some(ClusterTime(59_500_000)));
        assert_eq!((told[0], told[1], told.last()), ("ERROR no datasource", "…", Some(&"line 59")));
        assert!(told.len() <= SHOWN + 1 && !told.contains(&"stopped something"));
        assert_eq!(telling(&said, None).last(), Some(&"stopped something"));
        assert_eq!(telling(&said, Some(ClusterTime(0))).len(), 1, "the first line alone was before that");
    }

    #[test]
    fn neither_stack_frames_nor_a_thread_dump_hide_the_cause() {
        let kept = Kept::default();
        let say = |text: &str| keep(&kept, "t", format!("1970-01-01T00:00:00Z {text}").as_bytes());
        let told = |text: &str| telling(&kept.borrow()["t"], None).contains(&text);
        say("SEVERE no datasource");
        (0..SHOWN * 2).for_each(|_| say("\tat org.hibernate.SqlExceptionHelper.convert"));
        assert!(told("SEVERE no datasource"));
        (0..KEPT * 2).for_each(|_| say("   java.lang.Thread.State: WAITING"));
        assert!(told("SEVERE no datasource"));
        say("Caused by: java.sql.SQLException");
        (1..SHOWN).for_each(|_| say("waiting"));
        assert!(told("Caused by: java.sql.SQLException"));
        assert_eq!(kept.borrow()["t"].len(), KEPT);
    }
}
