//! `coalesce` of a `coalesce`. DataFusion turns each into a `CASE` that has its arguments twice, which doubles the expression at each level.

use std::sync::Arc;

use arrow::compute::is_not_null;
use arrow::compute::kernels::zip::zip;
use arrow_schema::{DataType, FieldRef};
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNode;
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

use crate::udf;

/// It gets all its arguments for all rows. If one of them fails, [`crate::checked`] evaluates each only where it is needed.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Coalesce {
    inner: Arc<ScalarUDF>,
}

/// Keeps such a node from becoming a `CASE`.
pub(crate) fn nested(mut node: Logical) -> Logical {
    let is_coalesce = |node: &Logical| matches!(node, Logical::ScalarFunction(call) if ["coalesce", "nvl"].contains(&call.name()));
    if is_coalesce(&node)
        && let Logical::ScalarFunction(call) = &mut node
        && call
            .args
            .iter()
            .rev()
            .skip(1)
            .any(|repeated| repeated.exists(|inner| Ok(is_coalesce(inner))).unwrap_or(false))
    {
        call.func = Arc::new(ScalarUDF::new_from_impl(Coalesce { inner: call.func.clone() }));
    }
    node
}

impl ScalarUDFImpl for Coalesce {
    udf::typed_like!(inner);

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = call.args.iter().all(|one| matches!(one, ColumnarValue::Scalar(_)));
        let all = ColumnarValue::values_to_arrays(&call.args)?;
        udf::result(
            all[1..]
                .iter()
                .try_fold(all[0].clone(), |found, next| zip(&is_not_null(&found)?, &found, next))?,
            is_constant,
        )
    }
}
