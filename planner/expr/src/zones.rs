//! `AT TIME ZONE` as in DuckDB and PostgreSQL: it turns an instant into a local time, and a local time into an instant.
//!
//! DataFusion only labels the value with the zone. Columns have no zones other than UTC, so that label would be
//! lost at the end of the step.

use std::sync::Arc;

use arrow_schema::{DataType, SchemaRef, TimeUnit};
use conveyor_model::facts::SchemaFact;
use datafusion_common::DFSchema;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion_expr::{Cast, Expr as Logical};
use datafusion_functions::datetime::to_local_time;

use crate::times;

/// An input over which expressions compile as they did up to 0.2.0, where `AT TIME ZONE` always gave an instant. For
/// stored plans, whose state and outputs have that type.
pub fn with_released_zones(input: &SchemaRef) -> SchemaRef {
    let mut schema = arrow_schema::Schema::new(input.fields().clone());
    SchemaFact::ZONE_LABELS.declare(&mut schema);
    Arc::new(schema)
}

/// Whether the input is one of [`with_released_zones`].
pub(crate) fn are_labels(schema: &DFSchema) -> bool {
    SchemaFact::ZONE_LABELS.is_set(schema.as_arrow())
}

/// Rewrites `AT TIME ZONE`, and a `to_char` that shows the zone. Other nodes are unchanged.
pub(crate) fn rewrite(node: Logical, type_of: &dyn Fn(&Logical) -> DataType) -> Logical {
    match node {
        Logical::Cast(cast) if cast.field.name() != times::WRITTEN => {
            let (DataType::Timestamp(unit, from), DataType::Timestamp(TimeUnit::Nanosecond, Some(zone))) =
                (type_of(&cast.expr), cast.field.data_type().clone())
            else {
                return Logical::Cast(cast);
            };
            let labelled =
                |time, zone| Logical::Cast(Cast::new(Box::new(time), DataType::Timestamp(unit, Some(zone))));
            let time = match from {
                Some(_) => *cast.expr,
                None if is_instant(&cast.expr, type_of) => labelled(*cast.expr, "UTC".into()),
                None => return times::instant(*cast.expr, DataType::Timestamp(unit, Some(zone)), true),
            };
            to_local_time().call(vec![labelled(time, zone)])
        }
        Logical::ScalarFunction(mut call)
            if call.name() == "to_char" && call.args.last().is_some_and(has_offset) =>
        {
            call.args[0] = with_zone(call.args[0].clone());
            Logical::ScalarFunction(call)
        }
        other => other,
    }
}

/// Whether an expression converts an instant to a local time.
pub(crate) fn makes_local(logical: &Logical) -> bool {
    let reads_one = |node: &Logical| matches!(node, Logical::ScalarFunction(call) if crate::kernels::makes_local(call.name()));
    logical.exists(|node| Ok(local_time_of(node).is_some() || reads_one(node))).unwrap_or(false)
}

fn local_time_of(node: &Logical) -> Option<&Logical> {
    match node {
        Logical::ScalarFunction(call) if call.name() == "to_local_time" => call.args.first(),
        _ => None,
    }
}

/// Whether a time is an instant although DataFusion gives it no zone: Unix time, or text with an offset.
fn is_instant(time: &Logical, type_of: &dyn Fn(&Logical) -> DataType) -> bool {
    match time {
        Logical::Cast(cast) => type_of(&cast.expr).is_numeric(),
        Logical::ScalarFunction(call)
            if call.name().starts_with("to_timestamp") || call.name() == "from_unixtime" =>
        {
            let Some((value, formats)) = call.args.split_first() else { return false };
            let of = type_of(value);
            of.is_numeric() || matches!(of, DataType::Timestamp(_, Some(_))) || formats.iter().any(has_offset)
        }
        _ if local_time_of(time).is_some() => false,
        _ => {
            let mut found = false;
            // Nothing in here fails.
            let _ = time.apply_children(|child| {
                found |= matches!(type_of(child), DataType::Timestamp(..)) && is_instant(child, type_of);
                Ok(TreeNodeRecursion::Continue)
            });
            found
        }
    }
}

/// Whether a format has a specifier for the zone, its offset or Unix time.
fn has_offset(format: &Logical) -> bool {
    let text = format.as_literal().and_then(|value| value.try_as_str()).flatten().unwrap_or_default();
    text.split('%').skip(1).any(|rest| rest.trim_start_matches([':', '#']).starts_with(['z', 'Z', '+', 's']))
}

/// A time labelled with the zone of its outermost `AT TIME ZONE`, instead of converted.
fn with_zone(time: Logical) -> Logical {
    let one = |node: Logical| {
        Ok(match local_time_of(&node).cloned().or_else(|| times::labelled_instant(&node)) {
            Some(labelled) => Transformed::new(labelled, true, TreeNodeRecursion::Jump),
            None => Transformed::no(node),
        })
    };
    time.transform_down(one).data().expect("nothing in here fails")
}
