//! Durable, atomic writes on the local file system: even after a power failure, a file is complete or absent.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use conveyor_model::{Error, Result};

use crate::errors::io_error;
use crate::{Created, codes};

/// Suffix of temporary files. Listings skip them, so leftovers from a crash are harmless.
pub const ASIDE: &str = ".tmp~";

/// Runs blocking file I/O off the async threads.
///
/// # Errors
/// The I/O error, or if the process is shutting down.
pub async fn aside<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let name = path.display().to_string();
    match tokio::task::spawn_blocking(move || work(&path)).await {
        Ok(result) => result.map_err(|e| io_error(e, &name)),
        Err(e) => Err(Error::runtime(codes::WRITE_STOPPED, "a file operation was cancelled")
            .because(e)
            .in_split(name)),
    }
}

/// Fsyncs a folder, making its entries durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(if folder.as_os_str().is_empty() { Path::new(".") } else { folder })?.sync_all()
}

/// Durably creates a folder and its parents.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    Root::NONE.make_folder(folder)
}

/// Durably creates many folders and their parents, syncing each parent only once.
pub fn make_folders(folders: &[PathBuf]) -> io::Result<()> {
    let mut changed = BTreeSet::new();
    for folder in folders {
        let missing = folder.ancestors().take_while(|above| !above.as_os_str().is_empty() && !above.is_dir());
        for folder in missing.collect::<Vec<_>>().into_iter().rev() {
            match fs::create_dir(folder) {
                Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
                _ => {}
            }
            changed.insert(folder.parent().unwrap_or(Path::new(".")));
        }
    }
    changed.into_iter().try_for_each(sync_folder)
}

/// Atomically creates a file, through a temporary one, unless the name is taken.
pub fn create(path: &Path, bytes: &[u8]) -> io::Result<Created> {
    Root::NONE.create(path, bytes)
}

/// The same for a file that is unlikely to be read soon, and so bypasses the page cache if it can.
pub fn create_uncached(path: &Path, bytes: &[u8]) -> io::Result<Created> {
    Root::NONE.create_uncached(path, bytes)
}

/// Renames a file, unless the new name is taken.
pub fn rename_new(from: &Path, to: &Path) -> io::Result<Created> {
    Root::NONE.rename_new(from, to)
}

/// A folder that writes never create. They create the missing folders below it, and fail with `NotFound` if it is gone.
#[derive(Debug, Clone, Copy)]
pub struct Root<'a>(Option<&'a Path>);

impl<'a> Root<'a> {
    /// Writes create all missing folders.
    pub const NONE: Self = Self(None);

    /// The paths of the writes must begin with `folder`.
    pub fn new(folder: &'a Path) -> Self {
        Self(Some(folder))
    }

    /// See [`make_folder`].
    pub fn make_folder(self, folder: &Path) -> io::Result<()> {
        if folder.as_os_str().is_empty() || self.0 == Some(folder) || folder.is_dir() {
            return Ok(());
        }
        let parent = folder.parent().unwrap_or(Path::new("."));
        self.make_folder(parent)?;
        match fs::create_dir(folder) {
            Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
            _ => {}
        }
        sync_folder(parent)
    }

    /// See [`create`].
    pub fn create(self, path: &Path, bytes: &[u8]) -> io::Result<Created> {
        self.create_with(path, bytes, |_, _| 0)
    }

    /// See [`create_uncached`].
    pub fn create_uncached(self, path: &Path, bytes: &[u8]) -> io::Result<Created> {
        self.create_with(path, bytes, write_direct)
    }

    /// `prefix` writes the first bytes, and returns their number.
    fn create_with(
        self,
        path: &Path,
        bytes: &[u8],
        prefix: fn(&Path, &[u8]) -> usize,
    ) -> io::Result<Created> {
        let folder = path.parent().unwrap_or(Path::new("."));
        self.make_folder(folder)?;
        let aside = aside_of(path);
        let written = File::create_new(&aside).and_then(|file| {
            let done = prefix(&aside, bytes);
            file.write_all_at(&bytes[done..], done as u64)?;
            file.sync_all()?;
            drop(file);
            fail::fail_point!("store-after-put-write");
            name_new(&aside, path)
        });
        // The temporary name is no longer needed, whatever the outcome.
        none_if_absent(fs::remove_file(&aside))?;
        let created = written?;
        fail::fail_point!("store-after-put-link");
        sync_folder(folder)?;
        Ok(created)
    }

    /// See [`rename_new`].
    pub fn rename_new(self, from: &Path, to: &Path) -> io::Result<Created> {
        let folder = to.parent().unwrap_or(Path::new("."));
        self.make_folder(folder)?;
        let created = name_new(from, to)?;
        fail::fail_point!("store-after-move-link");
        sync_folder(folder)?;
        if created == Created::New {
            none_if_absent(fs::remove_file(from))?;
        }
        Ok(created)
    }
}

/// Preserves a file under a second name, unaffected if the first is replaced. Never modify it in place.
pub fn keep(from: &Path, to: &Path) -> io::Result<()> {
    keep_with(from, to, |from, to| fs::hard_link(from, to))
}

fn keep_with(from: &Path, to: &Path, link: impl Fn(&Path, &Path) -> io::Result<()>) -> io::Result<()> {
    let folder = to.parent().unwrap_or(to);
    make_folder(folder)?;
    match link(from, to) {
        Err(e) if has_no_links(&e) => {
            let aside = aside_of(to);
            fs::copy(from, &aside)?;
            File::open(&aside)?.sync_all()?;
            fs::rename(aside, to)?;
        }
        linked => linked?,
    }
    sync_folder(folder)
}

/// A unique temporary name next to `path`.
fn aside_of(path: &Path) -> PathBuf {
    let name = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    // Truncate, so that the suffix fits the file name limit.
    let name: String = name.chars().take(40).collect();
    path.with_file_name(format!(".{name}-{}{ASIDE}", uuid::Uuid::new_v4().simple()))
}

/// Writes whole blocks with direct I/O, which takes a tenth of the CPU time of filling the page cache. It stops at any error:
/// some file systems refuse it, and an ordinary write of the same bytes reports a real fault.
#[cfg(target_os = "linux")]
fn write_direct(path: &Path, bytes: &[u8]) -> usize {
    use rustix::fs::{Mode, OFlags, open};
    const BLOCK: usize = 1 << 20;
    const ALIGNMENT: usize = 4096;

    let file = (bytes.len() >= BLOCK)
        .then(|| open(path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()));
    let Some(Ok(file)) = file else { return 0 };
    let (file, mut buffer) = (File::from(file), vec![0; BLOCK + ALIGNMENT]);
    let start = buffer.as_ptr().align_offset(ALIGNMENT);
    let aligned = &mut buffer[start..][..BLOCK];
    let written = bytes.as_chunks::<BLOCK>().0.iter().zip((0..).step_by(BLOCK)).take_while(|(block, at)| {
        aligned.copy_from_slice(*block);
        file.write_all_at(aligned, *at).is_ok()
    });
    written.count() * BLOCK
}

#[cfg(not(target_os = "linux"))]
fn write_direct(_: &Path, _: &[u8]) -> usize {
    0
}

/// A link fails if the name is taken, which a rename does not.
fn name_new(from: &Path, to: &Path) -> io::Result<Created> {
    name_new_with(from, to, |from, to| fs::hard_link(from, to))
}

fn name_new_with(
    from: &Path,
    to: &Path,
    link: impl Fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<Created> {
    match link(from, to) {
        Ok(()) => Ok(Created::New),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(Created::Exists),
        Err(e) if has_no_links(&e) => {
            // Lock the folder to serialize the existence check on this machine. Where locking is unsupported,
            // the log fences writers.
            let folder = File::open(to.parent().unwrap_or(Path::new(".")))?;
            drop(folder.lock());
            if to.try_exists()? {
                return Ok(Created::Exists);
            }
            fs::rename(from, to).map(|()| Created::New)
        }
        Err(e) => Err(e),
    }
}

/// Whether linking failed because the file system has no hard links, like FAT, exFAT and some network mounts.
fn has_no_links(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::PermissionDenied | ErrorKind::TooManyLinks)
}

/// Maps "not found" to `None`.
///
/// # Errors
/// Any other error.
pub fn none_if_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uncached_file_has_all_its_bytes() {
        let (folder, bytes) = (tempfile::tempdir().unwrap(), b"0123456".repeat(400_000));
        for len in [0, (1 << 20) - 1, 1 << 20, bytes.len() - 1] {
            let (path, bytes) = (folder.path().join(len.to_string()), &bytes[1..][..len]);
            assert_eq!(create_uncached(&path, bytes).unwrap(), Created::New);
            assert!(fs::read(path).unwrap() == bytes, "{len}");
        }
    }

    /// Fails as FAT does.
    fn no_link(_: &Path, _: &Path) -> io::Result<()> {
        Err(io::Error::from(ErrorKind::PermissionDenied))
    }

    #[test]
    fn a_file_system_without_links_takes_files_too() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("a"), "1").unwrap();
        keep_with(&at("a"), &at("kept/b"), no_link).unwrap();
        fs::write(at("a"), "2").unwrap();
        assert_eq!(fs::read_to_string(at("kept/b")).unwrap(), "1");
        assert_eq!(name_new_with(&at("a"), &at("kept/b"), no_link).unwrap(), Created::Exists);
        assert_eq!(name_new_with(&at("a"), &at("c"), no_link).unwrap(), Created::New);
        assert_eq!(fs::read_to_string(at("c")).unwrap(), "2");
        assert!(!at("a").exists());
    }

    #[test]
    fn without_links_too_one_of_many_writers_gets_the_name() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: String| folder.path().join(name);
        let got = std::thread::scope(|scope| {
            let writers: Vec<_> = (0..8)
                .map(|n| {
                    let (from, to) = (at(format!("from-{n}")), at("to".to_owned()));
                    fs::write(&from, n.to_string()).unwrap();
                    scope.spawn(move || name_new_with(&from, &to, no_link).unwrap())
                })
                .collect();
            writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
        });
        assert_eq!(got.iter().filter(|created| **created == Created::New).count(), 1);
    }

    #[test]
    fn the_longest_name_can_be_created() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x".repeat(255));
        assert_eq!(create(&path, b"1").unwrap(), Created::New);
        assert_eq!(create(&path, b"2").unwrap(), Created::Exists);
        assert_eq!(fs::read(&path).unwrap(), b"1");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
