//! Traits for lookups: reference tables used to enrich rows.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{FieldRef, SchemaRef};
use async_trait::async_trait;

use crate::Result;
use crate::connector::{ConnectorSpec, Descriptor, Probe, wrapped};
use crate::service::ServiceRef;
use crate::transform::{CallError, TransformConnector};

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

/// A table that is queried by key, because it is too large to load or changes too often.
#[async_trait]
pub trait KeyedTable: Send + Sync {
    /// Returns the rows whose key columns equal a row of `keys`. `keys` holds distinct keys in the columns
    /// passed to [`LookupConnector::open_keyed`], with the table's own types. Keys without a match are omitted.
    /// The engine caches results for the manifest's `refresh` interval and retries on `Unavailable`.
    ///
    /// # Errors
    /// As for [`LookupConnector::load`].
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>>;

    /// Like [`Self::find`], but says whether the keys can be the cause of a failure. The engine calls it for the table of a
    /// [service](LookupConnector::service), and turns the rows with a key that fails into dead letters.
    ///
    /// # Errors
    /// See [`CallError`]. By default no key is at fault.
    async fn call(&self, keys: &RecordBatch) -> std::result::Result<Vec<RecordBatch>, CallError> {
        self.find(keys).await.map_err(CallError::Failed)
    }

    /// The same table, if it is in this process's memory and follows its source. The engine then caches no result.
    fn as_live(&self) -> Option<&dyn LiveTable> {
        None
    }

    /// How many keys take hardly longer than one. The engine keeps batches large enough to ask for that many.
    fn concurrency(&self) -> usize {
        1
    }
}

/// A [`KeyedTable`] that answers without waiting.
pub trait LiveTable {
    /// The rows whose key columns equal a row of `keys`, each once. The keys may repeat, and may have wider types than the table's.
    ///
    /// # Errors
    /// Only after a bug.
    fn find_now(&self, keys: &[ArrayRef]) -> Result<RecordBatch>;
}

/// A kind of lookup (`file`, later databases).
///
/// New connectors implement [`TypedLookup`](crate::typed::TypedLookup), which provides this trait.
#[async_trait]
pub trait LookupConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// What its settings mean, and what it can do. A connector that wraps another one forwards this.
    fn descriptor(&self) -> Descriptor {
        wrapped::descriptor(self.spec())
    }

    /// The user's service that these settings name, if the connector talks to one.
    fn service(&self, _config: &serde_json::Value) -> Option<ServiceRef> {
        None
    }

    /// The same connector as a remote transform, if its services can be one.
    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        None
    }

    /// Whether it is registered only for [`Self::as_transform`]. Manifests then cannot use it as a lookup.
    fn is_only_transform(&self) -> bool {
        false
    }

    /// Schema of the table.
    ///
    /// # Errors
    /// As for sources.
    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef>;

    /// Like `discover`, but also returns likely mistakes, each with a suggested fix.
    ///
    /// # Errors
    /// As for `discover`.
    async fn examine(&self, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        Ok((self.discover(request).await?, Vec::new()))
    }

    /// Loads the whole table. Called on every refresh; the old table stays in use until the new one is
    /// complete.
    ///
    /// # Errors
    /// A row that cannot be typed, with its location: an incomplete table would silently enrich wrongly.
    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>>;

    /// Opens the table for queries by these keys. The default, `None`, uses [`LookupConnector::load`].
    ///
    /// # Errors
    /// If the table is unreachable.
    async fn open_keyed(
        &self,
        _request: &LookupRequest,
        _keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok(None)
    }

    /// Tests the connection without side effects. Defaults to [`LookupConnector::discover`].
    ///
    /// # Errors
    /// As for `discover`; the error should say what is missing and how to fix it.
    async fn test_connection(&self, request: &LookupRequest) -> Result<Probe> {
        let columns = self.discover(request).await?.fields().len();
        Ok(Probe::of([format!("{columns} columns")]))
    }
}
