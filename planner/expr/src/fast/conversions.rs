//! `lower` and `upper` without an allocation for each row, and the day of a timestamp without a calendar.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, StringViewBuilder};
use arrow::datatypes::{Date32Type, TimestampMicrosecondType};
use arrow_schema::{DataType, SchemaRef, TimeUnit};
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion_common::{Result, exec_err};
use datafusion_physical_expr::expressions::CastExpr;
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use super::kernel;

const DAY_US: i64 = 86_400_000_000;
/// Longer texts need the check of their size, and more distant times that of their year.
const MOST_BYTES: usize = 1 << 20;
const MOST_US: u64 = 1 << 60;

pub(super) fn rewrite(physical: Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    let replace = |node: Arc<dyn PhysicalExpr>| {
        let [operand] = node.children()[..] else { return Ok(Transformed::no(node)) };
        let name = node.downcast_ref::<ScalarFunctionExpr>().map(ScalarFunctionExpr::name);
        let kernel: fn(&ArrayRef) -> Result<ArrayRef> =
            match (name, operand.data_type(schema)?, node.data_type(schema)?) {
                (Some("lower"), DataType::Utf8View, DataType::Utf8View) => {
                    |texts| in_case(texts, str::make_ascii_lowercase, str::to_lowercase)
                }
                (Some("upper"), DataType::Utf8View, DataType::Utf8View) => {
                    |texts| in_case(texts, str::make_ascii_uppercase, str::to_uppercase)
                }
                (None, DataType::Timestamp(TimeUnit::Microsecond, zone), DataType::Date32)
                    if node.is::<CastExpr>() && matches!(zone.as_deref(), None | Some("UTC")) =>
                {
                    days
                }
                _ => return Ok(Transformed::no(node)),
            };
        kernel::replacing(&node, operand.clone(), schema, kernel).map(Transformed::yes)
    };
    physical.transform_up(replace).data()
}

fn in_case(texts: &ArrayRef, ascii: impl Fn(&mut str), any: impl Fn(&str) -> String) -> Result<ArrayRef> {
    let (mut all, mut one) = (StringViewBuilder::with_capacity(texts.len()), String::new());
    for text in texts.as_string_view() {
        match text {
            Some(text) if text.len() > MOST_BYTES => {
                return exec_err!("the text is too long for this kernel");
            }
            Some(text) if text.is_ascii() => {
                text.clone_into(&mut one);
                ascii(&mut one);
                all.append_value(&one);
            }
            other => all.append_option(other.map(&any)),
        }
    }
    Ok(Arc::new(all.finish()))
}

fn days(times: &ArrayRef) -> Result<ArrayRef> {
    let times = times.as_primitive::<TimestampMicrosecondType>();
    if times.values().iter().fold(0, |all, time| all | time.unsigned_abs()) >= MOST_US {
        return exec_err!("the time is too distant for this kernel");
    }
    Ok(Arc::new(times.unary::<_, Date32Type>(|time| time.div_euclid(DAY_US) as i32)))
}
