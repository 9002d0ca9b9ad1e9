//! Chooses the run of a job whose values follow its schedule. Pure.
//!
//! Runs take turns in order, and one that fails or cannot start is passed over when the next is due. From then on only `restart`
//! tries it again, because its rows could replace newer ones. The routers know the runs that have started, and the status lists the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_api::open::PipelineSummary;
use conveyor_model::log::Phase;
use serde_json::{Value, json};

use super::decide::{RESET, RESTART, Wanted, is_active, is_interrupted, is_managed};
use super::instances::DUE;
use super::schedule::Schedule;
use super::status::Problem;
use crate::conditions::{parse_time, timestamp};
use crate::kubernetes::{items, text};

/// Most runs in `status.missedRuns`. Beyond it, the oldest without input is forgotten; if there is none, the schedule waits.
const MOST_MISSED: usize = 200;
const MESSAGE_CHARS: usize = 300;
const RUNS_SHOWN: usize = 5;

/// The earlier runs of a job.
#[derive(Default)]
pub(super) struct History {
    /// Its instances that have a plan.
    pub(super) instances: Vec<PipelineSummary>,
    /// Those that the schedule has started, by the time at which their last run was due.
    pub(super) started: BTreeMap<i64, PipelineSummary>,
}

/// The entries of `status.missedRuns` by their time.
pub(super) type Missed = BTreeMap<i64, Value>;

fn due(seen: &PipelineSummary) -> Option<i64> {
    parse_time(&json!(seen.done.get(DUE)))
}

fn has_failed(seen: &PipelineSummary) -> bool {
    seen.phase == Phase::Failed || seen.phase == Phase::Paused && !is_interrupted(seen)
}

impl Wanted {
    /// Finds its instances among `all` pipelines and, if values follow the schedule, the current run.
    pub(super) fn choose_run<'a>(&mut self, all: impl Iterator<Item = &'a PipelineSummary>, now: i64) {
        if !self.has_instances() {
            return;
        }
        let instances: Vec<_> =
            all.filter(|seen| seen.version > 0 && self.has_instance(seen)).cloned().collect();
        let started = instances.iter().filter_map(|seen| Some((due(seen)?, seen.clone()))).collect();
        self.history = Arc::new(History { instances, started });
        if self.follows_schedule() {
            self.run = self.current_run(now);
        }
    }

    fn current_run(&self, now: i64) -> Option<i64> {
        let (started, missed) = (&self.history.started, self.missed());
        if let Some((time, _)) =
            started.iter().find(|(_, seen)| is_active(seen) || seen.phase == Phase::Draining)
        {
            return Some(*time);
        }
        let last = started.keys().chain(missed.keys()).max().copied();
        // A reset is meant for the last run.
        let is_held = self.is_suspended() || self.request_of_job(RESET, None).is_some();
        if let Some(time) = self.unfinished(&missed).filter(|time| !is_held || Some(*time) == last).min() {
            return Some(time);
        }
        let created = parse_time(&self.object()["metadata"]["creationTimestamp"]).unwrap_or(now);
        let next = Schedule::of(self.spec()).ok()?.after(last.max(self.skipped_until()).unwrap_or(created));
        let Some(last) = last.filter(|last| Some(*last) > self.skipped_until()) else { return next };
        let has_room = missed.values().filter(|run| run["noInput"] != true).count() < MOST_MISSED;
        let may_start = |next: &i64| {
            // In the same instance, other values would abandon the rest of the last run.
            let following = self.at(*next);
            let is_taken =
                following.instance().is_some_and(|seen| has_failed(seen) && due(seen) == Some(last));
            !is_taken || following.values() == self.at(last).values()
        };
        next.filter(|next| *next <= now && has_room && !self.is_suspended()).filter(may_start).or(Some(last))
    }

    /// The runs that were interrupted, and those that `restart` has yet to try again.
    fn unfinished(&self, missed: &Missed) -> impl Iterator<Item = i64> {
        let goes_on =
            |seen| is_interrupted(seen) || has_failed(seen) && self.request(RESTART, Some(seen)).is_some();
        let started = self.started().filter(move |&(time, seen)| goes_on(seen) && !missed.contains_key(time));
        let restart = text(&self.spec()[RESTART]);
        let again = missed.iter().filter(move |&(time, run)| {
            !restart.is_empty()
                && run[RESTART] != restart
                && self.at(*time).instance().and_then(due) <= Some(*time)
        });
        started.map(|(time, _)| *time).chain(again.map(|(time, _)| *time))
    }

    fn started(&self) -> impl Iterator<Item = (&i64, &PipelineSummary)> {
        self.history.started.range(self.skipped_until().map_or(i64::MIN, |time| time + 1)..)
    }

    /// The second before `scheduleFrom`.
    pub(super) fn skipped_until(&self) -> Option<i64> {
        parse_time(&self.spec()["scheduleFrom"]).map(|from| from - 1)
    }

    /// The job in the run that is due at this time.
    pub(super) fn at(&self, time: i64) -> Self {
        Self { run: Some(time), ..self.clone() }
    }

    fn instance(&self) -> Option<&PipelineSummary> {
        let name = self.instance_name();
        self.history.instances.iter().find(|seen| seen.name == name)
    }

    /// Whether an instance has taken over this run.
    fn has_started(&self) -> bool {
        self.instance().is_some_and(|seen| {
            (seen.phase == Phase::Finished || is_managed(seen) && due(seen).is_some())
                && due(seen)
                    .is_none_or(|last| Some(last) >= self.run && self.at(last).values() == self.values())
        })
    }

    /// The missed runs in the status that have not started since.
    pub(super) fn missed(&self) -> Missed {
        let listed = items(&self.object()["status"]["missedRuns"]).iter();
        let listed = listed.filter_map(|run| Some((parse_time(&run["time"])?, run.clone())));
        listed
            .filter(|(time, _)| Some(*time) > self.skipped_until() && !self.at(*time).has_started())
            .collect()
    }

    /// Adds this run, if it is due and the cluster has rejected it.
    pub(super) fn note_rejection(&self, missed: &mut Missed, problem: &Problem, now: i64) {
        let is_missed = problem.reason == Problem::REJECTED && !self.is_suspended() && !self.has_started();
        let Some(time) = self.run.filter(|run| is_missed && *run <= now) else { return };
        // With several sources, the rows of the others are missing from the output.
        let no_input = problem.sources_without_files == self.bundle.sources.len()
            && !self.history.started.contains_key(&time);
        let message: String = problem.message.chars().take(MESSAGE_CHARS).collect();
        let restart = &self.spec()[RESTART];
        missed.insert(
            time,
            json!({"time": timestamp(time), "noInput": no_input, "message": message, RESTART: restart}),
        );
        let oldest = missed.iter().find(|(_, run)| run["noInput"] == true).map(|(time, _)| *time);
        if let Some(oldest) = oldest.filter(|_| missed.len() > MOST_MISSED) {
            missed.remove(&oldest);
        }
    }

    /// Names the other runs whose rows are missing from the output.
    pub(super) fn incomplete_runs(&self, missed: &Missed) -> Option<Problem> {
        let failed = self.started().filter(|(_, seen)| has_failed(seen));
        let mut all: BTreeMap<_, _> =
            failed.map(|(time, seen)| (*time, seen.reason.as_deref().unwrap_or_default())).collect();
        all.extend(
            missed
                .iter()
                .filter(|(_, run)| run["noInput"] != true)
                .map(|(time, run)| (*time, text(&run["message"]))),
        );
        all.remove(&self.run?);
        let lines: Vec<_> = all
            .iter()
            .take(RUNS_SHOWN)
            .map(|(time, why)| format!("{}: {why:.MESSAGE_CHARS$}", timestamp(*time)))
            .collect();
        let help =
            "remove the cause and give `spec.restart` a new value, or skip them with `spec.scheduleFrom`";
        let message = format!("runs that are not complete: {}\n{}\n{help}", all.len(), lines.join("\n"));
        (!all.is_empty()).then(|| Problem::new(Problem::RUNS, message))
    }

    /// The oldest finished instance beyond `historyLimit`.
    pub(super) fn expired(&self) -> Option<&PipelineSummary> {
        let (limit, run) = (self.spec()["historyLimit"].as_u64()?.max(1), self.run?);
        let finished = self.history.started.iter().rev().filter(|(_, seen)| seen.phase == Phase::Finished);
        finished
            .skip(limit as usize)
            .filter(|(time, _)| **time < run)
            .min_by_key(|(time, _)| **time)
            .map(|(_, seen)| seen)
    }
}
