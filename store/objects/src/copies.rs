//! Copies within an object store: server-side if one request suffices, else through this process.

use std::time::Duration;

use conveyor_model::{Error, Result};
use object_store::path::Path;
use object_store::{Extensions, GetOptions, ObjectStoreExt};

use crate::codes;
use crate::errors::store_error;
use crate::location::Store;
use crate::objects::PIECE;
use crate::transport::CopyStatus;
use crate::upload::Upload;

/// Largest object copied server-side. S3's limit is 5 GB.
const WHOLE: u64 = 1 << 30;
/// Polling interval for a pending copy.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum assumed copy speed, in bytes per second.
const MIN_BYTES_PER_SECOND: u64 = 1 << 20;

/// The outcome of a server-side copy.
enum CopyOutcome {
    Whole,
    /// The store aborted it.
    Never,
}

/// Copies an object of `size` bytes. Returns false if it does not exist.
pub(crate) async fn copy(store: &Store, from: &Path, to: &Path, size: u64) -> Result<bool> {
    if size <= WHOLE {
        let await_copy = match store.objects.copy(from, to).await {
            Ok(()) => await_copy(store, to, size).await?,
            Err(object_store::Error::NotFound { .. }) => return Ok(false),
            // An earlier copy to this name is still pending.
            Err(object_store::Error::AlreadyExists { .. }) if store.copies_later() => {
                await_copy(store, to, size).await?
            }
            Err(e) => {
                let error = store_error(e, &store.url(from));
                // Some servers have limits of their own.
                if error.code() != codes::STORE_REFUSED {
                    return Err(error);
                }
                tracing::debug!(%error, "the store cannot copy the object; it is copied in parts");
                CopyOutcome::Never
            }
        };
        if matches!(await_copy, CopyOutcome::Whole) {
            return Ok(true);
        }
    }
    let mut copied = Upload::new(store, to.clone(), size);
    match append(store, from, &mut copied).await {
        Ok(()) => copied.finish().await.map(|()| true),
        Err(e) if e.code() == codes::FILE_NOT_FOUND => Ok(false),
        Err(e) => Err(e),
    }
}

/// Waits for a copy to complete. Azure may respond early and needs the source until it is done; in other
/// stores, a copy that is incomplete after a few seconds has failed.
async fn await_copy(store: &Store, to: &Path, size: u64) -> Result<CopyOutcome> {
    let seconds = if store.copies_later() { 60 + size / MIN_BYTES_PER_SECOND } else { 5 };
    let looks = seconds * 1000 / POLL_INTERVAL.as_millis() as u64;
    for _ in 0..looks {
        let status = CopyStatus::default();
        let mut extensions = Extensions::new();
        extensions.insert(status.clone());
        let look = GetOptions { head: true, extensions, ..GetOptions::default() };
        match store.objects.get_opts(to, look).await {
            Ok(found) => match status.get().as_deref() {
                Some("pending") => {}
                Some("failed" | "aborted") => return Ok(CopyOutcome::Never),
                _ if found.meta.size == size => return Ok(CopyOutcome::Whole),
                _ => {}
            },
            Err(object_store::Error::NotFound { .. }) => {}
            Err(e) => return Err(store_error(e, &store.url(to))),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if !store.copies_later() {
        return Ok(CopyOutcome::Never);
    }
    let message = "the store started copying an object and has not finished";
    Err(Error::unavailable(codes::COPY_UNFINISHED, message)
        .in_split(store.url(to))
        .help("the original is kept; start again, and the copy is checked again"))
}

/// Streams an object into an upload.
/// Fails if it is missing, changes meanwhile, or the store is unavailable.
pub(crate) async fn append(store: &Store, from: &Path, to: &mut Upload) -> Result<()> {
    let failed = |e| store_error(e, &store.url(from));
    let found = store.objects.head(from).await.map_err(failed)?;
    let mut next = 0;
    while next < found.size {
        let end = (next + PIECE).min(found.size);
        let piece = store.range(from, next..end, found.e_tag.clone()).await?;
        to.put(piece).await?;
        next = end;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Folder;
    use crate::tests::{KEYS, Nowhere, answer};

    const AZURE: [(&str, &str); 2] =
        [("AZURE_STORAGE_ACCOUNT_NAME", "a"), ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")];

    /// A server that copies one 5-byte object and reports these statuses on successive polls.
    fn server(says: &'static [(&'static str, &'static str)]) -> Nowhere {
        let looks = std::sync::atomic::AtomicUsize::new(0);
        Nowhere::new(move |request, _| match request.method().as_str() {
            "PUT" if request.headers().contains_key("x-ms-copy-source") => {
                answer(202, &[("x-ms-copy-status", "pending")])
            }
            "HEAD" => {
                let look = looks.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                let (status, size) = says[look.min(says.len() - 1)];
                let dated = [("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"), ("etag", "1")];
                answer(200, &[&dated[..], &[("x-ms-copy-status", status), ("content-length", size)]].concat())
            }
            _ => answer(500, &[]),
        })
    }

    async fn publish(server: &Nowhere) -> Result<bool> {
        let store = server.store("az://c", &serde_json::json!({"retryTimeout": 0}), &AZURE)?;
        Folder::Remote(store, Path::default()).rename("staged", "x", 5).await
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_deleted_before_its_copy_is_whole() {
        let slow = server(&[("pending", "5"), ("pending", "0"), ("success", "5")]);
        // The delete is refused, and is the last that is asked.
        publish(&slow).await.unwrap_err();
        let asked = slow.asked();
        assert_eq!(asked.iter().filter(|request| request.starts_with("HEAD")).count(), 3, "{asked:?}");
        assert!(asked[4..].iter().all(|request| request.starts_with("POST")), "{asked:?}");
        let stuck = server(&[("pending", "0")]);
        assert_eq!(publish(&stuck).await.unwrap_err().code(), "copy-unfinished");
        assert!(stuck.asked()[1..].iter().all(|request| request.starts_with("HEAD")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_is_cut_short_is_made_again_and_its_original_stays() {
        let cut = Nowhere::new(|request, _| match request.method().as_str() {
            "PUT" if request.headers().contains_key("x-amz-copy-source") => answer(200, &[]),
            "HEAD" => {
                let dated = [("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"), ("etag", "1")];
                answer(200, &[&dated[..], &[("content-length", "3")]].concat())
            }
            _ => answer(500, &[]),
        });
        let store = cut.store("s3://b", &serde_json::json!({"retryTimeout": 0}), &KEYS).unwrap();
        Folder::Remote(store, Path::default()).rename("staged", "x", 5).await.unwrap_err();
        let asked = cut.asked();
        assert!(
            asked.iter().any(|request| request.starts_with("GET") && request.contains("/staged")),
            "{asked:?}"
        );
        assert!(!asked.iter().any(|request| request.starts_with("POST")), "nothing is deleted: {asked:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_the_store_gives_up_is_made_piece_by_piece() {
        let failing = server(&[("pending", "0"), ("failed", "0")]);
        publish(&failing).await.unwrap_err();
        let asked = failing.asked();
        assert!(asked.iter().all(|request| !request.starts_with("POST")), "nothing is deleted: {asked:?}");
        assert!(
            asked.iter().any(|request| request.starts_with("HEAD https://a.blob.core.windows.net/c/staged"))
        );
    }
}
