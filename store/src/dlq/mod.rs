//! Dead letters as Parquet files that any tool reads, staged with their epoch and published after its commit.
//!
//! Published files are Hive-partitioned: `pipeline=<namespace>.<name>/operator=<id>/date=<yyyy-mm-dd>/part-….parquet`. The
//! columns are in [`schema`]; none has the name of a partition key.

mod compact;
mod corrected;
mod era;
mod exact;
mod file;
mod group;
mod id;
mod json;
mod json_types;
mod kept_runs;
mod moved;
mod numbers;
mod purge;
mod reader;
mod reapplied;
mod replayed;
mod rollback;
pub mod schema;
mod store;
mod tally;
mod trash;
mod writer;

pub use corrected::{Corrected, CorrectedRecords, CorrectionNote};
pub use era::Era;
pub use exact::{inexact_column, quote_long_numbers};
pub use id::{LetterId, LetterKey};
pub use json::{json_rows, retype};
pub use numbers::LetterNumbers;
pub use reader::{Counted, DeadLetterFile, DeadLetterReader, Summary, Unread};
pub use reapplied::{CorrectionKind, CorrectionWriter, RecordedCorrection};
pub use replayed::{Claimed, Replayed};
pub use store::{Attempts, DeadLetterStore, location, place, place_of, usual_location};
pub use tally::{Standing, Tally};
pub use trash::open_trash;
