//! `substr` with a negative length, which means the characters before the start. DataFusion fails for it.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::compute::binary;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, FieldRef};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

use crate::udf;

/// Replaces a call whose length may be negative.
pub(crate) fn backwards(mut node: Logical) -> Logical {
    if let Logical::ScalarFunction(call) = &mut node
        && let ("substr", [_, _, length]) = (call.func.name(), &call.args[..])
        && !matches!(length, Logical::Literal(ScalarValue::Int64(Some(0..)), _))
    {
        call.func = Arc::new(ScalarUDF::new_from_impl(Backwards(call.func.clone())));
    }
    node
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Backwards(Arc<ScalarUDF>);

impl ScalarUDFImpl for Backwards {
    udf::typed_like!(0);

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [starts, lengths] = [1, 2].map(|at| call.args[at].to_array(call.number_rows));
        let (starts, lengths) = (starts?, lengths?);
        if let Some((starts, lengths)) =
            starts.as_primitive_opt::<Int64Type>().zip(lengths.as_primitive_opt::<Int64Type>())
            && lengths.values().iter().any(|length| *length < 0)
        {
            let first = binary::<_, _, _, Int64Type>(starts, lengths, |start, length| {
                start.saturating_add(length.min(0))
            })?;
            call.args[1] = (Arc::new(first) as ArrayRef).into();
            call.args[2] = (Arc::new(lengths.unary::<_, Int64Type>(i64::saturating_abs)) as ArrayRef).into();
        }
        self.0.invoke_with_args(call)
    }
}
