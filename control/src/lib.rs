//! Operations on a pipeline's stored data, for commands and servers alike: list, query, purge and replay dead letters.
//!
//! Nothing here prints or parses arguments. Results are returned, and a replay reports its progress to a [`replay::Observer`].

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod answer;
mod codes;
pub mod letters;
pub mod node;
mod predicate;
pub mod replay;
mod service;

pub use predicate::compile_predicate;
pub use service::{MetricsOf, RowComponents, RowService};
