//! The names that rotation gives a log, and the search for them outside the paths.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use conveyor_model::Result;

use crate::base::folder::{self, Entry, on_disk};
use crate::base::listing::SourceFile;
use crate::base::store::{local, unescape};
use crate::read::fingerprint::{last_name, unpacked};
use crate::watch::Found;

const SEPARATORS: [char; 3] = ['.', '-', '_'];

/// A file, and the URL by which the paths match it, if they do.
pub(super) type Named = (SourceFile, Option<Arc<str>>);

/// The URLs of which this one may be a rotation: `app.log` for `app.log.2.gz`, `app.log-20260301` and `app.1.log`.
pub(super) fn origins(url: &str) -> Vec<String> {
    let (url, mut all) = (unpacked(url), Vec::new());
    for (head, extension) in
        [Some(url.len()), url.rfind('.')].into_iter().flatten().map(|at| url.split_at(at))
    {
        if head.ends_with(|c: char| c.is_ascii_digit()) && !extension.contains('/') {
            let stem =
                head.trim_end_matches(|c: char| c.is_ascii_digit() || c == 'T' || SEPARATORS.contains(&c));
            let ends = head.match_indices(SEPARATORS).filter(|(at, _)| *at >= stem.len());
            all.extend(ends.map(|(at, _)| format!("{}{extension}", &head[..at])));
        }
    }
    all
}

/// Whether `new` is `old` with a higher rotation number. Dates do not change, and `job-2.log` is no `job-1.log`.
pub(super) fn is_shifted(old: &str, new: &str) -> bool {
    fn parts(url: &str) -> Option<((&str, &str), u16)> {
        let (head, last) = unpacked(url).rsplit_once('.')?;
        let numbered =
            |stem, number: &str, end| Some(((stem, end), number.parse().ok().filter(|n| *n < 1000)?));
        numbered(head, last, "")
            .or_else(|| head.rsplit_once('.').and_then(|(stem, number)| numbered(stem, number, last)))
    }
    parts(old).zip(parts(new)).is_some_and(|(old, new)| old.0 == new.0 && old.1 < new.1)
}

/// The listed files, with links resolved. Then the other files in their folders and in those of the `known` URLs
/// that have a known inode or a name that begins alike.
///
/// These are listed second, so no log's length is later than the listing of its copies.
pub(super) fn with_siblings(
    listing: Vec<Found>,
    known: &HashSet<Arc<str>>,
    inodes: &HashSet<u64>,
) -> Result<Vec<Named>> {
    let store = local(Path::new("/"))?.store;
    let identity = |entry: &Entry| (entry.device, entry.inode);
    let (mut all, mut seen) = (Vec::<Named>::new(), HashSet::new());
    for found in listing.iter().filter(|found| seen.insert(identity(&found.entry)) || found.entry.inode == 0)
    {
        let target = found.entry.linked.then(|| on_disk(found.path().as_ref()).canonicalize().ok()).flatten();
        let target = target.and_then(|path| folder::path(&store, path.to_str()?, "").ok());
        all.push((found.entry.file(&found.store, target.unwrap_or_else(|| found.path())), Some(found.url())));
    }
    let stem = |name: &str| name.split(SEPARATORS).next().unwrap_or_default().to_owned();
    let mut folders = HashMap::<String, HashSet<String>>::new();
    for path in known
        .iter()
        .chain(all.iter().map(|(file, _)| &file.url))
        .filter_map(|url| url.strip_prefix("file:///"))
    {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        folders.entry(unescape(parent)).or_default().insert(stem(&unescape(last_name(path))));
    }
    for (path, stems) in folders {
        // A log may be readable in a folder that cannot be listed.
        let content =
            folder::read(&path, |name, inode| inodes.contains(&inode) || stems.contains(&stem(name)));
        let files = content.into_iter().flatten().flat_map(|content| content.files);
        for entry in files.filter(|entry| !entry.linked && seen.insert(identity(entry))) {
            all.push((entry.file(&store, folder::path(&store, &path, &entry.name)?), None));
        }
    }
    Ok(all)
}
