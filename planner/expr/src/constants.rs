//! Finds constant units, formats and patterns with which a function would fail for every row.

use std::sync::Arc;

use chrono::format::StrftimeItems;
use datafusion_common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion_common::{DFSchema, Result, ScalarValue};
use datafusion_expr::expr::ScalarFunction;
use datafusion_expr::{ColumnarValue, Expr as Logical, ExprSchemable, ScalarFunctionArgs};

use crate::functions::CONFIG;
use crate::{ExprError, codes, kernels};

const FORMAT: &str = "write a format such as '%Y-%m-%d %H:%M:%S'";

/// The first such call in an expression whose types are coerced.
pub(crate) fn check(logical: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    let mut found = None;
    // Nothing in here fails.
    _ = logical.apply(|node| {
        if let Logical::ScalarFunction(call) = node
            && let Some((text, help)) = unusable(call, schema)
        {
            found = Some(
                ExprError::new(codes::INVALID_PATTERN, format!("'{text}' would fail for every row"))
                    .at(sql.find(text))
                    .help(help),
            );
        }
        Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    found
}

fn text(argument: &Logical) -> Option<&str> {
    match argument {
        Logical::Cast(cast) if cast.field.data_type().is_string() => text(&cast.expr),
        other => other.as_literal()?.try_as_str()?,
    }
}

/// The constant, and what to write instead.
fn unusable<'c>(call: &'c ScalarFunction, schema: &DFSchema) -> Option<(&'c str, &'static str)> {
    let constant = |at: usize| text(call.args.get(at)?);
    let failing =
        |at| constant(at).filter(|_| try_on_zero(call, schema).is_some_and(|result| result.is_err()));
    match call.name() {
        "date_part" | "date_trunc" => Some((
            failing(0)?,
            "write a unit that the value has, such as 'year', 'month', 'week', 'day' or 'hour'",
        )),
        "to_char" => Some((failing(1)?, FORMAT)),
        "strptime" | "try_strptime" => Some((
            call.args
                .iter()
                .skip(1)
                .filter_map(text)
                .find(|format| kernels::check_format(format).is_err())?,
            FORMAT,
        )),
        name if (name == "to_date" || name.starts_with("to_timestamp")) && call.args.len() == 2 => Some((
            constant(1)
                .filter(|format| !format.contains('%') || StrftimeItems::new(format).parse().is_err())?,
            FORMAT,
        )),
        "regexp_extract_all" | "regexp_split_to_array" => Some((
            constant(1).filter(|pattern| regex::Regex::new(pattern).is_err())?,
            "write a valid regular expression",
        )),
        _ => None,
    }
}

/// Calls a function with its constant, and with a zero for its time.
fn try_on_zero(call: &ScalarFunction, schema: &DFSchema) -> Option<Result<ColumnarValue>> {
    let arg_fields: Vec<_> =
        call.args.iter().map(|one| Some(one.to_field(schema).ok()?.1)).collect::<Option<_>>()?;
    let values = call.args.iter().zip(&arg_fields).map(|(argument, field)| match text(argument) {
        Some(text) => ScalarValue::from(text).cast_to(field.data_type()).map(ColumnarValue::Scalar),
        None => ScalarValue::new_zero(field.data_type())?.to_array().map(ColumnarValue::Array),
    });
    let (args, (_, return_field)) =
        (values.collect::<Result<_>>().ok()?, Logical::ScalarFunction(call.clone()).to_field(schema).ok()?);
    Some(call.func.invoke_with_args(ScalarFunctionArgs {
        args,
        arg_fields,
        number_rows: 1,
        return_field,
        config_options: Arc::clone(&CONFIG),
    }))
}
