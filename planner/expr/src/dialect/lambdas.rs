//! Translates the body of a lambda, in which the parameter has the type of the list's elements.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};
use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{integer, operands, template};
use conveyor_sql::walk::try_change;

use super::{Result, Translator};

/// Replaces the body of each outermost lambda with its index in the result, so that no rule sees it too early.
pub(super) fn take_bodies(tree: &mut Expr) -> Result<Vec<Expr>> {
    let mut bodies = Vec::new();
    try_change(tree, |node| {
        if let Expr::Lambda(lambda) = node {
            let index = template(&bodies.len().to_string(), &[])?;
            bodies.push(std::mem::replace(&mut *lambda.body, index));
        }
        Ok(())
    })?;
    Ok(bodies)
}

impl Translator<'_> {
    /// Puts the translated body back, if the node is a call with a lambda whose list is translated.
    pub(super) fn restore_body(&mut self, node: &mut Expr, bodies: &[Expr], sql: &str) -> Result<()> {
        let [list, Expr::Lambda(lambda)] = &mut operands(node)[..] else { return Ok(()) };
        let body = integer(&lambda.body).and_then(|index| bodies.get(usize::try_from(index).ok()?));
        let Some(body) = body else { return Ok(()) };
        *lambda.body = body.clone();
        let Ok(DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _)) =
            self.type_of(list)
        else {
            self.is_complete = false;
            return Ok(());
        };
        let name = &lambda.params[0].name.value;
        let others = self.schema.fields().iter().filter(|field| !field.name().eq_ignore_ascii_case(name));
        let parameter = Arc::new(Field::new(name, item.data_type().clone(), true));
        let schema = Arc::new(Schema::new(Vec::from_iter(others.cloned().chain([parameter]))));
        let mut inner = Translator::new(self.dialect, &schema);
        inner.in_query = self.in_query;
        inner.tree(&mut lambda.body, sql)?;
        self.is_complete &= inner.is_complete;
        Ok(())
    }
}
