//! Glob expansion: `*`, `?` and `[..]` match within a name, `**` matches any number of folders.
//!
//! Globs are expanded level by level, so `data/*.csv` never walks the subfolders of `data`. They never match
//! hidden names or a file sink's staging area (`_conveyor`). Reading a whole folder (`data`, `data/*`,
//! `data/**`) also skips other programs' markers: names starting with `_`, and empty folder placeholders.

use std::sync::Arc;

use conveyor_model::{Error, Result};
use futures::TryStreamExt;
use glob::{MatchOptions, Pattern};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};

use super::chunks::stopped;
use super::config::{FileFormat, SourceConfig};
use super::folder::{self, Unreadable};
use super::matcher::Matcher;
use super::store::{Location, Store, not_found, store_error};
use crate::codes;

pub(crate) use conveyor_objects::RESERVED;

/// How wildcards match.
pub(crate) const MATCH: MatchOptions =
    MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: true };

/// A file as it was listed.
#[derive(Clone)]
pub(crate) struct SourceFile {
    /// The store that holds it.
    pub(crate) store: Store,
    /// Path in the store.
    pub(crate) path: Path,
    /// Its URL: the split in every row's identity.
    pub(crate) url: Arc<str>,
    /// Length in bytes.
    pub(crate) size: u64,
    /// Modification time, in microseconds since the Unix epoch.
    pub(crate) modified_us: i64,
    /// Identifies the file on its disk, independent of its name; 0 if unknown.
    pub(crate) node: u64,
    /// The store's ETag for this content.
    pub(crate) etag: Option<String>,
    /// Creation time; 0 if unknown.
    pub(crate) born_us: i64,
    /// The open file. Reads then go to it, whatever its name refers to.
    pub(crate) handle: Option<Arc<std::fs::File>>,
}

impl SourceFile {
    /// Builds an entry from a store's object metadata.
    pub(crate) fn listed(store: &Store, meta: ObjectMeta) -> Self {
        // Listings have sub-second times but object headers do not, and the two must agree.
        let modified_us = match store.local {
            true => meta.last_modified.timestamp_micros(),
            false => meta.last_modified.timestamp() * 1_000_000,
        };
        Self {
            url: store.url(&meta.location),
            store: store.clone(),
            path: meta.location,
            size: meta.size,
            modified_us,
            node: 0,
            born_us: 0,
            handle: None,
            etag: if store.local { meta.e_tag } else { meta.e_tag.map(quoted) },
        }
    }

    /// Reads the file's current metadata.
    /// Fails with `file-vanished` if it is gone.
    pub(crate) async fn now(&self) -> Result<SourceFile> {
        match self.store.objects.head(&self.path).await {
            Ok(meta) => Ok(SourceFile::listed(&self.store, meta)),
            Err(object_store::Error::NotFound { .. }) => Err(vanished(&self.url)),
            Err(e) => Err(store_error(e, &self.url)),
        }
    }

    /// The file's current URL. It differs from `url` after a rename, because rows keep their original name.
    pub(crate) fn place(&self) -> Arc<str> {
        self.store.url(&self.path)
    }

    /// The file's format, from its original name, and its compression, from its current name.
    pub(crate) fn format(&self, config: &SourceConfig) -> Result<FileFormat> {
        let place = self.place();
        Ok(match config.format_of(&self.url)? {
            FileFormat::Text(format, _) if place != self.url => {
                FileFormat::Text(format, config.compression_of(&place))
            }
            format => format,
        })
    }

    /// Whether `other` has the same content, according to the store's metadata.
    pub(crate) fn same(&self, other: &SourceFile) -> bool {
        let tags_agree = self.etag.as_ref().zip(other.etag.as_ref()).is_none_or(|(a, b)| a == b);
        self.size == other.size && self.modified_us == other.modified_us && (self.store.local || tags_agree)
    }

    /// The inode of a local file.
    pub(crate) fn inode(&self) -> Option<&str> {
        self.etag.as_deref().filter(|_| self.store.local).and_then(|tag| tag.split('-').next())
    }
}

/// Quotes an ETag as HTTP requires: some stores' listings omit the quotes.
fn quoted(tag: String) -> String {
    if tag.ends_with('"') { tag } else { format!("\"{tag}\"") }
}

/// The error for a file that disappeared after it was listed or partly read.
pub(crate) fn vanished(url: &str) -> Error {
    Error::bad_input(codes::FILE_VANISHED, "the file disappeared before it was fully read")
        .in_split(url)
        .help("put it back, or reset the pipeline to continue without it")
}

/// All files that a location matches, in path order. A folder means all files below it.
/// Fails with `BadInput` for a malformed glob, or a plain path that does not exist.
pub(crate) async fn list(location: &Location) -> Result<Vec<SourceFile>> {
    let store = &location.store;
    if store.local {
        let (files, unreadable) = list_local(location).await?;
        return unreadable.into_values().next().map_or(Ok(files), Err);
    }
    let parts: Vec<&str> = location.path.split('/').filter(|p| !p.is_empty()).collect();
    if !parts.iter().any(|p| is_pattern(p)) {
        return plain(location).await;
    }
    if !store.lists {
        return Err(Error::bad_input(
            codes::WILDCARD_OVER_HTTP,
            format!(
                "`{}/{}` has wildcards, but an HTTP server cannot list its files",
                store.base, location.path
            ),
        )
        .help("name every file"));
    }
    let mut found = Vec::new();
    // Folders still to search, each with the index of the remaining pattern parts.
    let mut open = vec![(Path::default(), 0)];
    while let Some((folder, at)) = open.pop() {
        let literal = parts[at..].iter().take_while(|p| !is_pattern(p)).count();
        let folder = parts[at..at + literal].iter().try_fold(folder, |f, p| child(&f, p))?;
        let at = at + literal;
        match parts.get(at) {
            None => found.extend(file(store, &folder).await?),
            Some(&"**") => below(store, &folder, &parts[at..], &mut found).await?,
            Some(part) => {
                one_level(store, &folder, part, at + 1 == parts.len(), at, &mut open, &mut found).await?
            }
        }
    }
    Ok(ordered(found))
}

/// Like [`list`] on a local disk, with the entries that cannot be listed.
pub(crate) async fn list_local(location: &Location) -> Result<(Vec<SourceFile>, Unreadable)> {
    let (store, shape) = (location.store.clone(), Matcher::new(&location.path)?);
    let base = Path::parse(&shape.base).map_err(|e| unusable(&shape.base, e))?;
    let walk = move || {
        let (mut found, mut unreadable, mut open) = (Vec::new(), Unreadable::new(), vec![shape.base.clone()]);
        while let Some(path) = open.pop() {
            let content = match folder::matching(&shape, &path, &mut unreadable)? {
                Some(content) => content,
                None if shape.plain && path == shape.base => return Err(not_found(&store.url(&base))),
                None => continue,
            };
            open.extend(content.folders.iter().map(|name| folder::join(&path, name)));
            for entry in content.files {
                found.push(entry.file(&store, folder::path(&store, &path, &entry.name)?));
            }
        }
        Ok((ordered(found), unreadable))
    };
    tokio::task::spawn_blocking(walk).await.map_err(stopped)?
}

/// Appends a name to a folder verbatim: the usual path join would escape some characters twice.
fn child(folder: &Path, name: &str) -> Result<Path> {
    let path = format!("{folder}/{name}");
    Path::parse(path.trim_start_matches('/')).map_err(|e| unusable(&path, e))
}

fn unusable(path: &str, error: object_store::path::Error) -> Error {
    Error::bad_input(codes::PATH_INVALID, format!("`{path}` is not a usable path")).because(error)
}

/// Sorts by path, and removes duplicates and the empty folder placeholders that consoles create.
fn ordered(mut found: Vec<SourceFile>) -> Vec<SourceFile> {
    found.sort_by(|a, b| a.url.cmp(&b.url));
    found.dedup_by(|a, b| a.url == b.url);
    let folders: std::collections::BTreeSet<String> = found
        .iter()
        .filter(|file| !file.store.local)
        .flat_map(|file| file.url.match_indices('/').map(|(at, _)| file.url[..at].to_owned()))
        .collect();
    found.retain(|file| file.size > 0 || !folders.contains(&*file.url));
    found
}

/// Whether a name is another program's marker, skipped when reading a whole folder. `_year=2024` is a column.
pub(crate) fn is_marker(name: &str) -> bool {
    name.starts_with('_') && !name.contains('=')
}

/// Whether `**` skips a folder because a writer keeps uncommitted files or its log there.
pub(crate) fn is_internal(name: &str, pattern: &Pattern) -> bool {
    name == RESERVED || ["_temporary", "_delta_log"].contains(&name) && !pattern.as_str().contains(name)
}

/// Whether a path component has wildcards.
pub(crate) fn is_pattern(part: &str) -> bool {
    part.contains(['*', '?', '['])
}

/// Parses a glob.
/// Fails with `BadInput` if it is malformed.
pub(crate) fn pattern(text: &str) -> Result<Pattern> {
    Pattern::new(text).map_err(|e| {
        Error::bad_input(codes::WILDCARD_INVALID, format!("`{text}` is not a well-formed wildcard"))
            .because(e)
    })
}

/// Whether a path component matches a name, as a glob or literally (`data [1].csv`).
pub(crate) fn means(part: &Pattern, name: &str) -> bool {
    part.matches_with(name, MATCH) || part.as_str() == name
}

async fn plain(location: &Location) -> Result<Vec<SourceFile>> {
    let store = &location.store;
    let path = Path::parse(&location.path).map_err(|e| unusable(&location.path, e))?;
    let named = file(store, &path).await?;
    // An empty object may be a folder placeholder.
    if let Some(file) = named.clone().filter(|file| file.size > 0 || !store.lists) {
        return Ok(vec![file]);
    }
    let mut found = Vec::new();
    if store.lists {
        below(store, &path, &["**"], &mut found).await?;
    }
    let found = ordered(found);
    if found.is_empty()
        && let Some(file) = named
    {
        return Ok(vec![file]);
    }
    if found.is_empty() {
        return Err(not_found(&store.url(&path)));
    }
    Ok(found)
}

async fn file(store: &Store, path: &Path) -> Result<Option<SourceFile>> {
    match store.objects.head(path).await {
        Ok(meta) => Ok(Some(SourceFile::listed(store, meta))),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(e) => Err(store_error(e, &store.url(path))),
    }
}

async fn one_level(
    store: &Store,
    folder: &Path,
    part: &str,
    last: bool,
    at: usize,
    open: &mut Vec<(Path, usize)>,
    found: &mut Vec<SourceFile>,
) -> Result<()> {
    let pattern = pattern(part)?;
    let listed = store.objects.list_with_delimiter(Some(folder)).await;
    let listed = listed.map_err(|e| store_error(e, &store.url(folder)))?;
    let whole = part == "*";
    let matches = |path: &Path| {
        path.filename().is_some_and(|name| means(&pattern, name) && !(whole && is_marker(name)))
    };
    if last {
        // A folder's literal name may look like a glob.
        for folder in listed.common_prefixes.iter().filter(|folder| folder.filename() == Some(part)) {
            below(store, folder, &["**"], found).await?;
        }
        let files = listed.objects.into_iter().filter(|o| o.location != *folder && matches(&o.location));
        found.extend(files.map(|o| SourceFile::listed(store, o)));
    } else {
        let folders = listed.common_prefixes.into_iter();
        let folders = folders.filter(|f| matches(f) && f.filename() != Some(RESERVED));
        open.extend(folders.map(|f| (f, at + 1)));
    }
    Ok(())
}

/// Files anywhere below `folder` whose path from there matches `rest`.
async fn below(store: &Store, folder: &Path, rest: &[&str], found: &mut Vec<SourceFile>) -> Result<()> {
    let ends_open = rest.last() == Some(&"**");
    let mut text = rest.join("/");
    if ends_open {
        text.push_str("/*");
    }
    let pattern = pattern(&text)?;
    let mut listed = store.objects.list(Some(folder));
    loop {
        let meta = match listed.try_next().await {
            Ok(Some(meta)) => meta,
            Ok(None) => return Ok(()),
            Err(e) => return Err(store_error(e, &store.url(folder))),
        };
        let Some(parts) = meta.location.prefix_match(folder) else { continue };
        let names: Vec<String> = parts.map(|p| p.as_ref().to_owned()).collect();
        let hidden = |name: &String| is_internal(name, &pattern) || ends_open && is_marker(name);
        if !names.is_empty() && !names.iter().any(hidden) && pattern.matches_with(&names.join("/"), MATCH) {
            found.push(SourceFile::listed(store, meta));
        }
    }
}

#[cfg(test)]
mod tests {
    use conveyor_objects::EnvSecrets;

    use super::super::store::{StoreOptions, locate};
    use super::*;

    #[tokio::test]
    async fn names_with_brackets_are_found_as_they_are() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["[2024] ü/data [1].csv", "[2024] ü/data 1.csv", "[2024] ü/x#y/b.csv"] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "a\n").unwrap();
        }
        let found = async |path: &str| {
            let path = folder.path().join(path).display().to_string();
            let found = list(&locate(&path, &StoreOptions::default(), &EnvSecrets).unwrap()).await.unwrap();
            let mut names: Vec<_> =
                found.iter().map(|file| file.path.filename().unwrap().to_owned()).collect();
            names.sort();
            names
        };
        assert_eq!(found("[2024] ü/*.csv").await, ["data 1.csv", "data [1].csv"]);
        assert_eq!(found("[2024] ü/data [1].csv").await, ["data 1.csv", "data [1].csv"]);
        assert_eq!(found("[2024] ü/x#y/*").await, ["b.csv"]);
        assert_eq!(found("[2024] ü/**").await.len(), 3);
        assert_eq!(found("[2024] ü").await.len(), 3);
        assert_eq!(found("[2024] ü/**/b.csv").await, ["b.csv"]);
    }
}
