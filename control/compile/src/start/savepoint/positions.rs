//! Lets one source of a stopped pipeline continue at other positions. It is a restore of the newest checkpoint with those positions.

use conveyor_api::savepoints::{NewPositions, RewindBody, Rewound, SavepointInfo};
use conveyor_model::log::{Phase, PipelineState};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Node, Plan, SourcePlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::source::MovedSplit;
use conveyor_model::{PipelineId, Result};
use conveyor_store::Savepoint;
use serde_json::Value;

use super::replays::Replays;
use super::{Restore, check_complete, refusal};
use crate::start::{Checks, input};

impl Checks<'_> {
    pub(super) async fn move_positions(
        &self,
        id: &PipelineId,
        state: PipelineState,
        wanted: &NewPositions,
        request: &RewindBody,
    ) -> Result<Restore> {
        if !request.savepoint.is_empty() || request.manifest.is_some() {
            return Err(refusal(
                "`positions` cannot be given with a savepoint or a manifest",
                "send two requests",
            ));
        }
        check_complete(id, &state)?;
        let (Some(reference), Some(last)) = (&state.plan, &state.committed) else {
            return Err(refusal(
                "the pipeline has no saved positions",
                "set `start` in the manifest of its source",
            ));
        };
        let plan = self.store.get_plan(reference).await?;
        let (mut manifest, base) =
            self.checkpoint(&state, Some(&plan)).await?.expect("it has a plan and a checkpoint");
        let is_stopped = matches!(state.phase, Phase::Paused | Phase::Failed | Phase::Finished);
        // The checkpoint of a restore has no rows of its own.
        if !is_stopped || !state.is_settled() && manifest.restored.is_none() {
            let help = "pause it with `conveyorctl pause --wait`, or stop its run with Ctrl-C, so that it publishes its rows";
            return Err(refusal("the pipeline is running, or has rows that are not published yet", help));
        }
        if is_rebuild(&plan) || base != plan {
            let why = "the pipeline is a rebuild, or has not run since its last edit";
            return Err(refusal(why, "run it once, or set `start` in the manifest of a rebuild"));
        }
        let (node, source) = chosen(&plan, wanted.source.as_deref())?;
        let moves = self.moves(&manifest, &plan, (node, source), &wanted.to).await?;
        let mut report = report(&manifest, source, &moves);
        report.version = state.version;
        require_consent(&report, request)?;
        for task in manifest.tasks.iter_mut().filter(|task| task.node == node.name) {
            for moved in &moves {
                task.ack
                    .positions
                    .entry(moved.split.clone())
                    .and_modify(|saved| *saved = moved.state.clone());
            }
        }
        let savepoint = Savepoint::of_checkpoint(last.manifest.clone(), manifest);
        let replays = Replays::decide(Vec::new(), true);
        Ok(Restore {
            savepoint,
            base,
            plan,
            edit: None,
            report,
            replays,
            state,
            record: None,
            moves_positions: true,
            stays_paused: true,
        })
    }

    async fn moves(
        &self,
        manifest: &Manifest,
        plan: &Plan,
        (node, source): (&Node, &SourcePlan),
        to: &str,
    ) -> Result<Vec<MovedSplit>> {
        let (mut context, _) = input::saved(self, manifest, plan.mode, node, source).await?;
        let connector = self.targets.registry.sources.get(source.connector.as_str());
        let mut moves = None;
        if let Some((connector, setting)) = connector.and_then(|of| Some((of, *of.start_settings().first()?)))
        {
            context.config[setting] = start(to);
            moves = connector.positions_at_start(&context).await?;
        }
        let why = || format!("the positions of the source {} cannot be set", source.name);
        moves.ok_or_else(|| refusal(why(), "return to a savepoint, or read all input again with `--reset`"))
    }
}

/// A map for `orders/0=17,orders/1=5`, and any other text as it is.
fn start(to: &str) -> Value {
    let pair = |pair: &str| {
        let (split, position) = pair.split_once('=')?;
        Some((split.trim().to_owned(), position.trim().parse::<u64>().ok()?.into()))
    };
    to.split(',').map(pair).collect::<Option<_>>().map_or_else(|| to.into(), Value::Object)
}

fn chosen<'p>(plan: &'p Plan, name: Option<&str>) -> Result<(&'p Node, &'p SourcePlan)> {
    match Vec::from_iter(plan.sources().filter(|(_, source)| name.is_none_or(|name| name == source.name)))[..]
    {
        [only] => Ok(only),
        _ => {
            let names = Vec::from_iter(plan.sources().map(|(_, source)| source.name.as_str())).join(", ");
            Err(refusal(format!("the pipeline has the sources {names}"), "name one of them with --source"))
        }
    }
}

fn report(manifest: &Manifest, source: &SourcePlan, moves: &[MovedSplit]) -> Rewound {
    let mut report = Rewound::default();
    report.savepoint = SavepointInfo::of("", manifest);
    for MovedSplit { split, from, to, .. } in moves {
        let (line, distance) = (format!("{split}: from {from} to {to}"), from.abs_diff(*to));
        match to.cmp(from) {
            std::cmp::Ordering::Less => {
                report.duplicates.push(format!("{line}, which reads up to {distance} records again"))
            }
            std::cmp::Ordering::Equal => report.effects.push(format!("{split}: stays at {from}")),
            std::cmp::Ordering::Greater => {
                report.missing_input.push(format!("{line}, which skips up to {distance} records"))
            }
        }
    }
    if !report.duplicates.is_empty() {
        report
            .effects
            .push("the steps keep their state, so totals count the repeated records again".to_owned());
        let late = "the watermark stays, so repeated records may be late";
        report.effects.extend(source.event_time.is_some().then(|| late.to_owned()));
    }
    report
}

fn require_consent(report: &Rewound, request: &RewindBody) -> Result<()> {
    let unaccepted = [
        (&report.duplicates, request.accept_duplicates, "acceptDuplicates"),
        (&report.missing_input, request.accept_state_loss, "acceptStateLoss"),
    ];
    match unaccepted.into_iter().find(|(lines, is_accepted, _)| !lines.is_empty() && !is_accepted) {
        Some((lines, _, field)) => {
            Err(refusal(lines.join("; "), &format!("nothing was changed; `{field}` allows it")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn pairs_are_offsets_and_other_text_is_passed_on() {
        assert_eq!(super::start("orders/0=17, 1 = 5"), json!({"orders/0": 17, "1": 5}));
        assert_eq!(super::start("2026-03-01T09:00:00Z"), json!("2026-03-01T09:00:00Z"));
        assert_eq!(super::start("0=-1"), json!("0=-1"));
    }
}
