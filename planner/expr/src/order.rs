//! Functions that compare floats as SQL does: minus zero is zero, and NaN is equal to itself and greater than every number.
//!
//! See [`conveyor_model::floats`] for why the underlying engine does not do this by itself.

use crate::udf;
use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, BooleanArray};
use arrow::compute::kernels::cmp;
use arrow::compute::kernels::zip::zip;
use arrow::compute::{is_not_null, is_null, nullif};
use arrow_schema::{DataType, Field, FieldRef};
use conveyor_model::floats;
use datafusion_common::Result;
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

/// Canonicalizes floats, so that every kernel treats equal floats as equal.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Canonical {
    signature: Signature,
}

static CANONICAL: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Arc::new(ScalarUDF::new_from_impl(Canonical { signature: Signature::any(1, Volatility::Immutable) }))
});

/// An expression whose floats can be compared by any kernel.
pub(crate) fn canonical(expr: Logical) -> Logical {
    if is_canonical(&expr).is_some() { expr } else { CANONICAL.call(vec![expr]) }
}

/// The argument of [`canonical`], if the expression is such a call.
pub(crate) fn is_canonical(expr: &Logical) -> Option<&Logical> {
    match expr {
        Logical::ScalarFunction(call) if is_canonical_function(&call.func) => call.args.first(),
        _ => None,
    }
}

/// Whether this is the function of [`canonical`], which cannot fail.
pub(crate) fn is_canonical_function(function: &ScalarUDF) -> bool {
    function.inner().is::<Canonical>()
}

impl ScalarUDFImpl for Canonical {
    fn name(&self) -> &str {
        "canonical"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[0].clone())
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<FieldRef> {
        let argument = &arguments.arg_fields[0];
        Ok(Arc::new(Field::new(self.name(), argument.data_type().clone(), argument.is_nullable())))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        udf::unary(&call.args[0], |values| Ok(floats::canonical(values)))
    }
}

/// `nullif`, `greatest` and `least` for floats, which return one of their arguments unchanged.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Choice {
    inner: Arc<ScalarUDF>,
    rule: Rule,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rule {
    NullIf,
    Greatest,
    Least,
}

/// The same function for floats, if it chooses among its arguments by comparing them.
pub(crate) fn choosing(function: &Arc<ScalarUDF>) -> Option<Arc<ScalarUDF>> {
    let rule = match function.name() {
        "nullif" => Rule::NullIf,
        "greatest" => Rule::Greatest,
        "least" => Rule::Least,
        _ => return None,
    };
    Some(Arc::new(ScalarUDF::new_from_impl(Choice { inner: Arc::clone(function), rule })))
}

impl Choice {
    fn choose(&self, best: &ArrayRef, next: &ArrayRef) -> Result<ArrayRef> {
        let (one, other) = (floats::canonical(best), floats::canonical(next));
        let better = match self.rule {
            Rule::NullIf => return Ok(nullif(best, &cmp::eq(&one, &other)?)?),
            Rule::Greatest => cmp::gt_eq(&one, &other)?,
            Rule::Least => cmp::lt_eq(&one, &other)?,
        };
        // Of a value and null the value is taken.
        let alone = &is_not_null(best)?.into_parts().0 & &is_null(next)?.into_parts().0;
        let (mut keep, nulls) = better.into_parts();
        if let Some(nulls) = nulls {
            keep = &keep & nulls.inner();
        }
        Ok(zip(&BooleanArray::new(&keep | &alone, None), best, next)?)
    }
}

impl ScalarUDFImpl for Choice {
    udf::typed_like!(inner);

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let constant = call.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if constant { 1 } else { call.number_rows };
        let mut columns = call.args.into_iter().map(|arg| arg.into_array(rows));
        let first = columns.next().expect("planning has counted the arguments")?;
        let chosen = columns.try_fold(first, |best, next| self.choose(&best, &next?))?;
        udf::result(chosen, constant)
    }
}
