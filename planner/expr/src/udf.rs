//! Common parts of the scalar functions that this crate defines.

use arrow::array::ArrayRef;
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::ColumnarValue;

/// The name and the type rules of a function that wraps the one in this field.
macro_rules! typed_like {
    ($inner:tt) => {
        fn name(&self) -> &str {
            self.$inner.name()
        }

        fn coerce_types(&self, arguments: &[DataType]) -> Result<Vec<DataType>> {
            self.$inner.coerce_types(arguments)
        }

        fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
            self.$inner.return_type(arguments)
        }

        fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<FieldRef> {
            self.$inner.return_field_from_args(arguments)
        }
    };
}
pub(crate) use typed_like;

/// A function's result, which is a constant if its arguments were.
pub(crate) fn result(values: ArrayRef, is_constant: bool) -> Result<ColumnarValue> {
    Ok(if is_constant { ScalarValue::try_from_array(&values, 0)?.into() } else { values.into() })
}

/// Applies a kernel to a column or a constant.
pub(crate) fn unary(
    value: &ColumnarValue,
    kernel: impl Fn(&ArrayRef) -> Result<ArrayRef>,
) -> Result<ColumnarValue> {
    result(kernel(&value.to_array(1)?)?, matches!(value, ColumnarValue::Scalar(_)))
}
