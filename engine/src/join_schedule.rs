//! Lets a rebuild read the smaller input of a join first, and filter the sources of the other input by its keys (ADR 48).
//!
//! Both only save work, so each process decides alone. A source waits for the subtasks of a join that run in its process, and gets filters
//! only if all of them do. A waiting source still emits barriers.

mod trace;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::BooleanArray;
use conveyor_model::key_filter::KeyFilter;
use conveyor_model::plan::{Plan, Port};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::source::SourceRows;
use conveyor_model::{NodeId, Result, TaskId};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::operators::kernel;
use crate::operators::operator::{KeyNumbers, Operator};
use crate::source_order::SourceTurn;

/// The joins of this process that have a first input.
pub(crate) struct JoinSchedule(BTreeMap<NodeId, Arc<FirstInput>>);

struct FirstInput {
    port: Port,
    /// The sources that wait for it, each with the columns that it filters.
    sources: BTreeMap<NodeId, trace::Columns>,
    /// The indices of the keys that get a filter.
    keys: Vec<usize>,
    /// The subtasks of the join in this process, and the keys of those that have all of this input.
    subtasks: usize,
    reported: Mutex<Vec<Option<Vec<KeyNumbers>>>>,
    /// By key, once all have reported.
    filters: watch::Sender<Option<BTreeMap<usize, KeyFilter>>>,
}

impl JoinSchedule {
    pub(crate) fn new(plan: &Plan, is_here: impl Fn(TaskId) -> bool) -> Self {
        let joins = plan.nodes.iter().filter(|_| is_rebuild(plan)).filter_map(|node| {
            let port = node.steps.first()?.op.first_input()?;
            let subtasks =
                (0..node.parallelism).filter(|&subtask| is_here(TaskId { node: node.id, subtask })).count();
            let sources = trace::sources(plan, node, port, subtasks == node.parallelism as usize);
            let keys =
                BTreeSet::from_iter(sources.values().flatten().map(|(_, key)| *key)).into_iter().collect();
            let (reported, filters) = Default::default();
            (subtasks > 0)
                .then(|| (node.id, Arc::new(FirstInput { port, sources, keys, subtasks, reported, filters })))
        });
        Self(joins.collect())
    }

    /// Records that a subtask of a join has all rows of an input.
    pub(crate) fn report(&self, node: NodeId, port: Port, join: &dyn Operator) -> Result<()> {
        let Some(first) = self.0.get(&node).filter(|first| first.port == port) else { return Ok(()) };
        let own = if first.keys.is_empty() { None } else { join.key_numbers(port, &first.keys)? };
        let mut reported = first.reported.lock();
        reported.push(own);
        if reported.len() == first.subtasks {
            let all: Option<Vec<_>> = reported.drain(..).collect();
            let filters = first.keys.iter().enumerate().filter_map(|(at, key)| {
                let parts =
                    Vec::from_iter(all.as_ref()?.iter().flat_map(|subtask| subtask[at].iter().cloned()));
                Some((*key, KeyFilter::new(&parts)))
            });
            first.filters.send_replace(Some(filters.collect()));
        }
        Ok(())
    }

    /// A source that others wait for does not wait for a join, whose first input could be one of them.
    pub(crate) fn of_source(&self, source: NodeId, turn: &SourceTurn) -> SourceSchedule {
        let awaited =
            self.0.values().filter(|first| first.sources.contains_key(&source) && !turn.is_awaited());
        SourceSchedule { source, awaited: awaited.cloned().collect(), filters: Vec::new() }
    }
}

/// What one source task waits for, and the filters that it has got.
pub(crate) struct SourceSchedule {
    source: NodeId,
    awaited: Vec<Arc<FirstInput>>,
    filters: Vec<(String, KeyFilter)>,
}

impl SourceSchedule {
    pub(crate) fn must_wait(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Waits until the source may read, and returns its filters. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> &[(String, KeyFilter)] {
        while let Some(first) = self.awaited.last() {
            let mut receiver = first.filters.subscribe();
            let filters = receiver.wait_for(Option::is_some).await.expect("`first` has the sender");
            let of_column =
                |(column, key): &(String, usize)| Some((column.clone(), filters.as_ref()?.get(key)?.clone()));
            self.filters.extend(first.sources[&self.source].iter().filter_map(of_column));
            self.awaited.pop();
        }
        &self.filters
    }

    /// Applies the filters, because a source may ignore them.
    pub(crate) fn filter(&mut self, read: &mut SourceRows) -> Result<()> {
        let rows = read.batch.rows();
        let tests = self
            .filters
            .iter_mut()
            .filter_map(|(column, filter)| Some(filter.test(rows.column_by_name(column)?)));
        let Some(passed) = tests.reduce(|a, b| &a & &b) else { return Ok(()) };
        let dropped = passed.len() - passed.count_set_bits();
        if dropped > 0 && read.batch.unplanned().is_none() {
            read.pruned += dropped as u64;
            read.batch = read.batch.filter(&BooleanArray::new(passed, None)).map_err(kernel)?;
        }
        Ok(())
    }
}
