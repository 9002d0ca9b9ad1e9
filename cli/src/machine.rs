//! The memory and CPU available to this process, given the machine, its cgroup (v1 or v2) and its limits.

mod need;
mod watch;

use std::path::{Path, PathBuf};

pub(crate) use self::need::warning;
pub(crate) use self::watch::{check_threads, no_thread, spare, watch};

/// Lets a test substitute its own `proc` and `sys`.
const ROOT: &str = "CONVEYOR_MACHINE_ROOT";

/// Memory assumed per subtask of a pipeline; its tasks use about half of it.
const MEMORY_OF_SUBTASK: u64 = 48 << 20;

/// A limit, and what imposes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bound {
    /// Bytes.
    pub bytes: u64,
    /// What the user can change to raise it.
    pub by: String,
}

/// Reads a machine's limits from its system files.
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    root: PathBuf,
}

impl Machine {
    /// This machine.
    pub(crate) fn here() -> Self {
        Self::at(std::env::var_os(ROOT).map_or_else(|| PathBuf::from("/"), PathBuf::from))
    }

    /// A machine whose system files are under `root`.
    pub(crate) fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn read(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.root.join(path)).ok()
    }

    /// Memory available to this process; 1 GiB if the system does not report it.
    pub(crate) fn memory(&self) -> Bound {
        let machine = Bound { bytes: self.installed().unwrap_or(1 << 30), by: "the machine".to_owned() };
        let others = [
            self.group_memory(),
            self.limit("data size", "ulimit -d"),
            self.limit("address space", "ulimit -v"),
        ];
        others
            .into_iter()
            .flatten()
            .fold(machine, |least, bound| if bound.bytes < least.bytes { bound } else { least })
    }

    fn installed(&self) -> Option<u64> {
        let text = self.read("proc/meminfo")?;
        let line = text.lines().find(|l| l.starts_with("MemTotal:"))?;
        Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? * 1024)
    }

    /// A limit of the process, as `ulimit` or `prlimit` set it.
    pub(crate) fn limit(&self, name: &str, by: &str) -> Option<Bound> {
        let text = self.read("proc/self/limits")?;
        let line = text.lines().find_map(|l| l.strip_prefix("Max ")?.strip_prefix(name))?;
        let bytes = line.split_whitespace().next()?.parse().ok()?;
        Some(Bound { bytes, by: format!("the limit `{by}`") })
    }

    /// The lowest limit of the cgroup and its ancestors.
    pub(crate) fn group_memory(&self) -> Option<Bound> {
        let least = |folders: Vec<PathBuf>, file: &str| {
            let limits = folders.iter().filter_map(|folder| {
                let path = folder.join(file);
                let bytes = std::fs::read_to_string(&path).ok()?.trim().parse::<u64>().ok()?;
                let shown = Path::new("/").join(path.strip_prefix(&self.root).unwrap_or(&path));
                // Version 1 reports no limit as a number near the maximum.
                (bytes < 1 << 60)
                    .then(|| Bound { bytes, by: format!("the control group ({})", shown.display()) })
            });
            limits.min_by_key(|bound| bound.bytes)
        };
        let second = least(self.groups(""), "memory.max");
        second.or_else(|| least(self.groups("memory"), "memory.limit_in_bytes"))
    }

    /// Processors available, given the machine and the cgroup's CPU quota.
    pub(crate) fn cores(&self) -> usize {
        let there = std::thread::available_parallelism().map_or(1, usize::from);
        let numbers =
            |text: String| -> Vec<i64> { text.split_whitespace().filter_map(|n| n.parse().ok()).collect() };
        let second = self.groups("").into_iter().filter_map(|folder| {
            match numbers(std::fs::read_to_string(folder.join("cpu.max")).ok()?)[..] {
                [quota, period] => Some((quota, period)),
                _ => None,
            }
        });
        let first = self.groups("cpu").into_iter().filter_map(|folder| {
            let one = |file: &str| numbers(std::fs::read_to_string(folder.join(file)).ok()?).first().copied();
            Some((one("cpu.cfs_quota_us")?, one("cpu.cfs_period_us")?))
        });
        let quotas = second.chain(first).filter(|(quota, period)| *quota > 0 && *period > 0);
        let given = quotas.map(|(quota, period)| usize::try_from(quota / period).unwrap_or(1).max(1)).min();
        given.map_or(there, |given| given.min(there))
    }

    /// Default subtasks per node: one per processor, unless there is too little memory for that.
    pub(crate) fn parallelism(&self) -> u32 {
        let fit = (self.memory().bytes / MEMORY_OF_SUBTASK).max(1);
        u32::try_from(fit).unwrap_or(u32::MAX).min(u32::try_from(self.cores()).unwrap_or(u32::MAX))
    }

    /// Folders of the process's cgroup and its ancestors, innermost first. `controller` is empty for v2.
    fn groups(&self, controller: &str) -> Vec<PathBuf> {
        let said = self.read("proc/self/cgroup").unwrap_or_default();
        let group = said.lines().find_map(|line| {
            let mut parts = line.splitn(3, ':').skip(1);
            let (controllers, path) = (parts.next()?, parts.next()?);
            let same =
                controllers == controller || controllers.split(',').any(|c| !c.is_empty() && c == controller);
            same.then(|| (controllers.to_owned(), path.trim_start_matches('/').to_owned()))
        });
        let Some((controllers, path)) = group else { return Vec::new() };
        let base = self.root.join("sys/fs/cgroup");
        let mounts: &[&str] =
            if controller.is_empty() { &["", "unified"] } else { &[controller, &controllers] };
        let Some(mount) = mounts.iter().map(|name| base.join(name)).find(|folder| folder.is_dir()) else {
            return Vec::new();
        };
        // In a container the group's path may not be visible; the mount is then the group itself.
        let inner = Some(mount.join(&path)).filter(|folder| folder.is_dir()).unwrap_or_else(|| mount.clone());
        inner.ancestors().take_while(|folder| folder.starts_with(&mount)).map(Path::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(files: &[(&str, &str)]) -> (tempfile::TempDir, Machine) {
        let root = tempfile::tempdir().expect("a folder");
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            std::fs::write(path, text).expect("written");
        }
        let machine = Machine::at(root.path());
        (root, machine)
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");

    #[test]
    fn the_tightest_group_of_version_2_counts() {
        let (_root, machine) = machine(&[
            MEMINFO,
            ("proc/self/cgroup", "0::/pods/one\n"),
            ("sys/fs/cgroup/pods/memory.max", "536870912\n"),
            ("sys/fs/cgroup/pods/one/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/cpu.max", "100000 100000\n"),
            ("sys/fs/cgroup/pods/one/cpu.max", "max 100000\n"),
        ]);
        let bound = machine.memory();
        assert_eq!(bound.bytes, 512 << 20);
        assert!(bound.by.contains("/sys/fs/cgroup/pods/memory.max"), "{}", bound.by);
        assert_eq!((machine.cores(), machine.parallelism()), (1, 1));
    }

    #[test]
    fn version_1_and_a_path_that_a_container_does_not_see() {
        let (_root, machine) = machine(&[
            MEMINFO,
            ("proc/self/cgroup", "4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "150000\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(machine.memory().bytes, 256 << 20);
        assert_eq!(machine.cores(), 1);
    }

    #[test]
    fn without_limits_it_is_the_machine() {
        let none = "Max data size             unlimited            unlimited            bytes     \n";
        let (_root, machine) = machine(&[
            MEMINFO,
            ("proc/self/cgroup", "4:memory:/\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("proc/self/limits", none),
        ]);
        assert_eq!(machine.memory(), Bound { bytes: 16 << 30, by: "the machine".to_owned() });
    }

    #[test]
    fn a_limit_of_the_process_is_named_as_it_is_set() {
        let set = "Max data size             314572800            unlimited            bytes     \n";
        let (_root, machine) = machine(&[MEMINFO, ("proc/self/limits", set)]);
        assert_eq!(machine.memory(), Bound { bytes: 300 << 20, by: "the limit `ulimit -d`".to_owned() });
    }
}
