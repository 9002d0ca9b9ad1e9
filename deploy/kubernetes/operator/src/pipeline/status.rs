//! The status of an EtlPipeline. It holds nothing that changes while a pipeline simply runs. Pure.

use conveyor_api::objects::Waiting;
use conveyor_api::open::{Open, PipelineSummary};
use conveyor_api::views::Finding;
use conveyor_model::Error;
use conveyor_model::codes::{FILE_NOT_FOUND, NO_FILES};
use conveyor_model::facts::message::{ErrorText, Remark};
use conveyor_model::log::Phase;
use serde_json::{Value, json};

use super::decide::{RUN, Wanted, is_managed};
use crate::codes;
use crate::conditions::{self, Condition, timestamp};
use crate::kubernetes::{items, text};

/// The codes for input files that do not exist.
pub(super) const NO_INPUT: [&str; 2] = [NO_FILES, FILE_NOT_FOUND];

/// Why a condition is false.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) reason: String,
    pub(super) message: String,
    /// How many sources the routers could not plan because their files do not exist.
    pub(super) sources_without_files: usize,
}

impl Problem {
    pub(super) const INVALID: &str = "Invalid";
    pub(super) const REJECTED: &str = "Rejected";
    pub(super) const RUNS: &str = "RunsIncomplete";
    pub(super) const DEFERRED: &str = "Deferred";
    pub(super) const SECRETS: &str = "WaitingForSecrets";
    pub(super) const SERVICE: &str = "WaitingForService";
    pub(super) const UNAVAILABLE: &str = "ClusterUnavailable";

    pub(super) fn new(reason: &str, message: impl ToString) -> Self {
        Self { reason: reason.to_owned(), message: message.to_string(), sources_without_files: 0 }
    }

    pub(super) fn of_error(error: &Error) -> Self {
        let Condition { reason, message, .. } = Condition::of_error("", false, error);
        Self::new(&reason, message)
    }

    pub(super) fn of_waiting(waiting: &Waiting) -> Self {
        let reason = match waiting.cause.as_str() {
            Waiting::SECRET => Self::SECRETS,
            Waiting::SERVICE => Self::SERVICE,
            _ => Self::REJECTED,
        };
        let lacks_files = Remark::SourceUnreadable.is_in(&waiting.reason)
            && NO_INPUT.iter().any(|code| ErrorText::new(&waiting.reason).has_code(code));
        Self { sources_without_files: usize::from(lacks_files), ..Self::new(reason, &waiting.reason) }
    }

    /// Why the new pipeline `name` is not started, if the planner warns that it repeats rows.
    pub(super) fn of_repetition(warnings: &[Finding], name: &str) -> Option<Self> {
        let Finding { message, code, .. } = warnings.iter().find(|one| one.code == codes::ROWS_AGAIN)?;
        let help = format!(
            "if you renamed it, go back to the old name; otherwise give the sink another target, or allow this with \
             `spec.acceptStateLoss: \"{name}\"`"
        );
        Some(Self::new(Self::REJECTED, format!("it was not started: {message} [{code}]; {help}")))
    }

    /// Why an instance is not started again after `historyLimit` has deleted its state.
    pub(super) fn of_expiry(warnings: &[Finding], name: &str) -> Option<Self> {
        let Finding { message, code, .. } = warnings.iter().find(|one| one.code == codes::DELETED_BEFORE)?;
        let help = format!("remove its earlier rows, and set `spec.acceptStateLoss: \"{name}\"`");
        Some(Self::new(Self::REJECTED, format!("it was not started: {message} [{code}]; {help}")))
    }

    fn condition(&self, name: &'static str) -> Condition {
        Condition::new(name, false, &self.reason, &self.message)
    }
}

/// What is known about a pipeline.
#[derive(Default)]
pub(super) struct Report<'a> {
    pub(super) seen: Option<&'a PipelineSummary>,
    /// Why the spec is not what runs.
    pub(super) unapplied: Option<Problem>,
    /// What else keeps it from being ready.
    pub(super) unready: Option<Problem>,
    /// What is wrong with the cluster's pods.
    pub(super) pods: Option<&'a str>,
}

impl Report<'_> {
    /// Updates the phase, the version, the times and the conditions of `status`.
    pub(super) fn write(&self, status: &mut Value, wanted: &Wanted, now: i64) {
        let phase = match self.seen.filter(|seen| seen.version > 0) {
            Some(seen) => capitalized(&seen.phase.to_string()),
            None if self.is(Problem::UNAVAILABLE) && status["version"].is_number() => "Unknown".to_owned(),
            None if self.is(Problem::INVALID) || self.is(Problem::REJECTED) => "Invalid".to_owned(),
            None => "Waiting".to_owned(),
        };
        if phase != "Unknown" {
            let next = wanted.next_run(self.seen).filter(|_| !wanted.is_suspended());
            status["version"] = json!(self.seen.map(|seen| seen.version).filter(|version| *version > 0));
            status["lastScheduleTime"] = json!(self.seen.and_then(|seen| seen.done.get(RUN)));
            status["nextScheduleTime"] = json!(next.map(timestamp));
        }
        let mut ready = self.ready(wanted, &phase);
        if let Some(run) =
            items(&status["missedRuns"]).iter().rfind(|run| ready.status && run["noInput"] == true)
        {
            ready.message =
                format!("the run of {} had no input; see `status.missedRuns`", text(&run["time"]));
        }
        let applied = match &self.unapplied {
            Some(problem) => problem.condition("Applied"),
            None => Condition::new("Applied", true, "Applied", "the cluster has this spec"),
        };
        let is_stalled = [Problem::INVALID, Problem::REJECTED, Problem::RUNS, "Failed", "Paused"]
            .contains(&ready.reason.as_str());
        let stalled = is_stalled.then(|| Condition::new("Stalled", true, &ready.reason, &ready.message));
        let is_complete = phase == "Finished" && self.unapplied.is_none() && ready.reason != Problem::RUNS;
        let complete = wanted.is_job().then(|| Condition::new("Complete", is_complete, &phase, ""));
        let all: Vec<_> = [ready, applied].into_iter().chain(complete).chain(stalled).collect();
        status["conditions"] = conditions::merge(wanted.object(), &all, now);
        status["phase"] = phase.into();
    }

    fn is(&self, reason: &str) -> bool {
        self.unapplied.as_ref().is_some_and(|problem| problem.reason == reason)
    }

    fn ready(&self, wanted: &Wanted, phase: &str) -> Condition {
        let why = self.seen.and_then(|seen| seen.reason.as_deref()).unwrap_or_default();
        let unapplied = self.unapplied.as_ref().filter(|_| !self.is(Problem::DEFERRED));
        let own = self.seen.filter(|seen| is_managed(seen));
        let problem = match (unapplied.or(self.unready.as_ref()), own.map(|seen| &seen.phase)) {
            (Some(problem), _) => problem.clone(),
            _ if wanted.is_suspended() && phase != "Draining" => {
                Problem::new("Suspended", "its spec suspends it")
            }
            (_, None) => return Condition::new("Ready", true, "Scheduled", "it waits for its first run"),
            (_, Some(Open::Known(Phase::Running | Phase::Finished))) => {
                return Condition::new("Ready", true, phase, "");
            }
            (_, Some(Open::Known(Phase::Failed | Phase::Paused))) => Problem::new(
                phase,
                format!("{why}; to start it again, edit it or give `spec.restart` a new value"),
            ),
            _ => Problem::new(phase, why),
        };
        let needs_pods = [Problem::UNAVAILABLE, Problem::SERVICE, "Pending", "Degraded"]
            .contains(&problem.reason.as_str());
        match self.pods.filter(|_| needs_pods) {
            Some(pods) => {
                Condition::new("Ready", false, "PodsBlocked", format!("{pods}\n{}", problem.message))
            }
            None => problem.condition("Ready"),
        }
    }
}

fn capitalized(word: &str) -> String {
    word.split_at_checked(1).map_or(String::new(), |(first, rest)| first.to_uppercase() + rest)
}
