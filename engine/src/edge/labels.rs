//! Keeps row identities unique where numbering the rows of a record cannot, by appending a label to their split.
//!
//! A step numbers the rows of a record as they arrive, so they must arrive together. Where an edge may have divided them,
//! each is labelled with its number and so becomes a record of its own. And where branches of one source meet on the way
//! to a sink that recognizes repeated rows by their identity, all but the first are labelled. Steps that order rows by
//! identity compare labels last.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use conveyor_model::edge::Inlet;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Node, NodeOutput, Partition, Plan, Port};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::Aggregate;
use conveyor_model::{Batch, Frame, NodeId, Origin, RowRef};

use crate::dead_letter_rows::carries_dead_letters;
use crate::operators::expands;
pub(crate) use crate::operators::labels::plain;
use crate::operators::labels::{START, is_replayed};
use crate::partition::hash_key;
use crate::topology::reaches;

/// In a label, precedes the number of the row.
const ROW: char = '.';

/// The edges that label their rows, by index.
pub(crate) struct Labels(BTreeMap<usize, Label>);

#[derive(Clone, Copy)]
struct Label {
    /// Unique in the plan.
    number: usize,
    /// All rows get it.
    of_branch: bool,
    /// The later rows of a record get it, with their number.
    of_rows: bool,
}

/// What is known of the identities in a node's output.
#[derive(Default)]
struct Output {
    /// The nodes that have assigned them.
    roots: BTreeSet<NodeId>,
    /// A record may have several rows.
    is_expanded: bool,
    /// Those need not follow each other in one task.
    is_divided: bool,
}

impl Labels {
    pub(crate) fn of(plan: &Plan) -> Self {
        let (mut labels, mut outputs) = (BTreeMap::new(), Vec::<Output>::new());
        for node in &plan.nodes {
            let is_new = node.steps.first().is_some_and(|step| step.op.keyword() == Aggregate::KEYWORD);
            let inputs: Vec<_> = (plan.edges.iter().enumerate())
                .filter(|(_, edge)| {
                    edge.to == node.id && edge.port() == Port::Main && !carries_dead_letters(edge) && !is_new
                })
                .collect();
            let numbers = node.steps.iter().any(expands);
            let mut own = Output { is_expanded: numbers, ..Output::default() };
            for &(index, edge) in &inputs {
                let from = &outputs[edge.from.0 as usize];
                let divides = edge.partition != Partition::Forward || inputs.len() > 1 || orders(node);
                let is_divided = from.is_expanded && (from.is_divided || divides);
                let of_branch = !own.roots.is_disjoint(&from.roots) && tells_branches_apart(plan, node);
                let of_rows = is_divided && numbers;
                if of_branch || of_rows {
                    labels.insert(index, Label { number: labels.len(), of_branch, of_rows });
                }
                own.roots.extend(&from.roots);
                own.is_expanded |= from.is_expanded;
                own.is_divided |= is_divided && !numbers;
            }
            let mut right = BTreeSet::new();
            for (index, edge) in plan.edges.iter().enumerate() {
                if edge.to == node.id && edge.port() == Port::Right {
                    let roots = &outputs[edge.from.0 as usize].roots;
                    if !right.is_disjoint(roots) && tells_branches_apart(plan, node) {
                        labels.insert(index, Label { number: labels.len(), of_branch: true, of_rows: false });
                    }
                    right.extend(roots);
                }
            }
            own.roots.extend(inputs.is_empty().then_some(node.id));
            outputs.push(own);
        }
        Self(labels)
    }

    /// The receiving end of a channel of this edge.
    pub(crate) fn apply(&self, edge: usize, inlet: Box<dyn Inlet>) -> Box<dyn Inlet> {
        match self.0.get(&edge) {
            Some(&label) => Box::new(Labelling { inlet, label }),
            None => inlet,
        }
    }
}

/// The rows with the splits that they were read from, as dead letters name them. A row whose label has a number gets a
/// hash of both numbers as its own, with the highest bit set if it was replayed.
pub(crate) fn removed(batch: Batch) -> Batch {
    if !batch.origin().segments().iter().any(|segment| segment.split.contains(START)) {
        return batch;
    }
    map_rows(batch, |row| {
        let split = plain(&row.split);
        let labels = &row.split[split.len()..];
        let hash = || (hash_key(format!("{labels}{ROW}{}", row.sub).as_bytes()) >> 33) as u32;
        let sub = if labels.contains(ROW) { hash() | u32::from(is_replayed(labels)) << 31 } else { row.sub };
        RowRef { split: split.into(), sub, ..row }
    })
}

/// Whether a node may reorder rows, and decide between equal ones by their identity.
fn orders(node: &Node) -> bool {
    let orders = |step: &Step| step.folds_rows() || matches!(step.op, Op::MergeByTime { .. });
    node.steps.iter().any(|step| orders(step) && step.op.keyword() != Aggregate::KEYWORD)
}

/// Whether a sink after this node may recognize repeated rows by their identity.
fn tells_branches_apart(plan: &Plan, node: &Node) -> bool {
    let repeats = |node: &Node| matches!(&node.output, NodeOutput::Sink(sink) if sink.delivery == Delivery::AtLeastOnce);
    reaches(plan, node.id, repeats)
}

fn map_rows(batch: Batch, map: impl Fn(RowRef) -> RowRef) -> Batch {
    let mut parts = Vec::new();
    for segment in batch.origin().segments() {
        let origin = Origin::new(segment.source.clone(), segment.split.clone(), segment.rows.clone());
        let rows: Vec<RowRef> = (0..origin.len()).map(|row| map(origin.get(row))).collect();
        parts.extend(rows.chunk_by(|a, b| a.split == b.split).map(|run| {
            let (at, sub) =
                (run.iter().map(|row| row.position).collect(), run.iter().map(|row| row.sub).collect());
            Origin::new(segment.source.clone(), run[0].split.clone(), RowIds::Listed { at, sub: Some(sub) })
        }));
    }
    with_origin(batch, &parts)
}

fn with_origin(batch: Batch, parts: &[Origin]) -> Batch {
    let trace = batch.trace().clone();
    let (rows, before) = batch.into_parts();
    let origin = Origin::concat(parts).with_marks(before.marks().cloned());
    Batch::new(rows, origin.with_sequence(before.sequence().cloned())).with_trace(trace)
}

struct Labelling {
    inlet: Box<dyn Inlet>,
    label: Label,
}

#[async_trait]
impl Inlet for Labelling {
    async fn next(&mut self) -> Option<Frame> {
        Some(match self.inlet.next().await? {
            Frame::Data { batch, cost } => Frame::Data { batch: self.label.put_on(batch), cost },
            other => other,
        })
    }
}

impl Label {
    fn put_on(self, mut batch: Batch) -> Batch {
        let Self { number, of_branch, of_rows } = self;
        if of_branch {
            let parts = batch.origin().segments().iter().map(|segment| {
                let split = format!("{}{START}{number}", segment.split);
                Origin::new(segment.source.clone(), split.into(), segment.rows.clone())
            });
            let parts: Vec<Origin> = parts.collect();
            batch = with_origin(batch, &parts);
        }
        if !of_rows
            || !batch
                .origin()
                .segments()
                .iter()
                .any(|s| matches!(s.rows, RowIds::Listed { sub: Some(_), .. }))
        {
            return batch;
        }
        map_rows(batch, |row| match row.sub {
            0 => row,
            sub => RowRef { split: format!("{}{START}{number}{ROW}{sub}", row.split).into(), ..row },
        })
    }
}

#[cfg(test)]
mod tests;
