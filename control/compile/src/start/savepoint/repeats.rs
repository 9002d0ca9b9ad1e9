//! Recognizes a request for a restore that the pipeline has already made, as when `--from-savepoint` stays in a scheduled command.

use conveyor_api::savepoints::{RewindBody, Rewound};
use conveyor_model::hash::fnv1a;
use conveyor_model::log::Log;
use conveyor_model::{PipelineId, Result};
use conveyor_store::LastRestore;

use super::{check_complete, find};
use crate::codes;
use crate::start::Checks;

/// `None` for a request without a manifest, which is a rollback and always acts.
fn hash(request: &RewindBody) -> Option<String> {
    let all = serde_json::json!([request.savepoint, request.manifest.as_ref()?, request.id]);
    Some(format!("{:016x}", fnv1a(all.to_string())))
}

pub(super) fn record(request: &RewindBody, report: &Rewound) -> Option<LastRestore> {
    let mut record = LastRestore::default();
    record.request = hash(request)?;
    record.savepoint.clone_from(&request.savepoint);
    record.epoch = report.savepoint.epoch;
    record.version = report.version;
    Some(record)
}

impl Checks<'_> {
    /// The answer to a request that equals the pipeline's last restore, if it was not edited since. The savepoint may have expired.
    ///
    /// # Errors
    /// Those of the log and the store.
    pub async fn repeated_restore(
        &self,
        log: &dyn Log,
        id: &PipelineId,
        request: &RewindBody,
    ) -> Result<Option<Rewound>> {
        let (Some(hash), Some(state)) = (hash(request), log.read(id).await?) else { return Ok(None) };
        let is_same = |last: &LastRestore| (&last.request, last.version) == (&hash, state.version);
        let last = self.store.last_restore(id).await?.filter(is_same);
        let Some(last) = last.filter(|_| state.plan.is_some() && check_complete(id, &state).is_ok()) else {
            return Ok(None);
        };
        match find(log, self.store, id, &request.savepoint).await {
            Ok(found) if found.manifest.epoch.0 != last.epoch => return Ok(None),
            Err(error) if error.code() != codes::UNKNOWN_SAVEPOINT => return Err(error),
            _ => {}
        }
        let mut report = Rewound::default();
        report.savepoint.name = last.savepoint;
        report.savepoint.epoch = last.epoch;
        report.version = state.version;
        report.is_repeated = true;
        Ok(Some(report))
    }
}
