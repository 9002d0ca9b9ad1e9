//! Workarounds for functions of two lists whose result for a row would depend on the rest of the batch.

use crate::udf;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::kernels::length::length;
use arrow::compute::{cast, is_null, nullif, or};
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, FieldRef};
use datafusion_common::{Result, ScalarValue, exec_err};
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

/// Replaces such a function by one that looks at each row alone.
pub(crate) fn by_row(mut node: Logical) -> Logical {
    if let Logical::ScalarFunction(call) = &mut node
        && call.args.len() == 2
        && matches!(call.func.name(), "map" | "array_has_all" | "array_has_any")
    {
        call.func = Arc::new(ScalarUDF::new_from_impl(ByRow(call.func.clone())));
    }
    node
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ByRow(Arc<ScalarUDF>);

impl ScalarUDFImpl for ByRow {
    udf::typed_like!(0);

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let ([first, second], rows) = ([0, 1].map(|at| call.args[at].clone()), call.number_rows);
        if self.name() == "map" {
            same_lengths(&each(&first, rows, lengths)?, &each(&second, rows, lengths)?)?;
            return self.0.invoke_with_args(call);
        }
        // Where no second list of the batch has an element, null lists get true or false.
        let nulls = |lists| each(lists, rows, |lists| Ok(Arc::new(is_null(lists)?)));
        let unknown = or(nulls(&first)?.as_boolean(), nulls(&second)?.as_boolean())?;
        let found = self.0.invoke_with_args(call)?.into_array(rows)?;
        Ok(ColumnarValue::Array(nullif(&found, &unknown)?))
    }
}

/// Computes a property of each row's list, without expanding a constant list.
fn each(lists: &ColumnarValue, rows: usize, fact: fn(&dyn Array) -> Result<ArrayRef>) -> Result<ArrayRef> {
    match lists {
        ColumnarValue::Array(lists) => fact(lists),
        ColumnarValue::Scalar(list) => {
            ScalarValue::try_from_array(&fact(&list.to_array()?)?, 0)?.to_array_of_size(rows)
        }
    }
}

fn lengths(lists: &dyn Array) -> Result<ArrayRef> {
    Ok(cast(&length(lists)?, &DataType::Int64)?)
}

/// A surplus value would be paired with a key of the next row.
fn same_lengths(keys: &ArrayRef, values: &ArrayRef) -> Result<()> {
    let mut pairs = keys.as_primitive::<Int64Type>().iter().zip(values.as_primitive::<Int64Type>());
    match pairs.find(|(keys, values)| keys.is_some() && keys != values) {
        Some(_) => exec_err!("the lists of keys and values differ in length"),
        None => Ok(()),
    }
}
