//! The advice for SQL of other dialects must itself compile.

mod equivalents;
mod hints;
