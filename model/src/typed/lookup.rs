//! Lookups with typed settings.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;

use crate::Result;
use crate::connector::{Abilities, ConnectorSpec, Descriptor, Probe};
use crate::lookup::{KeyedTable, LookupConnector, LookupRequest};
use crate::settings::{ConnectorSettings, Role};

/// A lookup connector. `Settings`, `discover` and `load` are required.
#[async_trait]
pub trait TypedLookup: Send + Sync {
    /// Its name, description and settings.
    type Settings: ConnectorSettings;

    /// The schema of the table.
    ///
    /// # Errors
    /// `BadInput` if the table is missing or does not match the settings; `Unavailable` if the system is unreachable.
    async fn discover(&self, settings: &Self::Settings, request: &LookupRequest) -> Result<SchemaRef>;

    /// Like `discover`, but also returns likely mistakes for `plan`, each with a suggested fix. By default there are none.
    ///
    /// # Errors
    /// As for `discover`.
    async fn examine(
        &self,
        settings: &Self::Settings,
        request: &LookupRequest,
    ) -> Result<(SchemaRef, Vec<String>)> {
        Ok((TypedLookup::discover(self, settings, request).await?, Vec::new()))
    }

    /// Loads the whole table, at the start and on every refresh.
    ///
    /// # Errors
    /// As for `discover`; also for a row that cannot be parsed, because an incomplete table would enrich wrongly without notice.
    async fn load(&self, settings: Self::Settings, request: &LookupRequest) -> Result<Vec<RecordBatch>>;

    /// Opens the table for queries by these key columns. With `None`, the default, it is loaded instead.
    ///
    /// # Errors
    /// As for `discover`.
    async fn open_keyed(
        &self,
        _settings: Self::Settings,
        _request: &LookupRequest,
        _keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok(None)
    }

    /// Tests the connection for `doctor` and `plan --check`, without side effects. By default it calls `discover`.
    ///
    /// # Errors
    /// What is missing (the address, a permission, a version) and how to get it.
    async fn test_connection(&self, settings: &Self::Settings, request: &LookupRequest) -> Result<Probe> {
        let columns = TypedLookup::discover(self, settings, request).await?.fields().len();
        Ok(Probe::of([format!("{columns} columns")]))
    }

    /// Changes the abilities in which it differs from the default.
    fn declare_abilities(&self, _abilities: &mut Abilities) {}
}

#[async_trait]
impl<T: TypedLookup> LookupConnector for T {
    fn spec(&self) -> &'static ConnectorSpec {
        &T::Settings::table(Role::Lookup).spec
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_settings::<T::Settings>(Role::Lookup);
        self.declare_abilities(&mut descriptor.abilities);
        descriptor
    }

    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef> {
        TypedLookup::discover(self, &T::Settings::from_config(&request.config)?, request).await
    }

    async fn examine(&self, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        TypedLookup::examine(self, &T::Settings::from_config(&request.config)?, request).await
    }

    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        TypedLookup::load(self, T::Settings::from_config(&request.config)?, request).await
    }

    async fn open_keyed(
        &self,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        TypedLookup::open_keyed(self, T::Settings::from_config(&request.config)?, request, keys).await
    }

    async fn test_connection(&self, request: &LookupRequest) -> Result<Probe> {
        TypedLookup::test_connection(self, &T::Settings::from_config(&request.config)?, request).await
    }
}
