//! Objects under a prefix of an object store.

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::Result;
use conveyor_objects::{EnvSecrets, Store, StoreLocation, locate_store, not_found};
use object_store::path::Path;

use super::{Created, Objects};

/// Objects under a prefix of an object store.
pub(crate) struct Remote {
    store: Store,
    prefix: Path,
    location: String,
}

impl Remote {
    /// Opens a URL. Unset settings come from each cloud's standard environment variables.
    pub(crate) fn open(place: &StoreLocation) -> Result<Self> {
        let (store, prefix) = locate_store(&place.location, &place.options, &EnvSecrets)?;
        Ok(Self { store, prefix, location: place.location.trim_end_matches('/').to_owned() })
    }

    /// Wraps an existing client.
    #[cfg(test)]
    pub(crate) fn new(store: std::sync::Arc<dyn object_store::ObjectStore>) -> Self {
        let location = "memory://".to_owned();
        Self { store: Store::new(store, &location), prefix: Path::default(), location }
    }

    fn path(&self, key: &str) -> Path {
        // Keys are encoded already.
        let full =
            if self.prefix.as_ref().is_empty() { key.to_owned() } else { format!("{}/{key}", self.prefix) };
        Path::parse(full.trim_end_matches('/')).unwrap_or_else(|_| Path::from(full))
    }
}

#[async_trait]
impl Objects for Remote {
    async fn create(&self, key: &str, bytes: Bytes) -> Result<Created> {
        fail::fail_point!("store-before-put");
        let created = self.store.create(&self.path(key), &bytes).await?;
        fail::fail_point!("store-after-put");
        Ok(created)
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        self.store.read(&self.path(key)).await
    }

    async fn size(&self, key: &str) -> Result<Option<u64>> {
        Ok(self.store.look(&self.path(key)).await?.map(|meta| meta.size))
    }

    async fn rename(&self, from: &str, to: &str) -> Result<Created> {
        fail::fail_point!("store-before-move");
        // Not every store has a conditional copy, but all have a conditional put. These objects are only a
        // few MiB.
        let Some(bytes) = self.get(from).await? else {
            return Err(not_found(&self.store.url(&self.path(from))));
        };
        let created = self.create(to, bytes).await?;
        fail::fail_point!("store-after-move-link");
        if created == Created::New {
            self.delete(from).await?;
        }
        fail::fail_point!("store-after-move");
        Ok(created)
    }

    async fn delete(&self, key: &str) -> Result<()> {
        fail::fail_point!("store-before-delete");
        self.store.remove(&self.path(key)).await
    }

    async fn delete_all(&self, keys: Vec<String>) -> Result<()> {
        fail::fail_point!("store-before-delete");
        self.store.remove_all(keys.iter().map(|key| self.path(key)).collect()).await
    }

    fn is_remote(&self) -> bool {
        true
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        let found = self.store.below(&self.path(prefix)).await?;
        let prefix = prefix.trim_end_matches('/');
        let key = |below: String| if prefix.is_empty() { below } else { format!("{prefix}/{below}") };
        Ok(found.into_iter().map(|(below, meta)| (key(below), meta.size)).collect())
    }

    fn location(&self) -> &str {
        &self.location
    }
}
