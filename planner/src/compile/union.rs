//! Unifies the schemas of several inputs: columns match by name, missing ones are null, types widen
//! losslessly.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Schema, SchemaRef, TimeUnit};
use conveyor_model::Columns;
use conveyor_model::advice::identifier;
use conveyor_model::step::{CastColumn, NamedExpr, OnFail, Op, Rule};
use conveyor_model::types::like;

use crate::codes;
use crate::diagnostic::{At, Diagnostics};
use crate::steps::context::output::column;
use crate::steps::context::rows::Rows;
use crate::types::type_name;

/// An input's rows and name.
pub(crate) struct Origin {
    pub(crate) name: String,
    pub(crate) rows: Rows,
}

/// The unified rows, and the steps that convert each input to them.
pub(crate) fn unite(
    origins: &[Origin],
    at: &At,
    diags: &mut Diagnostics,
    notes: &mut Vec<String>,
) -> (Rows, Vec<Vec<Op>>) {
    let none = || vec![Vec::new(); origins.len()];
    let Some(first) = origins.first() else { return (Rows::unknown(), none()) };
    if origins.iter().all(|o| o.rows.schema == first.rows.schema) {
        let mut rows = first.rows.clone();
        for origin in origins {
            rows.known &= origin.rows.known;
            rows.untyped.extend(origin.rows.untyped.iter().cloned());
        }
        return (rows, none());
    }
    let mut common: Vec<(String, DataType, &str)> = Vec::new();
    let mut places: HashMap<&str, usize> = HashMap::new();
    let mut rows = Rows { known: origins.iter().all(|o| o.rows.known), ..first.rows.clone() };
    for origin in origins {
        rows.untyped.extend(origin.rows.untyped.iter().cloned());
        for field in origin.rows.schema.fields() {
            let Some(have) = places.get(field.name().as_str()).map(|place| &mut common[*place]) else {
                places.insert(field.name(), common.len());
                common.push((field.name().clone(), field.data_type().clone(), &origin.name));
                continue;
            };
            match wider(&have.1, field.data_type()) {
                Some((wide, exact)) => {
                    if !exact {
                        let message = format!(
                            "`{}` is {} in `{}` and {} in `{}`; a value that would lose digits as {} is a dead letter",
                            field.name(),
                            type_name(&have.1),
                            have.2,
                            type_name(field.data_type()),
                            origin.name,
                            type_name(&wide)
                        );
                        let help = "declare the same type in both schemas";
                        diags.warning(codes::LOSSY_UNION, at, message, help.to_owned());
                    }
                    have.1 = wide;
                }
                None => {
                    let message = format!(
                        "`{}` is {} in `{}` and {} in `{}`",
                        field.name(),
                        type_name(&have.1),
                        have.2,
                        type_name(field.data_type()),
                        origin.name
                    );
                    let help =
                        "cast one of them before they are merged, or declare the same type in both schemas";
                    diags.error_help(codes::SCHEMA_CONFLICT, at, message, help.to_owned());
                    rows.untyped.insert(field.name().clone());
                }
            }
        }
    }
    disjoint(origins, &common, at, diags);
    common.retain(|(name, ..)| !rows.untyped.contains(name));
    let fields: Vec<_> = common.iter().map(|(name, kind, _)| column(name, kind.clone())).collect();
    let columns: Vec<Columns<'_>> = origins.iter().map(|o| Columns::of(&o.rows.schema)).collect();
    let fields: Vec<_> = fields.into_iter().map(|field| with_common_metadata(&columns, field)).collect();
    rows.schema = Arc::new(Schema::new(fields));
    let adapt = origins.iter().map(|o| adapt(o, &rows.schema, notes)).collect();
    (rows, adapt)
}

/// Keeps a unified column's logical text type if all inputs that have the column agree on it.
fn with_common_metadata(origins: &[Columns<'_>], common: FieldRef) -> FieldRef {
    let mut found = origins.iter().filter_map(|columns| columns.get(common.name()));
    let Some(first) = found.next() else { return common };
    let same = first.data_type() == common.data_type() && found.all(|f| f.metadata() == first.metadata());
    if same { Arc::new(like(common.name(), first)) } else { common }
}

/// Inputs with no column in common are far more often a mistake than intended.
fn disjoint(origins: &[Origin], common: &[(String, DataType, &str)], at: &At, diags: &mut Diagnostics) {
    let sure: Vec<_> = origins.iter().filter(|o| o.rows.is_complete()).collect();
    let columns: Vec<Columns<'_>> = sure.iter().map(|o| Columns::of(&o.rows.schema)).collect();
    if sure.len() < 2 || common.iter().any(|(name, ..)| columns.iter().all(|c| c.has(name))) {
        return;
    }
    let names: Vec<_> = sure.iter().map(|o| format!("`{}`", o.name)).collect();
    let message = format!("the rows of {} have no column in common", names.join(", "));
    let help = "give them common columns with `select`, or keep them apart with `from`";
    diags.error_help(codes::SCHEMA_CONFLICT, at, message, help.to_owned());
}

/// Steps from the rows of one origin to the common schema.
fn adapt(origin: &Origin, common: &SchemaRef, notes: &mut Vec<String>) -> Vec<Op> {
    let mut ops = Vec::new();
    let have = &origin.rows.schema;
    let there = Columns::of(have);
    let casts: Vec<_> = common
        .fields()
        .iter()
        .filter(|f| there.get(f.name()).is_some_and(|h| h.data_type() != f.data_type()))
        .map(|f| CastColumn { name: f.name().clone(), to: f.data_type().clone() })
        .collect();
    for cast in &casts {
        notes.push(format!("`{}` of `{}` is widened to {}", cast.name, origin.name, type_name(&cast.to)));
    }
    let rules: Vec<_> =
        casts.iter().filter_map(|cast| keeps_digits(there.get(&cast.name)?, &cast.to)).collect();
    if !rules.is_empty() {
        ops.push(Op::Validate { rules, on_fail: OnFail::Dlq });
    }
    if !casts.is_empty() {
        ops.push(Op::Cast { columns: casts });
    }
    let missing: Vec<_> = common.fields().iter().filter(|f| !there.has(f.name())).collect();
    if !missing.is_empty() {
        let names: Vec<_> = missing.iter().map(|f| format!("`{}`", f.name())).collect();
        let verb = if names.len() == 1 { "is" } else { "are" };
        notes.push(format!("{} {verb} null in rows of `{}`", names.join(", "), origin.name));

        let null = |kind: &DataType| format!("arrow_cast(NULL, '{kind}')");
        let nulls = missing.iter().map(|f| NamedExpr { name: f.name().clone(), expr: null(f.data_type()) });
        ops.push(Op::Compute { columns: nulls.collect() });
    }
    // The order of columns must be the same too.
    let now = have.fields().iter().chain(missing).map(|f| f.name());
    if !now.eq(common.fields().iter().map(|f| f.name())) {
        let columns = common.fields().iter().map(|f| (f.name().clone(), f.name().clone()));
        ops.push(Op::Project { columns: columns.collect() });
    }
    ops
}

/// The rule that a value is the same in the common type, unless all values of its type are.
fn keeps_digits(field: &FieldRef, to: &DataType) -> Option<Rule> {
    let (from, value) = (field.data_type(), identifier(field.name()));
    let expr = match from {
        _ if wider(from, to)?.1 => return None,
        DataType::Timestamp(..) => format!("date_trunc('microsecond', {value})"),
        _ => format!("arrow_cast(arrow_cast({value}, '{to}'), '{from}')"),
    };
    let name = format!("{} fits {}", field.name(), type_name(to));
    Some(Rule { name, expr: format!("{value} IS NOT DISTINCT FROM {expr}") })
}

/// A type that holds all values of both, and whether it does so exactly.
fn wider(a: &DataType, b: &DataType) -> Option<(DataType, bool)> {
    if a == b {
        return Some((a.clone(), true));
    }
    if a == &DataType::Null || b == &DataType::Null {
        return Some((if a == &DataType::Null { b.clone() } else { a.clone() }, true));
    }
    if let (Some(a), Some(b)) = (integer(a), integer(b)) {
        return Some((common_integer(a, b)?, true));
    }
    match (a, b) {
        (DataType::Float32, DataType::Float64) | (DataType::Float64, DataType::Float32) => {
            Some((DataType::Float64, true))
        }
        (float, int) | (int, float) if float.is_floating() && int.is_integer() => {
            let bits = integer(int).map_or(64, |(bits, _)| bits);
            Some((DataType::Float64, bits <= 32))
        }
        (DataType::Date32, time @ DataType::Timestamp(..))
        | (time @ DataType::Timestamp(..), DataType::Date32) => Some((time.clone(), true)),
        (DataType::Timestamp(..), DataType::Timestamp(..)) => {
            // Without a zone a time counts as UTC.
            let fine = |one| matches!(one, &DataType::Timestamp(TimeUnit::Nanosecond, _));
            let common = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
            Some((common, !fine(a) && !fine(b)))
        }
        _ => None,
    }
}

/// Bits, and whether it is signed.
fn integer(data_type: &DataType) -> Option<(u32, bool)> {
    Some(match data_type {
        DataType::Int8 => (8, true),
        DataType::Int16 => (16, true),
        DataType::Int32 => (32, true),
        DataType::Int64 => (64, true),
        DataType::UInt8 => (8, false),
        DataType::UInt16 => (16, false),
        DataType::UInt32 => (32, false),
        DataType::UInt64 => (64, false),
        _ => return None,
    })
}

fn common_integer(a: (u32, bool), b: (u32, bool)) -> Option<DataType> {
    let signed = a.1 || b.1;
    // An unsigned type needs one more bit in a signed one.
    let bits = |(bits, s): (u32, bool)| if signed && !s { bits * 2 } else { bits };
    Some(match (bits(a).max(bits(b)), signed) {
        (8, true) => DataType::Int8,
        (16, true) => DataType::Int16,
        (32, true) => DataType::Int32,
        (64, true) => DataType::Int64,
        (8, false) => DataType::UInt8,
        (16, false) => DataType::UInt16,
        (32, false) => DataType::UInt32,
        (64, false) => DataType::UInt64,
        _ => return None,
    })
}
