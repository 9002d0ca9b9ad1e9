//! Reads a file in chunks from a position, prefetching one chunk so that I/O and parsing overlap.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Result};
use object_store::local::LocalFileSystem;
use object_store::{GetOptions, GetRange, GetResult, GetResultPayload};
use tokio::sync::OnceCell;
use tokio::task::{JoinHandle, spawn_blocking};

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
    let options = GetOptions {
        range: Some(GetRange::Bounded(range)),
        // In HTTP a weak ETag never matches, so rely on the final check instead.
        if_match: file.etag.clone().filter(|tag| !grows && !tag.starts_with("W/")),
        ..GetOptions::default()
    };
    let found = file.store.objects.get_opts(&file.path, options).await;
    let bytes = match found.map_err(|e| lost(e, file))? {
        GetResult { payload: GetResultPayload::File(handle, _), range, .. } => {
            read_local(file, Arc::new(handle), range, spares.clone()).await?
        }
        other => other.bytes().await.map_err(|e| lost(e, file))?,
    };
    if bytes.len() as u64 != wanted {
        return Err(super::store::file_changed(&file.url));
    }
    Ok(bytes)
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

/// A growing local file, held open so that it can be read to its end after a rename or deletion.
#[derive(Clone, Default)]
struct OpenFile(Arc<OnceCell<Arc<File>>>);

impl OpenFile {
    async fn open(&self, file: &SourceFile) -> Result<Arc<File>> {
        let open = || async {
            let path = local_path(file)?;
            let opened = spawn_blocking(move || File::open(path)).await.map_err(stopped)?;
            opened.map(Arc::new).map_err(|e| match e.kind() {
                std::io::ErrorKind::NotFound => vanished(&file.url),
                _ => io_error(e, &file.url),
            })
        };
        self.0.get_or_try_init(open).await.cloned()
    }

    async fn get(&self, file: &SourceFile, range: Range<u64>, spares: Arc<BufferPool>) -> Result<Bytes> {
        let wanted = range.end - range.start;
        let bytes = read_local(file, self.open(file).await?, range, spares).await?;
        if bytes.len() as u64 == wanted { Ok(bytes) } else { Err(super::store::file_changed(&file.url)) }
    }

    /// Size of the open file, and whether `file`'s name still refers to it. `None` if no file is open.
    async fn look(&self, file: &SourceFile) -> Result<Option<(u64, bool)>> {
        let Some(handle) = self.0.get().cloned() else { return Ok(None) };
        let path = local_path(file)?;
        let look = move || Ok((handle.metadata()?, std::fs::metadata(path).ok()));
        let (held, named) =
            spawn_blocking(look).await.map_err(stopped)?.map_err(|e| io_error(e, &file.url))?;
        let here = named.is_some_and(|n| (n.dev(), n.ino()) == (held.dev(), held.ino()));
        Ok(Some((held.len(), here)))
    }
}

fn local_path(file: &SourceFile) -> Result<std::path::PathBuf> {
    LocalFileSystem::new().path_to_filesystem(&file.path).map_err(|e| store_error(e, &file.url))
}

fn stopped(error: tokio::task::JoinError) -> Error {
    Error::runtime(codes::READ_STOPPED, "a read was cancelled").because(error)
}

/// A prefetch in progress, cancelled on drop.
struct Prefetch {
    task: JoinHandle<Result<Bytes>>,
    range: Range<u64>,
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.task.abort();
    }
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
    /// The file itself, where it is local and may grow.
    held: Option<OpenFile>,
    spares: Arc<BufferPool>,
}

impl Chunks {
    /// Reads from `start` to `end`, with little read-ahead after `soft_end`.
    pub(crate) fn new(file: Arc<SourceFile>, start: u64, soft_end: u64, end: u64, grows: bool) -> Self {
        let held = (grows && file.store.local).then(OpenFile::default);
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
            held,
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
    ///
    /// # Errors
    /// As [`get`].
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

    /// The file now ends at `end`.
    pub(crate) fn grown(&mut self, end: u64) {
        self.soft_end = end;
        self.end = end;
    }

    /// Whether the open file has moved to `file`'s path. If so, reading continues there.
    ///
    /// # Errors
    /// When the file's metadata cannot be read.
    pub(crate) async fn moved(&mut self, file: &Arc<SourceFile>) -> Result<bool> {
        let Some(held) = &self.held else { return Ok(false) };
        let here = held.look(file).await?.is_some_and(|(_, here)| here);
        if here {
            self.file = file.clone();
        }
        Ok(here)
    }

    /// Continues with the open file after it was replaced or unlinked, and returns whether it has grown.
    /// `None` if no file is open, or if it kept its name and was truncated.
    ///
    /// # Errors
    /// When the file's metadata cannot be read.
    pub(crate) async fn follow_unlinked(&mut self) -> Result<Option<bool>> {
        let Some(held) = &self.held else { return Ok(None) };
        let Some((length, false)) = held.look(&self.file).await? else { return Ok(None) };
        let more = length > self.end;
        self.grown(length.max(self.end));
        Ok(Some(more))
    }

    /// Reads a range without affecting the read position.
    ///
    /// # Errors
    /// As [`get`].
    pub(crate) async fn peek(&self, range: Range<u64>) -> Result<Bytes> {
        match &self.held {
            Some(held) => held.get(&self.file, range, self.spares.clone()).await,
            None => get(&self.file, range, self.grows).await,
        }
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
        let (held, spares) = (self.held.clone(), self.spares.clone());
        let task = tokio::spawn(async move {
            match held {
                Some(held) => held.get(&file, asked, spares).await,
                None => get_into(&file, asked, grows, &spares).await,
            }
        });
        Some(Prefetch { task, range })
    }
}
