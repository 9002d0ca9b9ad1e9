//! An object while it is written: a local file, or an upload.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path as FsPath, PathBuf};
use std::sync::OnceLock;

use conveyor_model::{Error, Result};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::codes;
use crate::errors::io_error;
use crate::files::aside;
use crate::upload::Upload;

/// Largest buffer that is kept for reuse.
const KEPT: usize = 4 << 20;

static TEMPORARY: OnceLock<Vec<PathBuf>> = OnceLock::new();

/// Names folders that nothing reads after a crash, so that the objects of a [`Writer`] there are not synced to disk. Only the first call counts.
pub fn set_temporary_folders(folders: Vec<PathBuf>) {
    TEMPORARY.get_or_init(|| folders);
}

fn needs_sync(path: &FsPath) -> bool {
    !TEMPORARY.get().into_iter().flatten().any(|folder| path.starts_with(folder))
}

type Written = (File, Vec<u8>, io::Result<()>);

/// An object being written.
pub enum Writer {
    /// A local file. One write runs in the background while the next bytes are produced.
    Local {
        /// The file, unless a write has it.
        file: Option<File>,
        /// The write that runs.
        pending: Option<JoinHandle<Written>>,
        /// Its path.
        path: PathBuf,
    },
    /// An upload.
    Remote(Box<Upload>),
}

impl Writer {
    /// Writes what is in `bytes` and leaves an empty buffer there.
    ///
    /// # Errors
    /// When the target cannot be written; a local error may show with the next call only.
    pub async fn write(&mut self, bytes: &mut Vec<u8>) -> Result<()> {
        match self {
            Writer::Local { file, pending, path } => {
                let spare = settle(file, pending, path).await?;
                let Some(mut handle) = file.take() else { return Err(lost(path)) };
                let (full, syncs) = (std::mem::replace(bytes, spare), needs_sync(path));
                *pending = Some(spawn_blocking(move || {
                    let result = handle.write_all(&full);
                    if syncs && result.is_ok() {
                        start_writeback(&mut handle, full.len() as u64);
                    }
                    (handle, full, result)
                }));
                Ok(())
            }
            Writer::Remote(upload) => upload.put(std::mem::take(bytes).into()).await,
        }
    }

    /// Completes the object and makes its bytes durable.
    pub async fn finish(self) -> Result<()> {
        match self {
            Writer::Local { mut file, mut pending, path } => {
                settle(&mut file, &mut pending, &path).await?;
                let Some(handle) = file.take() else { return Err(lost(&path)) };
                fail::fail_point!("file-stage-before-sync");
                if needs_sync(&path) {
                    aside(path, move |_| handle.sync_all()).await?;
                }
                fail::fail_point!("file-stage-after-sync");
                Ok(())
            }
            Writer::Remote(upload) => {
                fail::fail_point!("file-stage-before-sync");
                upload.finish().await?;
                fail::fail_point!("file-stage-after-sync");
                Ok(())
            }
        }
    }
}

/// Asks the kernel to start writing each completed part of a file to disk, after `written` more bytes. Otherwise all of
/// it would wait for the final fsync, during which the sink is idle.
#[cfg(target_os = "linux")]
fn start_writeback(file: &mut File, written: u64) {
    const PART: u64 = 8 << 20;
    let Ok(end) = io::Seek::stream_position(file) else { return };
    let from = end.saturating_sub(written) / PART * PART;
    if let Some(length) = std::num::NonZero::new(end / PART * PART - from) {
        // For dirty pages this advice starts the writeback. It is only a hint: the fsync reports errors.
        rustix::fs::fadvise(file, from, Some(length), rustix::fs::Advice::DontNeed).ok();
    }
}

#[cfg(not(target_os = "linux"))]
fn start_writeback(_file: &mut File, _written: u64) {}

async fn settle(
    file: &mut Option<File>,
    pending: &mut Option<JoinHandle<Written>>,
    path: &FsPath,
) -> Result<Vec<u8>> {
    let Some(running) = pending.take() else { return Ok(Vec::new()) };
    let (handle, mut buffer, result) = running.await.map_err(|e| {
        Error::runtime(codes::WRITE_STOPPED, "a write was cancelled").because(e).in_split(path.display())
    })?;
    result.map_err(|e| io_error(e, &path.display().to_string()))?;
    *file = Some(handle);
    buffer.clear();
    Ok(if buffer.capacity() > KEPT { Vec::new() } else { buffer })
}

fn lost(path: &FsPath) -> Error {
    Error::runtime(codes::WRITE_FAILED_BEFORE, "an earlier write to this file has failed")
        .in_split(path.display())
}
