//! The recent log lines of this process and of the sidecars that report to it.

pub(crate) mod page;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_net::Journal;
use conveyor_net::journal::{LINE_BYTES, LINES, Line};
use conveyor_proto::v1;
use parking_lot::Mutex;

use self::page::{Excerpt, LogQuery, ProcessKey};
pub use conveyor_api::status::{LineFilter, LogLine};

/// This process's journal, and the lines that sidecars sent while it was the leader.
#[derive(Debug)]
pub(crate) struct Logs {
    name: String,
    key: ProcessKey,
    journal: Arc<Journal>,
    received: Mutex<Buffer>,
}

#[derive(Debug, Default)]
struct Buffer {
    /// Each line with its process and its number there.
    lines: VecDeque<(ProcessKey, u64, LogLine)>,
    /// By sidecar: its process and the number of its last line.
    seen: BTreeMap<String, (ProcessKey, u64)>,
}

impl Logs {
    /// The logs of the process with this name. `boot` differs at each of its starts.
    pub(crate) fn new(name: String, boot: &str, journal: Arc<Journal>) -> Self {
        Self { key: key(&name, boot), name, journal, received: Mutex::default() }
    }

    /// Records a sidecar's lines, skipping duplicates and truncating long ones.
    pub(crate) fn append(&self, sidecar: &str, boot: &str, lines: Vec<v1::LogLine>) {
        if lines.is_empty() {
            return;
        }
        let (key, mut kept) = (key(sidecar, boot), self.received.lock());
        let mut last = kept.seen.get(sidecar).filter(|(of, _)| *of == key).map_or(0, |(_, number)| *number);
        for line in lines.into_iter().take(LINES) {
            if line.number <= last {
                continue;
            }
            last = line.number;
            if kept.lines.len() == LINES {
                kept.lines.pop_front();
            }
            let line = LogLine {
                at_us: line.at_us,
                process: sidecar.to_owned(),
                level: line.level.chars().take(8).collect(),
                pipeline: line.pipeline,
                step: line.step,
                text: line.text.chars().take(LINE_BYTES).collect(),
            };
            kept.lines.push_back((key, last, line));
        }
        kept.seen.insert(sidecar.to_owned(), (key, last));
        // Sidecars come and go, so do not remember their names forever.
        if kept.seen.len() > LINES {
            kept.seen.pop_first();
        }
    }

    /// What this process has of each process's log.
    pub(crate) fn excerpts(&self, query: &LogQuery) -> Vec<Excerpt> {
        let mut all: BTreeMap<ProcessKey, Vec<Excerpt>> = BTreeMap::new();
        let mut add = |process: ProcessKey, number: u64, line: &LogLine| {
            let excerpts = all.entry(process).or_default();
            if excerpts.last().is_none_or(|excerpt| excerpt.last + 1 != number) {
                excerpts.push(Excerpt { process, first: number, last: number, lines: Vec::new() });
            }
            let excerpt = excerpts.last_mut().expect("there is one now");
            excerpt.last = number;
            if number > query.position(process) && query.picks(line) {
                excerpt.lines.push((number, line.clone()));
            }
        };
        for Line { number, at_us, level, pipeline, step, text } in
            self.journal.after(query.position(self.key).saturating_sub(1), LINES, |_| true)
        {
            add(
                self.key,
                number,
                &LogLine { at_us, process: self.name.clone(), level, pipeline, step, text },
            );
        }
        self.received.lock().lines.iter().for_each(|(process, number, line)| add(*process, *number, line));
        all.into_values().flatten().collect()
    }
}

fn key(name: &str, boot: &str) -> ProcessKey {
    fnv1a(format!("{name} {boot}"))
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::page::{Cursor, LogLines};
    use super::*;

    fn logs() -> Logs {
        Logs::new("router 1".into(), "x", Arc::default())
    }

    fn lines(numbers: RangeInclusive<u64>) -> Vec<v1::LogLine> {
        let level = |number| if number % 2 == 0 { "warn" } else { "info" }.to_owned();
        let line = |number| v1::LogLine {
            number,
            at_us: number as i64,
            level: level(number),
            text: format!("Line {number}"),
            ..Default::default()
        };
        numbers.map(line).collect()
    }

    fn query(limit: usize, after: Option<&LogLines>) -> LogQuery {
        let cursor = after.map(|page| Cursor::parse(&page.cursor).unwrap());
        LogQuery { filter: LineFilter { limit, ..LineFilter::default() }, cursor, ..LogQuery::default() }
    }

    fn read(routers: &[&Logs], query: LogQuery) -> LogLines {
        query.page(routers.iter().flat_map(|logs| logs.excerpts(&query)).collect())
    }

    fn shown(page: &LogLines) -> String {
        page.items.iter().map(|line| format!("{}{} ", line.process, line.at_us)).collect()
    }

    #[test]
    fn a_cursor_gives_each_line_once_across_leaders_restarts_and_late_lines() {
        let (old, new) = (logs(), logs());
        old.append("a", "x", lines(1..=2));
        old.append("a", "x", lines(1..=3));
        let mut page = read(&[&old], query(2, None));
        assert_eq!(shown(&page), "a2 a3 ");
        new.append("a", "x", lines(1..=6));
        new.append("b", "x", lines(2..=2));
        new.append("a", "y", lines(1..=1));
        for (expected, gap) in [("a1 b2 ", true), ("a4 a5 ", false), ("a6 ", false), ("", false)] {
            page = read(&[&old, &new], query(2, Some(&page)));
            assert_eq!((shown(&page).as_str(), page.gap), (expected, gap));
        }
        let unanswered = read(&[], query(2, Some(&page)));
        assert_eq!(shown(&read(&[&old, &new], query(2, Some(&unanswered)))), "");
    }

    #[test]
    fn lines_that_left_the_buffer_are_a_gap_and_filtered_ones_are_not() {
        let logs = logs();
        logs.append("a", "x", lines(1..=12));
        let filtered =
            |after| LogQuery { level: page::Level::Warn, text: "line 1".into(), ..query(9, after) };
        let first = read(&[&logs], filtered(None));
        assert_eq!(shown(&first), "a10 a12 ");
        logs.append("a", "x", lines(13..=15));
        let second = read(&[&logs], filtered(Some(&first)));
        assert_eq!((shown(&second).as_str(), second.gap), ("a14 ", false));
        logs.append("a", "x", lines(16..=16));
        logs.append("a", "x", lines(17..=16 + LINES as u64));
        assert!(read(&[&logs], filtered(Some(&second))).gap);
        let of = |process: &str| LineFilter {
            process: Some(process.into()),
            after_us: Some(2015),
            limit: 9,
            ..Default::default()
        };
        let count = |name| read(&[&logs], LogQuery { filter: of(name), ..LogQuery::default() }).items.len();
        assert_eq!((count("a"), count("b")), (1, 0));
    }
}
