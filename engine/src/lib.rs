//! Runs a plan: source, operator and sink tasks, connected by edges with backpressure and checkpointed in
//! epochs.
//!
//! The engine depends on `conveyor_model` traits and expressions, but on no specific connector or store.

mod batch_size;
mod branch_order;
mod build;
mod chain;
mod clock;
mod coalesce;
mod codes;
mod compact;
mod config;
mod corrections;
mod dead_letter_rows;
mod edge;
mod error_ratio;
mod event_time;
mod failpoints;
mod inbox;
mod inbox_rows;
mod join_schedule;
mod later_runs;
#[doc(hidden)]
pub mod lineage;
mod lookup_load;
mod member;
mod metrics;
mod originals;
mod publish;
mod read_limit;
mod reload;
mod remote;
mod replayed;
mod restore;
mod results;
mod rewind;
#[doc(hidden)]
pub mod row_steps;
mod run;
mod run_start;
mod runtime;
mod source_order;
mod source_records;
mod staging;
mod start_watermarks;
#[doc(hidden)]
pub mod step_columns;
mod task;
mod tasks;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topology;
mod unpublished;

pub use clock::SystemClock;
pub use codes::REPLAY_MISSED;
pub use config::{Config, EngineComponents, NodeSummary, PreviousPlan, Shutdown, Summary};
pub use conveyor_epoch::EpochSnapshot;
pub use conveyor_epoch::inbox::{PORTS, input_name, key as inbox_key};
pub use conveyor_operators::{self as operators, lookups, operator, partition, state};
pub use dead_letter_rows::carries_dead_letters;
pub use error_ratio::COUNTED_EXACTLY;
pub use failpoints::FAILPOINTS;
pub use inbox_rows::InboxRows;
pub use later_runs::{completes_windows, has_kept};
#[doc(hidden)]
pub use member::MemberContext as Place;
pub use member::{MemberContext, Portion, work};
pub use metrics::{EdgeSnapshot, Metrics, NodeSnapshot, Snapshot, StageSnapshot};
pub use run::{run, run_final};
pub use runtime::{Compute, STACK, shut_down};
