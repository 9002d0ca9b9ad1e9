//! An optimization barrier: an identity function that is opaque to the simplifier and removed afterwards.

use std::sync::{Arc, LazyLock};

use arrow_schema::{DataType, Field, FieldRef};
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion_expr::{
    ColumnarValue, Expr as Logical, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

#[derive(Debug, PartialEq, Eq, Hash)]
struct Fence {
    signature: Signature,
}

static FENCE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Arc::new(ScalarUDF::new_from_impl(Fence { signature: Signature::any(1, Volatility::Immutable) }))
});

/// Keeps the simplifier from combining an expression with its surroundings.
pub(crate) fn around(expr: Logical) -> Logical {
    FENCE.call(vec![expr])
}

/// The same without fences.
pub(crate) fn removed(logical: Logical) -> Result<Logical> {
    let open = |node| match node {
        Logical::ScalarFunction(mut call) if call.func.inner().is::<Fence>() => {
            Ok(Transformed::yes(call.args.pop().expect("a fence stands around something")))
        }
        other => Ok(Transformed::no(other)),
    };
    logical.transform_up(open).data()
}

impl ScalarUDFImpl for Fence {
    fn name(&self) -> &str {
        "fence"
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

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(call.args.pop().expect("a fence stands around something"))
    }
}
