//! Scans a local path folder by folder, and detects changes since the last scan.

use std::collections::{BTreeMap, HashMap};
use std::path::Path as FsPath;
use std::sync::Arc;

use conveyor_model::Result;

use super::events::{EventListener, Events};
use super::{Changes, Found};
use crate::base::folder::{self, Content, Entry, Known, Stamp, Unreadable, join, on_disk};
use crate::base::matcher::Matcher;
use crate::base::store::{Location, Store, io_error};

/// How long a folder may gain entries without its stamp changing: some file systems have 2 s resolution.
const TICK_US: u64 = 3_000_000;

/// A folder as of the last scan.
struct Folder {
    stamp: Stamp,
    /// Since when it has this stamp, in monotonic microseconds.
    since_us: u64,
    /// Version and node of announced files, by URL hash.
    files: HashMap<u64, (u64, u32)>,
}

/// All folders of a path.
pub(super) struct Local {
    /// Which of the local paths it is.
    place: u32,
    store: Arc<Store>,
    shape: Arc<Matcher>,
    /// Earlier paths in the manifest: a file that matches several belongs to the first.
    before: Vec<Arc<Matcher>>,
    folders: BTreeMap<String, Folder>,
    notes: Option<EventListener>,
    /// A scan failed, so changes may have been missed.
    torn: bool,
    /// What could not be listed, as of the last full scan or later.
    pub(super) unreadable: Unreadable,
}

impl Local {
    /// Creates the watcher without scanning.
    /// Fails with `BadInput` for a malformed glob.
    pub(super) fn new(location: &Location, before: &[Local], watched: bool) -> Result<Self> {
        let shape = Arc::new(Matcher::new(&location.path)?);
        let notes = if watched { EventListener::begin(&on_disk(&shape.base)) } else { None };
        Ok(Self {
            place: before.len() as u32,
            store: Arc::new(location.store.clone()),
            shape,
            before: before.iter().map(|local| local.shape.clone()).collect(),
            folders: BTreeMap::new(),
            notes,
            torn: false,
            unreadable: Unreadable::new(),
        })
    }

    /// The path's root, if it is a required folder or file that does not exist.
    pub(super) fn missing(&self) -> Option<Arc<str>> {
        (self.shape.plain && self.folders.is_empty()).then(|| format!("file:///{}", self.shape.base).into())
    }

    /// Whether file system notifications are active.
    pub(super) fn is_told(&self) -> bool {
        self.notes.is_some()
    }

    /// Scans what may have changed, or everything if `all`. Always checks the `young` files.
    /// Fails if a folder cannot be read. Changes found until then remain valid.
    pub(super) fn look(
        &mut self,
        all: bool,
        young: &[Found],
        now_us: u64,
        changes: &mut Changes,
    ) -> Result<()> {
        let all = all || self.torn;
        self.torn = true;
        let base = self.shape.base.clone();
        let stamp = Stamp::now(&on_disk(&base)).map_err(|e| io_error(e, &format!("file:///{base}")))?;
        let known = self.folders.get(&base).map(|folder| folder.stamp.node);
        if known.is_some() && stamp.map(|stamp| stamp.node) != known {
            self.lose(&base, changes);
        }
        let heard = self.notes.as_ref().map(EventListener::take);
        let there = self.folders.contains_key(&base) && stamp.is_some_and(|stamp| stamp.folder);
        match heard {
            _ if all || !there => {
                self.scan(base, true, now_us, changes)?;
            }
            Some(Events { all: true, .. }) => self.scan(base, true, now_us, changes)?,
            Some(Events { paths, .. }) => {
                // A listing tells an unreadable entry from an unreadable disk.
                if paths
                    .iter()
                    .any(|path| path.to_str().is_none() || self.touch(path, now_us, changes).is_err())
                {
                    self.scan(base, true, now_us, changes)?;
                }
            }
            None => self.look_at_stamps(now_us, changes)?,
        }
        let place = self.place;
        for found in young.iter().filter(|found| found.place == place) {
            self.touch(&on_disk(found.path().as_ref()), now_us, changes)?;
        }
        self.torn = false;
        Ok(())
    }

    /// Rescans the folders whose entries have changed.
    fn look_at_stamps(&mut self, now_us: u64, changes: &mut Changes) -> Result<()> {
        let mut changed = Vec::new();
        for (path, folder) in &self.folders {
            let stamp = Stamp::now(&on_disk(path)).map_err(|e| io_error(e, &format!("file:///{path}")))?;
            if stamp != Some(folder.stamp) || now_us.saturating_sub(folder.since_us) < TICK_US {
                changed.push(path.clone());
            }
        }
        for path in changed {
            // Scanning its parent may already have removed it.
            if self.folders.contains_key(&path) {
                self.scan(path, false, now_us, changes)?;
            }
        }
        Ok(())
    }

    /// Rescans a path after a change notification.
    fn touch(&mut self, place: &FsPath, now_us: u64, changes: &mut Changes) -> Result<()> {
        let Some(path) = place.to_str().map(|path| path.trim_start_matches('/').to_owned()) else {
            return Ok(());
        };
        let failed = |e| io_error(e, &format!("file:///{path}"));
        let stamp = Stamp::now(place).map_err(failed)?.filter(|stamp| stamp.folder);
        if stamp.is_none() && path == self.shape.base {
            // A path to a single file is checked on every scan.
            return Ok(());
        }
        let known = self.folders.get(&path).map(|folder| folder.stamp.node);
        if known.is_some() && stamp.map(|stamp| stamp.node) != known {
            self.lose(&path, changes);
        }
        if stamp.is_some() {
            return self.scan(path, false, now_us, changes);
        }
        let Some((parent, name)) = path.rsplit_once('/').filter(|_| self.names(&path)) else { return Ok(()) };
        let entry = Entry::now(place).map_err(failed)?.filter(|_| !folder::is_staged(name));
        let url = self.store.url(&folder::path(&self.store, parent, name)?);
        let found = self.finder();
        let Some(folder) = self.folders.get_mut(parent) else { return Ok(()) };
        match entry {
            Some(entry) => {
                let known = entry.known(&url);
                let before = folder.files.get(&known.name).copied();
                if !changes.compare(before, found(known, parent.into(), entry)) {
                    folder.files.remove(&known.name);
                }
            }
            None => {
                let name = conveyor_model::hash::fnv1a(&*url);
                changes.gone.extend(folder.files.remove(&name).map(|_| name));
            }
        }
        Ok(())
    }

    /// Builds listing entries for this path.
    fn finder(&self) -> impl Fn(Known, Arc<str>, Entry) -> Found + use<> {
        let (place, store) = (self.place, self.store.clone());
        move |known, folder, entry| Found { known, place, store: store.clone(), folder, entry }
    }

    /// Whether a file belongs to this path.
    fn names(&self, path: &str) -> bool {
        self.shape.names_path(path) && !self.before.iter().any(|shape| shape.names_path(path))
    }

    /// Marks a file as announced, so that only its changes are reported.
    pub(super) fn told(&mut self, folder: &str, known: &Known) {
        if let Some(folder) = self.folders.get_mut(folder) {
            folder.files.insert(known.name, (known.version, known.node as u32));
        }
    }

    /// Forgets a folder and all below it.
    fn lose(&mut self, path: &str, changes: &mut Changes) {
        let below = prefix(path);
        let lost: Vec<String> = std::iter::once(path.to_owned())
            .chain(
                self.folders
                    .range(below.clone()..)
                    .map(|(path, _)| path.clone())
                    .take_while(|p| p.starts_with(&below)),
            )
            .collect();
        for path in lost {
            let Some(folder) = self.folders.remove(&path) else { continue };
            if let Some(notes) = &mut self.notes {
                notes.leave(&on_disk(&path));
            }
            changes.gone.extend(folder.files.into_keys());
        }
    }

    /// Reads a folder, and those below it that are new, or all of them.
    fn scan(&mut self, start: String, all: bool, now_us: u64, changes: &mut Changes) -> Result<()> {
        self.unreadable.retain(|_, _| !all);
        let mut open = vec![start];
        while let Some(path) = open.pop() {
            if !self.shape.below(&path).is_some_and(|names| self.shape.enters(&names)) {
                continue;
            }
            // Subscribe first, so that no entry added after the listing is missed.
            if self.notes.as_mut().is_some_and(|notes| !notes.enter(&on_disk(&path))) {
                self.notes = None;
            }
            let Some(content) = folder::matching(&self.shape, &path, &mut self.unreadable)? else {
                self.lose(&path, changes);
                continue;
            };
            for name in &content.folders {
                let below = join(&path, name);
                if all || !self.folders.contains_key(&below) {
                    open.push(below);
                }
            }
            self.lose_folders(&path, &content, changes);
            self.compare(&path, content, now_us, changes)?;
        }
        Ok(())
    }

    /// Forgets subfolders that have disappeared.
    fn lose_folders(&mut self, path: &str, content: &Content, changes: &mut Changes) {
        let below = prefix(path);
        let there: std::collections::HashSet<&str> = content.folders.iter().map(|name| &**name).collect();
        let known = self.folders.range(below.clone()..).take_while(|(path, _)| path.starts_with(&below));
        let gone = known.filter(|(other, _)| *other != path).filter_map(|(path, _)| {
            let name = path[below.len()..].split('/').next().unwrap_or_default();
            (!there.contains(name)).then(|| format!("{below}{name}"))
        });
        let gone: std::collections::BTreeSet<String> = gone.collect();
        gone.iter().for_each(|path| self.lose(path, changes));
    }

    fn compare(&mut self, path: &str, content: Content, now_us: u64, changes: &mut Changes) -> Result<()> {
        let before = self.folders.remove(path);
        let since_us = match &before {
            Some(folder) if folder.stamp == content.stamp => folder.since_us,
            _ => now_us,
        };
        let mut before = before.map(|folder| folder.files).unwrap_or_default();
        let mut files = HashMap::with_capacity(before.len());
        let (folder, found): (Arc<str>, _) = (path.into(), self.finder());
        for entry in content.files {
            let file = folder::path(&self.store, path, &entry.name)?;
            if self.before.iter().any(|shape| shape.names_path(file.as_ref())) {
                continue;
            }
            let known = entry.known(&self.store.url(&file));
            let held = before.remove(&known.name);
            if changes.compare(held, found(known, folder.clone(), entry)) {
                files.extend(held.map(|held| (known.name, held)));
            }
        }
        changes.gone.extend(before.into_keys());
        self.folders.insert(path.to_owned(), Folder { stamp: content.stamp, since_us, files });
        Ok(())
    }
}

/// What the paths below a folder begin with.
fn prefix(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::store::{StoreOptions, locate};
    use conveyor_objects::EnvSecrets;

    /// A folder that is forgotten also loses its notifications, so that new files would wait for the next full scan.
    #[test]
    fn a_scan_forgets_only_the_folders_that_are_gone() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["day=1", "day=10"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
            std::fs::write(dir.path().join(name).join("a.csv"), "id\n").unwrap();
        }
        let location = locate(dir.path().to_str().unwrap(), &StoreOptions::default(), &EnvSecrets).unwrap();
        let mut local = Local::new(&location, &[], true).unwrap();
        let mut scan = || {
            let mut changes = Changes::default();
            local.look(true, &[], 0, &mut changes).unwrap();
            changes.come.iter().for_each(|found| local.told(&found.folder, &found.known));
            (changes.come.len(), changes.gone.len())
        };
        assert_eq!([scan(), scan()], [(2, 0), (0, 0)]);
        std::fs::remove_dir_all(dir.path().join("day=1")).unwrap();
        assert_eq!(scan(), (0, 1));
    }
}
