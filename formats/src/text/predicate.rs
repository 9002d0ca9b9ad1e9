//! Pushed-down conditions, compiled for evaluation on cells.
//!
//! Numbers compare as in Arrow's kernels (floats by total order), and text bytewise.

use std::cmp::Ordering;

use arrow::datatypes::TimeUnit;
use conveyor_model::predicate::{Comparison, Condition, Literal};
use conveyor_model::{Error, Result};

use super::column::{Cell, Kind, Span};
use super::scan::unescape;
use super::time::from_unit;
use crate::codes;

/// A constant in the form of its column's cells.
#[derive(Debug, Clone)]
enum Constant {
    Bool(bool),
    Int(i64),
    Wide(i128),
    Float(f64),
    Text(Box<[u8]>),
    /// Nanoseconds, for every unit.
    Instant(i128, TimeUnit),
}

/// One condition.
#[derive(Debug, Clone)]
enum Test {
    /// The result for a value that is less, equal or greater.
    Compare([bool; 3], Constant),
    In(Vec<Constant>),
    Null(bool),
}

/// The conditions on one column.
#[derive(Debug, Clone, Default)]
pub(crate) struct ColumnFilter(Vec<Test>);

fn nanos((seconds, nanos): (i64, u32)) -> i128 {
    i128::from(seconds) * 1_000_000_000 + i128::from(nanos)
}

impl Constant {
    fn new(literal: &Literal, kind: Kind, column: &str) -> Result<Self> {
        Ok(match (kind, literal) {
            (Kind::Bool, Literal::Bool(v)) => Constant::Bool(*v),
            (Kind::Int(..), Literal::Int(v)) => Constant::Int(*v),
            (Kind::Date, Literal::Date(v)) => Constant::Int(i64::from(*v)),
            (Kind::Unsigned, Literal::Int(v)) => Constant::Wide(i128::from(*v)),
            (Kind::Float | Kind::Single, Literal::Float(v)) => Constant::Float(*v),
            (Kind::Float | Kind::Single, Literal::Int(v)) => Constant::Float(*v as f64),
            (Kind::Text, Literal::Text(v)) => Constant::Text(v.as_bytes().into()),
            (Kind::Timestamp(unit) | Kind::Local(unit), Literal::TimestampUs(v)) => match unit {
                TimeUnit::Microsecond => Constant::Int(*v),
                _ => Constant::Instant(i128::from(*v) * 1_000, unit),
            },
            _ => {
                let name = kind.name();
                let message = format!("the condition on column `{column}` compares {name} with {literal}");
                return Err(Error::bad_input(codes::PREDICATE_TYPE, message)
                    .help("compare it with a constant of its type"));
            }
        })
    }

    /// Compares a cell with the constant; `None` if they are not comparable.
    #[inline(always)]
    fn order(&self, cell: &Cell, text: &[u8]) -> Option<Ordering> {
        Some(match (self, cell) {
            (Constant::Int(c), Cell::Int(v)) => v.cmp(c),
            (Constant::Float(c), Cell::Float(v)) => v.total_cmp(c),
            (Constant::Text(c), Cell::Text(_) | Cell::Escaped(_)) => text.cmp(c),
            (Constant::Bool(c), Cell::Bool(v)) => v.cmp(c),
            (Constant::Wide(c), Cell::Wide(v)) => v.cmp(c),
            (Constant::Instant(c, unit), Cell::Int(v)) => nanos(from_unit(*v, *unit)).cmp(c),
            _ => return None,
        })
    }
}

fn orders(op: Comparison) -> [bool; 3] {
    [Ordering::Less, Ordering::Equal, Ordering::Greater].map(match op {
        Comparison::Eq => Ordering::is_eq,
        Comparison::NotEq => Ordering::is_ne,
        Comparison::Lt => Ordering::is_lt,
        Comparison::LtEq => Ordering::is_le,
        Comparison::Gt => Ordering::is_gt,
        Comparison::GtEq => Ordering::is_ge,
    })
}

impl Test {
    #[inline(always)]
    fn holds(&self, cell: &Cell, text: &[u8]) -> bool {
        match self {
            Test::Compare(orders, constant) => {
                constant.order(cell, text).is_some_and(|order| orders[(order as i8 + 1) as usize])
            }
            Test::In(constants) => constants.iter().any(|c| c.order(cell, text) == Some(Ordering::Equal)),
            Test::Null(negated) => matches!(cell, Cell::Null | Cell::Missing) != *negated,
        }
    }
}

impl ColumnFilter {
    /// Adds a condition on a column of this kind.
    /// Fails if it compares the column with a constant of another type.
    pub(crate) fn add(&mut self, condition: &Condition, kind: Kind) -> Result<()> {
        self.0.push(match condition {
            Condition::Compare { column, op, value } => {
                Test::Compare(orders(*op), Constant::new(value, kind, column)?)
            }
            Condition::In { column, values } => {
                let constants: Result<_> = values.iter().map(|v| Constant::new(v, kind, column)).collect();
                Test::In(constants?)
            }
            Condition::IsNull { negated, .. } => Test::Null(*negated),
        });
        Ok(())
    }

    /// Whether there are none.
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions hold for a cell; `None` if its value is invalid for its column.
    #[inline(always)]
    pub(crate) fn hold(&self, cell: &Cell, input: &[u8]) -> Option<bool> {
        match (&self.0[..], cell) {
            ([only @ Test::Compare(_, Constant::Int(_))], Cell::Int(_)) => Some(only.holds(cell, &[])),
            ([only @ Test::Compare(_, Constant::Float(_))], Cell::Float(_)) => Some(only.holds(cell, &[])),
            _ => self.hold_any(cell, input),
        }
    }

    #[inline(never)]
    fn hold_any(&self, cell: &Cell, input: &[u8]) -> Option<bool> {
        let text = match cell {
            Cell::Bad(_) | Cell::Twice(_) => return None,
            Cell::Text(span) => span.of(input),
            Cell::Escaped(span) => return self.hold_escaped(span.of(input)),
            _ => &[],
        };
        Some(match &self.0[..] {
            [only] => only.holds(cell, text),
            tests => tests.iter().all(|t| t.holds(cell, text)),
        })
    }

    /// Whether all conditions are true for a text.
    pub(crate) fn hold_text(&self, text: &[u8]) -> bool {
        let cell = Cell::Text(Span::new(0, text.len(), false));
        self.0.iter().all(|t| t.holds(&cell, text))
    }

    fn hold_escaped(&self, raw: &[u8]) -> Option<bool> {
        let mut text = Vec::with_capacity(raw.len());
        unescape(raw, &mut text).ok()?;
        Some(self.hold_text(&text))
    }
}
