//! A local folder or object store prefix to read and write, with names relative to it.
//!
//! Local writes are made durable by fsync of the file and its folder; an object is durable once the store
//! confirms it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path as FsPath, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Result};
use futures::TryStreamExt as _;
use object_store::path::Path;

use crate::copies;
use crate::errors::{not_found, store_error};
use crate::files::{self, ASIDE, aside, make_folder, none_if_absent, sync_folder};
use crate::location::{Location, Store, local};
use crate::names::{MAX_NAME, encoded, join};
use crate::pieces::{Pieces, join_local};
use crate::upload::Upload;
use crate::writer::Writer;
use crate::{Created, codes};

/// Maximum length of a local path in bytes.
const MAX_PATH: usize = if cfg!(target_os = "linux") { 4095 } else { 1023 };
/// Maximum length of an object key in bytes.
const MAX_KEY: usize = 1024;
/// Bytes kept free for the name of a file in a folder.
const FILE_NAME: usize = 128;

/// A folder.
#[derive(Clone)]
pub enum Folder {
    /// On the local file system.
    Local(Arc<PathBuf>),
    /// In an object store.
    Remote(Store, Path),
}

impl Folder {
    /// The folder at a location.
    ///
    /// # Errors
    /// `BadInput` if nothing can be written there (plain HTTP).
    pub fn new(location: Location) -> Result<Self> {
        if let Some(path) = location.local_path() {
            return Ok(Folder::Local(Arc::new(path)));
        }
        if !location.store.lists {
            return Err(Error::bad_input(
                codes::TARGET_READ_ONLY,
                "plain HTTP servers can only be read from",
            )
            .in_split(&location.store.base)
            .help("write to a local path, s3://, gs:// or az://"));
        }
        let prefix = Path::parse(&location.path)
            .map_err(|e| Error::bad_input(codes::PATH_INVALID, "the path cannot be used").because(e))?;
        Ok(Folder::Remote(location.store, prefix))
    }

    /// The full path or URL of a name, for display.
    pub fn display(&self, name: &str) -> String {
        match self {
            Folder::Local(root) => root.join(name).display().to_string(),
            Folder::Remote(store, prefix) => store.url(&join(prefix, name)).to_string(),
        }
    }

    /// Whether it is a folder of the local file system.
    pub fn is_local(&self) -> bool {
        matches!(self, Folder::Local(_))
    }

    /// The store and path for a name.
    ///
    /// # Errors
    /// `path-invalid` if the name is not a valid path.
    pub fn place(&self, name: &str) -> Result<(Store, Path)> {
        match self {
            Folder::Local(root) => {
                let location = local(&root.join(name))?;
                let path = Path::parse(&location.path).map_err(|e| {
                    Error::bad_input(codes::PATH_INVALID, "the path cannot be used").because(e)
                })?;
                Ok((location.store, path))
            }
            Folder::Remote(store, prefix) => Ok((store.clone(), join(prefix, name))),
        }
    }

    /// Whether a folder of this name, and objects in it, fit the path length limits.
    pub fn has_room(&self, folder: &str) -> bool {
        match self {
            Folder::Local(root) => {
                folder.split('/').all(|part| part.len() <= MAX_NAME)
                    && root.as_os_str().len() + folder.len() + FILE_NAME <= MAX_PATH
            }
            // Servers backed by a file system apply its name limit to each key segment.
            Folder::Remote(_, prefix) => {
                let key = join(prefix, folder);
                key.parts().all(|part| part.as_ref().len() <= MAX_NAME)
                    && key.as_ref().len() + FILE_NAME <= MAX_KEY
            }
        }
    }

    /// Starts an object of about `size` bytes under a new name.
    ///
    /// # Errors
    /// When the folder cannot be written to, or the name is taken.
    pub async fn create(&self, name: &str, size: u64) -> Result<Writer> {
        match self {
            Folder::Local(root) => {
                let path = root.join(name);
                let file = aside(path.clone(), |path| {
                    make_folder(path.parent().unwrap_or(path))?;
                    File::options().write(true).create_new(true).open(path)
                });
                Ok(Writer::Local { file: Some(file.await?), pending: None, path })
            }
            Folder::Remote(store, prefix) => {
                Ok(Writer::Remote(Box::new(Upload::new(store, join(prefix, name), size))))
            }
        }
    }

    /// Makes folders that are about to get objects. An object store needs none.
    pub async fn make(&self, folders: &BTreeSet<&str>) -> Result<()> {
        let Folder::Local(root) = self else { return Ok(()) };
        let folders: Vec<PathBuf> = folders.iter().map(|folder| root.join(folder)).collect();
        aside(root.to_path_buf(), move |_| files::make_folders(&folders)).await
    }

    /// Makes the names of a folder durable.
    pub async fn sync(&self, folder: &str) -> Result<()> {
        match self {
            Folder::Local(root) => aside(root.join(folder), sync_folder).await,
            Folder::Remote(..) => Ok(()),
        }
    }

    /// Gives an object of `size` bytes its final name. `false` if there is no object `from`. Durable after [`Folder::sync`].
    pub async fn rename(&self, from: &str, to: &str, size: u64) -> Result<bool> {
        match self {
            Folder::Local(root) => {
                let to = root.join(to);
                let renamed = aside(root.join(from), move |from| {
                    if !from.try_exists()? {
                        return Ok(false);
                    }
                    make_folder(to.parent().unwrap_or(&to))?;
                    fs::rename(from, &to).map(|()| true)
                });
                renamed.await
            }
            Folder::Remote(store, prefix) => {
                let (from, to) = (join(prefix, from), join(prefix, to));
                if !copies::copy(store, &from, &to, size).await? {
                    return Ok(false);
                }
                fail::fail_point!("file-publish-after-copy");
                store.remove(&from).await.map(|()| true)
            }
        }
    }

    /// Whether an object exists.
    pub async fn exists(&self, name: &str) -> Result<bool> {
        match self {
            Folder::Local(root) => aside(root.join(name), FsPath::try_exists).await,
            Folder::Remote(store, prefix) => Ok(store.look(&join(prefix, name)).await?.is_some()),
        }
    }

    /// Whether an object exists under the percent-encoded name that earlier versions used in object stores.
    pub async fn exists_encoded(&self, name: &str) -> Result<bool> {
        let Folder::Remote(store, prefix) = self else { return Ok(false) };
        Ok(store.look(&encoded(prefix, name)).await?.is_some())
    }

    /// Writes a small object whole and durably, unless there is one of this name: then `false`.
    pub async fn put_new(&self, name: &str, bytes: Vec<u8>) -> Result<bool> {
        let created = match self {
            Folder::Local(root) => {
                Some(aside(root.join(name), move |path| files::create(path, &bytes)).await?)
            }
            // After a lost response the caller must inspect the object, as if another process had written it.
            Folder::Remote(store, prefix) => {
                store.try_create(&join(prefix, name), &Bytes::from(bytes)).await?
            }
        };
        Ok(created == Some(Created::New))
    }

    /// Reads an object whole.
    ///
    /// # Errors
    /// If it is not there.
    pub async fn read(&self, name: &str) -> Result<Bytes> {
        match self {
            Folder::Local(root) => aside(root.join(name), |path| fs::read(path)).await.map(Bytes::from),
            Folder::Remote(store, prefix) => {
                store.read(&join(prefix, name)).await?.ok_or_else(|| not_found(&self.display(name)))
            }
        }
    }

    /// The size of an object in bytes.
    ///
    /// # Errors
    /// If it does not exist.
    pub async fn size(&self, name: &str) -> Result<u64> {
        match self {
            Folder::Local(root) => aside(root.join(name), |path| path.metadata()).await.map(|m| m.len()),
            Folder::Remote(store, prefix) => {
                let meta = store.look(&join(prefix, name)).await?;
                meta.map(|m| m.size).ok_or_else(|| not_found(&self.display(name)))
            }
        }
    }

    /// At most `length` bytes of an object from `start` on; fewer where it ends before.
    ///
    /// # Errors
    /// If it is not there.
    pub async fn read_range(&self, name: &str, start: u64, length: usize) -> Result<Vec<u8>> {
        match self {
            Folder::Local(root) => {
                let read = aside(root.join(name), move |path| {
                    let mut file = File::open(path)?;
                    file.seek(SeekFrom::Start(start))?;
                    let mut bytes = Vec::with_capacity(length);
                    file.take(length as u64).read_to_end(&mut bytes).map(|_| bytes)
                });
                read.await
            }
            Folder::Remote(store, prefix) => {
                let end = self.size(name).await?.min(start.saturating_add(length as u64));
                let range = start.min(end)..end;
                store.range(&join(prefix, name), range, None).await.map(|bytes| bytes.to_vec())
            }
        }
    }

    /// Sorted names of the objects directly in a folder; empty if there is no such folder.
    pub async fn names(&self, folder: &str) -> Result<Vec<String>> {
        let mut names = match self {
            Folder::Local(root) => aside(root.join(folder), local_names).await?,
            Folder::Remote(store, prefix) => {
                let folder = join(prefix, folder);
                let listed = store.objects.list_with_delimiter(Some(&folder)).await;
                let listed = listed.map_err(|e| store_error(e, &store.url(&folder)))?;
                let objects = listed.objects.iter().map(|object| &object.location);
                // The folder itself may have a marker.
                let objects = objects.filter(|location| **location != folder);
                objects.filter_map(|location| location.filename().map(str::to_owned)).collect()
            }
        };
        names.sort_unstable();
        Ok(names)
    }

    /// The names of the objects at any depth. Links are not followed, and files and folders whose names `skip` accepts are left out.
    pub async fn walk(&self, skip: fn(&str) -> bool) -> Result<Vec<String>> {
        match self {
            Folder::Local(root) => aside(root.to_path_buf(), move |root| local_walk(root, skip)).await,
            Folder::Remote(store, prefix) => {
                let listed = store.objects.list(Some(prefix)).try_collect::<Vec<_>>().await;
                let listed = listed.map_err(|e| store_error(e, &store.url(prefix)))?;
                let below = listed.iter().filter_map(|object| object.location.prefix_match(prefix));
                let names = below.map(|parts| Path::from_iter(parts).to_string());
                Ok(names.filter(|name| !name.is_empty() && !name.split('/').any(skip)).collect())
            }
        }
    }

    /// Deletes an object, if it is there.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self {
            Folder::Local(root) => {
                aside(root.join(name), |path| none_if_absent(fs::remove_file(path)).map(drop)).await
            }
            Folder::Remote(store, prefix) => store.remove(&join(prefix, name)).await,
        }
    }

    /// Preserves the current version of `from` under the name `to`. Returns false if `from` does not exist.
    pub async fn keep(&self, from: &str, to: &str) -> Result<bool> {
        match self {
            Folder::Local(root) => {
                let from = root.join(from);
                // Published files are replaced whole and never modified in place, so a link preserves this
                // version.
                aside(root.join(to), move |to| {
                    Ok(from.try_exists()? && files::keep(&from, to).map(|()| true)?)
                })
                .await
            }
            Folder::Remote(store, prefix) => {
                let path = join(prefix, from);
                match store.look(&path).await? {
                    Some(meta) => copies::copy(store, &path, &join(prefix, to), meta.size).await,
                    None => Ok(false),
                }
            }
        }
    }

    /// Writes pieces into one object `to`, which appears whole or not at all.
    ///
    /// # Errors
    /// When a piece is missing or the folder cannot be written.
    pub async fn concatenate(&self, pieces: Pieces, scratch: &str, to: &str) -> Result<()> {
        match self {
            Folder::Local(root) => {
                let (folder, scratch) = (root.clone(), root.join(scratch));
                aside(root.join(to), move |to| join_local(&folder, &pieces, &scratch, to)).await
            }
            Folder::Remote(store, prefix) => {
                let mut joined = Upload::new(store, join(prefix, to), pieces.size);
                joined.put(pieces.head.clone().into()).await?;
                for (part, gap) in pieces.objects() {
                    copies::append(store, &join(prefix, part), &mut joined).await?;
                    if gap {
                        joined.put(Bytes::from_static(b"\n")).await?;
                    }
                }
                fail::fail_point!("file-join-before-rename");
                joined.finish().await?;
                fail::fail_point!("file-join-after-rename");
                Ok(())
            }
        }
    }
}

fn local_walk(root: &FsPath, skip: fn(&str) -> bool) -> io::Result<Vec<String>> {
    let (mut folders, mut names) = (vec![String::new()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in none_if_absent(fs::read_dir(root.join(&folder)))?.into_iter().flatten() {
            let entry = entry?;
            let Some(name) = entry.file_name().into_string().ok().filter(|name| !skip(name)) else {
                continue;
            };
            match entry.file_type()?.is_dir() {
                true => folders.push(format!("{folder}{name}/")),
                false => names.push(format!("{folder}{name}")),
            }
        }
    }
    Ok(names)
}

fn local_names(folder: &FsPath) -> io::Result<Vec<String>> {
    let Some(entries) = none_if_absent(fs::read_dir(folder))? else { return Ok(Vec::new()) };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.extend(entry.file_name().into_string().ok().filter(|name| !name.ends_with(ASIDE)));
        }
    }
    Ok(names)
}
