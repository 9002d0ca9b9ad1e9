//! Settles a call with a lambda. Its list comes first, because that can change the type of the parameter.

use std::sync::Arc;

use arrow_schema::DataType;
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion};
use datafusion_expr::Expr as Logical;

use super::Settling;

impl Settling<'_> {
    pub(super) fn with_lambda(&self, mut node: Logical) -> Result<Transformed<Logical>> {
        let Logical::HigherOrderFunction(call) = &mut node else { return Ok(Transformed::no(node)) };
        let [list, Logical::Lambda(lambda)] = &mut call.args[..] else { return Ok(Transformed::no(node)) };
        *list = self.tree(std::mem::take(list))?;
        let mut body = std::mem::take(&mut *lambda.body);
        if let DataType::List(item) | DataType::LargeList(item) = self.type_of(list) {
            let retype = |mut part: Logical| {
                if let Logical::LambdaVariable(variable) = &mut part
                    && lambda.params.contains(&variable.name)
                {
                    variable.field = Some(Arc::new(item.as_ref().clone().with_name(&variable.name)));
                }
                Ok(Transformed::yes(part))
            };
            body = body.transform_up(retype).data()?;
        }
        *lambda.body = self.tree(body)?;
        Ok(Transformed::new(node, true, TreeNodeRecursion::Jump))
    }
}
