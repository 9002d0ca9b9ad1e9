//! The bytes of a file from a position on, in chunks, with one chunk read ahead so that reading and parsing overlap.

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

/// Bytes asked for at a time.
const CHUNK: u64 = 2 << 20;
/// Bytes that a chunk repeats of the one before. A record that spans two chunks is nearly always shorter, and then lies
/// whole in the second one: nothing has to be copied together.
const OVERLAP: u64 = 64 << 10;

/// A piece of a file.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The bytes.
    pub(crate) bytes: Bytes,
    /// How many of them were at the end of the chunk before.
    pub(crate) overlap: usize,
}

/// Reads `range` of `file`, and fails if the file is not the one that was listed (unless it may grow).
///
/// # Errors
/// `file-changed`, `file-vanished`, or what the store says.
pub(crate) async fn get(file: &SourceFile, range: Range<u64>, grows: bool) -> Result<Bytes> {
    get_into(file, range, grows, &Arc::default()).await
}

/// As [`get`], into spare buffers where the file is a local one.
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
        // A weak tag never matches, by the rules of HTTP; then the look at the end has to do.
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

/// Reads a range of a local file, or as much of it as there is.
async fn read_local(
    file: &SourceFile,
    handle: Arc<File>,
    range: Range<u64>,
    spares: Arc<BufferPool>,
) -> Result<Bytes> {
    let read = spawn_blocking(move || spares.read(&handle, range));
    read.await.map_err(stopped)?.map_err(|e| io_error(e, &file.url))
}

/// A local file that is held open while it grows: renamed or deleted, it can still be read to its end.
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

    /// Bytes of the file that is held open, and whether the name of `file` leads to it. `None` if none is.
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
    Error::runtime("read-stopped", "a read was stopped").because(error)
}

/// A running read that ends with its owner.
struct Prefetch {
    task: JoinHandle<Result<Bytes>>,
    /// First byte, and first byte behind.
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
    /// First byte not yet handed out.
    next: u64,
    /// Chunks before this are large, those behind it small: a range reads on only to the end of its last record.
    soft_end: u64,
    /// First byte behind the file.
    end: u64,
    /// Bytes of the next chunk behind the soft end.
    tail: u64,
    started: bool,
    /// All of the file, where it was read to see how it is written.
    whole: Option<Bytes>,
    ahead: Option<Prefetch>,
    /// The file itself, where it is local and may grow.
    held: Option<OpenFile>,
    spares: Arc<BufferPool>,
}

impl Chunks {
    /// Reads from `start` up to `end`. Little is read ahead behind `soft_end`.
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

    /// The same chunks of a file that was read already: a small one in an object store costs one request.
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
            // A record of which so much lies there is a long one.
            self.tail = (2 * self.tail).min(CHUNK);
        }
        self.next = to;
        self.started = true;
        // What lies behind the soft end is mostly not needed: it is read when asked for.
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

    /// Whether the file that is held open lies where `file` says now. Then it is read on there.
    ///
    /// # Errors
    /// When the file cannot be looked at.
    pub(crate) async fn moved(&mut self, file: &Arc<SourceFile>) -> Result<bool> {
        let Some(held) = &self.held else { return Ok(false) };
        let here = held.look(file).await?.is_some_and(|(_, here)| here);
        if here {
            self.file = file.clone();
        }
        Ok(here)
    }

    /// Goes on with the file that is held open, although another one has its name or none has: whether there is more of it now.
    /// `None` if none is held, or if it still has its name and was cut.
    ///
    /// # Errors
    /// When the file cannot be looked at.
    pub(crate) async fn follow_unlinked(&mut self) -> Result<Option<bool>> {
        let Some(held) = &self.held else { return Ok(None) };
        let Some((length, false)) = held.look(&self.file).await? else { return Ok(None) };
        let more = length > self.end;
        self.grown(length.max(self.end));
        Ok(Some(more))
    }

    /// Bytes of the file, apart from its being read.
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
