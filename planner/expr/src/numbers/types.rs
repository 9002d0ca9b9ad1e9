//! Finds the types of the parts of an expression while its literals are settled. Each part is coerced once.

use std::sync::Arc;

use arrow_schema::{DataType, Field};
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion_expr::expr::Placeholder;
use datafusion_expr::{Expr as Logical, ExprSchemable as _};

use super::Settling;

impl Settling<'_> {
    /// The type of an expression, or null if it has none, which planning reports later.
    pub(super) fn type_of(&self, expr: &Logical) -> DataType {
        if matches!(expr, Logical::Column(_) | Logical::Literal(..) | Logical::Cast(_)) {
            return expr.get_type(self.schema).unwrap_or(DataType::Null);
        }
        if let Some(known) = self.types.borrow().get(expr) {
            return known.clone();
        }
        // Before its parts have one type, the whole may seem to have another.
        let short = expr.clone().map_children(|part| Ok(Transformed::yes(self.stand_in(part)))).data();
        let coerced = short.and_then(|short| self.simplifier.coerce(short, self.schema));
        let found = coerced.and_then(|short| short.get_type(self.schema)).unwrap_or(DataType::Null);
        self.types.borrow_mut().insert(expr.clone(), found.clone());
        found
    }

    /// A placeholder for a part whose type is known. A constant stays, because its value may decide the type of a call.
    fn stand_in(&self, part: Logical) -> Logical {
        let known = self.types.borrow().get(&part).cloned();
        match known.filter(|of| !of.is_null() && !of.is_nested() && part.any_column_refs()) {
            Some(of) => {
                let field = Arc::new(Field::new("part", of, true));
                Logical::Placeholder(Placeholder::new_with_field("$0".to_owned(), Some(field)))
            }
            None => part,
        }
    }
}
