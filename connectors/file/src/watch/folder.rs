//! Lists one local folder in a single pass.

use std::fs::{self, DirEntry, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path as FsPath;
use std::time::UNIX_EPOCH;

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use object_store::path::Path;

use super::record::Metadata as FileMetadata;
use crate::base::listing::SourceFile;
use crate::base::store::{Store, io_error, store_error};

/// The errno for a symlink loop.
const ELOOP: i32 = 40;

/// The hashes by which a scan detects that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Known {
    /// Of its URL.
    pub(super) name: u64,
    /// Of its length and modification time.
    pub(super) version: u64,
    /// Of its inode and creation time, in 32 bits; 0 if unknown.
    pub(super) node: u64,
}

/// A file's metadata.
pub(super) struct Entry {
    /// Its name within the folder.
    pub(super) name: Box<str>,
    /// Length in bytes.
    pub(super) size: u64,
    /// Modification time in microseconds since the Unix epoch. Any program can set it.
    pub(super) modified_us: i64,
    /// Time of the last change of any kind, including renames. Only the migration of 0.2.0's positions uses it.
    pub(super) changed_us: i64,
    /// Creation time; 0 if the file system does not report it.
    pub(super) born_us: i64,
    pub(super) inode: u64,
    /// It may have other names: it is a link, or has links to it.
    pub(super) linked: bool,
    /// An object's ETag.
    tag: Option<Box<str>>,
}

/// Metadata that changes when a folder's entries do. A replacement folder has a different inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) node: (u64, u64),
    /// It is a folder, not a file.
    pub(super) folder: bool,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// A folder's content.
pub(super) struct Content {
    pub(super) stamp: Stamp,
    pub(super) files: Vec<Entry>,
    pub(super) folders: Vec<Box<str>>,
}

impl Stamp {
    fn of(data: &Metadata) -> Self {
        Self {
            node: (data.dev(), data.ino()),
            folder: data.is_dir(),
            modified: (data.mtime(), data.mtime_nsec()),
            changed: (data.ctime(), data.ctime_nsec()),
        }
    }

    /// The stamp of `path`; `None` if it does not exist.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn now(path: &FsPath) -> io::Result<Option<Self>> {
        Ok(present(fs::metadata(path))?.map(|data| Self::of(&data)))
    }
}

/// Maps "not found" to `None`.
fn present<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(e) => Err(e),
    }
}

impl Entry {
    fn of(name: &str, data: &Metadata) -> Self {
        let micros = |seconds: i64, nanos: i64| seconds.saturating_mul(1_000_000) + nanos / 1000;
        let born = data.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self {
            name: name.into(),
            size: data.len(),
            modified_us: micros(data.mtime(), data.mtime_nsec()),
            changed_us: micros(data.ctime(), data.ctime_nsec()),
            born_us: born.map_or(0, |time| i64::try_from(time.as_micros()).unwrap_or(0)),
            inode: data.ino(),
            linked: data.nlink() > 1,
            tag: None,
        }
    }

    /// An object. Its whole path is its name.
    pub(super) fn listed(file: &SourceFile) -> Self {
        Self {
            name: file.path.as_ref().into(),
            size: file.size,
            modified_us: file.modified_us,
            changed_us: file.modified_us,
            born_us: 0,
            inode: 0,
            linked: false,
            tag: file.etag.as_deref().map(Box::from),
        }
    }

    /// The file at `path`; `None` if there is none.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn now(path: &FsPath) -> io::Result<Option<Self>> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let link = present(fs::symlink_metadata(path))?.is_some_and(|data| data.is_symlink());
        let file = present(fs::metadata(path))?.filter(Metadata::is_file).map(|data| Self::of(&name, &data));
        Ok(file.map(|file| Self { linked: link || file.linked, ..file }))
    }

    /// The folder at a path of the local store, if it can be read.
    pub(super) fn of_folder(path: &str) -> Option<Self> {
        fs::metadata(FsPath::new("/").join(path)).ok().map(|data| Self::of("", &data))
    }

    /// Whether it was created after its modification time, as by `cp -p` or `gzip`.
    pub(super) fn is_copy(&self) -> bool {
        self.born_us > self.modified_us
    }

    /// What a record keeps of it.
    pub(super) fn metadata(&self) -> FileMetadata {
        FileMetadata { size: self.size, modified_us: self.modified_us, node: self.node(), inode: self.inode }
    }

    /// The same entry with an empty name, for when its folder's path is the whole name.
    pub(super) fn named_by_folder(self) -> Self {
        Self { name: "".into(), ..self }
    }

    /// The file's identity.
    pub(super) fn known(&self, url: &str) -> Known {
        Known { name: fnv1a(url), version: version(self.size, self.modified_us), node: self.node() }
    }

    /// Inodes are reused, so only inode and creation time together identify a file.
    pub(super) fn node(&self) -> u64 {
        match self.born_us {
            0 => 0,
            born => fnv1a([self.inode.to_le_bytes(), born.to_le_bytes()].concat()) >> 32,
        }
    }

    /// Converts to the form that other listings use.
    pub(super) fn file(&self, store: &Store, path: Path) -> SourceFile {
        let Self { size, modified_us, inode, .. } = self;
        // The ETag that the local store reports when the file is read.
        let local = || format!("{inode:x}-{:x}-{size:x}", (*modified_us).max(0));
        SourceFile {
            url: store.url(&path),
            store: store.clone(),
            path,
            size: *size,
            modified_us: *modified_us,
            node: self.node(),
            etag: if store.local { Some(local()) } else { self.tag.as_deref().map(str::to_owned) },
        }
    }
}

/// A hash that distinguishes versions of a file.
pub(super) fn version(size: u64, modified_us: i64) -> u64 {
    fnv1a([size.to_le_bytes(), modified_us.to_le_bytes()].concat())
}

/// Reads a folder; `None` if there is none.
///
/// # Errors
/// `file-name-unusable` for a name that is invalid in a URL, or an I/O error.
pub(super) fn read(folder: &str) -> Result<Option<Content>> {
    let place = FsPath::new("/").join(folder);
    let failed = |e| io_error(e, &format!("file://{}", place.display()));
    // Take the stamp first, so that entries added during the listing change it.
    let stamp = Stamp::now(&place).map_err(failed)?.filter(|stamp| stamp.folder);
    let Some(stamp) = stamp else { return Ok(None) };
    let Some(names) = present(fs::read_dir(&place)).map_err(failed)? else { return Ok(None) };
    let mut content = Content { stamp, files: Vec::new(), folders: Vec::new() };
    for entry in names {
        let entry = entry.map_err(failed)?;
        let Ok(name) = entry.file_name().into_string() else {
            let unusable = Path::from_absolute_path(entry.path()).err();
            let source =
                unusable.unwrap_or(object_store::path::Error::EmptySegment { path: folder.to_owned() });
            return Err(store_error(
                object_store::Error::InvalidPath { source },
                &format!("file:///{folder}"),
            ));
        };
        let link = entry.file_type().map_err(failed)?.is_symlink();
        match data_of(&entry).map_err(failed)? {
            Some(data) if data.is_dir() => content.folders.push(name.into()),
            Some(data) if data.is_file() && !is_staged(&name) => {
                let file = Entry::of(&name, &data);
                content.files.push(Entry { linked: link || file.linked, ..file });
            }
            Some(data) if data.is_file() => {
                static TOLD: std::sync::Once = std::sync::Once::new();
                TOLD.call_once(|| {
                    tracing::warn!(file = %entry.path().display(),
                        "a name that ends in `#` and digits marks an unfinished upload, and such files are not read; rename it if it is data");
                });
            }
            _ => {}
        }
    }
    Ok(Some(content))
}

/// An entry's metadata, following symlinks; `None` for a dangling link.
fn data_of(entry: &DirEntry) -> io::Result<Option<Metadata>> {
    let data = match entry.file_type()?.is_symlink() {
        true => fs::metadata(entry.path()),
        false => entry.metadata(),
    };
    match data {
        // A symlink loop counts as dangling.
        Err(e) if e.raw_os_error() == Some(ELOOP) => Ok(None),
        data => present(data),
    }
}

/// Whether the store would take a name for one of its own unfinished uploads, `x#1`.
pub(super) fn is_staged(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, n)| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}

/// The path of a name in a folder of the store.
///
/// # Errors
/// As [`read`].
pub(super) fn path(store: &Store, folder: &str, name: &str) -> Result<Path> {
    let slash = if folder.is_empty() || name.is_empty() { "" } else { "/" };
    let path = format!("{folder}{slash}{name}");
    Path::parse(&path).map_err(|source| {
        store_error(object_store::Error::InvalidPath { source }, &format!("{}/{path}", store.base))
    })
}
