//! Recent log lines from sidecars, deduplicated by each process's line numbers.

use std::collections::{BTreeMap, VecDeque};

use conveyor_net::journal::{LINE_BYTES, LINES};
use conveyor_proto::v1;
use parking_lot::Mutex;

pub use conveyor_api::status::{LineFilter, LogLine};

/// Log lines that sidecars sent to this router while it was the leader.
#[derive(Debug, Default)]
pub(crate) struct Logs(Mutex<Buffer>);

#[derive(Debug, Default)]
struct Buffer {
    lines: VecDeque<LogLine>,
    /// By sidecar: its boot and the number of its last line.
    seen: BTreeMap<String, (String, u64)>,
}

impl Logs {
    /// Records a sidecar's lines, skipping duplicates and truncating long ones.
    pub(crate) fn append(&self, sidecar: &str, boot: &str, lines: Vec<v1::LogLine>) {
        if lines.is_empty() {
            return;
        }
        let mut kept = self.0.lock();
        let mut last = kept.seen.get(sidecar).filter(|(b, _)| b == boot).map_or(0, |(_, number)| *number);
        for line in lines.into_iter().take(LINES) {
            if line.number <= last {
                continue;
            }
            last = line.number;
            if kept.lines.len() == LINES {
                kept.lines.pop_front();
            }
            kept.lines.push_back(LogLine {
                at_us: line.at_us,
                process: sidecar.to_owned(),
                level: line.level.chars().take(8).collect(),
                pipeline: line.pipeline,
                step: line.step,
                text: line.text.chars().take(LINE_BYTES).collect(),
            });
        }
        kept.seen.insert(sidecar.to_owned(), (boot.to_owned(), last));
        // Sidecars come and go, so do not remember their names forever.
        if kept.seen.len() > LINES {
            kept.seen.pop_first();
        }
    }

    /// Lines that are wanted, oldest first.
    pub(crate) fn find(&self, wanted: &LineFilter) -> Vec<LogLine> {
        self.0.lock().lines.iter().filter(|l| wanted.picks(l)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(number: u64) -> v1::LogLine {
        v1::LogLine { number, at_us: number as i64, text: format!("line {number}"), ..v1::LogLine::default() }
    }

    #[test]
    fn what_is_said_again_is_heard_once_and_a_new_process_begins_anew() {
        let logs = Logs::default();
        logs.append("a", "x", vec![line(1), line(2)]);
        logs.append("a", "x", vec![line(1), line(2), line(3)]);
        logs.append("a", "y", vec![line(1)]);
        let texts: Vec<String> = logs.find(&LineFilter::default()).into_iter().map(|l| l.text).collect();
        assert_eq!(texts, ["line 1", "line 2", "line 3", "line 1"]);
        let after = LineFilter { after_us: Some(2), process: Some("a".into()), ..LineFilter::default() };
        assert_eq!(logs.find(&after).len(), 1);
        assert!(logs.find(&LineFilter { process: Some("b".into()), ..LineFilter::default() }).is_empty());
    }
}
