//! Tracks which log owns the objects stored under a pipeline's name. Names and numbers restart in each log,
//! so another log would mistake this one's epochs for its own old ones and delete them.

use conveyor_model::life::Holder;
use conveyor_model::log::PipelineState;
use conveyor_model::manifest::Manifests;
use conveyor_model::{Error, PipelineId, Result};

use crate::codes;

/// Whether the log with this state made the start `newest` or descends from it.
fn is_ours(newest: &Holder, state: &PipelineState) -> bool {
    let known = (newest.incarnation == state.incarnation && newest.start == state.start)
        || newest.incarnation < state.incarnation;
    newest.life == state.life && known
}

/// Rejects a pipeline whose stored objects belong to another log, before anything is written. `state` is from
/// its own log.
///
/// # Errors
/// `Fenced` with code `store-taken`, or the store's error.
pub async fn check_holder(
    manifests: &dyn Manifests,
    pipeline: &PipelineId,
    state: &PipelineState,
) -> Result<()> {
    match manifests.holder(pipeline).await? {
        Some(newest) if !is_ours(&newest, state) => Err(taken(manifests, pipeline, &newest, state)),
        _ => Ok(()),
    }
}

/// Claims the pipeline's objects for the newest start in `state`. A log without life ids claims nothing.
///
/// # Errors
/// As for [`check_holder`], if another log won the race.
pub(crate) async fn hold(
    manifests: &dyn Manifests,
    pipeline: &PipelineId,
    state: &PipelineState,
) -> Result<()> {
    if state.life.is_empty() {
        return Ok(());
    }
    let ours =
        Holder { life: state.life.clone(), incarnation: state.incarnation, start: state.start.clone() };
    let holder = manifests.hold(pipeline, &ours).await?;
    if holder == ours { Ok(()) } else { Err(taken(manifests, pipeline, &holder, state)) }
}

fn taken(manifests: &dyn Manifests, pipeline: &PipelineId, holder: &Holder, state: &PipelineState) -> Error {
    let place = manifests.place(pipeline);
    let folder = place.clone().unwrap_or_else(|| "its folder in the store".to_owned());
    let error = if holder.life == state.life {
        let why = format!(
            "another copy of this log has started the pipeline as incarnation {}, while this one is at {} (both \
             have life id {})",
            holder.incarnation, state.incarnation, holder.life
        );
        Error::fenced(codes::STORE_TAKEN, why).help(format!(
            "a data directory was copied, or restored from a copy: continue with the one that ran last, and give \
             the other its own store and targets. If that one is permanently lost, `run --restored` resumes where \
             it stopped, as far as {folder} has recorded it"
        ))
    } else {
        let ours = if state.life.is_empty() { "has not begun" } else { &state.life };
        let why = format!(
            "the store has a pipeline of this name that belongs to another log: its life is {}, and ours {}{ours}",
            holder.life,
            if state.life.is_empty() { "" } else { "is " }
        );
        Error::fenced(codes::STORE_TAKEN, why).help(format!(
            "continue with the data directory or cluster that started it, or give this one another store \
             (`--store`) or the pipeline another name, under which it writes all rows from the start; if that log is \
             permanently lost, a cluster's `backup restore` or `run --restored` resumes \
             from the store, or delete {folder} and start again"
        ))
    };
    match place {
        Some(place) => error.in_split(place),
        None => error,
    }
    .in_pipeline(pipeline)
}

#[cfg(test)]
mod tests {
    use conveyor_model::Incarnation;

    use super::*;

    #[test]
    fn copies_of_a_log_are_told_apart_by_their_starts() {
        let state = |incarnation, start: &str| PipelineState {
            life: "l".into(),
            incarnation: Incarnation(incarnation),
            start: start.into(),
            ..PipelineState::default()
        };
        let newest = Holder { life: "l".into(), incarnation: Incarnation(3), start: "a".into() };
        assert!(is_ours(&newest, &state(3, "a")));
        assert!(is_ours(&newest, &state(4, "b")), "a start of ours died before it took the store");
        assert!(!is_ours(&newest, &state(3, "b")), "both have started since the copy was made");
        assert!(!is_ours(&newest, &state(2, "b")), "the copy has gone on");
        assert!(!is_ours(&newest, &PipelineState { life: "m".into(), ..state(9, "b") }));
        assert!(!is_ours(&newest, &PipelineState::default()), "a log that does not know the pipeline");
    }
}
