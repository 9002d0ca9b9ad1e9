//! Read-only checks of a pipeline's targets before it runs.

use std::path::Path;
use std::sync::Arc;

use conveyor_epoch::reset::{check_replace, one_time_source};
use conveyor_model::connector::Registry;
use conveyor_model::life::Holder;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::sink_config;
use conveyor_model::sink::{Committer, Holdings, NoStaging, SinkContext};
use conveyor_model::{Clock, Epoch, Error, Kind, PipelineId, Result};

use crate::codes;

/// A target with an epoch that the log has not published: from another cluster, a `run`, or after a backup.
/// Pipelines refuse to write to it.
#[derive(Debug)]
pub struct Ahead {
    /// The sink.
    pub sink: String,
    /// The newest epoch that its ledger names.
    pub epoch: Epoch,
    /// The ledger's location.
    pub place: Option<String>,
    /// See [`Committer::start_over`].
    pub start_over: String,
}

/// The context for querying targets.
#[derive(Clone, Copy)]
pub struct Targets<'a> {
    /// The connectors.
    pub registry: &'a Registry,
    /// The clock that they are opened with.
    pub clock: &'a Arc<dyn Clock>,
}

impl Targets<'_> {
    pub(crate) async fn open(
        &self,
        plan: &Plan,
        (node, sink): (&Node, &SinkPlan),
        state: &PipelineState,
    ) -> Result<Box<dyn Committer>> {
        let Some(connector) = self.registry.sinks.get(sink.connector.as_str()) else {
            let why = format!("this process has no sink connector {}", sink.connector);
            return Err(Error::bad_input(codes::UNKNOWN_CONNECTOR, why).at(&sink.name));
        };
        let by =
            Holder { life: state.life.clone(), incarnation: state.incarnation, start: state.start.clone() };
        let context = SinkContext {
            pipeline: plan.pipeline.clone(),
            name: sink.name.as_str().into(),
            config: sink_config(plan, sink, self.registry, by),
            schema: node.schema.clone(),
            incarnation: state.incarnation,
            mode: plan.mode,
            delivery: sink.delivery,
            subtask: 0,
            parallelism: node.parallelism,
            forgotten: state.forgotten,
            clock: self.clock.clone(),
        };
        connector.committer_staged(context, Arc::new(NoStaging)).await.map_err(|e| e.at(&sink.name))
    }

    /// The first sink of a plan whose target is ahead of what is published.
    ///
    /// # Errors
    /// If a ledger cannot be read, or a target does not take this sink.
    pub async fn ahead(&self, plan: &Plan, state: &PipelineState) -> Result<Option<Ahead>> {
        let newest = state.newest_published();
        for (node, sink) in plan.sinks() {
            let mut committer = self.open(plan, (node, sink), state).await?;
            let ledger = committer.ledger().await.map_err(|e| e.at(&sink.name))?;
            if let Some(epoch) = ledger.filter(|epoch| Some(*epoch) > newest) {
                let (place, start_over) = (committer.place(), committer.start_over());
                return Ok(Some(Ahead { sink: sink.name.clone(), epoch, place, start_over }));
            }
        }
        Ok(None)
    }

    fn one_time_source<'p>(&self, plan: &'p Plan, node: &str) -> Option<&'p str> {
        one_time_source(plan, plan.nodes.iter().find(|one| one.name == node)?, self.registry)
    }

    /// Rejects a reset that would delete the only copy of rows or leave the pipeline unable to start, before anything is discarded. An unreachable
    /// target passes, because the start waits for it.
    ///
    /// # Errors
    /// The error that the start would fail with, such as `target-exists`.
    pub async fn take_reset(&self, plan: &Plan, state: &PipelineState) -> Result<()> {
        for (node, held) in self.holdings(plan, state).await {
            if let Some(source) = self.one_time_source(plan, &node).filter(|_| held.replaced) {
                check_replace(source, &held.place, held.rows)?;
            }
        }
        let after = PipelineState { forgotten: state.newest_published(), committed: None, ..state.clone() };
        match self.ahead(plan, &after).await {
            Ok(Some(Ahead { sink, place, start_over, .. })) => {
                let error =
                    conveyor_epoch::reset::ledger_ahead(&format!("{start_over}; nothing was reset")).at(sink);
                Err(match place {
                    Some(place) => error.in_split(place),
                    None => error,
                })
            }
            Err(error) if error.kind() == Kind::BadInput => {
                let help = error.help_text().map_or(String::new(), |help| format!("; {help}"));
                Err(error.help(format!("nothing was reset{help}")))
            }
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Rejects targets written by another log, where these dead letters may already exist as rows. An
    /// unreachable target passes.
    ///
    /// # Errors
    /// `target-taken`.
    pub async fn take_replay(&self, plan: &Plan, state: &PipelineState) -> Result<()> {
        for (node, sink) in plan.sinks() {
            let Ok(mut committer) = self.open(plan, (node, sink), state).await else { continue };
            let is_foreign = committer.owner().await.ok().flatten().is_some_and(|life| life != state.life);
            if is_foreign || committer.ledger().await.is_ok_and(|epoch| epoch > state.newest_published()) {
                let why = "another data directory, or a newer copy of this one, has written to the target";
                return Err(Error::fenced(codes::TARGET_TAKEN, why)
                    .at(&sink.name)
                    .help("nothing was replayed: use the data directory that writes there, or give the sink another target"));
            }
        }
        Ok(())
    }

    /// Each target's newest ledger epoch and ledger location, with the sink's node name. Targets that have no
    /// ledger or are unreachable are omitted.
    pub async fn ledgers(&self, plan: &Plan, state: &PipelineState) -> Vec<(String, Epoch, Option<String>)> {
        let mut all = Vec::new();
        for (node, sink) in plan.sinks() {
            let Ok(mut committer) = self.open(plan, (node, sink), state).await else { continue };
            if let Ok(Some(epoch)) = committer.ledger().await {
                all.push((node.name.clone(), epoch, committer.place()));
            }
        }
        all
    }

    /// Each target's counts of the pipeline's rows, with the sink's node name. Targets that cannot count or
    /// are unreachable are omitted.
    pub async fn holdings(&self, plan: &Plan, state: &PipelineState) -> Vec<(String, Holdings)> {
        let mut all = Vec::new();
        for (node, sink) in plan.sinks() {
            let asked = async {
                let mut committer = self.open(plan, (node, sink), state).await?;
                committer.holdings().await
            };
            match asked.await {
                Ok(held) => all.extend(held.map(|held| (node.name.clone(), held))),
                Err(error) => {
                    tracing::debug!(%error, sink = %sink.name, "the contents of a target cannot be checked")
                }
            }
        }
        all
    }

    /// Warnings, with remedies, about rows that a reset would duplicate. `old` is the plan that has run so
    /// far.
    pub async fn doubled(
        &self,
        plan: &Plan,
        old: Option<&Plan>,
        state: &PipelineState,
    ) -> Vec<(String, String)> {
        let mut now = self.holdings(plan, state).await;
        now.retain(|(node, _)| self.one_time_source(plan, node).is_none());
        let mut all: Vec<_> =
            now.iter().filter_map(|(_, held)| Some((stays(held)?, REPLACE.to_owned()))).collect();
        let Some(old) = old else { return all };
        for (node, held) in self.holdings(old, state).await {
            let there: Vec<_> = now
                .iter()
                .filter(|(_, new)| new.place == held.place && !Path::new(&new.place).is_file())
                .collect();
            let is_renamed = !there.is_empty() && there.iter().all(|(name, _)| *name != node);
            if let Some(why) = stays(&Holdings { replaced: false, ..held }).filter(|_| is_renamed) {
                let help = format!(
                    "the sink was called `{node}` then, and `existing: replace` deletes only what a sink of the \
                     same name has written: move the older files away"
                );
                all.push((why, help));
            }
        }
        all
    }
}

/// The warning for a target that keeps its rows, which a reset would duplicate.
fn stays(held: &Holdings) -> Option<String> {
    (held.rows > 0 && !held.replaced).then(|| {
        format!(
            "{} keeps {} rows that this pipeline has written, and all of them are written again next to them",
            held.place, held.rows
        )
    })
}

/// The remedy for that.
const REPLACE: &str = "`onReset: replace` in a job, or `existing: replace` on the sink, deletes the old ones once the new ones are written; or move them away";

/// A warning, with a remedy, about rows read before an edit; none if there are none or they are unaffected.
pub fn edited(pipeline: &PipelineId, rows: u64, edits: &[String]) -> Option<(String, String)> {
    (rows > 0 && !edits.is_empty()).then(|| {
        let message = format!(
            "{pipeline} has changed since it read {rows} rows: {}; the output for those rows stays as it is, and \
             this version processes only new rows",
            edits.join("; ")
        );
        (message, "`--reset` reads all rows again".to_owned())
    })
}
