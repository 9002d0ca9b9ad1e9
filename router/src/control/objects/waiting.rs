//! Pipelines whose manifest has no plan yet: why they wait, how they are shown, and the leader's attempts to plan them.

use std::time::Duration;

use conveyor_api::objects::{KINDS, Waiting};
use conveyor_model::facts::message::Remark;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::Phase;
use conveyor_model::stored::{ObjectKey, StoredObjects};
use conveyor_model::{Error, Kind, PipelineId};
use conveyor_planner::{Diagnostic, ObjectId, Severity};
use futures::{StreamExt as _, stream};

use super::AT_ONCE;
use super::record::Record;
use super::work::Work;
use crate::codes;
use crate::control::types::PipelineSummary;
use crate::control::{Apply, Control, unknown};
use crate::manifests::Failure;

/// Pause between the leader's attempts to reach services.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// A pipeline that waits for anything else is tried once in this many attempts.
const SLOW_ROUNDS: u64 = 10;

/// The errors of a service that is not running yet.
const SERVICE_AWAY: [&str; 5] = [
    codes::DESCRIBE_TIMEOUT,
    codes::NO_SIDECAR_FOR_SERVICE,
    codes::SERVICE_TIMEOUT,
    codes::SERVICE_UNAVAILABLE,
    codes::SIDECAR_UNANSWERED,
];

fn waiting(cause: &str, reason: String) -> Waiting {
    Waiting { cause: cause.to_owned(), reason }
}

pub(super) fn disabled() -> Waiting {
    waiting(Waiting::DISABLED, StopCause::Disabled.to_string())
}

pub(super) fn for_objects(missing: &[ObjectId], stored: &StoredObjects) -> Waiting {
    let name = |id: &ObjectId| {
        let kind = if id.kind == "Transform" { "Transform or Lookup" } else { id.kind };
        let hint = hint(id, stored).map_or(String::new(), |hint| format!(" ({hint})"));
        format!("the {kind} `{}`{hint}", id.name)
    };
    let names: Vec<String> = missing.iter().map(name).collect();
    waiting(Waiting::OBJECTS, format!("it waits until these are applied: {}", names.join(", ")))
}

/// Names the stored object that may have been meant. It is no part of [`Work`], so that unrelated objects cause no new planning.
fn hint(missing: &ObjectId, stored: &StoredObjects) -> Option<String> {
    let all = || stored.all.keys().filter(|key| KINDS.contains(&key.kind.as_str()));
    let fits =
        |key: &ObjectKey| key.kind == missing.kind || (missing.kind == "Transform" && key.kind == "Lookup");
    let here = || all().filter(|key| key.namespace == missing.namespace);
    if let Some(key) =
        all().find(|key| fits(key) && key.name == missing.name && key.namespace != missing.namespace)
    {
        return Some(format!(
            "it must be in the namespace `{}`; there is one in `{}`",
            missing.namespace, key.namespace
        ));
    }
    if let Some(key) = here().find(|key| !fits(key) && key.name == missing.name) {
        return Some(format!("the stored `{}` is a {}", key.name, key.kind));
    }
    let names = here().filter(|key| fits(key)).map(|key| key.name.as_str());
    conveyor_expr::nearest(&missing.name, names).map(|near| format!("did you mean `{near}`?"))
}

pub(super) fn failed(error: &Error) -> Waiting {
    let consent = match error.code() {
        codes::STATE_WOULD_BE_LOST => ": apply it again with --accept-state-loss or --reset",
        _ => "",
    };
    waiting(Waiting::FAILED, format!("it cannot be planned: {error}{consent}"))
}

/// What a pipeline waits for after planning has failed; `None` if the failure is an error for the caller. The mistakes of a pipeline
/// that `was_waiting` have no caller.
pub(super) fn after(failure: &Failure, was_waiting: bool) -> Option<Waiting> {
    let found = match failure {
        Failure::Error(error) => {
            return (was_waiting && error.kind() != Kind::Unavailable).then(|| failed(error));
        }
        Failure::Diagnostics(found) | Failure::Unreachable(found) => found,
    };
    let errors: Vec<&Diagnostic> = found.iter().filter(|one| one.severity == Severity::Error).collect();
    let first = errors.first()?;
    if errors.iter().all(|one| one.code == codes::PIPELINE_DISABLED) {
        return Some(disabled());
    }
    if errors.iter().all(|one| one.code == codes::SECRET_NOT_MOUNTED) {
        let help = first.help.as_ref().map_or(String::new(), |help| format!("; {help}"));
        return Some(waiting(Waiting::SECRET, format!("it waits for a secret: {}{help}", first.message)));
    }
    match errors.iter().find(|one| !SERVICE_AWAY.contains(&one.code)) {
        None => Some(waiting(
            Waiting::SERVICE,
            format!("{}: {} ({})", Remark::WaitsForService, first.message, first.file),
        )),
        Some(Diagnostic { message, file, code, help, .. }) => was_waiting.then(|| {
            let help = help.as_ref().map_or(String::new(), |help| format!("; {help}"));
            waiting(Waiting::FAILED, format!("it cannot be planned: {message} ({file}) [{code}]{help}"))
        }),
    }
}

impl Control {
    /// While this router leads, tries to plan the pipelines that wait, and those whose plan is outdated. Never returns.
    pub(crate) async fn plan_waiting(self) {
        let (mut revision, mut records) = (0, Vec::new());
        for round in 0..u64::MAX {
            tokio::time::sleep(RETRY_EVERY).await;
            if !self.backend().routers().is_ok_and(|routers| routers.hub().leading().is_some()) {
                continue;
            }
            let stored = self.backend().applied_objects();
            if stored.revision != revision {
                records = Record::listed(&stored);
                revision = stored.revision;
            }
            drop(stored);
            let mut due = Vec::new();
            for (id, record) in &records {
                let is_due = match record.waiting.as_ref().map(|waits| waits.cause.as_str()) {
                    Some(Waiting::SERVICE | Waiting::SECRET) => true,
                    Some(Waiting::FAILED) => round % SLOW_ROUNDS == 0,
                    // A missing object plans its pipelines when it is applied.
                    Some(_) => false,
                    None => record.has_results && self.is_outdated(id).await,
                };
                if is_due {
                    due.push(self.plan_again(id));
                }
            }
            stream::iter(due).buffer_unordered(AT_ONCE).count().await;
        }
    }

    async fn is_outdated(&self, id: &PipelineId) -> bool {
        let state = self.backend().applied(id).await.ok().flatten();
        state.is_some_and(|state| {
            state.phase == Phase::Failed && StopCause::of(&state).has_code(codes::PLAN_OUTDATED)
        })
    }

    async fn plan_again(&self, id: &PipelineId) {
        let apply = Apply::default();
        match self.change(&apply, |stored| Work::retry(stored, id, &self.0.registry)).await {
            Ok(done) => self.record_change(&done, None).await,
            Err(failure) => {
                tracing::warn!(pipeline = %id, ?failure, "a waiting pipeline could not be planned; it is tried again")
            }
        }
    }

    /// The error for a request that needs the plan of a pipeline that has none.
    pub(in crate::control) fn no_plan(&self, id: &PipelineId) -> Error {
        match Record::of(&self.backend().applied_objects(), id).map(|record| record.and_then(|r| r.waiting)) {
            Ok(None) => unknown(id),
            Ok(Some(waits)) => Error::bad_input(
                codes::PIPELINE_WAITS,
                format!("the pipeline has no plan yet: {}", waits.reason),
            )
            .in_pipeline(id),
            Err(error) => error,
        }
    }
}

/// Adds to a summary why the pipeline waits. Version 0 means that it has no plan.
pub(in crate::control) fn show(summary: &mut PipelineSummary, waits: Waiting) {
    if summary.version == 0 {
        summary.phase = match waits.cause.as_str() {
            Waiting::FAILED => Phase::Failed,
            Waiting::DISABLED => Phase::Paused,
            _ => Phase::Pending,
        };
        summary.reason = Some(waits.reason.clone());
    } else if summary.reason.as_ref() != Some(&waits.reason) {
        let own = summary.reason.take().map_or(String::new(), |reason| format!("{reason}; "));
        summary.reason = Some(format!("{own}an edit has no plan yet: {}", waits.reason));
    }
    summary.waiting = Some(waits);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_object_is_shown_with_the_stored_one_that_may_be_meant() {
        let mut stored = StoredObjects::default();
        for (kind, name) in [("Source", "kafka-users"), ("Sink", "analytics"), ("Lookup", "places")] {
            let write = stored.next(ObjectKey::new(kind, "default", name), String::new(), 1, 0);
            stored.write(&[write]);
        }
        for (kind, namespace, name, end) in [
            ("Source", "default", "kafka-user", "(did you mean `kafka-users`?)"),
            ("Transform", "default", "place", "(did you mean `places`?)"),
            (
                "Source",
                "prod",
                "kafka-users",
                "(it must be in the namespace `prod`; there is one in `default`)",
            ),
            ("Source", "default", "analytics", "(the stored `analytics` is a Sink)"),
            ("Source", "default", "orders", "the Source `orders`"),
        ] {
            let missing = ObjectId { kind, namespace: namespace.to_owned(), name: name.to_owned() };
            let reason = for_objects(&[missing], &stored).reason;
            assert!(reason.ends_with(end), "{reason}");
        }
    }
}
