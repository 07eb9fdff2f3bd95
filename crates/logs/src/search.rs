//! Lines that a query asks for, of all sources, in the order of time.
//!
//! Segments are opened when their time comes, so that a search holds as many as there were containers at once. An expression without
//! anchors is looked for in many lines at once: most lines are never looked at.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    path::PathBuf,
    time::SystemTime,
};

use model::id::{ServiceId, TaskId};
use regex::bytes::Regex;

use crate::{
    line::{HEAD, Stamp, is_mark, is_stderr},
    segment::{Lines, Segment, Source, text},
    store::{Store, is_of},
};

/// Last lines of a replica that may be asked for.
const MAX_TAIL: usize = 100_000;

/// Which lines; all by default.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// Of this service only.
    pub service: Option<ServiceId>,
    /// Of this slot only, as people write it.
    pub slot: Option<String>,
    /// Of this release only.
    pub release: Option<u64>,
    /// Of this task only.
    pub task: Option<TaskId>,
    /// From this time on.
    pub since: Option<Stamp>,
    /// Until this time.
    pub until: Option<Stamp>,
    /// Only lines whose text it matches.
    pub grep: Option<Regex>,
    /// Only so many last lines of each slot.
    pub tail: Option<u32>,
}

impl Query {
    /// The source that is furthest behind with lines that are asked for, and from when on they are
    /// missing. Lines of `recent` and later do not count.
    pub fn behind(&self, store: &Store, recent: Stamp) -> Option<(Source, Stamp)> {
        let is_asked = |(source, from): &&(Source, Stamp)| *from < recent && self.covers(source, *from);
        store.backlogs().values().filter(is_asked).min_by_key(|(_, from)| *from).cloned()
    }

    /// Whether lines of a source may be asked for, the first of which has this time.
    fn covers(&self, source: &Source, first: Stamp) -> bool {
        self.service.is_none_or(|service| service == source.service)
            && self.slot.as_ref().is_none_or(|slot| *slot == source.slot)
            && self.release.is_none_or(|release| release == source.release)
            && self.task.is_none_or(|task| task == source.task)
            && self.until.is_none_or(|until| first <= until)
    }
}

/// What a search came upon.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A line, with its time and a blank before its text.
    Line {
        /// Whose.
        source: &'a Source,
        /// Of standard error.
        stderr: bool,
        /// Its time.
        at: Stamp,
        /// Its text.
        text: &'a [u8],
    },
    /// No line of before this time will come any more.
    Reached(Stamp),
}

/// A search. It may be asked again after its end, for what was written since.
pub struct Search {
    store: Store,
    query: Query,
    /// The expression may match a line alone and not where others are around it.
    has_anchors: bool,
    /// When the last lines of each slot begin.
    tails: BTreeMap<String, Stamp>,
    /// The same among lines that are dated after now, as they are once the clock was set back.
    tails_ahead: BTreeMap<String, Stamp>,
    /// How far each segment was read.
    read: BTreeMap<PathBuf, (u64, bool)>,
    pending: VecDeque<Segment>,
    open: Vec<Open>,
    current: Option<Open>,
}

struct Open {
    segment: Segment,
    lines: Lines,
    /// The next line, as it is stored.
    head: Vec<u8>,
}

impl Open {
    fn at(&self) -> Stamp {
        Stamp::of(&self.head).unwrap_or(Stamp::FIRST)
    }
}

impl Search {
    /// Begins a search.
    ///
    /// # Errors
    /// The disk fails.
    pub fn new(store: Store, query: Query) -> io::Result<Self> {
        let has_anchors = query.grep.as_ref().is_some_and(has_anchors);
        let mut search = Self {
            store,
            query,
            has_anchors,
            tails: BTreeMap::new(),
            tails_ahead: BTreeMap::new(),
            read: BTreeMap::new(),
            pending: VecDeque::new(),
            open: Vec::new(),
            current: None,
        };
        if let Some(tail) = search.query.tail {
            search.find_tails((tail as usize).min(MAX_TAIL))?;
        }
        search.again()?;
        Ok(search)
    }

    /// Looks for what was written since the end.
    ///
    /// # Errors
    /// The disk fails.
    pub fn again(&mut self) -> io::Result<()> {
        let segments = self.segments()?;
        // Each is looked up: a crash loop leaves thousands, and this is asked every second.
        let mut before = std::mem::take(&mut self.read);
        self.read = segments.iter().filter_map(|segment| before.remove_entry(&segment.stem)).collect();
        let is_new = |segment: &Segment| self.read.get(&segment.stem).is_none_or(|(_, whole)| !whole);
        self.pending = segments.into_iter().filter(is_new).collect();
        Ok(())
    }

    /// The next line or the time that was reached; `None` at the end.
    ///
    /// # Errors
    /// The disk fails. The search can go on.
    pub fn step(&mut self) -> io::Result<Option<Step<'_>>> {
        if let Some(last) = self.current.take() {
            self.advance(last);
        }
        let first = (0..self.open.len()).min_by_key(|place| self.open[*place].at());
        let at = first.map(|first| self.open[first].at());
        if let Some(segment) = self.pending.pop_front_if(|next| at.is_none_or(|at| at >= next.start)) {
            let reached = segment.start;
            let from = self.read.get(&segment.stem).map_or(0, |(position, _)| *position);
            match segment.lines(from) {
                Ok(lines) => self.advance(Open { segment, lines, head: Vec::new() }),
                // It was the oldest one when there was too much.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            return Ok(Some(Step::Reached(reached)));
        }
        let Some(first) = first else { return Ok(None) };
        let found = self.current.insert(self.open.swap_remove(first));
        let (at, stderr) = (found.at(), is_stderr(&found.head));
        Ok(Some(Step::Line { source: &found.segment.source, stderr, at, text: text(&found.head) }))
    }

    /// Reads a segment's next line, or puts it away at its end. A damaged one ends where the damage is.
    fn advance(&mut self, mut of: Open) {
        let (since, Query { until, grep, .. }) = (self.since(&of.segment.source), &self.query);
        let find = |lines: &[u8]| match grep {
            Some(grep) if !self.has_anchors => grep.find(lines).map(|found| found.start()),
            _ => Some(0),
        };
        let ahead = self.tails_ahead.get(&of.segment.source.slot).copied();
        let is_wanted = |line: &[u8]| {
            let at = Stamp::of(line);
            !is_mark(line)
                && since.is_none_or(|since| at >= Some(since))
                && until.is_none_or(|until| at <= Some(until))
                && ahead.is_none_or(|ahead| at >= Some(ahead) || at <= Some(now()))
                && grep.as_ref().is_none_or(|grep| grep.is_match(&line[HEAD..]))
        };
        if let Ok(Some(line)) = of.lines.next_that(find, is_wanted) {
            of.head.clear();
            of.head.extend_from_slice(line);
            self.open.push(of);
        } else {
            self.read.insert(of.segment.stem, (of.lines.good, of.segment.is_packed));
        }
    }

    /// The segments that may have such lines, the oldest first.
    fn segments(&self) -> io::Result<Vec<Segment>> {
        let service = self.query.service.map(|service| service.to_string());
        let mut directories = self.store.directories()?;
        directories.retain(|directory| service.as_ref().is_none_or(|service| is_of(directory, service)));
        let mut segments = Vec::new();
        for directory in &directories {
            segments.extend(Segment::list(directory)?);
        }
        segments.retain(|segment| self.query.covers(&segment.source, segment.start));
        segments.sort_by_key(|segment| segment.start);
        // A segment ends before the next one of its source begins.
        let mut next: BTreeMap<(TaskId, u32, String), Stamp> = BTreeMap::new();
        let mut recent = Vec::with_capacity(segments.len());
        for segment in segments.into_iter().rev() {
            let Source { task, attempt, file, .. } = &segment.source;
            let end = next.insert((*task, *attempt, file.clone()), segment.start);
            if end.is_none_or(|end| Some(end) >= self.since(&segment.source)) {
                recent.push(segment);
            }
        }
        recent.reverse();
        Ok(recent)
    }

    /// From when on lines of a source are wanted.
    fn since(&self, of: &Source) -> Option<Stamp> {
        self.query.since.max(self.tails.get(&of.slot).copied())
    }

    /// Finds where the last lines of each slot begin.
    fn find_tails(&mut self, tail: usize) -> io::Result<()> {
        let mut starts: BTreeMap<String, Vec<Stamp>> = BTreeMap::new();
        for segment in self.segments()? {
            starts.entry(segment.source.slot).or_default().push(segment.start);
        }
        for (slot, starts) in starts {
            let mut from = self.find_tail(&slot, &starts, tail, None)?;
            let now = now();
            // Lines dated after now may be the older or the newer ones: each kind gets a tail.
            if let Some(ahead) = from.filter(|from| *from > now) {
                self.tails_ahead.insert(slot.clone(), ahead);
                from = self.find_tail(&slot, &starts, tail, Some(now))?;
            }
            // Nothing that is there is wanted where no line is.
            self.tails.insert(slot, from.unwrap_or(now));
        }
        Ok(())
    }

    /// Where a slot's last lines up to a time begin: in its newest segments, or in twice as many
    /// until there are enough.
    fn find_tail(
        &self,
        slot: &str,
        starts: &[Stamp],
        tail: usize,
        until: Option<Stamp>,
    ) -> io::Result<Option<Stamp>> {
        let mut segments = 1;
        loop {
            let start = starts.len().saturating_sub(segments);
            let since = self.query.since.max((start > 0).then_some(starts[start]));
            let query = Query { slot: Some(slot.to_owned()), since, tail: None, ..self.query.clone() };
            let mut search = Self::new(self.store.clone(), query)?;
            let mut last = VecDeque::new();
            while let Some(step) = search.step()? {
                // Not by the query, which leaves out a segment whose first line is later.
                if let Step::Line { at, .. } = step
                    && until.is_none_or(|until| at <= until)
                {
                    last.push_back(at);
                    if last.len() > tail {
                        last.pop_front();
                    }
                }
            }
            if last.len() == tail || start == 0 {
                return Ok(last.pop_front());
            }
            segments *= 2;
        }
    }
}

fn now() -> Stamp {
    SystemTime::now().into()
}

fn has_anchors(grep: &Regex) -> bool {
    let anchors = ["^", "$", r"\b", r"\B", r"\A", r"\z", r"\<", r"\>"];
    anchors.iter().any(|anchor| grep.as_str().contains(anchor))
}
