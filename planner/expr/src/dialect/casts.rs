//! The table of implicit casts: the type that two values get in a comparison, a key or a union, and the cast to it in the pipeline's zone.

use arrow_schema::{DataType, TimeUnit};
use conveyor_model::advice::literal;
use conveyor_model::facts::SqlDialect;
use conveyor_model::types::type_name;
use conveyor_sql::ast::{Expr, Value};
use conveyor_sql::tree::template;

use super::{Dialect, Result, Zone};
use crate::keys;

/// A type, or else the names of two that do not fit together.
type Common = std::result::Result<DataType, String>;

/// The type that values of both can be compared and mixed in, in every dialect.
pub fn common_type(a: &DataType, b: &DataType) -> Common {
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

/// The type in which DuckDB tests text for equality with a value of another type, or the reverse. `None` for other pairs.
pub(super) fn equality_type(a: &DataType, b: &DataType) -> Option<DataType> {
    match [(a, b), (b, a)].into_iter().find(|(text, _)| text.is_string())?.1 {
        other if other.is_floating() => Some(DataType::Float64),
        // So `'2.0'` equals 2.
        other if other.is_numeric() => Some(DataType::Decimal128(38, 12)),
        other @ (DataType::Boolean | DataType::Date32 | DataType::Timestamp(..)) => Some(other.clone()),
        _ => None,
    }
}

/// The type in which a union of DuckDB holds text and another plain value, or a flag and an integer. `None` for other pairs.
fn union_type(a: &DataType, b: &DataType) -> Option<DataType> {
    let holds = |wide: &DataType, other: &DataType| {
        wide.is_string() && equality_type(wide, other).is_some()
            || wide.is_integer() && *other == DataType::Boolean
    };
    [(a, b), (b, a)].into_iter().find(|(wide, other)| holds(wide, other)).map(|(wide, _)| wide.clone())
}

impl Dialect {
    /// The type in which a join tests two keys for equality.
    pub fn key_type(&self, a: &DataType, b: &DataType) -> Common {
        common_type(a, b).or_else(|why| equality_type(a, b).filter(|_| self.casts_text()).ok_or(why))
    }

    /// The type of a union's column.
    pub fn united_type(&self, a: &DataType, b: &DataType) -> Common {
        common_type(a, b).or_else(|why| union_type(a, b).filter(|_| self.casts_text()).ok_or(why))
    }

    fn casts_text(&self) -> bool {
        self.sql() == SqlDialect::DuckDb
    }

    /// A value of the type `from` in another one. The result is translated as a user's SQL is, so a cast of SQL gets the time zone.
    pub fn converted(&self, value: &Expr, from: &DataType, to: &DataType) -> Result<Expr> {
        let has_zone = self.zone != Zone::Utc;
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

/// A value, or null, as this type.
pub fn cast(value: Option<&Expr>, to: &DataType) -> Result<Expr> {
    let typed = template(
        &format!("arrow_cast($1, {})", literal(&to.to_string())),
        &[value.unwrap_or(&Expr::value(Value::Null))],
    )?;
    // An expression would give it a zone.
    if value.is_some() && matches!(to, DataType::Timestamp(_, None)) {
        template("to_local_time($1)", &[&typed])
    } else {
        Ok(typed)
    }
}
