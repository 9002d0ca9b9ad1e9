//! Follows the second input of a join, and its key columns, back to the sources.
//!
//! It follows only nodes that send to nothing else. So the first input never depends on a source that waits for it, and no other
//! consumer misses a row. A key is not followed through a step that can fail, so the dead letters stay the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use conveyor_expr::{AggregateCall, AggregateFunction, Aggregates, Expr};
use conveyor_model::NodeId;
use conveyor_model::key_filter::KeyFilter;
use conveyor_model::plan::{Node, Plan, Port};
use conveyor_model::relational::Only;
use conveyor_model::step::{LookupResult, Op, Step};
use conveyor_model::windows::{Aggregate, Join, JoinType, TimeCondition};

use crate::topology::settings;

/// Names of columns, each with the index of the join's key that it becomes.
pub(super) type Columns = BTreeSet<(String, usize)>;

/// The sources that gain from waiting for the `first` input of a join: their rows are streamed through it, or filtered by it.
pub(super) fn sources(plan: &Plan, node: &Node, first: Port, has_filters: bool) -> BTreeMap<NodeId, Columns> {
    let (mut trace, step) = (Trace { plan, found: BTreeMap::new() }, &node.steps[0]);
    let can_stream = |join: &Join| {
        join.times.as_ref().is_none_or(|times| {
            matches!(times.condition, TimeCondition::AsOf { .. }) && !join.retention.by_watermark
        })
    };
    let Some(join) = settings(node, Join::KEYWORD).filter(can_stream) else {
        return trace.found;
    };
    let is_inner = join.join_type == JoinType::Inner;
    let drops_unmatched = is_inner || first == Port::Main || step.op.only() == Some(Only::Matched);
    let keys = pairs(step, &join)
        .map(|(key, left, right)| (if first == Port::Main { right } else { left }.clone(), key));
    let columns = if has_filters && drops_unmatched && is_plain_join(step, &join) {
        keys.collect()
    } else {
        Columns::new()
    };
    let second = if first == Port::Main { Port::Right } else { Port::Main };
    trace.input(node, second, &columns, is_inner || first == Port::Right);
    trace.found
}

struct Trace<'a> {
    plan: &'a Plan,
    found: BTreeMap<NodeId, Columns>,
}

impl Trace<'_> {
    /// With `is_streamed`, the rows of this input reach the join without being stored.
    fn input(&mut self, node: &Node, port: Port, columns: &Columns, is_streamed: bool) {
        let plan = self.plan;
        for edge in plan.inputs(node.id).filter(|edge| edge.port() == port && edge.when.is_none()) {
            let consumers = plan
                .outputs(edge.from)
                .filter(|edge| edge.port() != Port::Partial && !edge.carries_dead_letters());
            if consumers.count() == 1 && (is_streamed || !columns.is_empty()) {
                let sent =
                    edge.projection.as_ref().map_or_else(|| columns.clone(), |names| renamed(columns, names));
                self.output(plan.node(edge.from), sent, is_streamed);
            }
        }
    }

    fn output(&mut self, node: &Node, mut columns: Columns, is_streamed: bool) {
        let stateful = node.steps.first().filter(|step| step.folds_rows());
        for step in node.steps[usize::from(stateful.is_some())..].iter().rev() {
            columns = before(step, columns).unwrap_or_default();
        }
        match (node.source(), stateful) {
            (Some(source), _) if source.event_time.is_none() && (is_streamed || !columns.is_empty()) => {
                self.found.insert(node.id, columns);
            }
            (Some(_), _) => {}
            (None, None) => self.input(node, Port::Main, &columns, is_streamed),
            (None, Some(step)) if let Some(join) = settings(node, Join::KEYWORD) => {
                for (port, columns) in
                    [Port::Main, Port::Right].into_iter().zip(before_join(step, &join, &columns))
                {
                    self.input(
                        node,
                        port,
                        &columns,
                        is_streamed && step.op.first_input().is_some_and(|first| first != port),
                    );
                }
            }
            (None, Some(step)) => {
                if let Some(aggregate) =
                    settings(node, Aggregate::KEYWORD).filter(|of| is_plain_aggregate(step, of))
                {
                    columns.retain(|(name, _)| aggregate.grouping.key.contains(name));
                    self.input(node, Port::Main, &columns, false);
                }
            }
        }
    }
}

/// `names` are pairs of a new name and an old one.
fn renamed(columns: &Columns, names: &[(String, String)]) -> Columns {
    let old =
        |(name, key): &(String, usize)| Some((names.iter().find(|(new, _)| new == name)?.1.clone(), *key));
    columns.iter().filter_map(old).collect()
}

/// The columns in the input of a stateless step; `None` if it must get all rows.
fn before(step: &Step, mut columns: Columns) -> Option<Columns> {
    match &step.op {
        _ if columns.is_empty() => None,
        Op::Project { columns: names } => Some(renamed(&columns, names)),
        Op::Filter { expr } => {
            Expr::compile_boolean(expr, &step.input).ok()?.cannot_fail().then_some(columns)
        }
        Op::Compute { columns: made } => {
            columns.retain(|(name, _)| made.iter().all(|one| one.name != *name));
            made.iter()
                .all(|one| Expr::compile(&one.expr, &step.input).is_ok_and(|of| of.cannot_fail()))
                .then_some(columns)
        }
        _ => None,
    }
}

/// The keys that a filter takes: the index, the left column and the right one.
fn pairs<'a>(step: &'a Step, join: &'a Join) -> impl Iterator<Item = (usize, &'a String, &'a String)> {
    join.on.iter().enumerate().filter_map(|(key, (left, right))| {
        let (a, b) = (step.input.field_with_name(left).ok()?, join.right.field_with_name(right).ok()?);
        KeyFilter::takes(a.data_type(), b.data_type()).then_some((key, left, right))
    })
}

/// The columns in the left and the right input. A filter on one side of an equality also applies to the other.
///
/// A left row that loses its match in this way has a key that the later join drops.
fn before_join(step: &Step, join: &Join, columns: &Columns) -> [Columns; 2] {
    if columns.is_empty() || !is_plain_join(step, join) {
        return Default::default();
    }
    let (mut left, added): (Columns, _) =
        columns.iter().cloned().partition(|(name, _)| step.input.index_of(name).is_ok());
    let mut right =
        if join.join_type == JoinType::Inner { renamed(&added, &join.select) } else { Columns::new() };
    let (forward, backward): (Vec<_>, Vec<_>) =
        pairs(step, join).map(|(_, a, b)| ((a.clone(), b.clone()), (b.clone(), a.clone()))).unzip();
    left.extend(renamed(&right, &backward));
    right.extend(renamed(&left, &forward));
    [left, right]
}

/// Whether it joins whole inputs, copies their columns, and fails no pair.
fn is_plain_join(step: &Step, join: &Join) -> bool {
    let cannot_fail = |sql: &String| {
        let added = join.select.iter().filter_map(|(new, old)| {
            Some(Arc::new(join.right.field_with_name(old).ok()?.clone().with_name(new)))
        });
        let pair = Schema::new(Vec::from_iter(step.input.fields().iter().cloned().chain(added)));
        Expr::compile_boolean(sql, &Arc::new(pair)).is_ok_and(|of| of.cannot_fail())
    };
    let renames = matches!(join.result, LookupResult::Nest(_) | LookupResult::Prefix(_));
    join.times.is_none()
        && join.join_type != JoinType::Full
        && !renames
        && join.filter.iter().all(cannot_fail)
}

/// Whether it has no windows, and fails no row and no group.
fn is_plain_aggregate(step: &Step, Aggregate { grouping, compute }: &Aggregate) -> bool {
    // An overflow of 38 digits would take 10^19 of these decimals.
    let fits =
        |of: &Expr| of.data_type().is_floating() || matches!(of.data_type(), DataType::Decimal128(..=19, _));
    let cannot_fail = |call: &AggregateCall| {
        call.operands().chain(&call.filter).all(Expr::cannot_fail)
            && (call.function != AggregateFunction::Sum || call.operands().all(fits))
    };
    grouping.window.is_none()
        && Aggregates::compile(compute, &step.input, &[]).is_ok_and(|all| {
            all.extended().iter().all(Option::is_none)
                && all.calls().iter().all(cannot_fail)
                && all.results().iter().all(Expr::cannot_fail)
        })
}
