//! Operations on single objects: chunked reads, create-if-absent, and listing without folder markers.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use conveyor_model::{Error, Result, cause};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStoreExt, PutMode, PutPayload};

use crate::errors::{file_changed, store_error};
use crate::location::Store;
use crate::upload::Upload;
use crate::{Created, codes};

/// Bytes per read request, which bounds what a broken connection costs.
pub(crate) const PIECE: u64 = 8 << 20;
/// Pieces read at once.
const AT_ONCE: usize = 4;
/// Largest object that is sent in one request.
const WHOLE: usize = 64 << 20;
/// Retries of a create when the server reports a concurrent write to the same name.
const TRIES: u32 = 5;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Store {
    /// An object's metadata, if it exists.
    pub async fn look(&self, path: &Path) -> Result<Option<ObjectMeta>> {
        match self.objects.head(path).await {
            Ok(meta) => Ok(Some(meta)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(e) => Err(store_error(e, &self.url(path))),
        }
    }

    /// Reads a byte range of an object, conditional on its ETag if `tag` is given.
    ///
    /// # Errors
    /// `file-changed` if the ETag differs or the object is too short.
    pub async fn range(&self, path: &Path, range: Range<u64>, tag: Option<String>) -> Result<Bytes> {
        let wanted = range.end - range.start;
        if wanted == 0 {
            return Ok(Bytes::new());
        }
        // A weak tag never matches, by the rules of HTTP.
        let if_match = tag.filter(|tag| !tag.starts_with("W/"));
        let options = GetOptions { range: Some(GetRange::Bounded(range)), if_match, ..GetOptions::default() };
        let read = async { self.objects.get_opts(path, options).await?.bytes().await };
        let bytes = read.await.map_err(|e| store_error(e, &self.url(path)))?;
        if bytes.len() as u64 == wanted { Ok(bytes) } else { Err(file_changed(&self.url(path))) }
    }

    /// Reads a whole object, if it exists.
    ///
    /// # Errors
    /// If the store is unavailable or the object changes meanwhile.
    pub async fn read(&self, path: &Path) -> Result<Option<Bytes>> {
        let failed = |e| store_error(e, &self.url(path));
        let found = match self.objects.get(path).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(e) => return Err(failed(e)),
        };
        if found.meta.size <= PIECE {
            return found.bytes().await.map(Some).map_err(failed);
        }
        let ObjectMeta { size, e_tag, .. } = found.meta;
        let starts = (0..size).step_by(usize::try_from(PIECE).unwrap_or(usize::MAX));
        let pieces = starts.map(|start| self.range(path, start..(start + PIECE).min(size), e_tag.clone()));
        let mut pieces = stream::iter(pieces).buffered(AT_ONCE);
        let mut whole = BytesMut::with_capacity(usize::try_from(size).unwrap_or_default());
        while let Some(piece) = pieces.try_next().await? {
            whole.extend_from_slice(&piece);
        }
        Ok(Some(whole.freeze()))
    }

    /// Atomically creates an object unless it exists. Large objects use a multipart upload after a plain
    /// existence check, so no other process may write the same name.
    pub async fn create(&self, path: &Path, bytes: &Bytes) -> Result<Created> {
        match bytes.len() > WHOLE {
            true => self.create_large(path, bytes).await,
            // After a lost response, identical bytes were most likely written by this request.
            false => self.try_create(path, bytes).await.map(|created| created.unwrap_or(Created::New)),
        }
    }

    /// Like [`Store::create`], for small objects. `None` if a response was lost and an identical, maybe
    /// older, one exists.
    pub(crate) async fn try_create(&self, path: &Path, bytes: &Bytes) -> Result<Option<Created>> {
        let mut tries = 0;
        loop {
            tries += 1;
            let put = self.objects.put_opts(path, PutPayload::from(bytes.clone()), PutMode::Create.into());
            let error = match put.await {
                Ok(_) => return Ok(Some(Created::New)),
                Err(e) => e,
            };
            let taken = matches!(
                error,
                object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }
            );
            // S3 returns 409 during a concurrent write, which may yet fail; Azure if the name is taken.
            if taken && cause::status(&error) != Some(409) {
                return Ok(Some(Created::Exists));
            }
            match self.read(path).await {
                Ok(Some(_)) if taken => return Ok(Some(Created::Exists)),
                Ok(Some(there)) if there == *bytes => return Ok(None),
                Ok(Some(_)) => return Ok(Some(Created::Exists)),
                Ok(None) if taken && tries < TRIES => tokio::time::sleep(RETRY_DELAY * tries).await,
                Ok(None) if taken => {
                    let message = "the store repeatedly refused to create an object: other processes are writing the same name";
                    return Err(Error::unavailable(codes::STORE_CONFLICT, message)
                        .because(cause::shown(&error))
                        .in_split(self.url(path)));
                }
                _ => return Err(store_error(error, &self.url(path))),
            }
        }
    }

    async fn create_large(&self, path: &Path, bytes: &Bytes) -> Result<Created> {
        if self.look(path).await?.is_some() {
            return Ok(Created::Exists);
        }
        let mut upload = Upload::new(self, path.clone(), bytes.len() as u64);
        upload.put(bytes.clone()).await?;
        upload.finish().await?;
        Ok(Created::New)
    }

    /// Deletes an object, if it exists.
    pub async fn remove(&self, path: &Path) -> Result<()> {
        match self.objects.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(e) => Err(store_error(e, &self.url(path))),
        }
    }

    /// Deletes objects with as few requests as the store allows.
    pub async fn remove_all(&self, paths: Vec<Path>) -> Result<()> {
        let Some(first) = paths.first().map(|path| self.url(path)) else { return Ok(()) };
        let mut deleted = self.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(e) => return Err(store_error(e, &first)),
            }
        }
        Ok(())
    }

    /// Lists objects under a prefix recursively, sorted by their relative keys.
    pub async fn below(&self, prefix: &Path) -> Result<Vec<(String, ObjectMeta)>> {
        let listed: Vec<ObjectMeta> = self
            .objects
            .list(Some(prefix))
            .try_collect()
            .await
            .map_err(|e| store_error(e, &self.url(prefix)))?;
        let root = if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") };
        let mut found: Vec<(String, ObjectMeta)> = listed
            .into_iter()
            .filter_map(|meta| Some((meta.location.as_ref().strip_prefix(&*root)?.to_owned(), meta)))
            .collect();
        found.sort_by(|a, b| a.0.cmp(&b.0));
        if found.iter().any(|(_, meta)| meta.size == 0) {
            let folders = folders(found.iter().map(|(key, _)| key.as_str()));
            found.retain(|(key, meta)| meta.size > 0 || !folders.contains(key));
        }
        Ok(found)
    }
}

/// Names that are prefixes of other keys. An empty object with such a name is a folder marker from a cloud
/// console.
fn folders<'a>(keys: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    keys.flat_map(|key| key.match_indices('/').map(|(at, _)| key[..at].to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;
    use crate::tests::{KEYS, Nowhere, answer};

    #[tokio::test]
    async fn markers_of_folders_are_no_objects() {
        let store = Store::new(Arc::new(InMemory::new()), "memory://");
        for (key, bytes) in [("dlq", ""), ("dlq/a", ""), ("dlq/a/b", "1"), ("dlq/empty", ""), ("dlqs/x", "1")]
        {
            store.objects.put(&Path::from(key), bytes.into()).await.unwrap();
        }
        let keys =
            |found: Vec<(String, ObjectMeta)>| found.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        assert_eq!(keys(store.below(&Path::from("dlq")).await.unwrap()), ["a/b", "empty"]);
        assert_eq!(keys(store.below(&Path::default()).await.unwrap()), ["dlq/a/b", "dlq/empty", "dlqs/x"]);
    }

    #[tokio::test]
    async fn what_is_large_goes_and_comes_in_pieces() {
        let store = Store::new(Arc::new(InMemory::new()), "memory://");
        let bytes: Vec<u8> = (0..WHOLE + 3_000_001).map(|at| (at % 251) as u8).collect();
        let (path, bytes) = (Path::from("state"), Bytes::from(bytes));
        assert_eq!(store.create(&path, &bytes).await.unwrap(), Created::New);
        assert_eq!(store.create(&path, &bytes).await.unwrap(), Created::Exists);
        assert!(store.read(&path).await.unwrap().is_some_and(|read| read == bytes));
    }

    #[tokio::test(start_paused = true)]
    async fn a_conflict_is_no_object() {
        let created = |refused: usize| async move {
            let nowhere = Nowhere::new(move |request, before| match request.method().as_str() {
                "PUT" if before / 2 < refused => answer(409, &[]),
                "PUT" => answer(200, &[("etag", "1")]),
                _ => answer(404, &[]),
            });
            let store = nowhere.store("s3://b", &serde_json::json!({}), &KEYS).unwrap();
            store.create(&Path::from("x"), &Bytes::from_static(b"1")).await
        };
        assert_eq!(created(3).await.unwrap(), Created::New);
        let error = created(usize::MAX).await.unwrap_err();
        assert_eq!((error.code(), error.kind()), ("store-conflict", Kind::Unavailable));
    }
}
