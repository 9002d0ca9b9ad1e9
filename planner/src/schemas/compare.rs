//! Compares the columns of two versions of a schema.

use std::collections::BTreeMap;
use std::fmt;

use arrow_schema::DataType;
use serde::Serialize;

use super::{Column, Compatibility};
use crate::types::parse_type;

/// A column that was added, removed or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    /// `None` if it was added.
    pub before: Option<Column>,
    /// `None` if it was removed.
    pub after: Option<Column>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |c: &Column| format!("{}{}", c.type_name, if c.optional { " (optional)" } else { "" });
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => write!(f, "~ {}: {} -> {}", after.name, of(before), of(after)),
            (None, Some(after)) => write!(f, "+ {}: {}", after.name, of(after)),
            (Some(before), None) => write!(f, "- {}: {}", before.name, of(before)),
            (None, None) => Ok(()),
        }
    }
}

/// The columns that differ. They are matched by name, so a renamed one is removed and added, and their order is ignored.
pub fn changes(old: &[Column], new: &[Column]) -> Vec<Change> {
    let (had, has) = (by_name(old), by_name(new));
    let kept = new.iter().map(|column| (had.get(column.name.as_str()).copied(), Some(column)));
    let gone = old.iter().filter(|column| !has.contains_key(column.name.as_str()));
    let all = kept.chain(gone.map(|column| (Some(column), None))).filter(|(before, after)| before != after);
    all.map(|(before, after)| Change { before: before.cloned(), after: after.cloned() }).collect()
}

/// Every reason why `new` may not follow `old`.
pub fn conflicts(old: &[Column], new: &[Column], compatibility: Compatibility) -> Vec<String> {
    let mut all = Vec::new();
    if matches!(compatibility, Compatibility::Backward | Compatibility::Full) {
        all.extend(unreadable("new", new, "old", old));
    }
    if matches!(compatibility, Compatibility::Forward | Compatibility::Full) {
        all.extend(unreadable("old", old, "new", new));
    }
    all
}

fn by_name(columns: &[Column]) -> BTreeMap<&str, &Column> {
    columns.iter().map(|column| (column.name.as_str(), column)).collect()
}

/// Why a reader of one version cannot read rows of the other. Each comes with its word, `old` or `new`.
fn unreadable(reader: &str, wanted: &[Column], writer: &str, given: &[Column]) -> Vec<String> {
    let (given, mut all) = (by_name(given), Vec::new());
    for Column { name, type_name, optional } in wanted {
        let found = given.get(name.as_str());
        if !optional && found.is_none_or(|found| found.optional) {
            all.push(format!(
                "`{name}` is not optional in the {reader} version, but {writer} rows may lack it"
            ));
        }
        let Some(from) = found.map(|found| &found.type_name) else { continue };
        if !matches!((parse_type(from), parse_type(type_name)), (Ok(from), Ok(to)) if widens(&from, &to)) {
            all.push(format!("`{name}` is {type_name} in the {reader} version, which cannot hold every {from} of {writer} rows"));
        }
    }
    all
}

/// Whether `to` holds every value of `from` exactly. Members of structs are optional.
fn widens(from: &DataType, to: &DataType) -> bool {
    use DataType::{Decimal128, Decimal256, Float32, Float64, List, Map, Struct};
    let (narrow, wide) = (from.primitive_width(), to.primitive_width());
    match (from, to) {
        _ if from == to => true,
        (List(from), List(to)) | (Map(from, _), Map(to, _)) => widens(from.data_type(), to.data_type()),
        (Struct(from), Struct(to)) => to.iter().all(|member| {
            from.find(member.name()).is_none_or(|(_, old)| widens(old.data_type(), member.data_type()))
        }),
        (Decimal128(p, s) | Decimal256(p, s), Decimal128(q, t) | Decimal256(q, t)) => {
            s <= t && i16::from(*p) - i16::from(*s) <= i16::from(*q) - i16::from(*t)
        }
        (Float32, Float64) => true,
        (_, Float32 | Float64) => from.is_integer() && narrow < wide,
        _ if from.is_signed_integer() => to.is_signed_integer() && narrow < wide,
        _ => from.is_integer() && to.is_integer() && narrow < wide,
    }
}
