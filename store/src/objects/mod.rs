//! An object storage abstraction over a durably written local directory or any object store.

mod local;
mod remote;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::{Error, Result};
use conveyor_objects::StoreLocation;

use crate::codes;

pub(crate) use conveyor_objects::Created;
pub(crate) use local::Local;
pub(crate) use remote::Remote;

/// Objects under keys with `/` between parts. All methods return only when their effect is durable.
#[async_trait]
pub(crate) trait Objects: Send + Sync {
    /// Creates an object unless there is one: whole or not at all.
    async fn create(&self, key: &str, bytes: Bytes) -> Result<Created>;
    /// The object, if there is one.
    async fn get(&self, key: &str) -> Result<Option<Bytes>>;
    /// Size of the object, if there is one.
    async fn size(&self, key: &str) -> Result<Option<u64>>;
    /// Renames an object, unless the new name is taken.
    async fn rename(&self, from: &str, to: &str) -> Result<Created>;
    /// Deletes an object; one that is not there is fine.
    async fn delete(&self, key: &str) -> Result<()>;
    /// Like [`Self::delete`], for many objects.
    async fn delete_all(&self, keys: Vec<String>) -> Result<()> {
        for key in keys {
            self.delete(&key).await?;
        }
        Ok(())
    }

    /// Whether each call is a request to a service.
    fn is_remote(&self) -> bool {
        false
    }

    /// Keys under `prefix` (which ends with `/`), at all depths, in order, and their sizes.
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>>;
    /// The location, for display.
    fn location(&self) -> &str;
}

/// Opens a directory (created if it does not exist) or an object-store URL.
pub(crate) fn open(place: &StoreLocation) -> Result<Arc<dyn Objects>> {
    match local_path(&place.location) {
        Some(path) => Ok(Arc::new(Local::open(path, &place.location)?)),
        None => Ok(Arc::new(Remote::open(place)?)),
    }
}

/// Like `open`, but pins a directory: if it is moved or its disk is unmounted, it is not recreated.
pub(crate) fn open_held(place: &StoreLocation) -> Result<Arc<dyn Objects>> {
    match local_path(&place.location) {
        Some(path) => Ok(Arc::new(Local::open(path, &place.location)?.held()?)),
        None => open(place),
    }
}

/// Opens `place`, which is the folder `name` of an open store. The store's directory is pinned as by [`open_held`].
pub(crate) fn open_in_store(
    store: &StoreLocation,
    name: &str,
    place: &StoreLocation,
) -> Result<Arc<dyn Objects>> {
    match local_path(&store.location) {
        Some(path) => Ok(Arc::new(Local::in_store(path, name, &place.location)?)),
        None => open(place),
    }
}

/// Opens a directory or an object-store URL. A directory that does not exist is not created, and has no objects.
pub(crate) fn open_existing(place: &StoreLocation) -> Result<Arc<dyn Objects>> {
    match local_path(&place.location) {
        Some(path) => Ok(Arc::new(Local::existing(path, &place.location))),
        None => open(place),
    }
}

fn local_path(location: &str) -> Option<&Path> {
    match location.strip_prefix("file://") {
        Some(path) => Some(Path::new(path)),
        None => (!location.contains("://")).then(|| Path::new(location)),
    }
}

/// Writes an object, create-if-absent. Identical existing content counts as success, so a lost response is
/// harmless.
/// Fails with `Fenced` if an object of this name has different content.
pub(crate) async fn create_same(objects: &dyn Objects, key: &str, bytes: Bytes) -> Result<()> {
    match objects.create(key, bytes.clone()).await? {
        Created::New => Ok(()),
        Created::Exists if objects.get(key).await?.is_some_and(|there| there == bytes) => Ok(()),
        Created::Exists => Err(Error::fenced(
            codes::OBJECT_EXISTS,
            "another process has written this object with different content",
        )
        .in_split(format!("{}/{key}", objects.location()))
        .help("two processes run the same pipeline on the same store: stop one of them")),
    }
}
