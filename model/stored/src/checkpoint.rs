//! The stored form of a checkpoint's manifest, and of a task's ack. It is the same in all releases.
//!
//! Some fields of [`Manifest`] are stored as markers among its totals, or among the state of its first task.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::facts::{RunCounts, Stage};
use conveyor_model::manifest::{Idle, Manifest, ManifestRef, NamedAck, StagedRef, TaskAck};
use conveyor_model::state::StateRef;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{
    Epoch, Incarnation, PipelineId, Positions, Result, RowCounters, TaskId, Watermark, nested,
};
use serde::{Deserialize, Serialize};

use crate::state_key::{self, RESTORED};

#[cfg(test)]
mod tests;

// A key of a task's state.
const UNDONE_REPLAY: &str = "#undone-replay:";

// Keys of the totals.
const RUN: &str = "#run";
const STEP_COUNTS: &str = "#step ";
const NODE_COUNTS: &str = "#node ";
const MISSING_ROWS: &str = "#missing ";

type Totals = BTreeMap<String, RowCounters>;

/// The bytes of a manifest.
///
/// # Errors
/// If a position nests too deeply to be read back.
pub fn to_bytes(manifest: &Manifest) -> Result<Vec<u8>> {
    nested::to_json("manifest", &StoredManifest::of(manifest))
}

/// The manifest with these bytes. The caller has checked their format.
///
/// # Errors
/// If they are no manifest.
pub fn from_bytes(bytes: &[u8]) -> serde_json::Result<Manifest> {
    nested::from_json(bytes).map(StoredManifest::into_manifest)
}

/// The bytes of an ack in a task's report.
///
/// # Errors
/// If it cannot be written as JSON.
pub fn ack_to_bytes(ack: &TaskAck) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&StoredAck::of(ack))
}

/// The ack with these bytes.
///
/// # Errors
/// If they are no ack.
pub fn ack_from_bytes(bytes: &[u8]) -> serde_json::Result<TaskAck> {
    serde_json::from_slice(bytes).map(StoredAck::into_ack)
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredAck<'a> {
    task: TaskId,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    positions: Cow<'a, Positions>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    whole: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    state: BTreeMap<String, StateRef>,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    staged: Cow<'a, [StagedRef]>,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    dead_letters: Cow<'a, [StagedRef]>,
    counters: RowCounters,
    watermark: Option<Watermark>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    idle: Option<Idle>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<StepStatus>,
    #[serde(default)]
    finished: bool,
}

impl<'a> StoredAck<'a> {
    fn of(ack: &'a TaskAck) -> Self {
        Self {
            task: ack.task,
            positions: Cow::Borrowed(&ack.positions),
            whole: ack.whole,
            state: ack.state.iter().map(|(key, object)| (state_key::text(key), object.clone())).collect(),
            staged: Cow::Borrowed(&ack.staged),
            dead_letters: Cow::Borrowed(&ack.dead_letters),
            counters: ack.counters,
            watermark: ack.watermark,
            idle: ack.idle.clone(),
            status: ack.status,
            finished: ack.finished,
        }
    }

    fn into_ack(self) -> TaskAck {
        TaskAck {
            task: self.task,
            positions: self.positions.into_owned(),
            whole: self.whole,
            state: self.state.into_iter().map(|(key, object)| (state_key::parse(&key), object)).collect(),
            staged: self.staged.into_owned(),
            dead_letters: self.dead_letters.into_owned(),
            counters: self.counters,
            watermark: self.watermark,
            idle: self.idle,
            status: self.status,
            finished: self.finished,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredTask<'a> {
    node: String,
    #[serde(flatten)]
    ack: StoredAck<'a>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredManifest<'a> {
    format: u32,
    pipeline: PipelineId,
    plan_version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plan: Option<ManifestRef>,
    incarnation: Incarnation,
    epoch: Epoch,
    parent: Option<(Epoch, ManifestRef)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forgotten: Option<Epoch>,
    tasks: Vec<StoredTask<'a>>,
    watermark: Option<Watermark>,
    finished: bool,
    totals: Totals,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    rejected: BTreeMap<String, BTreeMap<String, u64>>,
    written_us: i64,
}

impl<'a> StoredManifest<'a> {
    fn of(manifest: &'a Manifest) -> Self {
        let stored_task =
            |task: &'a NamedAck| StoredTask { node: task.node.clone(), ack: StoredAck::of(&task.ack) };
        let mut tasks: Vec<_> = manifest.tasks.iter().map(stored_task).collect();
        if let Some(first) = tasks.first_mut() {
            let restored = manifest.restored.iter().map(|last_kept| format!("{RESTORED}{last_kept}"));
            let undone = manifest.undone_replays.iter().map(|name| format!("{UNDONE_REPLAY}{name}"));
            first.ack.state.extend(restored.chain(undone).map(|key| (key, empty_object())));
        }
        Self {
            format: manifest.format,
            pipeline: manifest.pipeline.clone(),
            plan_version: manifest.plan_version,
            plan: manifest.plan.clone(),
            incarnation: manifest.incarnation,
            epoch: manifest.epoch,
            parent: manifest.parent.clone(),
            forgotten: manifest.forgotten,
            tasks,
            watermark: manifest.watermark,
            finished: manifest.finished,
            totals: marked_totals(manifest),
            rejected: manifest.rejected.clone(),
            written_us: manifest.written_us,
        }
    }

    fn into_manifest(self) -> Manifest {
        let mut manifest = Manifest {
            format: self.format,
            pipeline: self.pipeline,
            plan_version: self.plan_version,
            plan: self.plan,
            incarnation: self.incarnation,
            epoch: self.epoch,
            parent: self.parent,
            forgotten: self.forgotten,
            restored: None,
            undone_replays: BTreeSet::new(),
            tasks: Vec::new(),
            watermark: self.watermark,
            finished: self.finished,
            totals: Totals::new(),
            run: self.totals.get(RUN).map(|marker| RunCounts::new(Epoch(marker.rows_in))),
            missing_rows: BTreeMap::new(),
            rejected: self.rejected,
            written_us: self.written_us,
        };
        for StoredTask { node, mut ack } in self.tasks {
            ack.state.retain(|key, _| !read_rollback(key, &mut manifest));
            manifest.tasks.push(NamedAck { node, ack: ack.into_ack() });
        }
        for (key, counters) in self.totals {
            read_total(key, counters, &mut manifest);
        }
        manifest
    }
}

/// What a marker among the state refers to: no bytes, held in the reference itself.
fn empty_object() -> StateRef {
    StateRef { key: "inline:".to_owned(), sha256: "crc32:00000000".to_owned(), bytes: 0 }
}

/// Whether this key of a task's state is the marker of a rollback. If so, the manifest gets what it says.
fn read_rollback(key: &str, manifest: &mut Manifest) -> bool {
    if let Some(last_kept) = key.strip_prefix(RESTORED).and_then(|digits| digits.parse().ok()) {
        manifest.restored = Some(Epoch(last_kept));
    } else if let Some(name) = key.strip_prefix(UNDONE_REPLAY) {
        manifest.undone_replays.insert(name.to_owned());
    } else {
        return false;
    }
    true
}

/// Markers count failed rows as `filtered`, so that a sum of `dead_letters` over all stored totals is right.
fn marked_totals(manifest: &Manifest) -> Totals {
    let counters = |rows_in, filtered| RowCounters { rows_in, filtered, ..RowCounters::default() };
    let mut totals = manifest.totals.clone();
    if let Some(run) = &manifest.run {
        totals.insert(RUN.to_owned(), counters(run.after.0, 0));
        for (stage, counts) in &run.stages {
            let key = match stage {
                Stage::Node(name) => format!("{NODE_COUNTS}{name}"),
                Stage::Step(id) => format!("{STEP_COUNTS}{id}"),
            };
            totals.insert(key, counters(counts.reached, counts.failed));
        }
    }
    for (step, &rows) in &manifest.missing_rows {
        totals.insert(format!("{MISSING_ROWS}{step}"), counters(0, rows));
    }
    totals
}

fn read_total(key: String, counters: RowCounters, manifest: &mut Manifest) {
    let node = key.strip_prefix(NODE_COUNTS).map(|name| Stage::Node(name.to_owned()));
    let step = key.strip_prefix(STEP_COUNTS).map(|id| Stage::Step(id.to_owned()));
    if let Some(stage) = node.or(step) {
        if let Some(run) = &mut manifest.run {
            run.add(stage, counters.rows_in, counters.filtered);
        }
    } else if let Some(step) = key.strip_prefix(MISSING_ROWS) {
        manifest.missing_rows.insert(step.to_owned(), counters.filtered);
    } else if key != RUN {
        manifest.totals.insert(key, counters);
    }
}
