//! Writes bound expressions as SQL over the columns of a step, and finds the place of a mistake in them.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::{DataType, SchemaRef};
use conveyor_expr::{ExprError, keys};
use conveyor_model::advice::literal;
use conveyor_model::hash::fnv1a;
use conveyor_model::types::type_name;
use conveyor_sql::ast::{Expr, Ident, Value};
use conveyor_sql::codes;
use conveyor_sql::tree::{bare, is_keyword, template, text};
use conveyor_sql::walk::{change_each, try_change};
use serde_json::Map;

use super::dialect::{adapt, make_exact};
use super::{Lowering, PENDING, Rows, ungrouped};
use crate::trees::{Id, Result, correlated, each, id_of};

/// Longer SQL is hashed to name its column.
const MAX_NAME: usize = 60;

/// A name after this SQL that is not `taken`. State is found by such names, so they change when the SQL does.
pub(super) fn unused_name(sql: &str, taken: &mut BTreeSet<String>) -> String {
    let name = if sql.len() > MAX_NAME {
        format!("value_{:016x}", fnv1a(sql))
    } else {
        sql.replace(['"', '\\'], "")
    };
    let mut names = std::iter::once(name.clone()).chain((2..).map(|number| format!("{name}_{number}")));
    names.find(|name| taken.insert(name.clone())).expect("the numbers do not end")
}

/// A value, or null, as this type.
pub(super) fn cast(value: Option<&Expr>, to: &DataType) -> Result<Expr> {
    let typed = template(
        &format!("arrow_cast($1, {})", literal(&to.to_string())),
        &[value.unwrap_or(&Expr::value(Value::Null))],
    )?;
    // An expression would give it a zone.
    if value.is_some() && matches!(to, DataType::Timestamp(_, None)) {
        template("to_local_time($1)", &[&typed])
    } else {
        Ok(typed)
    }
}

/// The type that values of both can be compared and mixed in, or else their names.
pub(super) fn common_type(a: &DataType, b: &DataType) -> std::result::Result<DataType, String> {
    match (a, b) {
        _ if a.equals_datatype(b)
            && (a == b || matches!(a, DataType::List(item) if !item.data_type().is_nested())) =>
        {
            Ok(a.clone())
        }
        (DataType::Null, other) | (other, DataType::Null) => Ok(other.clone()),
        (DataType::Date32, time @ DataType::Timestamp(..))
        | (time @ DataType::Timestamp(..), DataType::Date32) => Ok(time.clone()),
        (DataType::Timestamp(a, zone), DataType::Timestamp(b, other)) => {
            Ok(DataType::Timestamp(*a.max(b), zone.clone().or(other.clone())))
        }
        _ => match keys::common_type(a, b) {
            Some(DataType::Decimal256(_, scale)) if scale <= 38 => Ok(DataType::Decimal128(38, scale)),
            common => common
                .ok_or_else(|| format!("{} on one side and {} on the other", type_name(a), type_name(b))),
        },
    }
}

pub(super) fn compile(tree: &Expr, schema: &SchemaRef) -> Result<DataType> {
    let typed = conveyor_expr::Expr::compile(&text(tree), schema)?;
    typed
        .lint()
        .filter(|lint| lint.code != codes::NEVER_TRUE)
        .map_or_else(|| Ok(typed.data_type().clone()), |lint| Err(lint.clone()))
}

impl Lowering<'_> {
    /// The tree over the columns of `schema`.
    pub(super) fn named(
        &self,
        names: &BTreeMap<Id, String>,
        schema: &SchemaRef,
        tree: &Expr,
    ) -> Result<Expr> {
        let mut tree = bare(tree).clone();
        try_change(&mut tree, |node| {
            let (Some(id), Expr::Identifier(column)) = (id_of(node), &mut *node) else { return Ok(()) };
            let name = names.get(&id).ok_or_else(|| correlated(self.text.of(column)))?;
            if PENDING.contains(&name.as_str()) {
                return Err(ungrouped(self.text.of(column)));
            }
            let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            *column = Ident {
                value: name.clone(),
                quote_style: (!is_plain || is_keyword(name)).then_some('"'),
                span: column.span,
            };
            Ok(())
        })?;
        change_each(&mut tree, |node| _ = adapt(node, schema, self.dialect));
        make_exact(&mut tree).map(|()| tree)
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
        self.typed_over(&rows.names, &self.schema(rows), tree)
    }

    pub(super) fn typed_over(
        &self,
        names: &BTreeMap<Id, String>,
        schema: &SchemaRef,
        tree: &Expr,
    ) -> Result<(String, DataType)> {
        let tree = self.named(names, schema, tree)?;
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
