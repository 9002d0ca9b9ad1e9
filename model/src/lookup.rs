//! The contract of lookups: reference tables that rows are enriched from.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{FieldRef, SchemaRef};
use async_trait::async_trait;

use crate::Result;
use crate::connector::{ConnectorSpec, Probe};

/// What to load.
#[derive(Debug, Clone)]
pub struct LookupRequest {
    /// Name of the lookup in the manifest.
    pub name: Arc<str>,
    /// The connector's part of the manifest, checked.
    pub config: serde_json::Value,
    /// Columns whose type the manifest declares.
    pub declared: Vec<FieldRef>,
    /// Columns that are used; empty means all. Ignored by `discover`.
    pub projection: Vec<String>,
}

/// A table that is asked for the rows of some keys, because it is too large to be loaded or changes too often.
#[async_trait]
pub trait KeyedTable: Send + Sync {
    /// The rows whose key columns are equal to a row of `keys`. `keys` has the columns that [`LookupConnector::keyed`] was asked for, with the
    /// table's own types, and each key once; a key without a row is left out of the answer. The engine keeps answers for as long as the
    /// manifest's `refresh` says, and repeats what fails with `Unavailable`.
    ///
    /// # Errors
    /// As for [`LookupConnector::load`].
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>>;
}

/// A kind of lookup (`file`, later databases).
///
/// New connectors implement [`TypedLookup`](crate::typed::TypedLookup), which provides this trait.
#[async_trait]
pub trait LookupConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// Schema of the table.
    ///
    /// # Errors
    /// As for sources.
    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef>;

    /// Loads the whole table. Called again on every refresh; the old table is used until the new one is whole.
    ///
    /// # Errors
    /// A row that cannot be typed is an error here, with its place: a table with holes would enrich wrongly in silence.
    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>>;

    /// Opens the table to be asked by these key columns, instead of [`LookupConnector::load`]. `None`, the default, has it loaded.
    ///
    /// # Errors
    /// When the table cannot be reached.
    async fn keyed(&self, _request: &LookupRequest, _keys: &[String]) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok(None)
    }

    /// As [`SourceConnector::settings_needing_upgrade`](crate::source::SourceConnector::settings_needing_upgrade).
    fn settings_needing_upgrade(&self, config: &serde_json::Value) -> Vec<String> {
        #[expect(deprecated, reason = "connectors may implement the old name")]
        self.newer(config)
    }

    /// The old name of [`Self::settings_needing_upgrade`].
    #[deprecated(note = "renamed to `settings_needing_upgrade`")]
    fn newer(&self, _config: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }

    /// Tries the real connection, and leaves nothing behind. By default this is a [`LookupConnector::discover`].
    ///
    /// # Errors
    /// As for `discover`, with what is missing and how to get it.
    async fn probe(&self, request: &LookupRequest) -> Result<Probe> {
        let columns = self.discover(request).await?.fields().len();
        Ok(Probe::of([format!("{columns} columns")]))
    }
}
