//! SQL over groups of rows, split into aggregate calls and the row expressions around them.

mod call;
pub(crate) mod extended;
mod extremes;
mod lists;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_model::step::NamedExpr;
use conveyor_sql::walk;
use datafusion_sql::sqlparser::ast;

pub(crate) use call::is_aggregate;
pub use call::{AggregateCall, AggregateFunction};
pub use extended::Extended;
pub use extremes::with_numeric_extremes;
pub use lists::align_lists;

use crate::cache::Cache;
use crate::compile::logical;
use crate::error::{ExprError, nearest, unknown_column};
use crate::expr::Expr;
use crate::{codes, parse};

/// The column of partial rows that identifies their pane.
pub const PARTIAL_PANE: &str = "#pane";
/// The column of partial rows with the number of input rows that each stands for.
pub const PARTIAL_ROWS: &str = "#rows";

/// The computed columns of an `aggregate` step.
#[derive(Clone)]
pub struct Aggregates {
    calls: Vec<AggregateCall>,
    extended: Vec<Option<Extended>>,
    values: SchemaRef,
    results: Vec<Expr>,
    fields: Vec<FieldRef>,
}

impl Aggregates {
    /// Types `compute`. Aggregate calls see the columns of `input`; the expressions around them see `group`, which is
    /// the key and the bounds of the window.
    ///
    /// # Errors
    /// The index of the first entry that does not compile, and why.
    pub fn compile(
        compute: &[NamedExpr],
        input: &SchemaRef,
        group: &[FieldRef],
    ) -> Result<Self, (usize, ExprError)> {
        static CACHE: Cache<(Vec<NamedExpr>, SchemaRef, Vec<FieldRef>), Aggregates> = Cache::new();
        let is_small = |all: &Self| {
            all.calls
                .iter()
                .flat_map(|call| call.operands().chain(&call.filter))
                .chain(&all.results)
                .all(Expr::is_small)
        };
        CACHE.get(
            (compute.to_vec(), input.clone(), group.to_vec()),
            || Self::plan(compute, input, group),
            is_small,
        )
    }

    fn plan(
        compute: &[NamedExpr],
        input: &SchemaRef,
        group: &[FieldRef],
    ) -> Result<Self, (usize, ExprError)> {
        let mut current = 0;
        let compiled = parse::planning(|| {
            let values = Arc::new(Schema::new(group));
            let mut all = Self {
                calls: Vec::new(),
                extended: Vec::new(),
                values,
                results: Vec::new(),
                fields: Vec::new(),
            };
            for entry in compute {
                all.add(entry, input, group)?;
                current += 1;
            }
            Ok(all)
        });
        compiled.map_err(|error| (current, error))
    }

    /// Calls are only appended to `values`, so the expressions of earlier entries stay valid.
    fn add(&mut self, entry: &NamedExpr, input: &SchemaRef, group: &[FieldRef]) -> Result<(), ExprError> {
        let sql = entry.expr.as_str();
        let mut tree = parse::expression(sql)?;
        walk::try_change(&mut tree, |node| {
            if let ast::Expr::Function(function) = node
                && is_aggregate(function)
            {
                let (call, extended) = extended::plan(function, sql, input)?;
                let index = self.calls.iter().position(|known| known.id == call.id).unwrap_or_else(|| {
                    self.calls.push(call);
                    self.extended.push(extended);
                    self.calls.len() - 1
                });
                *node = ast::Expr::Identifier(ast::Ident::with_quote('"', value_name(index)));
            }
            Ok(())
        })?;
        let calls = self.calls.iter().enumerate();
        let calls = calls.map(|(index, call)| Field::new(value_name(index), call.data_type.clone(), true));
        self.values =
            Arc::new(Schema::new(group.iter().cloned().chain(calls.map(Arc::new)).collect::<Vec<_>>()));
        let typed =
            logical(tree.clone(), sql, &self.values).map_err(|e| explain(e, &tree, sql, input, group))?;
        let result = Expr::typed(typed, sql, &self.values, false)?;
        self.fields.push(Arc::new(Field::new(&entry.name, result.data_type().clone(), true)));
        self.results.push(result);
        Ok(())
    }

    /// The different calls, in order of appearance.
    pub fn calls(&self) -> &[AggregateCall] {
        &self.calls
    }

    /// For each call, what it computes in place of its function.
    pub fn extended(&self) -> &[Option<Extended>] {
        &self.extended
    }

    /// The schema that [`Aggregates::results`] are evaluated on: the group's columns, then the value of each call.
    pub fn values(&self) -> &SchemaRef {
        &self.values
    }

    /// The expression of each entry.
    pub fn results(&self) -> &[Expr] {
        &self.results
    }

    /// The output column of each entry. All are nullable, because an added call is null in windows that were open.
    pub fn fields(&self) -> &[FieldRef] {
        &self.fields
    }

    /// The input columns that the calls read.
    pub fn columns(&self) -> BTreeSet<String> {
        self.calls.iter().flat_map(AggregateCall::expressions).flat_map(Expr::columns).cloned().collect()
    }

    /// The columns of the input and of the group that one entry reads.
    pub fn columns_of(&self, entry: usize) -> BTreeSet<String> {
        let is_value = |name: &String| (0..self.calls.len()).any(|index| *name == value_name(index));
        self.expressions_of(entry).flat_map(Expr::columns).filter(|name| !is_value(name)).cloned().collect()
    }

    /// The first entry with a lint; see [`Expr::lint`].
    pub fn lint(&self) -> Option<(usize, &ExprError)> {
        (0..self.results.len())
            .find_map(|entry| Some((entry, self.expressions_of(entry).find_map(Expr::lint)?)))
    }

    /// The earlier name of [`Self::lint`].
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<(usize, &ExprError)> {
        self.lint()
    }

    /// The schema of partially aggregated rows: the key, [`PARTIAL_PANE`], [`PARTIAL_ROWS`], and each call's state.
    pub fn partial_schema(&self, key: &[FieldRef]) -> SchemaRef {
        let counts = [
            Field::new(PARTIAL_PANE, DataType::Int64, false),
            Field::new(PARTIAL_ROWS, DataType::UInt64, false),
        ];
        let states = self.calls.iter().map(|call| Field::new(call.state_name(), DataType::Binary, true));
        let added = counts.into_iter().chain(states).map(Arc::new);
        Arc::new(Schema::new(key.iter().cloned().chain(added).collect::<Vec<_>>()))
    }

    /// The indices of the calls that one entry uses.
    pub fn calls_of(&self, entry: usize) -> impl Iterator<Item = usize> {
        (0..self.calls.len()).filter(move |call| self.results[entry].columns().contains(&value_name(*call)))
    }

    fn expressions_of(&self, entry: usize) -> impl Iterator<Item = &Expr> {
        self.calls_of(entry).flat_map(|call| self.calls[call].expressions()).chain([&self.results[entry]])
    }
}

fn value_name(call: usize) -> String {
    format!("#aggregate {call}")
}

/// Adapts the error for an unknown name outside the calls. `tree` is the expression without its calls.
fn explain(error: ExprError, tree: &ast::Expr, sql: &str, input: &Schema, group: &[FieldRef]) -> ExprError {
    let Some(name) = error.name_in(sql) else { return error };
    let name = name.as_str();
    match error.code {
        codes::UNKNOWN_COLUMN if input.column_with_name(name).is_some() => {
            let place = walk::find(tree, |node| match node {
                ast::Expr::Identifier(found) if found.value == name => ControlFlow::Break(offset(sql, found)),
                _ => ControlFlow::Continue(()),
            });
            let why = format!(
                "`{name}` is neither in the key nor inside an aggregate, so a group has many values of it"
            );
            ExprError::new(codes::AGGREGATE, why)
                .at(place.break_value().unwrap_or(error.offset))
                .help(format!("group by it, or choose a value, as with max({name})"))
        }
        codes::UNKNOWN_COLUMN => unknown_column(name, sql, &Schema::new(group)),
        codes::UNKNOWN_FUNCTION => match nearest(name, call::names()) {
            Some(near) => error.help(format!("did you mean `{near}`?")),
            None => error,
        },
        _ => error,
    }
}

fn offset(sql: &str, name: &ast::Ident) -> Option<usize> {
    parse::offset_of(sql, name.span.start.line, name.span.start.column)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(entries: &[&str]) -> Result<Aggregates, (usize, ExprError)> {
        let fields = [
            ("origin", DataType::Utf8View),
            ("delay", DataType::Int32),
            ("fare", DataType::Decimal128(9, 2)),
        ];
        let input = Arc::new(Schema::new(fields.map(|(name, of)| Field::new(name, of, true)).to_vec()));
        let compute: Vec<_> =
            entries.iter().map(|&sql| NamedExpr { name: sql.into(), expr: sql.into() }).collect();
        Aggregates::compile(&compute, &input, &input.fields()[..1])
    }

    #[test]
    fn equal_calls_share_their_state() {
        let all = compile(&["sum(abs(delay))", "origin || SUM( (ABS(\"delay\")) )", "sum(fare)"]).unwrap();
        let calls: Vec<_> =
            all.calls().iter().map(|call| (call.id.as_str(), call.data_type.clone())).collect();
        assert_eq!(calls, [("sum(abs(delay))", DataType::Int64), ("sum(fare)", DataType::Decimal128(38, 2))]);
        assert_eq!(Vec::from_iter(all.columns()), ["delay", "fare"]);
        assert_eq!(Vec::from_iter(all.columns_of(1)), ["delay", "origin"]);
    }

    #[test]
    fn errors_name_the_place_and_a_fix() {
        let cases = [
            ("max(delay) - delay", "aggregate", 13, "group by it"),
            ("sum(max(delay))", "aggregate", 4, "earlier `aggregate` step"),
            ("sum(delay) + sum(origin)", "type-mismatch", 13, "CAST"),
            ("sum(dealy)", "unknown-column", 4, "`delay`"),
            ("1 + cuont(delay)", "unknown-function", 4, "`count`"),
            ("bit_xor(delay)", "unsupported", 0, "approx_distinct"),
            ("percentile_cont(delay, 2)", "aggregate", 0, "0.9"),
            ("sum(delay) OVER ()", "unsupported", 0, "`top`"),
            ("first_value(delay)", "aggregate", 0, "ORDER BY"),
            ("sum(*)", "aggregate", 0, "sum(x)"),
        ];
        for (sql, code, offset, help) in cases {
            let (entry, error) = compile(&["count(*)", sql]).err().unwrap();
            assert_eq!((entry, error.code, error.offset), (1, code, Some(offset)), "{sql}");
            assert!(error.help.as_ref().unwrap().contains(help), "{error:?}");
        }
    }
}
