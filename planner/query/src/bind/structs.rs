//! Expands a struct into its fields: `address.*`, `unnest(address)` and `unnest(items, recursive := true)`.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema};
use conveyor_expr::dialect::Translator;
use conveyor_sql::ast::{AccessExpr, Expr, FunctionArguments, Ident, Subscript};
use conveyor_sql::tree::{any, arguments, bare, call_of, name_of, string, template, unnamed};
use conveyor_sql::walk::change_each;

use super::Binder;
use super::expression::member_of;
use super::scope::Scope;
use crate::trees::{Result, column, id_of, ids, name_parameters};

type Items = Vec<(String, Expr)>;

fn element(list: DataType) -> Option<DataType> {
    match list {
        DataType::List(item) | DataType::LargeList(item) => Some(item.data_type().clone()),
        _ => None,
    }
}

/// The operand of a call of UNNEST, and whether the call is recursive.
fn unnested(tree: &Expr) -> Option<(&Expr, bool)> {
    let Expr::Function(call) = bare(tree) else { return None };
    let FunctionArguments::List(list) = &call.args else { return None };
    let (operand, options) = list.args.split_at_checked(1).filter(|_| name_of(call) == "unnest")?;
    let is_recursive = match options {
        [] => false,
        [only]
            if ["recursive := true", "recursive => true"]
                .contains(&only.to_string().to_lowercase().as_str()) =>
        {
            true
        }
        _ => return None,
    };
    Some((unnamed(operand)?[0], is_recursive))
}

impl Binder<'_> {
    /// The type of a bound expression, if it is a stored column or a part of one.
    pub(super) fn stored_type(&self, tree: &Expr) -> Option<DataType> {
        match bare(tree) {
            Expr::Function(call) if name_of(call) == "unnest" => self.element_type(arguments(call)?.first()?),
            Expr::CompoundFieldAccess { root, access_chain } => {
                access_chain.iter().try_fold(self.stored_type(root)?, |whole, access| {
                    let AccessExpr::Subscript(Subscript::Index { index }) = access else { return None };
                    match whole {
                        DataType::Struct(fields) => Some(fields.find(string(index)?)?.1.data_type().clone()),
                        list => element(list),
                    }
                })
            }
            other => self.types.get(&id_of(other)?).cloned(),
        }
    }

    /// As [`Self::stored_type`], but it also compiles an expression whose columns have known types.
    fn computed_type(&self, tree: &Expr) -> Option<DataType> {
        match (self.stored_type(tree), bare(tree)) {
            (Some(stored), _) => return Some(stored),
            (_, Expr::Identifier(_)) => return self.computed_type(self.definitions.get(&id_of(tree)?)?),
            (_, Expr::Function(call)) if name_of(call) == "unnest" => {
                return element(self.computed_type(arguments(call)?.first()?)?);
            }
            (_, Expr::Cast { expr, data_type, .. }) if !ids([&**expr]).is_empty() => {
                return self.computed_type(&template(&format!("CAST(NULL AS {data_type})"), &[]).ok()?);
            }
            _ => {}
        }
        let field = |id| Some(Field::new(format!("c{id}"), self.computed_type(&column(id))?, true));
        let schema = Arc::new(Schema::new(ids([tree]).into_iter().map(field).collect::<Option<Vec<_>>>()?));
        let mut named = tree.clone();
        change_each(&mut named, |node| match id_of(node) {
            Some(id) => *node = Expr::Identifier(Ident::new(format!("c{id}"))),
            None => name_parameters(node),
        });
        let mut translator = Translator::new(self.steps.dialect(), &schema);
        translator.order =
            any(&named, |node| matches!(node, Expr::Function(call) if call.over.is_some())).then_some(&[]);
        translator.tree(&mut named, self.text.0).ok()?;
        translator.type_of(&named).ok()
    }

    pub(super) fn element_type(&self, list: &Expr) -> Option<DataType> {
        element(self.stored_type(list)?)
    }

    /// The fields of a bound expression, if it is known to be a struct.
    pub(super) fn fields(&self, value: &Expr, is_recursive: bool) -> Option<Items> {
        let DataType::Struct(fields) = self.computed_type(value)? else { return None };
        let items = fields.iter().flat_map(|field| {
            let part = member_of(value, &Ident::new(field.name()));
            let inner = is_recursive.then(|| self.fields(&part, true)).flatten();
            inner.unwrap_or_else(|| vec![(field.name().clone(), part)])
        });
        Some(items.collect())
    }

    /// The columns of an item of a SELECT, if it unnests a struct.
    pub(super) fn unnested_fields(&mut self, item: &Expr, scope: &Scope<'_>) -> Result<Option<Items>> {
        let Some((operand, is_recursive)) = unnested(item) else {
            return Ok(None);
        };
        let mut value = self.expression(operand, scope)?;
        if is_recursive && self.computed_type(&value).and_then(element).is_some() {
            value = call_of("unnest", &[&value])?;
        }
        Ok(self.fields(&value, is_recursive))
    }
}
