//! Uploads: one request for small objects, else multipart, with a per-store limit on bytes in flight.

use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Result, cause};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload, PutPayloadMut, Result as Answer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::codes;
use crate::errors::store_error;
use crate::location::Store;

/// Bytes of a part of an upload; what is smaller is sent whole, in one request.
const PART: u64 = 8 << 20;
/// Target maximum number of parts: S3 allows 10,000, and an object may exceed its expected size.
const MAX_PARTS: u64 = 8_000;
/// Maximum bytes in flight to one store, which bounds memory whatever its speed and the open files.
const IN_FLIGHT: usize = 32 << 20;
/// Bytes for which a request takes one permit.
const UNIT: usize = 1 << 10;

/// The semaphore that limits a store's bytes in flight.
pub(crate) fn permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(IN_FLIGHT / UNIT))
}

/// An upload in progress.
pub struct Upload {
    store: Store,
    path: Path,
    part: usize,
    /// Less than a part.
    held: PutPayloadMut,
    begun: Option<Begun>,
}

struct Begun {
    upload: Box<dyn MultipartUpload>,
    parts: JoinSet<Answer<()>>,
}

impl Begun {
    /// Waits for the parts in flight.
    async fn arrive(&mut self) -> Answer<()> {
        while let Some(ended) = self.parts.join_next().await {
            ended??;
        }
        Ok(())
    }
}

impl Upload {
    /// Starts an upload of about `size` bytes.
    pub(crate) fn new(store: &Store, path: Path, size: u64) -> Self {
        let part = usize::try_from(PART.max(size / MAX_PARTS)).unwrap_or(usize::MAX);
        Self { store: store.clone(), path, part, held: PutPayloadMut::new(), begun: None }
    }

    /// Appends bytes, waiting while too many are in flight.
    /// Fails if uploading a part fails.
    pub(crate) async fn put(&mut self, mut bytes: Bytes) -> Result<()> {
        while self.held.content_length() + bytes.len() >= self.part {
            self.held.push(bytes.split_to(self.part - self.held.content_length()));
            self.send().await.map_err(|e| store_error(e, &self.store.url(&self.path)))?;
        }
        if !bytes.is_empty() {
            self.held.push(bytes);
        }
        Ok(())
    }

    /// Takes the buffered bytes once permits are available.
    async fn next(&mut self) -> (PutPayload, OwnedSemaphorePermit) {
        let payload = std::mem::take(&mut self.held).freeze();
        let units = payload.content_length().min(IN_FLIGHT).div_ceil(UNIT);
        let permits = self.store.sending.clone().acquire_many_owned(units as u32).await;
        (payload, permits.expect("it is never closed"))
    }

    async fn send(&mut self) -> Answer<()> {
        let (payload, permits) = self.next().await;
        let begun = match &mut self.begun {
            Some(begun) => begun,
            None => {
                let upload = self.store.objects.put_multipart(&self.path).await?;
                self.begun.insert(Begun { upload, parts: JoinSet::new() })
            }
        };
        while let Some(ended) = begun.parts.try_join_next() {
            ended??;
        }
        let request = begun.upload.put_part(payload);
        begun.parts.spawn(async move {
            let answer = request.await;
            drop(permits);
            answer
        });
        Ok(())
    }

    async fn end(&mut self) -> Answer<()> {
        if self.begun.is_none() {
            let (payload, _room) = self.next().await;
            return self.store.objects.put(&self.path, payload).await.map(drop);
        }
        if !self.held.is_empty() {
            self.send().await?;
        }
        let Some(mut begun) = self.begun.take() else { return Ok(()) };
        begun.arrive().await?;
        let completed = begun.upload.complete().await.map(drop);
        if completed.is_err() {
            // An abort error matters less than the original failure.
            drop(begun.upload.abort().await);
        }
        completed
    }

    /// Completes the upload; the object appears atomically.
    pub(crate) async fn finish(mut self) -> Result<()> {
        let url = self.store.url(&self.path);
        self.end().await.map_err(|e| {
            if !names_an_upload(&e) {
                return store_error(e, &url);
            }
            // The upload was either completed with a lost response or aborted externally. A retry helps.
            Error::unavailable(codes::UPLOAD_LOST, "the store has no record of an upload that was started")
                .because(cause::shown(&e))
                .in_split(&*url)
                .help("start again: the run resumes from the last committed epoch")
        })
    }
}

fn names_an_upload(error: &object_store::Error) -> bool {
    error.to_string().contains("NoSuchUpload")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::time::Duration;

    use futures::future::join_all;
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_store_holds_no_more_for_many_files_than_for_one() {
        const FILES: usize = 8;
        let hour = Duration::from_secs(3600);
        let config = ThrottleConfig { wait_put_per_call: hour, ..ThrottleConfig::default() };
        let store = Store::new(Arc::new(ThrottledStore::new(InMemory::new(), config)), "memory://");
        let (taken, piece) = (AtomicUsize::new(0), Bytes::from(vec![0; 1 << 20]));
        let uploads = (0..FILES).map(|file| {
            let mut upload = Upload::new(&store, Path::from(format!("{file}")), 1 << 30);
            let (taken, piece) = (&taken, &piece);
            async move {
                for _ in 0..40 {
                    upload.put(piece.clone()).await.unwrap();
                    taken.fetch_add(piece.len(), SeqCst);
                }
            }
        });
        assert!(tokio::time::timeout(hour / 2, join_all(uploads)).await.is_err(), "it waits for the store");
        let (taken, least) = (taken.into_inner(), IN_FLIGHT);
        let most = IN_FLIGHT + FILES * PART as usize;
        assert!((least..=most).contains(&taken), "{taken} bytes, {least} to {most} were expected");
    }
}
