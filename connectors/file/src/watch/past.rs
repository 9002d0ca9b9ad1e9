//! Files that were read and that the positions name no more: what is remembered of them does not grow with their number.
//!
//! Each subtask keeps [`Sketch`]es of those that are still there: by their names and dates, by their numbers on the disk, and by what stands in
//! them. [`Summaries`](super::summaries::Summaries) finds them again by these at a start. ADR 18 has the reasons.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use conveyor_model::{Position, SplitState};
use serde::{Deserialize, Serialize};

use super::Census;
use super::sketch::{Known, Sketch};

/// Begins the ids of these positions. The first release takes it for a file that is gone, and says so instead of reading all files again.
pub(crate) const ID: &str = "read-by-a-newer-version-of-conveyor#";
/// Files that are remembered one by one when they have gone away: a sketch tells as many.
pub(crate) const FEW: u64 = 40;
/// Sketches of files that have gone away.
const GROUPS: usize = 2;

/// Files that have gone away about the same time. All of them may come back, as those of a disk that is mounted again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) files: u64,
    pub(crate) sketch: Sketch,
    /// They went away during the last stop.
    pub(crate) over_stop: bool,
}

impl Group {
    pub(crate) fn add(&mut self, file: &Known) {
        self.sketch.add(file);
        self.files += 1;
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        self.sketch.extend(&other.sketch);
        self.files += other.files;
        self.over_stop |= other.over_stop;
    }

    /// Which of these files are among it.
    pub(crate) fn has(&self, files: &[Known]) -> Vec<bool> {
        let names =
            |files: &[Known]| files.iter().map(|file| (file.name, file.version)).collect::<BTreeSet<_>>();
        if let Some(all) = self.sketch.clone().difference() {
            let all = names(&all.more);
            return files.iter().map(|file| all.contains(&(file.name, file.version))).collect();
        }
        // It is too many to be told, unless nearly all of them are back.
        let mut rest = self.sketch.clone();
        files.iter().for_each(|file| rest.remove(file));
        let others = rest.difference().map(|rest| names(&rest.less));
        let back =
            |file: &Known| others.as_ref().is_some_and(|others| !others.contains(&(file.name, file.version)));
        files.iter().map(back).collect()
    }
}

/// What a subtask remembers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Past {
    /// By name and version.
    pub(crate) sketch: Sketch,
    /// By number on the disk and version.
    pub(crate) nodes: Sketch,
    /// By content.
    pub(crate) contents: Sketch,
    /// Files whose content is not known.
    pub(crate) unknown: u64,
    pub(crate) files: u64,
    pub(crate) away: VecDeque<Group>,
    event_time_max_us: Option<i64>,
}

/// How far a subtask has come among the files that it knows, by their times and names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reach {
    /// What was changed before this is read.
    pub(crate) before_us: i64,
    /// What was changed before this is read if its URL comes before `next`.
    pub(crate) until_us: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<Arc<str>>,
    /// Nothing is read of other folders than these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) folders: Option<Census>,
}

/// As it is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    /// How many files, for people.
    files: u64,
    /// What the source read then.
    pub(crate) paths: Vec<String>,
    pub(crate) subtask: u32,
    pub(crate) parallelism: u32,
    #[serde(flatten)]
    pub(crate) reach: Reach,
    sketch: String,
    nodes: String,
    contents: String,
    #[serde(default, skip_serializing_if = "is_zero")]
    unknown: u64,
    /// Files that have gone away: how many, and their sketch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    away: Vec<(u64, String)>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Past {
    /// Adds a file that is read, with the number of its content.
    pub(crate) fn add(&mut self, file: &Known, content: Option<u64>) {
        self.add_named(file);
        match content {
            Some(number) => self.contents.add(&Known::of_number(number)),
            None => self.unknown += 1,
        }
    }

    /// The same where the contents are known already.
    pub(crate) fn add_named(&mut self, file: &Known) {
        self.sketch.add(file);
        file.by_node().iter().for_each(|node| self.nodes.add(node));
        self.files = self.files.saturating_add(1);
    }

    fn remove_named(&mut self, file: &Known) {
        self.sketch.remove(file);
        file.by_node().iter().for_each(|node| self.nodes.remove(node));
        self.files = self.files.saturating_sub(1);
    }

    /// A file has another name or date, and is otherwise as it was. `contents` are the numbers of its content under both.
    pub(crate) fn rename(&mut self, (before, now): (&Known, &Known), contents: Option<(u64, u64)>) {
        self.remove_named(before);
        self.add_named(now);
        if let Some((before, now)) = contents {
            self.contents.remove(&Known::of_number(before));
            self.contents.add(&Known::of_number(now));
        }
    }

    /// These files have gone away.
    pub(crate) fn lose(&mut self, gone: &[(Known, Option<u64>)]) {
        let mut group = Group::default();
        for (file, content) in gone {
            self.remove_named(file);
            content.iter().for_each(|sum| self.contents.remove(&Known::of_number(*sum)));
            group.add(file);
        }
        self.leave(group);
    }

    /// A file that went away during the last stop is named no more: it joins those that went with it.
    pub(crate) fn leave_over_stop(&mut self, file: &Known) {
        let mut one = Group { over_stop: true, ..Group::default() };
        one.add(file);
        match self.away.iter_mut().find(|group| group.over_stop) {
            Some(group) => group.extend(&one),
            None => self.leave(one),
        }
    }

    /// Remembers files that have gone away: the newest, and most.
    pub(crate) fn leave(&mut self, group: Group) {
        match self.away.back_mut().filter(|last| !group.over_stop && last.files + group.files <= FEW) {
            _ if group.files == 0 => {}
            Some(last) => last.extend(&group),
            None => self.away.push_back(group),
        }
        if self.away.len() > GROUPS {
            let older = self.away.iter().take(GROUPS).enumerate();
            let least = older.min_by_key(|(_, group)| group.files).map_or(0, |(at, _)| at);
            self.away.remove(least);
        }
    }

    /// Takes note of the newest event time of a file.
    pub(crate) fn reach(&mut self, event_time_us: Option<i64>) {
        self.event_time_max_us = self.event_time_max_us.max(event_time_us);
    }

    /// Its position; `None` while there is nothing to remember.
    pub(crate) fn state(
        &self,
        paths: &[String],
        (subtask, parallelism): (u32, u32),
        reach: Reach,
    ) -> Option<(String, SplitState)> {
        if self.sketch.is_empty() && self.contents.is_empty() && self.away.is_empty() {
            return None;
        }
        let summary = Summary {
            files: self.files,
            paths: paths.to_vec(),
            subtask,
            parallelism,
            reach,
            sketch: self.sketch.stored(),
            nodes: self.nodes.stored(),
            contents: self.contents.stored(),
            unknown: self.unknown,
            away: self.away.iter().map(|group| (group.files, group.sketch.stored())).collect(),
        };
        let position = serde_json::to_value(summary).expect("texts and numbers can be written as JSON");
        let of = conveyor_model::hash::fnv1a(paths.join("\n")) >> 32;
        let state = SplitState {
            position: Position(position),
            done: true,
            event_time_max_us: self.event_time_max_us,
        };
        Some((format!("{ID}{subtask}/{of:08x}"), state))
    }
}

impl Summary {
    /// What it was made of; `None` if it cannot be read.
    pub(crate) fn past(&self) -> Option<Past> {
        let away = self.away.iter().map(|(files, sketch)| {
            Some(Group { files: *files, sketch: Sketch::read(sketch)?, over_stop: false })
        });
        Some(Past {
            sketch: Sketch::read(&self.sketch)?,
            nodes: Sketch::read(&self.nodes)?,
            contents: Sketch::read(&self.contents)?,
            unknown: self.unknown,
            files: self.files,
            away: away.collect::<Option<_>>()?,
            event_time_max_us: None,
        })
    }
}
