//! The public Arrow Flight API: list the edges of running pipelines, watch one, or feed a `flight` source.
//!
//! Calls are authorized before they get here, except for the namespace that they name.

mod acks;
mod feed;
mod flights;
mod rows;
mod taps;
mod view;

use std::sync::Arc;

use arrow_array::RecordBatch;
use async_trait::async_trait;
use conveyor_model::{Epoch, Error, Kind, PipelineId, Result};
use futures::future::BoxFuture;
use tonic::Status;

pub(crate) use feed::{LAST_SEQUENCE, feed, last_sequence};
pub use flights::{Directory, Flight};
pub(crate) use flights::{describe, list};
pub use taps::{EdgeTap, Taps};
pub(crate) use view::view;
pub use view::{DeadLetterCheck, Filter, Filters};

/// Resolves to the epoch in which a batch is committed, or to `None` for a resent batch that was already
/// committed.
pub type Committed = BoxFuture<'static, Result<Option<Epoch>>>;

/// A batch for a `flight` source.
#[derive(Debug, Clone)]
pub struct Put {
    /// Name of the source in the manifest.
    pub source: String,
    /// The producer: a client that numbers its batches, so that resent ones are deduplicated.
    pub producer: Option<String>,
    /// The batch's number, from 1. Present if and only if there is a producer.
    pub sequence: Option<u64>,
    /// The rows.
    pub rows: RecordBatch,
}

/// Takes rows for `flight` sources.
#[async_trait]
pub trait Ingest: Send + Sync {
    /// Submits a batch; `None` if the subtask that takes it is not in this process. Waits while the source is
    /// full. The returned future resolves once the rows are committed.
    ///
    /// # Errors
    /// `BadInput` if the rows do not have the source's columns.
    async fn put(&self, pipeline: &PipelineId, put: Put) -> Result<Option<Committed>>;

    /// The number of a producer's last batch, or 0, once all its batches are committed. `None` if its subtask is not in this
    /// process.
    ///
    /// # Errors
    /// `Unavailable` if the source ends first.
    async fn last_sequence(
        &self,
        _pipeline: &PipelineId,
        _source: &str,
        _producer: &str,
    ) -> Result<Option<u64>> {
        Ok(None)
    }

    /// The source subtask that is assigned to a producer.
    fn subtask_of(&self, producer: &str, subtasks: u32) -> u32;
}

/// The components behind the public API.
#[derive(Clone)]
pub struct Public {
    /// Edges that can be watched.
    pub taps: Arc<Taps>,
    /// Compiles the predicates of viewers.
    pub filters: Arc<dyn Filters>,
    /// Ingests rows.
    pub ingest: Arc<dyn Ingest>,
    /// Lists the flights of other processes.
    pub directory: Arc<dyn Directory>,
}

/// A request extension that decides whether the caller may use a namespace. Without it, all may.
#[derive(Clone)]
pub struct NamespaceCheck(Arc<Decide>);

type Decide = dyn Fn(&str) -> Result<(), Status> + Send + Sync;

impl NamespaceCheck {
    /// A check that calls `decide` with the namespace.
    pub fn new(decide: impl Fn(&str) -> Result<(), Status> + Send + Sync + 'static) -> Self {
        Self(Arc::new(decide))
    }

    /// Authorizes the use of a pipeline.
    ///
    /// # Errors
    /// If the caller may not use its namespace.
    pub fn check(&self, pipeline: &PipelineId) -> Result<(), Status> {
        (self.0)(&pipeline.namespace)
    }

    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_else(|| Self::new(|_| Ok(())))
    }
}

/// An error as the client of a call gets it.
pub(crate) fn status(error: &Error) -> Status {
    let text = shortened(error.to_string());
    match error.kind() {
        Kind::BadInput => Status::invalid_argument(text),
        Kind::Unavailable => Status::unavailable(text),
        Kind::Fenced => Status::failed_precondition(text),
        Kind::Corrupt => Status::data_loss(text),
        Kind::Exhausted => Status::resource_exhausted(text),
        Kind::Runtime => Status::internal(text),
    }
}

/// Shortens a text to fit in headers, keeping its start and its end (code and help). Encoding may triple a
/// byte.
fn shortened(text: String) -> String {
    const FIRST: usize = 1500;
    const LAST: usize = 500;
    if text.len() <= FIRST + LAST {
        return text;
    }
    let (first, last) = (text.floor_char_boundary(FIRST), text.ceil_char_boundary(text.len() - LAST));
    format!("{} … {}", &text[..first], &text[last..])
}

/// `namespace/name`, or a name in the namespace `default`.
pub(crate) fn pipeline_of(text: &str) -> PipelineId {
    match text.split_once('/') {
        Some((namespace, name)) => PipelineId::new(namespace, name),
        None => PipelineId::new("default", text),
    }
}
