//! Parses and plans SQL for `conveyor-expr`. It does no work for each row, so its large generic code is optimized for size.

#[doc(hidden)]
pub mod analysis;
pub mod assignments;
pub mod codes;
mod dotted_calls;
pub mod equivalents;
pub mod error;
pub mod functions;
mod grammar;
mod hints;
pub mod parse;
pub mod powers;
pub mod restricted;
pub mod script;
#[cfg(feature = "query")]
#[doc(hidden)]
pub mod session;
pub mod tree;
pub mod walk;

pub use datafusion_sql::sqlparser::ast;
