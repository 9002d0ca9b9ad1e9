//! The file operations that the log needs, behind a trait so that tests can inject disk faults.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use conveyor_model::{Error, Result};

use crate::codes;

/// A directory's files. Nothing is durable before `sync` of the file and `sync_dir` of its directory.
pub(crate) trait Disk: Send + Sync + 'static {
    /// Names of the files in `dir`.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// The whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// An empty new file; one of this name is emptied.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// A file that exists, for writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Gives a file another name, replacing what has it.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

pub(crate) trait DiskFile: Send {
    /// Writes all bytes at `offset`.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Cuts the file off.
    fn truncate(&mut self, length: u64) -> io::Result<()>;
    /// Makes the content durable.
    fn sync(&mut self) -> io::Result<()>;
}

pub(crate) struct RealDisk;

impl Disk for RealDisk {
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(OpenOptions::new().write(true).create(true).truncate(true).open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(OpenOptions::new().write(true).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }
}

impl DiskFile for File {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Creates a directory with its parents and makes its name durable.
pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    let mut missing: Vec<PathBuf> = Vec::new();
    let mut at = Some(dir);
    while let Some(d) = at.filter(|d| !d.as_os_str().is_empty() && !d.exists()) {
        missing.push(d.to_owned());
        at = d.parent();
    }
    fs::create_dir_all(dir).map_err(|e| crate::error::io("create its directory", dir, e))?;
    for created in missing.iter().rev() {
        let parent = created.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        RealDisk.sync_dir(parent).map_err(|e| crate::error::io("make its directory durable", parent, e))?;
    }
    Ok(())
}

const LOCK: &str = "LOCK";

/// Held as long as a process uses a data directory.
pub(crate) struct DirLock(File);

impl DirLock {
    /// Takes the lock, or reports which process holds it.
    pub(crate) fn take(dir: &Path) -> Result<Self> {
        Self::take_file(dir, &dir.join(LOCK))
    }

    /// Takes a lock on the directory that excludes only [`Self::take`].
    pub(crate) fn share(dir: &Path) -> Result<Self> {
        Self::lock(dir, &dir.join(LOCK), File::try_lock_shared)
    }

    /// Like [`Self::take`], for a part of the directory that has a lock file of its own.
    pub(crate) fn take_file(dir: &Path, path: &Path) -> Result<Self> {
        Self::lock(dir, path, File::try_lock)
    }

    fn lock(dir: &Path, path: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<Self> {
        let failed = |e| crate::error::io("open its lock file", path, e);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(failed)?;
        match try_lock(&file) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(locked(dir, &mut file)),
            Err(TryLockError::Error(e)) => return Err(failed(e)),
        }
        // The pid is informational; the lock itself is the operating system's and is released with the
        // process.
        file.set_len(0).map_err(failed)?;
        file.write_at(0, std::process::id().to_string().as_bytes()).map_err(failed)?;
        Ok(Self(file))
    }

    /// Whether the directory still exists. If not, writes to open files succeed but are lost.
    pub(crate) fn is_there(&self) -> bool {
        use std::os::unix::fs::MetadataExt as _;
        self.0.metadata().is_ok_and(|file| file.nlink() > 0)
    }
}

fn locked(dir: &Path, file: &mut File) -> Error {
    let mut pid = String::new();
    let known = file.read_to_string(&mut pid).is_ok() && !pid.is_empty();
    let by = if known { format!("process {pid}") } else { "another process".to_owned() };
    Error::runtime(codes::DATA_DIR_LOCKED, format!("the data directory is in use by {by}"))
        .in_split(dir.display())
        .help(
            "stop that process (Ctrl-C drains a run), or give this one its own data directory; `get`, `plan` and \
             `dlq ls|show|query|purge` work meanwhile",
        )
}
