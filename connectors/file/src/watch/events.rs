//! File system change notifications, used only where they are complete.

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
/// Paths buffered between scans; beyond that, everything is rescanned.
const MOST: usize = 100_000;

/// Notifications since the last scan.
#[derive(Default)]
pub(super) struct Events {
    /// Some notifications were lost.
    pub(super) all: bool,
    /// What has changed.
    pub(super) paths: HashSet<PathBuf>,
}

/// Subscribes to changes in folders.
pub(super) struct EventListener {
    watcher: RecommendedWatcher,
    heard: Arc<Mutex<Events>>,
}

impl EventListener {
    /// Creates a watcher with no folders. `None` if changes can bypass this kernel, as on a network mount.
    pub(super) fn begin(folder: &Path) -> Option<Self> {
        if !is_local(folder, &fs::read_to_string("/proc/self/mountinfo").ok()?) {
            return None;
        }
        let heard = Arc::new(Mutex::new(Events::default()));
        let into = heard.clone();
        let hear = move |event: notify::Result<Event>| note(&mut into.lock(), event);
        let watcher = notify::recommended_watcher(hear);
        let watcher = watcher.inspect_err(|error| {
            tracing::info!(%error, "file system notifications are unavailable; folders are scanned at every poll");
        });
        Some(Self { watcher: watcher.ok()?, heard })
    }

    /// Watches a folder. False if that fails, as the OS limits the number of watches.
    pub(super) fn enter(&mut self, folder: &Path) -> bool {
        match self.watcher.watch(folder, RecursiveMode::NonRecursive) {
            Ok(()) => true,
            // A missing folder is detected when it is listed.
            Err(error) if matches!(error.kind, notify::ErrorKind::PathNotFound) => true,
            Err(error) => {
                tracing::info!(folder = %folder.display(), %error,
                    "the file system cannot watch more folders (fs.inotify.max_user_watches); they are scanned at every poll");
                false
            }
        }
    }

    /// Stops watching a folder.
    pub(super) fn leave(&mut self, folder: &Path) {
        // If the folder is gone, the OS has already removed the watch.
        drop(self.watcher.unwatch(folder));
    }

    /// Takes the notifications since the last call.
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

/// Whether a folder and all mounts below it are on local file systems, according to the mount table.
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
        // The last of several mounts at one point is the visible one.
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
