//! What the text formats share: scanning, parsing and printing of values, and column builders.

pub(crate) mod backoff;
pub(crate) mod column;
pub(crate) mod date;
mod nulls;
pub(crate) mod number;
mod predicate;
pub(crate) mod record;
pub(crate) mod rows;
pub(crate) mod scan;
pub(crate) mod simd;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod time;
pub(crate) mod views;
pub(crate) mod write;
