//! The suite that every connector must pass. It panics on failure, as tests do, and is public so that
//! third-party connectors can use it (cargo feature `conformance`).
//!
//! `docs/connectors.md` lists the requirements for a connector.

pub mod fixtures;
mod queue;
mod sink;
mod source;
mod splits;

use std::time::Instant;

use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_model::Clock;

pub use queue::check_queue;
pub use sink::{SinkCase, check_sink};
pub use source::{SourceCase, check_positions, check_source};
pub use splits::check_new_splits;

/// A clock for tests: real monotonic time, and a wall clock that starts at the same moment in every run.
#[derive(Debug)]
pub struct TestClock(Instant);

impl Default for TestClock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock that tests hand in")]
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for TestClock {
    fn wall_us(&self) -> i64 {
        1_767_225_600_000_000 + i64::try_from(self.0.elapsed().as_micros()).unwrap_or(i64::MAX)
    }

    fn monotonic_us(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Formats each row as `column=value` pairs joined by `|`.
///
/// # Panics
/// If a column cannot be formatted.
pub fn show(rows: &RecordBatch) -> Vec<String> {
    let options = FormatOptions::default().with_null("null");
    let schema = rows.schema();
    let columns: Vec<_> = rows
        .columns()
        .iter()
        .map(|c| ArrayFormatter::try_new(c, &options).expect("every column can be shown"))
        .collect();
    let row = |i: usize| {
        let values =
            schema.fields().iter().zip(&columns).map(|(f, c)| format!("{}={}", f.name(), c.value(i)));
        values.collect::<Vec<_>>().join("|")
    };
    (0..rows.num_rows()).map(row).collect()
}
