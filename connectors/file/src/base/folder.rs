//! Lists local folders, and opens their files.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path as FsPath, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use object_store::path::Path;
use tokio::task::spawn_blocking;

use crate::base::chunks::stopped;
use crate::base::config::by_name;
use crate::base::listing::{SourceFile, vanished};
use crate::base::matcher::Matcher;
use crate::base::store::{Store, file_changed, io_error, store_error};
use crate::codes;

/// The errno for a symlink loop.
const ELOOP: i32 = 40;

/// The hashes by which a scan detects that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Known {
    /// Of its URL.
    pub(crate) name: u64,
    /// Of its length and modification time.
    pub(crate) version: u64,
    /// Of its inode and creation time, in 32 bits; 0 if unknown.
    pub(crate) node: u64,
}

/// A file's metadata.
pub(crate) struct Entry {
    /// Its name within the folder.
    pub(crate) name: Box<str>,
    /// Length in bytes.
    pub(crate) size: u64,
    /// Modification time in microseconds since the Unix epoch. Any program can set it.
    pub(crate) modified_us: i64,
    /// Time of the last change of any kind, including renames. Only the migration of 0.2.0's positions uses it.
    pub(crate) changed_us: i64,
    /// Creation time; 0 if the file system does not report it.
    pub(crate) born_us: i64,
    pub(crate) inode: u64,
    pub(crate) device: u64,
    /// Its name is a symbolic link.
    pub(crate) linked: bool,
    /// An object's ETag.
    tag: Option<Box<str>>,
}

/// Metadata that changes when a folder's entries do. A replacement folder has a different inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) node: (u64, u64),
    /// It is a folder, not a file.
    pub(crate) folder: bool,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// A folder's content.
pub(crate) struct Content {
    pub(crate) stamp: Stamp,
    pub(crate) files: Vec<Entry>,
    pub(crate) folders: Vec<Box<str>>,
    /// Other entries: the name, whether it is a folder, and why it cannot be read.
    unusable: Vec<(String, bool, Error)>,
}

/// Files and folders that a path matches but that cannot be listed, by URL.
pub(crate) type Unreadable = BTreeMap<Arc<str>, Error>;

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
    pub(crate) fn now(path: &FsPath) -> io::Result<Option<Self>> {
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
    fn of(name: &str, data: &Metadata, path: impl FnOnce() -> PathBuf) -> Self {
        let micros = |seconds: i64, nanos: i64| seconds.saturating_mul(1_000_000) + nanos / 1000;
        let born = data.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self {
            name: name.into(),
            size: data.len(),
            modified_us: micros(data.mtime(), data.mtime_nsec()),
            changed_us: micros(data.ctime(), data.ctime_nsec()),
            born_us: born
                .map_or_else(|| created_us(&path()), |time| i64::try_from(time.as_micros()).ok())
                .unwrap_or(0),
            inode: data.ino(),
            device: data.dev(),
            linked: false,
            tag: None,
        }
    }

    /// An object. Its whole path is its name.
    pub(crate) fn listed(file: &SourceFile) -> Self {
        Self {
            name: file.path.as_ref().into(),
            size: file.size,
            modified_us: file.modified_us,
            changed_us: file.modified_us,
            born_us: 0,
            inode: 0,
            device: 0,
            linked: false,
            tag: file.etag.as_deref().map(Box::from),
        }
    }

    /// The file at `path`; `None` if there is none.
    pub(crate) fn now(path: &FsPath) -> io::Result<Option<Self>> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let link = present(fs::symlink_metadata(path))?.is_some_and(|data| data.is_symlink());
        let file = present(fs::metadata(path))?
            .filter(Metadata::is_file)
            .map(|data| Self::of(&name, &data, || path.to_owned()));
        Ok(file.map(|file| Self { linked: link, ..file }))
    }

    /// The folder at a path of the local store, if it can be read.
    pub(crate) fn of_folder(path: &str) -> Option<Self> {
        fs::metadata(on_disk(path)).ok().map(|data| Self::of("", &data, || on_disk(path)))
    }

    /// Whether it may have been created after its modification time, as by `cp -p` or `gzip`.
    pub(crate) fn is_copy(&self) -> bool {
        self.born_us == 0 || self.born_us > self.modified_us
    }

    /// The file's identity.
    pub(crate) fn known(&self, url: &str) -> Known {
        Known { name: fnv1a(url), version: version(self.size, self.modified_us), node: self.node() }
    }

    /// Inodes are reused, so only inode and creation time together identify a file.
    pub(crate) fn node(&self) -> u64 {
        match self.born_us {
            0 => 0,
            born => fnv1a([self.inode.to_le_bytes(), born.to_le_bytes()].concat()) >> 32,
        }
    }

    /// Converts to the form that other listings use.
    pub(crate) fn file(&self, store: &Store, path: Path) -> SourceFile {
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
            born_us: self.born_us,
            handle: None,
            etag: if store.local { Some(local()) } else { self.tag.as_deref().map(str::to_owned) },
        }
    }
}

/// A hash that distinguishes versions of a file.
pub(crate) fn version(size: u64, modified_us: i64) -> u64 {
    fnv1a([size.to_le_bytes(), modified_us.to_le_bytes()].concat())
}

/// Asks the kernel for a creation time. With some C libraries, the standard library does not.
#[cfg(target_os = "linux")]
fn created_us(path: &FsPath) -> Option<i64> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME).ok()?;
    let time_us = found.stx_btime.tv_sec.checked_mul(1_000_000)? + i64::from(found.stx_btime.tv_nsec / 1000);
    (found.stx_mask & StatxFlags::BTIME.bits() != 0 && time_us > 0).then_some(time_us)
}

#[cfg(not(target_os = "linux"))]
fn created_us(_: &FsPath) -> Option<i64> {
    None
}

/// The OS path for a store path.
pub(crate) fn on_disk(path: &str) -> PathBuf {
    FsPath::new("/").join(path)
}

/// A name below a folder of the store.
pub(crate) fn join(folder: &str, name: &str) -> String {
    let slash = if folder.is_empty() || name.is_empty() { "" } else { "/" };
    format!("{folder}{slash}{name}")
}

/// Opens a local file unless it is open, and returns it with its current length and date.
///
/// # Errors
/// `file-vanished` or `file-changed` if its name no longer refers to the file that was listed.
pub(crate) async fn open(file: &SourceFile) -> Result<SourceFile> {
    let file = file.clone();
    if !file.store.local {
        return Ok(file);
    }
    let open = move || {
        let (path, failed) = (on_disk(file.path.as_ref()), |e| io_error(e, &file.url));
        let handle = match &file.handle {
            Some(handle) => handle.clone(),
            None => Arc::new(present(File::open(&path)).map_err(failed)?.ok_or_else(|| vanished(&file.url))?),
        };
        let now =
            Entry::of("", &handle.metadata().map_err(failed)?, || path).file(&file.store, file.path.clone());
        if file.handle.is_none() && (now.inode(), now.node) != (file.inode(), file.node) {
            return Err(file_changed(&file.url));
        }
        Ok(SourceFile { size: now.size, modified_us: now.modified_us, handle: Some(handle), ..file })
    };
    spawn_blocking(open).await.map_err(stopped)?
}

/// What a pattern matches in one folder, or the single file that it names, with an empty name.
///
/// # Errors
/// On an I/O error. A subfolder without permission is only `unreadable`.
pub(crate) fn matching(shape: &Matcher, path: &str, unreadable: &mut Unreadable) -> Result<Option<Content>> {
    let url = format!("file:///{path}");
    let mut content = match read(path, |_, _| true) {
        Ok(Some(content)) => content,
        Ok(None) if shape.plain && path == shape.base => {
            let stamp = Stamp::now(&on_disk(path)).map_err(|e| io_error(e, &url))?;
            let file = Entry::now(&on_disk(path)).map_err(|e| io_error(e, &url))?;
            let files = file.map(|file| vec![Entry { name: "".into(), ..file }]);
            return Ok(stamp.zip(files).map(|(stamp, files)| Content {
                stamp,
                files,
                folders: vec![],
                unusable: vec![],
            }));
        }
        Err(e) if e.code() == codes::FILE_NOT_ACCESSIBLE && path != shape.base => {
            unreadable.extend((!path.ends_with("/lost+found")).then(|| (url.into(), e)));
            return Ok(None);
        }
        other => return other,
    };
    let matches = |name: &str, is_folder: bool| match is_folder {
        true => shape.below(&join(path, name)).is_some_and(|names| shape.enters(&names)),
        false => shape.names_path(&join(path, name)),
    };
    content.files.retain(|file| matches(&file.name, false));
    content.folders.retain(|name| matches(name, true));
    let unusable = content.unusable.drain(..).filter(|(name, is_folder, _)| matches(name, *is_folder));
    unreadable.extend(unusable.map(|(name, _, e)| (format!("{url}/{}", name.escape_debug()).into(), e)));
    Ok(Some(content))
}

/// Reads the entries of a folder whose name and inode are `wanted`; `None` if there is no folder.
///
/// # Errors
/// On an I/O error of the folder itself.
pub(crate) fn read(folder: &str, wanted: impl Fn(&str, u64) -> bool) -> Result<Option<Content>> {
    let (place, url) = (on_disk(folder), format!("file:///{folder}"));
    let failed = |e| io_error(e, &url);
    // Take the stamp first, so that entries added during the listing change it.
    let stamp = Stamp::now(&place).map_err(failed)?.filter(|stamp| stamp.folder);
    let Some(stamp) = stamp else { return Ok(None) };
    let Some(names) = present(fs::read_dir(&place)).map_err(failed)? else { return Ok(None) };
    let mut content = Content { stamp, files: Vec::new(), folders: Vec::new(), unusable: Vec::new() };
    for entry in names {
        let entry = entry.map_err(failed)?;
        let raw = entry.file_name();
        let name = raw.to_string_lossy();
        // The local store writes `a.csv` as `a.csv#1` first.
        let is_upload =
            is_staged(&name) && name.split('#').next().is_some_and(|stem| by_name(stem).0.is_some());
        if is_upload || !wanted(&name, entry.ino()) {
            continue;
        }
        let linked = entry.file_type().is_ok_and(|kind| kind.is_symlink());
        let is_odd = raw.to_str().is_none_or(|name| name.contains(|c: char| c.is_ascii_control()));
        let is_loop = |data: &Metadata| {
            let is_target = |above: &&FsPath| {
                fs::metadata(above).is_ok_and(|of| Stamp::of(&of).node == Stamp::of(data).node)
            };
            linked && place.ancestors().filter(is_target).count() > 1
        };
        match data_of(&entry) {
            Ok(Some(data)) if is_odd || data.is_file() && is_staged(&name) => {
                let why = format!(
                    "the name {raw:?} is not UTF-8, has control characters, or ends in `#` and digits"
                );
                let error = Error::bad_input(codes::FILE_NAME_UNUSABLE, why)
                    .help("rename it, or exclude it from `path`");
                content.unusable.push((name.into(), data.is_dir(), error.in_split(&url)));
            }
            Ok(Some(data)) if data.is_dir() && !is_loop(&data) => content.folders.push(name.into()),
            Ok(Some(data)) if data.is_file() => {
                content.files.push(Entry { linked, ..Entry::of(&name, &data, || entry.path()) })
            }
            Ok(_) => {}
            Err(e) => {
                let (error, is_folder) =
                    (io_error(e, &join(&url, &name)), entry.file_type().is_ok_and(|kind| kind.is_dir()));
                content.unusable.push((name.into(), is_folder, error));
            }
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
pub(crate) fn is_staged(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, n)| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}

/// The path of a name in a folder of the store.
///
/// # Errors
/// `file-name-unusable`.
pub(crate) fn path(store: &Store, folder: &str, name: &str) -> Result<Path> {
    let path = join(folder, name);
    Path::parse(&path).map_err(|source| {
        store_error(object_store::Error::InvalidPath { source }, &format!("{}/{path}", store.base))
    })
}
