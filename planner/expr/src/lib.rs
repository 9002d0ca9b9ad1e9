//! SQL expressions over Arrow rows: parsed, type-checked and vectorized, with errors reported per row.
//!
//! [`Expr`] is one expression, [`Select`] a stateless `SELECT` over one table, [`query`] full read-only SQL over a few
//! streamed tables, [`cast`] a strict cast of one column. The dialect and the functions are DataFusion's, with these
//! differences:
//!
//! - Column names are case sensitive, as they are written in the data; function names are not.
//! - Integer `+`, `-` and `*` that overflow fail instead of wrapping around.
//! - Output text is `Utf8View`. A timestamp is `Timestamp(Microsecond, "UTC")` unless it comes from a column
//!   without a zone or in nanoseconds, or from an instant `AT TIME ZONE`.
//! - A value that a function makes has at most 8 MiB; a larger one fails its row.
//! - Functions whose result is not determined by the row (`random()`, `uuid()`, `now()`) are refused.
//!
//! A failing row never fails its batch: see [`Evaluated`]. This crate is independent of pipelines.

mod aggregates;
mod arith;
mod bisect;
mod bounded;
mod by_day;
mod cache;
mod cast;
mod checked;
mod coalesce;
#[cfg_attr(not(feature = "query"), allow(dead_code, reason = "some codes are only for queries"))]
mod codes;
mod compile;
mod concat;
mod constants;
mod days;
#[doc(hidden)]
pub mod dialect;
mod digits;
mod exact;
mod expr;
mod fast;
mod fence;
mod functions;
mod growth;
mod guard;
#[doc(hidden)]
pub mod interval;
mod json;
mod kernels;
pub mod keys;
mod length;
mod lints;
mod lists;
mod local_time;
mod maps;
mod narrow;
mod nulls;
mod numbers;
mod order;
pub mod over;
mod pattern;
mod pushdown;
#[cfg(feature = "query")]
mod query;
mod select;
mod size;
mod spaces;
mod substr;
#[doc(hidden)]
pub mod synonyms;
#[cfg(test)]
mod tests;
mod times;
mod udf;
mod workarounds;
mod zones;

use conveyor_sql::{error, parse, restricted};

pub use aggregates::{
    AggregateCall, AggregateFunction, Aggregates, Extended, PARTIAL_PANE, PARTIAL_ROWS, align_lists,
    with_numeric_extremes,
};
pub use bounded::TooMuch;
pub use cast::{can_cast, cast};
pub use codes::{MEMORY_EXHAUSTED, OVERFLOW, QUERY_FAILED, UNSUPPORTED, VALUE_TOO_LARGE};
#[doc(hidden)]
pub use conveyor_sql::analysis::{called_functions, conjuncts};
pub use conveyor_sql::assignments::{assignments, is_same_expression};
pub use conveyor_sql::error::declare_field;
pub use conveyor_sql::parse::defaulted_column;
pub use error::{ExprError, nearest};
pub use expr::{Evaluated, Expr};
pub use functions::function_list;
pub use lints::number_as_time;
#[doc(hidden)]
pub use nulls::propagates_null;
#[cfg(feature = "query")]
pub use query::{query, restricted_query};
pub use restricted::{check_restricted, queried_table};
pub use select::{GroupedSelect, Groups, Select, Selected};
pub use size::value_sizes;
#[doc(hidden)]
pub use spaces::without_spaces;
pub use zones::with_released_zones;
