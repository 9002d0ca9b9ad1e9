//! An identity function that fails for values that violate a rule.

use std::fmt::Debug;
use std::hash::Hash;

use arrow::array::ArrayRef;
use arrow_schema::{DataType, FieldRef};
use datafusion_common::Result;
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

/// What must be true of values.
pub(crate) trait Rule: Debug + Eq + Hash + Send + Sync + Sized + 'static {
    /// The function's name in messages.
    const NAME: &str;

    /// Fails if one of the values breaks the rule.
    fn check(values: &ArrayRef) -> Result<()>;

    /// The same values, checked.
    fn guard(self, node: Logical) -> Logical {
        ScalarUDF::new_from_impl(Guard(self, Signature::any(1, Volatility::Immutable))).call(vec![node])
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Guard<R>(R, Signature);

impl<R: Rule> ScalarUDFImpl for Guard<R> {
    fn name(&self) -> &str {
        R::NAME
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[0].clone())
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(arguments.arg_fields[0].clone())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let values = call.args.remove(0);
        R::check(&values.to_array(1)?).map(|()| values)
    }
}
