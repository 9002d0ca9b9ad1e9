//! Checks the routers after every step, and the target and dead letters at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use conveyor_model::log::{Committed, Phase, PipelineState};
use conveyor_model::{Epoch, Incarnation, PipelineId, Positions, Watermark};
use conveyor_store::{DeadLetterReader, simulation as objects};

use crate::cluster::STORE;
use crate::target::Row;
use crate::world::{record, violation, with};

/// What was seen of a pipeline so far.
pub(crate) struct Watch {
    id: PipelineId,
    leaders: BTreeMap<u64, u64>,
    /// Index and state of the newest log entry checked.
    newest: Option<(u64, PipelineState)>,
    commits: BTreeMap<Epoch, Committed>,
    /// Epochs that were pending, and with which incarnation.
    begun: BTreeMap<Epoch, Incarnation>,
    over: BTreeSet<Epoch>,
    /// Epochs that were the newest during a drain.
    drains: BTreeSet<Epoch>,
    /// The sources' positions by split, from the newest manifest.
    positions: Positions,
}

impl Watch {
    /// Starts watching a pipeline.
    pub(crate) fn new(id: PipelineId) -> Self {
        Self {
            id,
            leaders: BTreeMap::new(),
            newest: None,
            commits: BTreeMap::new(),
            begun: BTreeMap::new(),
            drains: BTreeSet::new(),
            over: BTreeSet::new(),
            positions: Positions::new(),
        }
    }

    /// Checks all routers.
    pub(crate) fn look(&mut self) {
        let logs: Vec<_> = with(|w| w.logs.values().filter_map(Weak::upgrade).collect());
        for log in logs {
            let status = log.status();
            if let Some(leader) = status.leader {
                let known = *self.leaders.entry(status.term).or_insert(leader);
                if known != leader {
                    violation(format!("term {} has the leaders {known} and {leader}", status.term));
                }
            }
            let Some((index, state)) = log.applied_at(&self.id) else { continue };
            self.compare(index, state);
        }
    }

    /// The pipeline's phase.
    pub(crate) fn phase(&self) -> Phase {
        self.newest.as_ref().map_or(Phase::Pending, |(_, state)| state.phase)
    }

    /// Whether all that is committed is known to be published.
    pub(crate) fn is_settled(&self) -> bool {
        self.newest.as_ref().is_some_and(|(_, state)| state.is_settled())
    }

    /// The watermark that was committed last.
    pub(crate) fn watermark(&self) -> Option<Watermark> {
        self.newest.as_ref().and_then(|(_, state)| state.watermark)
    }

    /// The sources' last committed positions, by split.
    pub(crate) fn positions(&self) -> &Positions {
        &self.positions
    }

    /// Commits that were seen.
    pub(crate) fn commits(&self) -> usize {
        self.commits.len()
    }

    /// Incarnations that were seen.
    pub(crate) fn incarnations(&self) -> u64 {
        self.newest.as_ref().map_or(0, |(_, state)| state.incarnation.0)
    }

    /// The last agreed state, for messages.
    pub(crate) fn story(&self) -> String {
        let Some((index, s)) = &self.newest else { return "nothing was agreed".to_owned() };
        format!(
            "entry {index}: {:?} ({}), incarnation {}, committed {:?}, pending {:?}",
            s.phase,
            s.reason,
            s.incarnation,
            s.committed.as_ref().map(|c| c.epoch),
            s.pending
        )
    }

    fn compare(&mut self, index: u64, state: PipelineState) {
        if let Some(now) = &state.committed {
            if matches!(state.phase, Phase::Draining | Phase::Paused) {
                self.drains.insert(now.epoch);
            }
            match self.commits.get(&now.epoch) {
                Some(known) if known != now => {
                    violation(format!("epoch {} was committed as {known:?} and as {now:?}", now.epoch));
                }
                Some(_) => {}
                None => self.committed(now, state.forgotten.unwrap_or(Epoch(0))),
            }
        }
        match &self.newest {
            Some((seen, before)) if index >= *seen => self.follows(before.clone(), &state),
            Some(_) => return,
            None => {}
        }
        if state.committed.is_none() {
            // It was deleted, and reads everything again.
            self.positions.clear();
        }
        if let Some(pending) = state.pending {
            if self.over.contains(&pending) {
                violation(format!("epoch {pending} is given out again"));
            }
            self.begun.insert(pending, state.incarnation);
        }
        let pending = state.pending;
        self.over.extend(self.begun.keys().filter(|e| Some(**e) != pending));
        self.newest = Some((index, state));
    }

    fn committed(&mut self, now: &Committed, forgotten: Epoch) {
        record(&format!("epoch {} is committed with incarnation {}", now.epoch, now.incarnation));
        let before = self.commits.last_key_value().map(|(_, c)| c.clone());
        if let Some(before) = &before {
            if before.epoch > now.epoch {
                violation(format!("epoch {} is committed after {}", now.epoch, before.epoch));
            }
            if before.incarnation > now.incarnation {
                violation(format!("epoch {} is committed by an older incarnation", now.epoch));
            }
        }
        self.commits.insert(now.epoch, now.clone());
        let key = format!("cluster/{}", now.manifest.key);
        let Some(bytes) = objects::object(STORE, &key) else {
            return violation(format!("the manifest of the committed epoch {} is not there", now.epoch));
        };
        match conveyor_stored::checkpoint::from_bytes(&bytes) {
            Ok(manifest) => {
                let all = manifest.tasks.into_iter().flat_map(|task| task.ack.positions);
                self.positions = all.collect();
                let parent = manifest.parent.map(|(epoch, of)| (epoch, of.sha256));
                // A pipeline that was deleted and recreated has no parent.
                let before = before.filter(|b| b.epoch > forgotten);
                let wanted = before.map(|b| (b.epoch, b.manifest.sha256));
                if parent != wanted {
                    violation(format!("epoch {} has the parent {parent:?}, not {wanted:?}", now.epoch));
                }
            }
            Err(error) => violation(format!("the manifest of epoch {} cannot be read: {error}", now.epoch)),
        }
    }

    /// Checks that the agreed state never regresses.
    fn follows(&self, before: PipelineState, now: &PipelineState) {
        // A deleted pipeline forgets its commits, but never reuses a number.
        let kept = now.forgotten == before.forgotten;
        let epoch = |s: &PipelineState| s.committed.as_ref().map(|c| c.epoch);
        for (what, back) in [
            ("the committed epoch", kept && epoch(now) < epoch(&before)),
            ("the incarnation", now.incarnation < before.incarnation),
            ("the next epoch's number", now.next_epoch < before.next_epoch),
            ("the watermark", kept && now.watermark < before.watermark),
        ] {
            if back {
                violation(format!("{what} goes back: from {before:?} to {now:?}"));
            }
        }
    }

    /// The newest epoch from before the pipeline was deleted and recreated, 0 for none.
    pub(crate) fn forgotten(&self) -> Epoch {
        self.newest.as_ref().and_then(|(_, state)| state.forgotten).unwrap_or(Epoch(0))
    }

    /// Rows in the table since the pipeline was last created, in order.
    pub(crate) fn table(&self) -> Vec<Row> {
        self.runs().concat()
    }

    /// The same rows, cut where the pipeline was drained.
    pub(crate) fn runs(&self) -> Vec<Vec<Row>> {
        let (since, mut runs) = (self.forgotten(), vec![Vec::new(); self.drains.len() + 1]);
        with(|world| {
            for (epoch, row) in world.target.table(&self.id).rows.iter().filter(|(epoch, _)| *epoch > since) {
                runs[self.drains.range(..*epoch).count()].push(*row);
            }
        });
        runs
    }

    /// Checks that the table has exactly these rows, each once, and that its ledger is at the last commit.
    pub(crate) fn compare_table(&self, wanted: &[Row]) {
        compare("the output", &self.table(), wanted);
        let committed = self.commits.last_key_value().map(|(epoch, _)| *epoch);
        let ledger = with(|w| w.target.table(&self.id).ledger);
        if ledger.map(|(_, epoch)| epoch) != committed {
            violation(format!("the ledger says {ledger:?}, committed is {committed:?}"));
        }
    }

    /// Checks that the dead letters are exactly these rows, each once.
    pub(crate) fn compare_dead_letters(&self, wanted: &[Row]) {
        match alone(dead_letters(&self.id, self.forgotten())) {
            Ok(found) => compare("the dead letters", &found, wanted),
            Err(error) => violation(format!("the dead letters cannot be read: {error}")),
        }
    }
}

/// Waits for something while no machine runs.
pub(crate) fn alone<T>(what: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without threads can be made").block_on(what)
}

/// Reports rows that are missing, duplicated or unexpected.
pub(crate) fn compare(what: &str, found: &[Row], wanted: &[Row]) {
    let mut times: BTreeMap<&Row, u32> = BTreeMap::new();
    found.iter().for_each(|row| *times.entry(row).or_default() += 1);
    let lost: Vec<_> = wanted.iter().filter(|row| !times.contains_key(row)).collect();
    let twice: Vec<_> = times.iter().filter(|(_, n)| **n > 1).map(|(row, _)| *row).collect();
    let wanted: BTreeSet<_> = wanted.iter().collect();
    let strange: Vec<_> = times.keys().filter(|row| !wanted.contains(*row)).copied().collect();
    for (how, rows) in [("lacks", lost), ("has more than once", twice), ("should not have", strange)] {
        if !rows.is_empty() {
            violation(format!("{what} {how} {} rows, {:?} first", rows.len(), rows[0]));
        }
    }
}

async fn dead_letters(id: &PipelineId, since: Epoch) -> conveyor_model::Result<Vec<Row>> {
    let reader = DeadLetterReader::open(format!("sim://{STORE}/cluster/dlq"))?;
    let mut found = Vec::new();
    for file in reader.files(Some(id)).await? {
        for batch in reader.read(&file).await? {
            let column = |name: &str| batch.column_by_name(name).expect("all files have all columns");
            let splits = column("split").as_string_view();
            let positions = column("position").as_primitive::<Int64Type>();
            let epochs = column("epoch").as_primitive::<Int64Type>();
            for row in (0..batch.num_rows()).filter(|row| epochs.value(*row) > since.0 as i64) {
                let split = splits.value(row).rsplit('-').next().and_then(|n| n.parse().ok()).unwrap_or(-1);
                found.push((split, positions.value(row)));
            }
        }
    }
    Ok(found)
}
