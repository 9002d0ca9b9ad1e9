//! The implicit casts between columns of different inputs: the keys and times of a join, and the columns of a union.

use arrow::datatypes::{DataType, TimeUnit};
use conveyor_expr::dialect::{Zone, cast, equality_type, union_type};
use conveyor_expr::keys;
use conveyor_model::facts::SqlDialect;
use conveyor_model::types::type_name;
use conveyor_sql::ast::Expr;
use conveyor_sql::tree::template;

use super::Lowering;
use crate::trees::Result;

/// A type, or else the names of two that do not fit together.
type Common = std::result::Result<DataType, String>;

/// The type that values of both can be compared and mixed in, or else their names.
pub(super) fn common_type(a: &DataType, b: &DataType) -> Common {
    match (a, b) {
        _ if a.equals_datatype(b)
            && (a == b || matches!(a, DataType::List(item) if !item.data_type().is_nested())) =>
        {
            Ok(a.clone())
        }
        (DataType::Null, other) | (other, DataType::Null) => Ok(other.clone()),
        (DataType::Date32, time @ DataType::Timestamp(..))
        | (time @ DataType::Timestamp(..), DataType::Date32) => Ok(time.clone()),
        (DataType::Timestamp(a, zone), DataType::Timestamp(b, other)) => {
            Ok(DataType::Timestamp(*a.max(b), zone.clone().or(other.clone())))
        }
        _ => match keys::common_type(a, b) {
            Some(DataType::Decimal256(_, scale)) if scale <= 38 => Ok(DataType::Decimal128(38, scale)),
            common => common
                .ok_or_else(|| format!("{} on one side and {} on the other", type_name(a), type_name(b))),
        },
    }
}

impl Lowering<'_> {
    /// The type in which a join tests two keys for equality.
    pub(super) fn key_type(&self, a: &DataType, b: &DataType) -> Common {
        common_type(a, b).or_else(|why| equality_type(a, b).filter(|_| self.is_duckdb()).cloned().ok_or(why))
    }

    /// The type of a union's column.
    pub(super) fn united_type(&self, a: &DataType, b: &DataType) -> Common {
        common_type(a, b).or_else(|why| union_type(a, b).filter(|_| self.is_duckdb()).cloned().ok_or(why))
    }

    fn is_duckdb(&self) -> bool {
        self.steps.dialect().sql() == SqlDialect::DuckDb
    }

    /// A value of the type `from` in another one. The result is translated as a user's SQL is, so a cast of SQL gets the time zone.
    pub(super) fn converted(&self, value: &Expr, from: &DataType, to: &DataType) -> Result<Expr> {
        let has_zone = self.steps.dialect().zone != Zone::Utc;
        let (name, unit) = match (from, to) {
            _ if from == to && has_zone => return Ok(value.clone()),
            _ if to.is_string() && !from.is_string() => return template("CAST($1 AS VARCHAR)", &[value]),
            (DataType::Timestamp(_, a), DataType::Timestamp(_, b)) if a.is_some() == b.is_some() => {
                return cast(Some(value), to);
            }
            (_, DataType::Timestamp(unit, Some(_))) if has_zone => ("TIMESTAMPTZ", unit),
            (_, DataType::Timestamp(unit, None)) if has_zone => ("TIMESTAMP", unit),
            _ => return cast(Some(value), to),
        };
        let time = template(&format!("CAST($1 AS {name})"), &[value])?;
        if *unit == TimeUnit::Microsecond { Ok(time) } else { cast(Some(&time), to) }
    }
}
