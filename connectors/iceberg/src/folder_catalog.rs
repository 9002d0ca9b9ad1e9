//! Tables in a folder or bucket, without a server: `NAMESPACE/TABLE/metadata/vN.metadata.json`, as in Iceberg's Hadoop catalog.
//!
//! A commit creates the next version, which fails if another writer was first. `version-hint.text` is written only for other readers.
//! A path that names one metadata file stands for that version of its table.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::Result;
use conveyor_objects::{Folder, StoreOptions, local, store_error};
use object_store::ObjectStoreExt as _;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::errors::{broken, conflict, damaged, unfit};
use crate::files::Files;
use crate::rest::TableName;
use crate::spec::metadata::{Metadata, SUFFIX};
use crate::spec::updates;
use crate::table::Table;

const HINT: &str = "version-hint.text";

pub(crate) struct FolderCatalog {
    /// An absolute URL.
    root: String,
    pub(crate) files: Arc<Files>,
}

/// The newest metadata of a table.
struct Version {
    number: u64,
    bytes: Bytes,
    metadata: Value,
    /// The numbers of all that exist, in order.
    all: Vec<u64>,
}

fn file(number: u64) -> String {
    format!("v{number}{SUFFIX}")
}

/// The time for metadata that no pipeline writes.
pub(crate) fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// A location without the differences in how it can be written.
fn canonical(location: &str) -> PathBuf {
    let path = location.split_once(':').map_or(location, |(_, path)| path);
    std::fs::canonicalize(path).unwrap_or_else(|_| path.into())
}

impl FolderCatalog {
    pub(crate) fn new(path: &str, options: &StoreOptions) -> Result<Self> {
        let root = if path.contains("://") {
            path.to_owned()
        } else if path.ends_with(SUFFIX) {
            format!("file://{}", std::path::absolute(path).map_err(|error| damaged(path, error))?.display())
        } else {
            format!("file://{}", local(path.as_ref())?.local_path().unwrap_or_default().display())
        };
        Ok(Self {
            root: root.trim_end_matches('/').to_owned(),
            files: Files::new(options.clone(), None).into(),
        })
    }

    fn location(&self, name: &TableName) -> Result<String> {
        let parts = Vec::from_iter(name.namespace.iter().chain([&name.name]).map(String::as_str));
        if parts.iter().any(|part| part.contains('/') || part.trim_matches('.').is_empty()) {
            return Err(unfit(name, "its name cannot be that of a folder").help("rename it, or leave it out"));
        }
        Ok(format!("{}/{}", self.root, parts.join("/")))
    }

    fn folder(&self, name: &TableName) -> Result<Folder> {
        Ok(self.files.locate(&format!("{}/metadata/", self.location(name)?))?.0)
    }

    async fn newest(&self, name: &TableName) -> Result<Option<Version>> {
        let (folder, mut all) = (self.folder(name)?, Vec::new());
        for stem in folder
            .names("")
            .await?
            .iter()
            .filter(|file| !file.starts_with('.'))
            .filter_map(|file| file.strip_suffix(SUFFIX))
        {
            match stem.strip_prefix('v').and_then(|number| number.parse().ok()) {
                Some(number) => all.push(number),
                // Another engine is about to rename it.
                None if uuid::Uuid::try_parse(stem).is_ok() => {}
                None => {
                    return Err(unfit(
                        name,
                        format!("its file `{stem}{SUFFIX}` belongs to a catalog, or is compressed"),
                    )
                    .help("reach it through its catalog, with `catalog.url`; to read one version, give its file as `catalog.path`"));
                }
            }
        }
        all.sort_unstable();
        let Some(&number) = all.last() else { return Ok(None) };
        let (store, path) = folder.place(&file(number))?;
        let bytes = store.read(&path).await?.ok_or_else(conflict)?;
        let metadata = serde_json::from_slice(&bytes).map_err(|error| damaged(&store.url(&path), error))?;
        Ok(Some(Version { number, bytes, metadata, all }))
    }

    fn parsed(&self, name: &TableName, metadata: &Value) -> Result<Metadata> {
        let location = self.location(name)?;
        let metadata = Metadata::deserialize(metadata).map_err(|error| damaged(&location, error))?;
        // A commit to a copy would write and expire the files of its original.
        if canonical(&metadata.location) != canonical(&location) {
            return Err(unfit(
                name,
                format!(
                    "it was moved or copied from {}, and its metadata names the files there",
                    metadata.location
                ),
            )
            .help("use it at that place"));
        }
        Ok(metadata)
    }

    pub(crate) async fn find(&self, name: &TableName) -> Result<Option<Metadata>> {
        if self.root.ends_with(SUFFIX) {
            let bytes = self.files.read(&self.root).await?;
            return serde_json::from_slice(&bytes).map(Some).map_err(|error| damaged(&self.root, error));
        }
        self.newest(name).await?.map(|version| self.parsed(name, &version.metadata)).transpose()
    }

    /// The folders in a namespace.
    pub(crate) async fn children(&self, namespace: &[String]) -> Result<Vec<String>> {
        let url = format!("{}/{}", self.root, namespace.join("/"));
        let (store, path) = self.files.place(&format!("{}/", url.trim_end_matches('/')))?;
        let listed =
            store.objects.list_with_delimiter(Some(&path)).await.map_err(|error| store_error(error, &url))?;
        Ok(listed.common_prefixes.iter().filter_map(|child| Some(child.filename()?.to_owned())).collect())
    }

    pub(crate) async fn create(&self, name: &TableName, request: &Value) -> Result<Metadata> {
        let metadata = updates::created(request, &self.location(name)?, now_ms())
            .ok_or_else(|| unfit(name, "its `format-version` is not 2 or 3"))?;
        if self.newest(name).await?.is_some() {
            return Err(conflict());
        }
        self.write(name, &metadata, None).await
    }

    async fn write(&self, name: &TableName, metadata: &Value, base: Option<&Version>) -> Result<Metadata> {
        let (folder, number) = (self.folder(name)?, base.map_or(1, |base| base.number + 1));
        if !folder.put_new(&file(number), metadata.to_string().into()).await? {
            return Err(conflict());
        }
        // The name is also free if many commits have followed and deleted it. Those have deleted its base before.
        if let Some(base) = base {
            let (store, path) = folder.place(&file(base.number))?;
            if store.read(&path).await?.as_ref() != Some(&base.bytes) {
                return Err(conflict());
            }
        }
        // Until it is the newest, since the hints of two writers can arrive in either order.
        let (store, hint) = folder.place(HINT)?;
        for newest in number.. {
            store
                .objects
                .put(&hint, newest.to_string().into())
                .await
                .map_err(|error| store_error(error, &store.url(&hint)))?;
            if !folder.exists(&file(newest + 1)).await? {
                break;
            }
        }
        self.parsed(name, metadata)
    }

    /// Applies updates unless the table's snapshots or schema have changed since it was loaded.
    pub(crate) async fn commit(
        &self,
        Table { name, metadata: base, .. }: &Table,
        all: &[Value],
    ) -> Result<Metadata> {
        let mut newest = self.newest(name).await?.ok_or_else(conflict)?;
        let required = |of: &Metadata| {
            (
                of.table_uuid.clone(),
                of.format_version,
                of.current().map(|now| now.snapshot_id),
                of.last_sequence_number,
                of.current_schema_id,
                of.last_column_id,
            )
        };
        let (now, mut metadata) =
            (self.parsed(name, &newest.metadata)?.checked().ok_or_else(conflict)?, newest.metadata.take());
        if required(&now) != required(base) {
            return Err(conflict());
        }
        let kept = now.property::<usize>("write.metadata.previous-versions-max").unwrap_or(100).max(1);
        let log = updates::list(&mut metadata, "metadata-log");
        log.push(json!({"timestamp-ms": now.last_updated_ms, "metadata-file": format!("{}/metadata/{}", now.location, file(newest.number))}));
        log.drain(..log.len().saturating_sub(kept));
        metadata["last-updated-ms"] = now_ms().max(now.last_updated_ms).into();
        all.iter()
            .try_for_each(|update| updates::apply(&mut metadata, update))
            .ok_or_else(|| broken("an update is not valid"))?;
        let committed = self.write(name, &metadata, Some(&newest)).await?;
        let deletes = now.property("write.metadata.delete-after-commit.enabled") == Some(true);
        for old in newest.all.into_iter().filter(|old| deletes && old + kept as u64 <= newest.number) {
            if let Err(error) = self.folder(name)?.delete(&file(old)).await {
                tracing::warn!(%error, "old metadata of `{name}` stays");
                break;
            }
        }
        Ok(committed)
    }
}
