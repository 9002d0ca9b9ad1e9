//! Writes bound expressions as SQL over the columns of a step, and finds the place of a mistake in them.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::{DataType, SchemaRef};
use conveyor_expr::dialect::{Translator, Zone};
use conveyor_expr::{ExprError, without_spaces};
use conveyor_model::hash::fnv1a;
use conveyor_sql::ast::{Expr, Ident, Value};
use conveyor_sql::codes;
use conveyor_sql::tree::{bare, is_keyword, template, text};
use conveyor_sql::walk::try_change;
use serde_json::Map;

use super::{Lowering, Rows, ungrouped};
use crate::trees::{Id, Result, column, correlated, each, id_of, name_parameters};

/// Longer SQL is hashed to name its column.
const MAX_NAME: usize = 60;

/// A name after this SQL that is not `taken`. State is found by such names, so they change when the SQL does.
pub(super) fn unused_name(sql: &str, taken: &mut BTreeSet<String>) -> String {
    let sql = without_spaces(sql);
    let name = if sql.len() > MAX_NAME {
        format!("value_{:016x}", fnv1a(&sql))
    } else {
        sql.replace(['"', '\\'], "")
    };
    let mut names = std::iter::once(name.clone()).chain((2..).map(|number| format!("{name}_{number}")));
    names.find(|name| taken.insert(name.clone())).expect("the numbers do not end")
}

pub(super) fn compile(tree: &Expr, schema: &SchemaRef) -> Result<DataType> {
    let typed = conveyor_expr::Expr::compile(&text(tree), schema)?;
    typed
        .lint()
        .filter(|lint| lint.code != codes::NEVER_TRUE)
        .map_or_else(|| Ok(typed.data_type().clone()), |lint| Err(lint.clone()))
}

impl Lowering<'_> {
    /// The tree over the columns of `schema`, translated from the pipeline's dialect.
    pub(super) fn named(&self, rows: &Rows, schema: &SchemaRef, tree: &Expr) -> Result<Expr> {
        let mut translator = self.translator(&rows.names, schema);
        let mut named = self.with_names(rows, tree)?;
        let placed = |error: ExprError| ExprError { offset: error.offset.or(self.text.place(tree)), ..error };
        translator.tree(&mut named, self.text.0).map_err(placed)?;
        Ok(named)
    }

    fn translator<'t>(&'t self, names: &BTreeMap<Id, String>, schema: &'t SchemaRef) -> Translator<'t> {
        let mut translator = Translator::new(self.steps.dialect(), schema);
        translator.in_query = true;
        translator.quotients = self.quotients.iter().filter_map(|id| names.get(id).cloned()).collect();
        translator
    }

    /// Remembers which of these new columns are quotients or means of decimals, so that a later step rounds them as such.
    pub(super) fn note_quotients<'t>(&mut self, input: &Rows, values: impl Iterator<Item = (Id, &'t Expr)>) {
        let schema = self.schema(input);
        let translator = self.translator(&input.names, &schema);
        let found = Vec::from_iter(values.filter(|(_, tree)| {
            self.with_names(input, tree).is_ok_and(|tree| translator.is_quotient(&tree))
        }));
        self.quotients.extend(found.into_iter().map(|(id, _)| id));
    }

    /// Turns the intervals and durations among the columns into text. With a time zone, so are the instants, which a sink would write in UTC.
    pub(super) fn print_times(&mut self, rows: &mut Rows) -> Result<()> {
        for (id, _) in rows.names.clone() {
            let of = self.typed(rows, &column(id))?.1;
            let is_zoned =
                matches!(of, DataType::Timestamp(_, Some(_))) && self.steps.dialect().zone != Zone::Utc;
            if is_zoned || matches!(of, DataType::Interval(_) | DataType::Duration(_)) {
                let name = self.columns(rows, &[template("CAST($1 AS VARCHAR)", &[&column(id)])?])?.remove(0);
                rows.names.insert(id, name);
            }
        }
        Ok(())
    }

    fn with_names(&self, rows: &Rows, tree: &Expr) -> Result<Expr> {
        let mut tree = bare(tree).clone();
        try_change(&mut tree, |node| {
            name_parameters(node);
            let is_pending = rows.pending_bound(node).is_some();
            let (Some(id), Expr::Identifier(column)) = (id_of(node), &mut *node) else { return Ok(()) };
            if is_pending {
                return Err(ungrouped(self.text.of(column)));
            }
            let name = rows.names.get(&id).ok_or_else(|| correlated(self.text.of(column)))?;
            let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            *column = Ident {
                value: name.clone(),
                quote_style: (!is_plain || is_keyword(name)).then_some('"'),
                span: column.span,
            };
            Ok(())
        })?;
        Ok(tree)
    }

    /// Moves an error to the innermost part of a named tree that causes it.
    pub(super) fn located(&self, error: ExprError, tree: &Expr, schema: &SchemaRef) -> ExprError {
        let mut offset = self.text.place(tree);
        each(tree, |node| {
            if !matches!(node, Expr::Value(_))
                && compile(node, schema).is_err_and(|own| own.message == error.message)
            {
                offset = self.text.place(node).or(offset);
            }
        });
        error.at(offset)
    }

    /// The text and type of a row expression.
    pub(super) fn typed(&self, rows: &Rows, tree: &Expr) -> Result<(String, DataType)> {
        self.typed_over(rows, &self.schema(rows), tree)
    }

    pub(super) fn typed_over(
        &self,
        rows: &Rows,
        schema: &SchemaRef,
        tree: &Expr,
    ) -> Result<(String, DataType)> {
        let tree = self.named(rows, schema, tree)?;
        let of = match &tree {
            Expr::Identifier(name) if let Ok(field) = schema.field_with_name(&name.value) => {
                field.data_type().clone()
            }
            _ => compile(&tree, schema).map_err(|error| self.located(error, &tree, schema))?,
        };
        Ok((text(&tree), of))
    }

    /// The column with the value of each tree. Those that are no columns yet are computed in one step.
    pub(super) fn columns(&mut self, rows: &mut Rows, trees: &[Expr]) -> Result<Vec<String>> {
        self.columns_or_copies(rows, trees, false)
    }

    pub(super) fn columns_or_copies(
        &mut self,
        rows: &mut Rows,
        trees: &[Expr],
        copies: bool,
    ) -> Result<Vec<String>> {
        let (mut taken, mut computed, mut names) = (self.taken_names(rows), Map::new(), Vec::new());
        for tree in trees {
            if let Some(name) = id_of(tree).and_then(|id| rows.names.get(&id)).filter(|_| !copies) {
                names.push(name.clone());
                continue;
            }
            let (sql, _) = self.typed(rows, tree)?;
            let name = unused_name(&sql, &mut taken);
            rows.nulls.extend((*bare(tree) == Expr::value(Value::Null)).then(|| name.clone()));
            computed.insert(name.clone(), sql.into());
            names.push(name);
        }
        if !computed.is_empty() {
            self.add(rows, "compute", computed.into(), trees.iter().find_map(|tree| self.text.place(tree)))?;
        }
        Ok(names)
    }
}
