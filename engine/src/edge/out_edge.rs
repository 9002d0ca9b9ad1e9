//! One edge that leaves a task: projects rows, partitions them across its channels, and sends them in pieces that fit the credit.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::SchemaRef;
use conveyor_expr::Expr;
use conveyor_model::batch::record_batch;
use conveyor_model::credit::{Capacity, half};
use conveyor_model::edge::{Outlet, Watchers};
use conveyor_model::plan::{Edge, Node, Port};
use conveyor_model::{Batch, Columns, Error, Frame, Result};

use super::combine::{Combining, counted_rows};
use super::local::{cost, overhead};
use super::route::Route;
use crate::codes;
use crate::compact::compact;
use crate::metrics::ChannelMetrics;
use crate::operator::StepInfo;

/// A piece may have [`COLUMN_BYTES`] per column in this range, whatever the window: 2 MiB at most.
const WIDE: std::ops::Range<usize> = 100..8292;
const COLUMN_BYTES: u64 = 256;

/// One edge's channels from this task.
pub(crate) struct OutEdge {
    pub(super) index: usize,
    /// A batch within both of these limits is not split, however slow the receiver seems.
    least_rows: usize,
    least_bytes: u64,
    /// With a `capacity`: the largest piece, and the least credit that a row takes, so that a window has no room for too many.
    most_bytes: u64,
    row_credit: u64,
    name: Arc<str>,
    /// The dead-letter identity for rows whose condition raises an error.
    pub(super) branch: StepInfo,
    pub(super) when: Option<Expr>,
    projection: Option<Vec<usize>>,
    pub(super) schema: SchemaRef,
    port: Port,
    pub(super) combining: Option<Box<Combining>>,
    route: Route,
    hashes_directly: bool,
    channels: Vec<OutChannel>,
    /// What each piece of a batch costs in addition to its rows.
    overhead: u64,
    pub(super) sent_rows: u64,
    watchers: Option<Arc<dyn Watchers>>,
}

pub(crate) struct OutChannel {
    pub(crate) outlet: Box<dyn Outlet>,
    /// Receives the channel's metrics.
    pub(crate) metrics: Arc<ChannelMetrics>,
}

impl OutEdge {
    /// Compiles an edge; `schema` is the sender's.
    /// Fails with `BadInput` if the condition, a column or a key does not fit the schema.
    pub(crate) fn new(
        index: usize,
        edge: &Edge,
        receiver: &Node,
        schema: &SchemaRef,
        channels: Vec<OutChannel>,
        least_rows: usize,
    ) -> Result<Self> {
        let when =
            edge.when.as_ref().map(|sql| compile(sql, schema)).transpose().map_err(|e| e.at(&edge.name))?;
        let projection = edge
            .projection
            .as_ref()
            .map(|columns| {
                let there = Columns::of(schema);
                let place = |column: &str| {
                    there.place(column).ok_or_else(|| {
                        Error::bad_input(codes::EDGE_COLUMN, "an edge sends a column that does not exist")
                            .because(format!("`{column}`"))
                            .at(&edge.name)
                    })
                };
                columns.iter().map(|(_, column)| place(column)).collect::<Result<Vec<_>>>()
            })
            .transpose()?;
        let route = Route::new(edge, receiver, channels.len()).map_err(|e| e.at(&edge.name))?;
        let name: Arc<str> = edge.name.as_str().into();
        Ok(Self {
            index,
            branch: StepInfo { id: edge.branch().into(), name: name.clone() },
            name,
            when,
            projection,
            schema: edge.schema.clone(),
            port: edge.port(),
            combining: None,
            route,
            hashes_directly: false,
            channels,
            // A window that is small by its limit, and not by its receiver, is no reason for single rows.
            overhead: overhead(edge.schema.fields().len()).min(edge.window_bytes / 16),
            least_rows,
            least_bytes: half(edge.window_bytes) / 2,
            most_bytes: edge.capacity.map_or(u64::MAX, |_| half(edge.window_bytes)),
            row_credit: match edge.capacity {
                Some(Capacity::Rows(rows)) => edge.window_bytes.div_ceil(rows),
                _ => 0,
            },
            sent_rows: 0,
            watchers: None,
        })
    }

    /// Uses the faster hash for a receiver that restores each subtask's state as it is.
    pub(crate) fn hashing_directly(self, hashes_directly: bool) -> Self {
        Self { hashes_directly, ..self }
    }

    /// Attaches watchers that see the rows sent.
    pub(crate) fn watched_by(self, watchers: Option<Arc<dyn Watchers>>) -> Self {
        Self { watchers, ..self }
    }

    /// Combines the rows before they are sent.
    pub(crate) fn combined_by(self, combining: Combining) -> Self {
        Self { combining: Some(Box::new(combining)), ..self }
    }

    pub(super) async fn control(&mut self, frame: &Frame) -> Result<()> {
        let partial = self.combining.iter_mut().flat_map(|combining| &mut combining.edge.channels);
        for channel in self.channels.iter_mut().chain(partial) {
            channel.outlet.send(frame.clone()).await?;
        }
        Ok(())
    }

    /// Returns whether all rows were combined. `is_in_finer` says that of its finer grouping, which then passes them on.
    pub(super) async fn send(&mut self, batch: Batch, is_in_finer: bool) -> Result<bool> {
        let batch = self.project(batch)?;
        let Some(combining) = &mut self.combining else {
            return self.distribute(batch).await.map(|()| false);
        };
        // Taps and rates show the rows before they are combined.
        self.watchers.iter().filter(|w| w.are_there()).for_each(|w| w.show(&compact(batch.rows().clone())));
        self.channels[0].metrics.took(batch.rows());
        if is_in_finer {
            combining.note_split(&batch);
            return Ok(true);
        }
        let Some(rest) = combining.add(batch).await?.filter(|rest| !rest.is_empty()) else { return Ok(true) };
        self.distribute(rest).await.map(|()| false)
    }

    /// Whether both get all rows, and `other` has each of its columns under the same name.
    pub(super) fn has_rows_of(&self, other: &Self) -> bool {
        let source = |edge: &Self, at: usize| edge.projection.as_ref().map_or(at, |all| all[at]);
        let mut names = self.schema.fields().iter().enumerate();
        self.when.is_none()
            && other.when.is_none()
            && names.all(|(at, field)| {
                other
                    .schema
                    .index_of(field.name())
                    .is_ok_and(|theirs| source(other, theirs) == source(self, at))
            })
    }

    pub(super) fn finer(&self) -> Option<usize> {
        Some(self.combining.as_ref()?.finer.as_ref()?.edge)
    }

    /// Sends rows that have the edge's schema to their channels.
    pub(super) async fn distribute(&mut self, batch: Batch) -> Result<()> {
        self.sent_rows += counted_rows(self.port, &batch);
        for (to, part) in self.route.split(batch, self.channels.len(), self.hashes_directly)? {
            let rows = compact(part.rows().clone());
            if let Some(watchers) =
                self.watchers.as_ref().filter(|w| self.combining.is_none() && w.are_there())
            {
                watchers.show(&rows);
            }
            self.send_part(to, part.with_rows(rows)).await?;
        }
        Ok(())
    }

    /// Sends rows to a channel in pieces of up to half its window, unless per-array overhead dominates.
    async fn send_part(&mut self, to: usize, batch: Batch) -> Result<()> {
        let channel = &mut self.channels[to];
        let rows = batch.num_rows();
        let least = batch.rows().num_columns().min(WIDE.end).saturating_sub(WIDE.start) as u64 * COLUMN_BYTES;
        let of_rows = cost(&batch).saturating_sub(self.overhead).max(rows as u64 * self.row_credit);
        let least =
            least.max((of_rows.div_ceil(rows.max(1) as u64) * self.least_rows as u64).min(self.least_bytes));
        let mut at = 0;
        while at < rows {
            // The window changes meanwhile, above all at the start.
            let room = half(channel.outlet.window())
                .saturating_sub(self.overhead)
                .max(least)
                .clamp(1, self.most_bytes);
            let left = (rows - at) as u64;
            let pieces = (of_rows.saturating_mul(left) / rows as u64).div_ceil(room).max(1);
            let step = left.div_ceil(pieces).min(self.most_bytes / self.row_credit.max(1)).max(1) as usize;
            let piece = if step == rows { batch.clone() } else { batch.slice(at, step) };
            at += step;
            let cost = cost(&piece);
            if self.combining.is_none() {
                channel.metrics.took(piece.rows());
            }
            channel.metrics.sent(cost);
            let cost = cost.max(step as u64 * self.row_credit);
            channel.outlet.send(Frame::Data { batch: piece, cost }).await?;
        }
        Ok(())
    }

    fn project(&self, batch: Batch) -> Result<Batch> {
        let rows = batch.rows();
        let columns: Vec<ArrayRef> = match &self.projection {
            Some(indices) => indices.iter().map(|&i| rows.column(i).clone()).collect(),
            None => rows.columns().to_vec(),
        };
        let rows = record_batch(self.schema.clone(), columns, rows.num_rows()).map_err(|e| {
            Error::runtime(codes::EDGE_SCHEMA, "rows do not have the columns that the edge declares")
                .because(e)
                .at(&self.name)
        })?;
        Ok(batch.with_rows(rows))
    }
}

fn compile(sql: &str, schema: &SchemaRef) -> Result<Expr> {
    Expr::compile_boolean(sql, schema).map_err(|e| {
        Error::bad_input(
            codes::EDGE_CONDITION,
            format!("the condition `{sql}` cannot be used: {}", e.message),
        )
        .help(e.help.unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, RecordBatch};
    use conveyor_model::credit::{MAX_DRAIN_TIME, Window};
    use conveyor_model::edge::Inlet as _;
    use conveyor_model::origin::RowIds;
    use conveyor_model::plan::{NodeInput, NodeOutput, Partition};
    use conveyor_model::{NodeId, Origin};
    use futures::FutureExt as _;

    use super::*;

    /// The most rows that a channel holds, if its sender always fills it.
    fn most_queued(capacity: Option<Capacity>, window_bytes: u64) -> usize {
        let rows =
            RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from_iter_values(0..8000)) as ArrayRef)])
                .unwrap();
        let (schema, id) = (rows.schema(), NodeId(0));
        let edge = Edge {
            name: "a->b".into(),
            from: id,
            to: id,
            partition: Partition::Forward,
            when: None,
            projection: None,
            schema: schema.clone(),
            window_bytes,
            role: Default::default(),
            capacity,
        };
        let node = Node {
            id,
            name: "b".into(),
            parallelism: 1,
            input: NodeInput::Edges,
            steps: Vec::new(),
            output: NodeOutput::Edges,
            schema,
        };
        let (outlet, mut inlet) = crate::edge::local::channel(
            Window::new(window_bytes, MAX_DRAIN_TIME),
            Arc::new(Ticks::default()),
            Arc::default(),
        );
        let channels = vec![OutChannel { outlet: Box::new(outlet), metrics: Arc::default() }];
        let mut out = OutEdge::new(0, &edge, &node, &node.schema, channels, 0).unwrap();
        let batch =
            Batch::new(rows, Origin::new("a".into(), "a".into(), RowIds::Range { start: 0, len: 8000 }));
        let (mut sending, mut most) = (Box::pin(out.send(batch, false)), 0);
        while sending.as_mut().now_or_never().is_none() {
            let queued = std::iter::from_fn(|| match inlet.next().now_or_never()? {
                Some(Frame::Data { batch, .. }) => Some(batch.num_rows()),
                _ => None,
            });
            most = most.max(queued.sum());
        }
        most
    }

    /// Advances by a millisecond at each call.
    #[derive(Default)]
    struct Ticks(std::sync::atomic::AtomicU64);

    impl conveyor_model::Clock for Ticks {
        fn wall_us(&self) -> i64 {
            0
        }

        fn monotonic_us(&self) -> u64 {
            self.0.fetch_add(1000, std::sync::atomic::Ordering::Relaxed)
        }
    }

    #[test]
    fn a_channel_holds_no_more_than_its_capacity() {
        assert!(most_queued(None, 8 << 20) > 1000);
        assert!((50..=100).contains(&most_queued(Some(Capacity::Rows(100)), 8 << 20)));
        assert!((1..=2).contains(&most_queued(Some(Capacity::Rows(2)), 8 << 20)));
        assert!((100..=4096 / 8).contains(&most_queued(Some(Capacity::Bytes(4096)), 4096)));
    }
}
