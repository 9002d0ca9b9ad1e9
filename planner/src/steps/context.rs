//! What the compiler gives a step, and how it derives the step's output.

pub(crate) mod lower;
pub(crate) mod output;
pub(crate) mod rows;
pub(crate) mod timeline;
