//! What `aggregate`, `top` and `join` do to the origins of rows.

use conveyor_expr::Expr;
use conveyor_expr::over::Over;
use conveyor_model::Result;
use conveyor_model::step::{LookupResult, NamedExpr, Step};
use conveyor_model::windows::{Aggregate, Grouping, Join, JoinType, Top};

use super::Change;
use crate::lineage::Relation::{self, Aggregation, Conditional, GroupBy, Sort, Transformation};
use crate::lineage::rows::{Rows, mismatch, names};
use crate::steps::aggregate::typed;
use crate::steps::context::output::columns_of;
use crate::steps::lookup::prefixed;
use crate::steps::windowed::grouping::{bounds, group_columns};

impl Change<'_> {
    fn group(&mut self, grouping: &Grouping) -> Result<()> {
        if let Some((_, time)) = &grouping.window {
            bounds(grouping, self.schema)
                .iter()
                .try_for_each(|bound| self.derive(bound.name(), &time.column))?;
        }
        self.select(GroupBy, group_columns(grouping))
    }

    pub(super) fn aggregate(&mut self, step: &Aggregate) -> Result<()> {
        self.group(&step.grouping)?;
        let typed = typed(step, self.schema).map_err(|e| mismatch(e.message))?;
        let mut values = self.after.clone();
        let first_call = typed.values().fields().len() - typed.calls().len();
        for (name, call) in names(typed.values()).skip(first_call).zip(typed.calls()) {
            let mut origins = self.used(Aggregation, call.argument.iter().flat_map(Expr::columns))?;
            origins.add(self.used(Conditional, call.filter.iter().flat_map(Expr::columns))?);
            origins.add(self.used(Sort, call.order.iter().flat_map(|(term, _)| term.columns()))?);
            values.set(name, origins);
        }
        for (column, result) in step.compute.iter().zip(typed.results()) {
            self.after.set(&column.name, values.of(result.columns())?.through(Transformation, self.name));
        }
        Ok(())
    }

    /// `sort` and `over`; also `table` and `consolidate`, which have only a key.
    pub(super) fn ordered(&mut self, grouping: &Grouping, step: &Step) -> Result<()> {
        let order: Vec<String> = step.op.setting("orderBy").unwrap_or_default();
        let read = |compute: &[NamedExpr]| {
            Over::compile(&order, compute, &step.input)
                .map(|over| over.columns())
                .map_err(|e| mismatch(e.message))
        };
        for made in step.op.setting::<Vec<NamedExpr>>("compute").unwrap_or_default().chunks(1) {
            self.after.set(&made[0].name, self.used(Aggregation, read(made)?)?);
        }
        if step.op.keyword() == conveyor_model::relational::CONSOLIDATE {
            self.after.set(conveyor_model::changes::CHANGE, self.used(GroupBy, &grouping.key)?);
        }
        self.select(Sort, read(&[])?)?;
        self.group(grouping)
    }

    pub(super) fn top(&mut self, top: &Top) -> Result<()> {
        let order =
            self.used(Sort, top.order_by.iter().flat_map(|term| columns_of(&term.expr, self.schema)))?;
        top.rank.iter().for_each(|rank| self.after.set(rank, order.clone()));
        self.after.selection.add(order);
        self.group(&top.grouping)
    }

    pub(super) fn join(&mut self, join: &Join, right: &Rows) -> Result<()> {
        let output = &crate::steps::join::joined(join, self.schema).map_err(|e| mismatch(e.message))?;
        if let LookupResult::Nest(column) = &join.result {
            self.after.set(
                column,
                right.of(join.select.iter().map(|(_, from)| from))?.through(Transformation, self.name),
            );
        } else {
            for (column, from) in &join.select {
                self.after.set(&prefixed(&join.result, column), right.of([from])?);
            }
        }
        let mut tested = self.after.of(join.filter.iter().flat_map(|sql| columns_of(sql, output)))?;
        for (ours, theirs) in &join.on {
            let mut both = self.before.of([ours])?;
            both.add(right.of([theirs])?);
            if join.join_type == JoinType::Full {
                self.after.set(ours, both.clone());
            }
            tested.add(both);
        }
        if let Some(times) = &join.times {
            tested.add(self.before.of([&times.left.column])?);
            tested.add(right.of([&times.right.column])?);
        }
        self.after.selection.add(tested.through(Relation::Join, self.name));
        self.after.selection.add(right.selection.clone());
        Ok(())
    }
}
