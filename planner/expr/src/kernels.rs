//! Scalar functions that DataFusion lacks.

mod calendar;
mod exact_decimal;
mod exact_round;
mod order_key;
mod parse_time;
pub(crate) mod text;

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::Float64Type;
use arrow_schema::{DataType, IntervalUnit, TimeUnit};
use conveyor_model::types::type_name;
use datafusion_common::{Result, ScalarValue, plan_err};
use datafusion_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};

pub(crate) use self::parse_time::{check_format, is_canonical};

use crate::udf;

const LOCAL: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// The function that turns microseconds since 1970 into the start of the run. It has no value while its argument is 0.
pub(crate) const RUN_START: &str = "__run_start";

/// The function that gives numbers and times an integer of the same order.
pub(crate) const ORDER_KEY: &str = "order_key";

/// The function that rounds a formula over decimals without an error of floats.
pub(crate) const EXACT_ROUND: &str = "exact_round";

/// The kind of an argument or a result.
#[derive(Clone, Copy)]
enum Kind {
    Text,
    Texts,
    Time,
    Instant,
    Interval,
    Integer,
    Float,
    Decimal,
    Any,
}
use Kind::{Any, Decimal, Float, Instant, Integer, Interval, Text, Texts, Time};

type Run = fn(&[ArrayRef]) -> Result<ArrayRef>;

/// The name, the arguments, how many of them are required, the result, and the kernel.
type Definition = (&'static str, &'static [Kind], usize, Kind, Run);

const PUBLIC: &[Definition] = &[
    ("age", &[Time, Time], 2, Interval, calendar::age),
    ("epoch_ms", &[Any], 1, Any, calendar::epoch_ms),
    (
        "make_timestamp",
        &[Integer, Integer, Integer, Integer, Integer, Float],
        6,
        Time,
        calendar::make_timestamp,
    ),
    ("regexp_extract_all", &[Text, Text, Integer], 2, Texts, text::extract_all),
    ("regexp_split_to_array", &[Text, Text], 2, Texts, text::split),
    ("strptime", &[Text; 17], 2, Time, |all| parse_time::strptime(all, false)),
    ("try_strptime", &[Text; 17], 2, Time, |all| parse_time::strptime(all, true)),
];

/// Those that only the planner writes. Stored plans call them by these names.
const INTERNAL: &[Definition] = &[
    ("exact_decimal", &[Any], 1, Decimal, exact_decimal::run),
    ("exact_round", &[Any; 256], 4, Text, exact_round::run),
    ("format_value", &[Any, Text], 2, Text, text::format_value),
    ("interval_days", &[Interval], 1, Interval, |all| calendar::interval_part(all, true)),
    ("interval_hours", &[Interval], 1, Interval, |all| calendar::interval_part(all, false)),
    ("interval_text", &[Any], 1, Text, calendar::interval_text),
    ("iso_time", &[Text, Text], 1, Text, parse_time::iso_time),
    (ORDER_KEY, &[Any], 1, Integer, order_key::run),
    ("round_ties_even", &[Float], 1, Float, |all| {
        Ok(Arc::new(all[0].as_primitive::<Float64Type>().unary::<_, Float64Type>(f64::round_ties_even)))
    }),
    ("text_to_list", &[Text, Integer], 1, Texts, text::to_list),
    ("whole_months", &[Time, Time], 2, Integer, calendar::whole_months),
    (RUN_START, &[Integer], 1, Instant, |_| plan_err!("the time of the run is not known here")),
];

pub(crate) fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    definitions().enumerate().map(|(index, (name, ..))| {
        // The planner must not fold the time of the run.
        let volatility = if *name == RUN_START { Volatility::Volatile } else { Volatility::Immutable };
        Arc::new(ScalarUDF::new_from_impl(Kernel { index, signature: Signature::user_defined(volatility) }))
    })
}

/// A call of the function with this name, which must be one of these.
pub(crate) fn call(name: &str, argument: Logical) -> Logical {
    functions().find(|function| function.name() == name).expect("it is defined here").call(vec![argument])
}

fn definitions() -> impl Iterator<Item = &'static Definition> {
    PUBLIC.iter().chain(INTERNAL)
}

pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL.iter().any(|(own, ..)| *own == name)
}

/// Whether a time that this function gives is a local one.
pub(crate) fn makes_local(name: &str) -> bool {
    PUBLIC.iter().any(|(own, _, _, result, _)| *own == name && matches!(result, Time | Any))
}

impl Kind {
    fn data_type(self) -> Option<DataType> {
        Some(match self {
            Text => DataType::Utf8View,
            Texts => DataType::new_list(DataType::Utf8View, true),
            Time => LOCAL,
            Instant => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Interval => INTERVAL,
            Integer => DataType::Int64,
            Float => DataType::Float64,
            Decimal => exact_decimal::TYPE,
            Any => return None,
        })
    }

    fn takes(self, of: &DataType) -> bool {
        of.is_null()
            || match self {
                Text => !of.is_nested(),
                Time => of.is_string() || matches!(of, DataType::Date32 | DataType::Timestamp(..)),
                Integer => of.is_integer(),
                Float => of.is_numeric(),
                _ => true,
            }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Kernel {
    index: usize,
    signature: Signature,
}

impl Kernel {
    fn definition(&self) -> Definition {
        *definitions().nth(self.index).expect("it was made from one")
    }
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        self.definition().0
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let (name, kinds, required, ..) = self.definition();
        if !(required..=kinds.len()).contains(&given.len())
            || !kinds.iter().zip(given).all(|(kind, of)| kind.takes(of))
        {
            return plan_err!(
                "`{name}` does not take ({})",
                Vec::from_iter(given.iter().map(type_name)).join(", ")
            );
        }
        Ok(kinds.iter().zip(given).map(|(kind, of)| kind.data_type().unwrap_or_else(|| of.clone())).collect())
    }

    /// Only that of `epoch_ms` depends on its argument.
    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        self.coerce_types(given)?;
        Ok(self
            .definition()
            .3
            .data_type()
            .unwrap_or_else(|| if given[0].is_numeric() { LOCAL } else { DataType::Int64 }))
    }

    fn simplify(&self, arguments: Vec<Logical>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match &arguments[..] {
            [Logical::Literal(ScalarValue::Int64(time_us), _)]
                if self.name() == RUN_START && *time_us != Some(0) =>
            {
                ExprSimplifyResult::Simplified(lit(ScalarValue::TimestampMicrosecond(
                    *time_us,
                    Some("UTC".into()),
                )))
            }
            _ => ExprSimplifyResult::Original(arguments),
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = call.args.iter().all(|one| matches!(one, ColumnarValue::Scalar(_)));
        udf::result(self.definition().4(&ColumnarValue::values_to_arrays(&call.args)?)?, is_constant)
    }
}
