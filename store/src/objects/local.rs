//! Objects as files of a local directory.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::{Error, Result};
use conveyor_objects::files::{ASIDE, Root, make_folder, none_if_absent};

use super::{Created, Objects};
use crate::codes;

/// Objects as files of a directory.
#[derive(Debug)]
pub(crate) struct Local {
    root: PathBuf,
    location: String,
    held: Option<Held>,
}

/// The store's directory, which must be neither replaced nor created again.
#[derive(Debug, Clone)]
struct Held {
    folder: PathBuf,
    /// Its device and inode.
    place: (u64, u64),
}

impl Held {
    fn new(folder: &Path) -> Result<Self> {
        let found = fs::canonicalize(folder).and_then(|real| Ok(Self { place: place(&real)?, folder: real }));
        let found = none_if_absent(found).map_err(|e| failure("open the store's directory", folder, e))?;
        found.ok_or_else(|| gone(folder))
    }

    /// The directory may be moved during `work`, which would then take a stored object for a missing one.
    fn guard<T>(&self, work: impl FnOnce(Root<'_>) -> Result<T>) -> Result<T> {
        self.check()?;
        let done = work(Root::new(&self.folder));
        self.check()?;
        done
    }

    fn check(&self) -> Result<()> {
        if place(&self.folder).ok() == Some(self.place) { Ok(()) } else { Err(gone(&self.folder)) }
    }
}

impl Local {
    pub(crate) fn open(root: &Path, location: &str) -> Result<Self> {
        let failed = |e| failure("open the store's directory", root, e);
        make_folder(root).map_err(failed)?;
        let root = fs::canonicalize(root).map_err(failed)?;
        Ok(Self { root, location: location.trim_end_matches('/').to_owned(), held: None })
    }

    /// Opens a directory without creating it; a missing one has no objects.
    pub(crate) fn existing(root: &Path, location: &str) -> Self {
        let real = fs::canonicalize(root).unwrap_or_else(|_| root.to_owned());
        Self { root: real, location: location.trim_end_matches('/').to_owned(), held: None }
    }

    /// Pins the root directory, so that a replacement is detected.
    pub(crate) fn held(mut self) -> Result<Self> {
        self.held = Some(Held::new(&self.root)?);
        Ok(self)
    }

    /// Opens the folder `name` of a store's directory, and pins that directory.
    pub(crate) fn in_store(store: &Path, name: &str, location: &str) -> Result<Self> {
        let held = Held::new(store)?;
        let root = held.folder.join(name);
        held.guard(|store| store.make_folder(&root).map_err(|e| failure("create a folder", &root, e)))?;
        Ok(Self { root, location: location.to_owned(), held: Some(held) })
    }

    fn path(&self, key: &str) -> PathBuf {
        self.root.join(key)
    }

    /// Runs blocking file work off the threads that drive tasks.
    async fn blocking<T: Send + 'static>(
        &self,
        what: &'static str,
        key: &str,
        work: impl FnOnce(Root<'_>, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let path = self.path(key);
        let held = self.held.clone();
        let done = tokio::task::spawn_blocking(move || {
            let work = |root: Root<'_>| work(root, &path).map_err(|e| failure(what, &path, e));
            match held {
                Some(held) => held.guard(work),
                None => work(Root::NONE),
            }
        })
        .await;
        done.unwrap_or_else(|e| {
            Err(Error::runtime(codes::STORE_STOPPED, "the process is stopping during a file operation")
                .because(e))
        })
    }
}

#[async_trait]
impl Objects for Local {
    async fn create(&self, key: &str, bytes: Bytes) -> Result<Created> {
        // State is read only after a restart.
        let is_state = key.ends_with(".state");
        self.blocking("write an object", key, move |root, path| {
            let create = if is_state { Root::create_uncached } else { Root::create };
            fail::fail_point!("store-before-put");
            let created = retry_if_folder_removed(|| create(root, path, &bytes));
            fail::fail_point!("store-after-put");
            created
        })
        .await
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        self.blocking("read an object", key, |_, path| {
            none_if_absent(fs::read(path)).map(|b| b.map(Bytes::from))
        })
        .await
    }

    async fn size(&self, key: &str) -> Result<Option<u64>> {
        self.blocking("inspect an object", key, |_, path| {
            none_if_absent(fs::metadata(path)).map(|m| m.map(|m| m.len()))
        })
        .await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<Created> {
        let to = self.path(to);
        self.blocking("publish an object", from, move |root, from| {
            fail::fail_point!("store-before-move");
            let renamed = retry_if_folder_removed(|| root.rename_new(from, &to));
            fail::fail_point!("store-after-move");
            renamed
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        let root = self.root.clone();
        self.blocking("delete an object", key, move |_, path| {
            fail::fail_point!("store-before-delete");
            none_if_absent(fs::remove_file(path))?;
            remove_empty_folders(&root, path);
            Ok(())
        })
        .await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        let root = self.root.clone();
        self.blocking("list objects", prefix, move |_, folder| {
            let mut found = Vec::new();
            walk(&root, folder, &mut found)?;
            found.sort();
            Ok(found)
        })
        .await
    }

    fn location(&self) -> &str {
        &self.location
    }
}

/// A directory's device and inode.
fn place(root: &Path) -> io::Result<(u64, u64)> {
    use std::os::unix::fs::MetadataExt as _;
    let found = fs::metadata(root)?;
    Ok((found.dev(), found.ino()))
}

fn gone(root: &Path) -> Error {
    Error::unavailable(codes::STORE_GONE, "the store's directory is gone, or another one is in its place")
        .in_split(root.display())
        .help("mount or move it back; nothing is committed until then. If it was moved on purpose, restart the process")
}

/// Removes folders left empty. One that cannot be removed is in use again.
fn remove_empty_folders(root: &Path, path: &Path) {
    let folders = path.ancestors().skip(1).take_while(|folder| *folder != root);
    for folder in folders {
        if fs::remove_dir(folder).is_err() {
            break;
        }
    }
}

/// Retries if another thread or process removed the folder as empty just before its first write. With busy
/// writers this recurs, because a new folder is empty during its fsync. The limit is for other causes.
fn retry_if_folder_removed<T>(work: impl Fn() -> io::Result<T>) -> io::Result<T> {
    const TRIES: usize = 1_000;
    let mut done = work();
    for _ in 1..TRIES {
        match &done {
            Err(e) if e.kind() == ErrorKind::NotFound => done = work(),
            _ => break,
        }
    }
    done
}

fn walk(root: &Path, folder: &Path, found: &mut Vec<(String, u64)>) -> io::Result<()> {
    let Some(entries) = none_if_absent(fs::read_dir(folder))? else { return Ok(()) };
    for entry in entries {
        let entry = entry?;
        let Some(kind) = none_if_absent(entry.file_type())? else { continue };
        let path = entry.path();
        if kind.is_dir() {
            walk(root, &path, found)?;
        } else if kind.is_file() && !path.as_os_str().to_string_lossy().ends_with(ASIDE) {
            // A file may go while the folder is listed.
            let Some(meta) = none_if_absent(entry.metadata())? else { continue };
            let key = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
            found.push((key, meta.len()));
        }
    }
    Ok(())
}

fn failure(what: &str, path: &Path, cause: io::Error) -> Error {
    let error = match cause.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Error::exhausted(codes::DISK_FULL, format!("could not {what}"))
                .help("free some space: nothing that was committed is lost")
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotADirectory => {
            Error::bad_input(codes::STORE_UNWRITABLE, format!("could not {what}"))
                .help("check the path and its permissions")
        }
        _ => Error::runtime(codes::STORE_IO, format!("could not {what}")),
    };
    error.because(cause).in_split(path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_store_that_is_moved_during_an_operation_is_not_created_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = dir.path().join("store");
        let moved = dir.path().join("moved");
        let own = Local::open(&store, "store").and_then(Local::held).expect("it opens");
        let letters = Local::in_store(&store, "dlq", "store/dlq").expect("it opens");
        let operations: [fn(Root<'_>, &Path) -> io::Result<()>; 3] = [
            |root, path| root.create(path, b"1").map(drop),
            |root, path| root.rename_new(&path.with_extension("staged"), path).map(drop),
            |_, path| none_if_absent(fs::read(path)).map(drop),
        ];
        for objects in [own, letters] {
            for operation in operations {
                let paths = [store.clone(), moved.clone()];
                let done = objects.blocking("test", "a/b", move |root, path| {
                    fs::rename(&paths[0], &paths[1])?;
                    operation(root, path)
                });
                assert_eq!(done.await.expect_err("it is gone").code(), codes::STORE_GONE);
                let opened = Local::in_store(&store, "dlq", "store/dlq");
                assert_eq!(opened.expect_err("it is gone").code(), codes::STORE_GONE);
                assert!(!store.exists());
                fs::rename(&moved, &store).expect("it comes back");
            }
            assert_eq!(objects.create("a/b", Bytes::new()).await.expect("it is back"), Created::New);
        }
    }
}
