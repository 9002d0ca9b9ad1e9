//! The two ends of a channel, and the factory for channels between processes.
//!
//! Local edges implement them without serialization; edges between processes use Arrow Flight.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;

use crate::{Frame, Incarnation, PipelineId, Result};

/// Sending end of one channel.
#[async_trait]
pub trait Outlet: Send {
    /// Sends a frame. Data frames wait only for credit; control frames never wait.
    ///
    /// # Errors
    /// If the receiver is gone: the incarnation is over and the task must stop.
    async fn send(&mut self, frame: Frame) -> Result<()>;

    /// The channel's current capacity in bytes. Split a batch that costs more than
    /// [half](crate::credit::half) of it, so that a slow receiver reaches the next barrier in time.
    fn window(&self) -> u64;
}

/// Receiving end of one channel. Taking a data frame refunds its credit.
#[async_trait]
pub trait Inlet: Send {
    /// The next frame, or `None` when the sender is gone without [`Frame::End`]. Cancel-safe.
    async fn next(&mut self) -> Option<Frame>;
}

/// Identifies a channel within one incarnation: an edge, a sending subtask and a receiving subtask.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChannelId {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Fencing token: frames of another incarnation are refused.
    pub incarnation: Incarnation,
    /// Index of the edge in [`Plan::edges`](crate::plan::Plan::edges).
    pub edge: u32,
    /// Sending subtask.
    pub from: u32,
    /// Receiving subtask.
    pub to: u32,
}

impl fmt::Display for ChannelId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pipeline, incarnation, edge, from, to } = self;
        write!(f, "{pipeline} incarnation {incarnation} edge {edge} {from}->{to}")
    }
}

/// The parameters shared by both ends of a channel.
#[derive(Clone)]
pub struct ChannelSpec {
    /// Which channel.
    pub id: ChannelId,
    /// Schema of the rows.
    pub schema: SchemaRef,
    /// Maximum bytes in flight.
    pub window_bytes: u64,
    /// Bytes in flight before the receiver has taken any, up to [`FIRST_WINDOW`](crate::credit::FIRST_WINDOW).
    pub first_window: u64,
    /// Target time for the receiver to drain the bytes in flight.
    pub drain_time: Duration,
    /// Receives the channel's metrics.
    pub meter: Arc<dyn Meter>,
}

/// Records a channel's backpressure metrics, which show which edge is slow.
pub trait Meter: Send + Sync {
    /// Records the remaining credit and the bytes sent but not yet refunded.
    fn credits(&self, available: u64, in_flight: u64);
    /// Records that the sender began waiting for credit at this monotonic time, in microseconds.
    fn starving(&self, since_us: u64);
    /// Records that the sender resumed after waiting this many microseconds.
    fn starved(&self, for_us: u64);
}

/// The clients that watch an edge, as seen by a task that sends on it.
pub trait Watchers: Send + Sync {
    /// Whether any client is watching. Cheap enough to call for every batch.
    fn are_there(&self) -> bool;

    /// Passes outgoing rows to the watchers. Never blocks: a watcher whose buffer is full misses them.
    fn show(&self, rows: &RecordBatch);
}

/// Channels to and from other processes.
#[async_trait]
pub trait Exchange: Send + Sync {
    /// Opens the sending end of a channel to the process listening at `peer` (`host:port`). The peer need not
    /// be ready yet: frames wait for it.
    ///
    /// # Errors
    /// `BadInput` if `peer` is not a valid address.
    async fn outlet(&self, channel: ChannelSpec, peer: &str) -> Result<Box<dyn Outlet>>;

    /// Opens the receiving end of a channel whose sender runs in another process.
    ///
    /// # Errors
    /// `Fenced` if this process already has this channel, or one of a newer incarnation.
    async fn inlet(&self, channel: ChannelSpec) -> Result<Box<dyn Inlet>>;

    /// The watchers of `edge`, whose rows have `schema`; `None` if watching is not supported. The edge can be
    /// watched for as long as the task holds the result.
    fn watchers(
        &self,
        _pipeline: &PipelineId,
        _edge: &str,
        _schema: &SchemaRef,
    ) -> Option<Arc<dyn Watchers>> {
        None
    }
}
