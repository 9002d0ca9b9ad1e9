//! The store for rows between a sink's prepare and its commit.

use arrow_array::RecordBatch;
use async_trait::async_trait;

#[cfg(doc)]
use super::{Committer, Sink};
use crate::manifest::StagedRef;
use crate::{Error, Result, codes};

/// Holds rows until their epoch commits, for targets that show writes at once (databases, queues).
///
/// [`Sink::prepare`] stores rows here and returns the references. [`Committer::commit`] reads them back and
/// writes them to the target in one transaction with the ledger. Staged rows are durable, readable by every
/// process of the pipeline, and deleted automatically once they cannot be needed.
#[async_trait]
pub trait Staging: Send + Sync {
    /// Stores rows of one schema. They should fit into memory about twice.
    ///
    /// # Errors
    /// If the store write fails.
    async fn put(&self, rows: &[RecordBatch]) -> Result<StagedRef>;

    /// Reads staged rows back.
    ///
    /// # Errors
    /// `Corrupt` if they are missing or altered.
    async fn get(&self, staged: &StagedRef) -> Result<Vec<RecordBatch>>;
}

/// A placeholder for callers that only inspect a target and never commit.
pub struct NoStaging;

#[async_trait]
impl Staging for NoStaging {
    async fn put(&self, _rows: &[RecordBatch]) -> Result<StagedRef> {
        Err(Error::runtime(codes::NO_STAGING, "this process only inspects the target"))
    }

    async fn get(&self, _staged: &StagedRef) -> Result<Vec<RecordBatch>> {
        Err(Error::runtime(codes::NO_STAGING, "this process only inspects the target"))
    }
}
