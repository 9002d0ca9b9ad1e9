//! Reads a file in chunks from a position, prefetching one chunk so that I/O and parsing overlap.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Result};
use object_store::{GetOptions, GetRange, GetResult, GetResultPayload};
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

use super::buffer_pool::BufferPool;
use super::listing::{SourceFile, vanished};
use super::store::{io_error, store_error};
use crate::codes;

/// Bytes requested at a time.
const CHUNK: u64 = 2 << 20;
/// Bytes that a chunk repeats from the previous one. A record spanning two chunks is nearly always shorter,
/// so it is complete in the second and needs no copying.
const OVERLAP: u64 = 64 << 10;

/// A piece of a file.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The bytes.
    pub(crate) bytes: Bytes,
    /// How many leading bytes repeat the end of the previous chunk.
    pub(crate) overlap: usize,
}

/// Reads `range` of `file`. Fails if the file has changed since it was listed (unless it may grow).
///
/// # Errors
/// `file-changed`, `file-vanished`, or the store's error.
pub(crate) async fn get(file: &SourceFile, range: Range<u64>, grows: bool) -> Result<Bytes> {
    get_into(file, range, grows, &Arc::default()).await
}

/// Like [`get`], but reads local files into pooled buffers.
async fn get_into(
    file: &SourceFile,
    range: Range<u64>,
    grows: bool,
    spares: &Arc<BufferPool>,
) -> Result<Bytes> {
    let wanted = range.end - range.start;
    if wanted == 0 {
        return Ok(Bytes::new());
    }
    let whole = |bytes: Bytes| match bytes.len() as u64 == wanted {
        true => Ok(bytes),
        false => Err(super::store::file_changed(&file.url)),
    };
    whole(match request(file, range.clone(), grows).await? {
        Response::Local(handle) => read_local(file, handle, range, spares.clone()).await?,
        Response::Remote(bytes) => bytes,
    })
}

/// Folds a range of a file that may grow, piece by piece with their offsets. Local pieces stay in the processor's cache.
pub(crate) async fn fold(
    file: &SourceFile,
    range: Range<u64>,
    mut value: u64,
    add: fn(u64, u64, &[u8]) -> u64,
) -> Result<u64> {
    const PIECE: usize = 128 << 10;
    let (changed, length) = (|| super::store::file_changed(&file.url), range.end - range.start);
    let handle = match request(file, range.clone(), true).await? {
        Response::Local(handle) => handle,
        Response::Remote(bytes) if bytes.len() as u64 == length => {
            return Ok(add(value, range.start, &bytes));
        }
        Response::Remote(_) => return Err(changed()),
    };
    let read = spawn_blocking(move || {
        let mut piece = Vec::new();
        for start in range.clone().step_by(PIECE) {
            piece.resize(PIECE.min((range.end - start) as usize), 0);
            handle.read_exact_at(&mut piece, start)?;
            value = add(value, start, &piece);
        }
        Ok(value)
    });
    read.await.map_err(stopped)?.map_err(|e: io::Error| {
        if e.kind() == io::ErrorKind::UnexpectedEof { changed() } else { io_error(e, &file.url) }
    })
}

enum Response {
    Local(Arc<File>),
    Remote(Bytes),
}

async fn request(file: &SourceFile, range: Range<u64>, grows: bool) -> Result<Response> {
    if let Some(handle) = &file.handle {
        return Ok(Response::Local(handle.clone()));
    }
    let options = GetOptions {
        range: Some(GetRange::Bounded(range)),
        // In HTTP a weak ETag never matches, so rely on the final check instead.
        if_match: file.etag.clone().filter(|tag| !grows && !tag.starts_with("W/")),
        ..GetOptions::default()
    };
    let found = file.store.objects.get_opts(&file.path, options).await;
    Ok(match found.map_err(|e| lost(e, file))? {
        GetResult { payload: GetResultPayload::File(handle, _), .. } => Response::Local(Arc::new(handle)),
        other => Response::Remote(other.bytes().await.map_err(|e| lost(e, file))?),
    })
}

fn lost(error: object_store::Error, file: &SourceFile) -> Error {
    match error {
        object_store::Error::NotFound { .. } => vanished(&file.url),
        e => store_error(e, &file.url),
    }
}

/// Reads a range of a local file, or the part of it that exists.
async fn read_local(
    file: &SourceFile,
    handle: Arc<File>,
    range: Range<u64>,
    spares: Arc<BufferPool>,
) -> Result<Bytes> {
    let read = spawn_blocking(move || spares.read(&handle, range));
    read.await.map_err(stopped)?.map_err(|e| io_error(e, &file.url))
}

/// The error for a blocking task that did not finish.
pub(crate) fn stopped(error: tokio::task::JoinError) -> Error {
    Error::runtime(codes::READ_STOPPED, "a read was cancelled").because(error)
}

/// A prefetch in progress, cancelled on drop.
struct Prefetch {
    task: AbortOnDropHandle<Result<Bytes>>,
    range: Range<u64>,
}

/// The chunks of a file from a position on.
pub(crate) struct Chunks {
    file: Arc<SourceFile>,
    grows: bool,
    /// First byte not yet returned.
    next: u64,
    /// Chunks after this offset are small: a range only reads on to the end of its last record.
    soft_end: u64,
    /// End of the file, exclusive.
    end: u64,
    /// Size of the next chunk after the soft end.
    tail: u64,
    started: bool,
    /// The whole file, if sniffing has already read it.
    whole: Option<Bytes>,
    ahead: Option<Prefetch>,
    spares: Arc<BufferPool>,
}

impl Chunks {
    /// Reads from `start` to `end`, with little read-ahead after `soft_end`.
    pub(crate) fn new(file: Arc<SourceFile>, start: u64, soft_end: u64, end: u64, grows: bool) -> Self {
        let spares = Arc::default();
        let tail = OVERLAP * 4;
        Self {
            file,
            grows,
            next: start,
            soft_end,
            end,
            tail,
            started: false,
            whole: None,
            ahead: None,
            spares,
        }
    }

    /// Serves chunks from bytes already read, so that a small file in an object store costs one request.
    pub(crate) fn known(mut self, whole: Option<Bytes>) -> Self {
        let all = self.next == 0 && !self.grows && self.soft_end == self.end;
        self.whole = whole.filter(|whole| all && whole.len() as u64 == self.end);
        self
    }

    /// The next chunk; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Chunk>> {
        if let Some(bytes) = self.whole.take().filter(|bytes| !bytes.is_empty()) {
            (self.next, self.started) = (self.end, true);
            return Ok(Some(Chunk { bytes, overlap: 0 }));
        }
        let ahead = match self.ahead.take().or_else(|| self.begin()) {
            Some(ahead) => ahead,
            None => return Ok(None),
        };
        let (from, to) = (ahead.range.start, ahead.range.end);
        let overlap = usize::try_from(self.next - from).expect("an overlap is small");
        let mut ahead = ahead;
        let bytes = match (&mut ahead.task).await {
            Ok(bytes) => bytes?,
            Err(e) => return Err(stopped(e)),
        };
        if self.next >= self.soft_end {
            // A record that extends this far is a long one.
            self.tail = (2 * self.tail).min(CHUNK);
        }
        self.next = to;
        self.started = true;
        // Bytes after the soft end are rarely needed, so read them on demand.
        if to < self.soft_end {
            self.ahead = self.begin();
        }
        Ok(Some(Chunk { bytes, overlap }))
    }

    /// Reads a range without affecting the read position.
    pub(crate) async fn peek(&self, range: Range<u64>) -> Result<Bytes> {
        get(&self.file, range, self.grows).await
    }

    fn begin(&self) -> Option<Prefetch> {
        if self.next >= self.end {
            return None;
        }
        let from = if self.started { self.next.saturating_sub(OVERLAP) } else { self.next };
        let to = match self.next < self.soft_end {
            true => (self.next + CHUNK).min(self.soft_end),
            false => self.next + self.tail,
        };
        let range = from..to.min(self.end);
        let (file, grows, asked) = (self.file.clone(), self.grows, range.clone());
        let spares = self.spares.clone();
        let task =
            AbortOnDropHandle::new(tokio::spawn(async move { get_into(&file, asked, grows, &spares).await }));
        Some(Prefetch { task, range })
    }
}
