//! Dead letters as Parquet files that any tool reads, staged with their epoch and published after its commit.
//!
//! Published files are Hive-partitioned: `pipeline=<namespace>.<name>/operator=<id>/date=<yyyy-mm-dd>/part-….parquet`. The
//! columns are in [`schema`]; none has the name of a partition key.

mod era;
mod file;
mod form;
mod group;
mod join;
mod json;
mod letter;
mod numbers;
mod purge;
mod reader;
mod replayed;
pub mod schema;
mod store;
mod tally;
mod writer;

pub use era::Era;
pub use json::retype;
pub use letter::{LetterId, LetterKey};
pub use numbers::LetterNumbers;
pub use reader::{Counted, DeadLetterFile, DeadLetterReader, Summary, Unread};
pub use replayed::{Claimed, Replayed};
pub use store::{Attempts, DeadLetterStore, location, place, usual_location};
pub use tally::{Standing, Tally};
