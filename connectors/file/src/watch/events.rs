//! What the file system tells of changes in folders, where it tells all of them.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use notify::event::{AccessKind, AccessMode, EventKind, Flag};
use notify::{Event, RecommendedWatcher, RecursiveMode, Watcher as _};
use parking_lot::Mutex;

/// File systems whose every change passes through this machine's kernel.
const LOCAL: [&str; 12] =
    ["ext2", "ext3", "ext4", "xfs", "btrfs", "tmpfs", "ramfs", "f2fs", "zfs", "overlay", "bcachefs", "jfs"];
/// Names kept between two looks; beyond that everything is looked at.
const MOST: usize = 100_000;

/// What was heard since the last look.
#[derive(Default)]
pub(super) struct Events {
    /// More has happened than was told.
    pub(super) all: bool,
    /// What has changed.
    pub(super) paths: HashSet<PathBuf>,
}

/// Listens to folders.
pub(super) struct EventListener {
    watcher: RecommendedWatcher,
    heard: Arc<Mutex<Events>>,
}

impl EventListener {
    /// Listens to nothing yet. `None` where a folder can be changed without this machine's knowing, over a network above all.
    pub(super) fn begin(folder: &Path) -> Option<Self> {
        if !is_local(folder, &fs::read_to_string("/proc/self/mountinfo").ok()?) {
            return None;
        }
        let heard = Arc::new(Mutex::new(Events::default()));
        let into = heard.clone();
        let hear = move |event: notify::Result<Event>| note(&mut into.lock(), event);
        let watcher = notify::recommended_watcher(hear);
        let watcher = watcher.inspect_err(|error| {
            tracing::info!(%error, "no notifications of the file system; folders are looked at every time");
        });
        Some(Self { watcher: watcher.ok()?, heard })
    }

    /// Listens to a folder. False if that cannot be: the system has a limit.
    pub(super) fn enter(&mut self, folder: &Path) -> bool {
        match self.watcher.watch(folder, RecursiveMode::NonRecursive) {
            Ok(()) => true,
            // Whether it is there is seen by who reads it.
            Err(error) if matches!(error.kind, notify::ErrorKind::PathNotFound) => true,
            Err(error) => {
                tracing::info!(folder = %folder.display(), %error,
                    "the file system cannot tell of more folders (fs.inotify.max_user_watches); they are looked at every time");
                false
            }
        }
    }

    /// Listens to a folder no more.
    pub(super) fn leave(&mut self, folder: &Path) {
        // The system has done it by itself where the folder is gone.
        drop(self.watcher.unwatch(folder));
    }

    /// What was heard since this was asked last.
    pub(super) fn take(&self) -> Events {
        std::mem::take(&mut self.heard.lock())
    }
}

fn note(heard: &mut Events, event: notify::Result<Event>) {
    let Ok(event) = event else {
        heard.all = true;
        return;
    };
    let only_read = match event.kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => false,
        EventKind::Access(_) => true,
        _ => false,
    };
    if only_read || heard.all {
        return;
    }
    heard.all = event.flag() == Some(Flag::Rescan) || heard.paths.len() >= MOST;
    heard.paths.extend(event.paths);
    if heard.all {
        heard.paths = HashSet::new();
    }
}

/// Whether a folder, and what is mounted below it, lies on file systems of this machine alone, by the system's table of mounts.
fn is_local(folder: &Path, mounts: &str) -> bool {
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let mounts = mounts.lines().filter_map(|line| {
        let (mount, kind) = line.split_once(" - ")?;
        let place = mount.split(' ').nth(4)?.replace("\\040", " ");
        Some((PathBuf::from(place), LOCAL.contains(&kind.split(' ').next()?)))
    });
    let mut own = (0, false);
    for (place, local) in mounts {
        if place.starts_with(&folder) && place != folder && !local {
            return false;
        }
        // Of several at one place the last one is seen.
        let depth = place.components().count();
        if folder.starts_with(&place) && depth >= own.0 {
            own = (depth, local);
        }
    }
    own.1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machines_disks_tell_everything() {
        let mounts = "21 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                      22 21 0:5 / /srv/share rw,relatime shared:1 - nfs4 nas:/x rw\n\
                      23 21 0:6 / /data rw - xfs /dev/sdb rw\n\
                      24 23 0:7 / /data/in/remote rw - cifs //nas/y rw\n\
                      25 21 0:8 / /with\\040space rw - fuse.sshfs x rw\n";
        for (folder, local) in [
            ("/no/such/folder", true),
            ("/srv", false),
            ("/srv/share/in", false),
            ("/data/out", true),
            ("/data/in", false),
            ("/data/in/remote/x", false),
            ("/with space/in", false),
        ] {
            assert_eq!(is_local(Path::new(folder), mounts), local, "{folder}");
        }
    }
}
