//! Read-only checks of a pipeline's targets before it runs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::reset::{check_replace, one_time_source};
use conveyor_model::connector::Registry;
use conveyor_model::life::Holder;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Delivery, Node, Plan, SinkPlan};
use conveyor_model::rebuild::{EarlierOutput, earlier_output, for_sink};
use conveyor_model::sink::{Committer, Holdings, NoStaging, SinkContext};
use conveyor_model::{Clock, Epoch, Error, Kind, PipelineId, Result};

use crate::answer::{Answer, NoAnswer, ask, if_usable};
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
        sink: (&Node, &SinkPlan),
        state: &PipelineState,
    ) -> Result<Box<dyn Committer>> {
        self.open_with(plan, sink, state, earlier_output(plan, sink.1, self.registry)).await
    }

    pub(crate) async fn open_with(
        &self,
        plan: &Plan,
        (node, sink): (&Node, &SinkPlan),
        state: &PipelineState,
        earlier_output: EarlierOutput,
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
            config: sink.config.clone(),
            schema: node.schema.clone(),
            incarnation: state.incarnation,
            mode: plan.mode,
            delivery: sink.delivery,
            subtask: 0,
            parallelism: node.parallelism,
            forgotten: state.forgotten,
            rebuild: for_sink(plan, sink, self.registry, by),
            earlier_output,
            clock: self.clock.clone(),
        };
        connector.committer(context, Arc::new(NoStaging)).await.map_err(|e| e.at(&sink.name))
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
                let place = committer.place();
                let start_over = committer.start_over();
                return Ok(Some(Ahead { sink: sink.name.clone(), epoch, place, start_over }));
            }
        }
        Ok(None)
    }

    fn one_time_source<'p>(&self, plan: &'p Plan, node: &str) -> Option<&'p str> {
        one_time_source(plan, plan.nodes.iter().find(|one| one.name == node)?, self.registry)
    }

    /// Rejects a reset that would delete the only copy of rows or leave the pipeline unable to start, before anything is discarded. An unreachable
    /// target passes, because its task repeats these checks.
    ///
    /// # Errors
    /// The error that the start would fail with, such as `target-exists`.
    pub async fn take_reset(&self, plan: &Plan, state: &PipelineState) -> Result<()> {
        self.check_reset(plan, state, None).await
    }

    /// Like [`Self::take_reset`], with a time limit for each question.
    pub(crate) async fn check_reset(
        &self,
        plan: &Plan,
        state: &PipelineState,
        limit: Option<Duration>,
    ) -> Result<()> {
        for (node, sink) in plan.sinks() {
            if let Some(source) = one_time_source(plan, node, self.registry) {
                let holdings = ask(limit, self.holdings_of(plan, (node, sink), state)).await;
                decide_one_time_rows(source, holdings)?;
            }
        }
        let after = PipelineState { forgotten: state.newest_published(), committed: None, ..state.clone() };
        decide_reset(ask(limit, self.ahead(plan, &after)).await)
    }

    /// Rejects a reset that is meant to replace the output, but would keep what the sink wrote under an earlier name.
    pub(crate) async fn check_renamed(
        &self,
        plan: &Plan,
        old: &Plan,
        state: &PipelineState,
        limit: Option<Duration>,
    ) -> Result<()> {
        let is_new_name = |of: &Plan, sink: &SinkPlan| of.sinks().all(|(_, other)| other.name != sink.name);
        for (node, sink) in plan.sinks().filter(|(_, sink)| is_new_name(old, sink)) {
            let mut same = old.sinks().filter(|(_, earlier)| self.registry.same_target(earlier, sink));
            let Some(earlier) = same.find(|(_, earlier)| is_new_name(plan, earlier)) else { continue };
            let both = async {
                let now = self.holdings_of(plan, (node, sink), state).await?;
                Ok(now.zip(self.holdings_of(old, earlier, state).await?))
            };
            match ask(limit, both).await {
                Answer::Given(Some((now, before)))
                    if now.replaced && before.rows > 0 && !Path::new(&now.place).is_file() =>
                {
                    return Err(renamed_sink(&earlier.1.name, &before).at(&sink.name));
                }
                // Without an answer, no row is known to stay.
                Answer::Given(_) | Answer::Missing(_) => {}
            }
        }
        Ok(())
    }

    /// Rejects targets written by another log, where these dead letters may already exist as rows.
    ///
    /// # Errors
    /// `target-taken`, or `target-unchecked` if a target with a ledger is unreachable.
    pub async fn take_replay(&self, plan: &Plan, state: &PipelineState) -> Result<()> {
        for (node, sink) in plan.sinks() {
            let is_foreign = async {
                let mut committer = self.open(plan, (node, sink), state).await?;
                let owner = if_usable(committer.owner().await)?.flatten();
                Ok(owner.is_some_and(|life| life != state.life)
                    || committer.ledger().await? > state.newest_published())
            };
            decide_replay(sink, ask(None, is_foreign).await)?;
        }
        Ok(())
    }

    pub(crate) async fn holdings_of(
        &self,
        plan: &Plan,
        sink: (&Node, &SinkPlan),
        state: &PipelineState,
    ) -> Result<Option<Holdings>> {
        self.open(plan, sink, state).await?.holdings().await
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
            match self.holdings_of(plan, (node, sink), state).await {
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
                    "the sink was called `{node}` then, and a reset deletes only what a sink of the \
                     same name has written: move the older files away"
                );
                all.push((why, help));
            }
        }
        all
    }
}

fn renamed_sink(earlier_name: &str, held: &Holdings) -> Error {
    Error::bad_input(codes::ROWS_AGAIN, "starting over would write the pipeline's rows to the target a second time")
        .because(format!(
            "{} has {} rows from when the sink was called `{earlier_name}`, and a reset replaces only what a sink of the same name has written",
            held.place, held.rows
        ))
        .help(format!(
            "nothing was reset. Name the sink `{earlier_name}` again, or move those rows away, and repeat this command"
        ))
}

/// Refuses to replace the rows of a source that cannot be read again.
fn decide_one_time_rows(source: &str, holdings: Answer<Option<Holdings>>) -> Result<()> {
    match holdings {
        Answer::Given(Some(held)) if held.replaced => check_replace(source, &held.place, held.rows),
        Answer::Given(_) => Ok(()),
        // The task calls `check_replace` when it opens, before it deletes anything.
        Answer::Missing(_) => Ok(()),
    }
}

/// Refuses a reset after which the pipeline could not start.
fn decide_reset(ahead: Answer<Option<Ahead>>) -> Result<()> {
    match ahead {
        Answer::Given(None) => Ok(()),
        Answer::Given(Some(Ahead { sink, place, start_over, .. })) => {
            let error =
                conveyor_epoch::reset::ledger_ahead(&format!("{start_over}; nothing was reset")).at(sink);
            Err(match place {
                Some(place) => error.in_split(place),
                None => error,
            })
        }
        Answer::Missing(NoAnswer::Failed(error)) if error.kind() == Kind::BadInput => {
            let help = error.help_text().map_or(String::new(), |help| format!("; {help}"));
            Err(error.help(format!("nothing was reset{help}")))
        }
        // The task waits for the ledger and compares it, before it writes anything.
        Answer::Missing(_) => Ok(()),
    }
}

fn decide_replay(sink: &SinkPlan, is_foreign: Answer<bool>) -> Result<()> {
    match is_foreign {
        Answer::Given(false) => Ok(()),
        Answer::Given(true) => {
            let why = "another data directory, or a newer copy of this one, has written to the target";
            Err(Error::fenced(codes::TARGET_TAKEN, why).at(&sink.name).help(
                "nothing was replayed: use the data directory that writes there, or give the sink another \
                 target",
            ))
        }
        // A replay has a ledger of its own, so its task never reads that of the pipeline.
        Answer::Missing(why) if why.is_temporary() && sink.delivery == Delivery::ExactlyOnce => {
            Err(why.refusal(&sink.name, "another data directory has written these rows", None))
        }
        // The sink has no ledger, or rejects settings that a replay adjusts or reports.
        Answer::Missing(_) => Ok(()),
    }
}

/// The warning for a target that keeps its rows, which a reset would duplicate.
fn stays(held: &Holdings) -> Option<String> {
    (held.rows > 0 && !held.replaced).then(|| {
        format!(
            "{} keeps {} rows that this pipeline has written, and those that the sources still have are written again next to them",
            held.place, held.rows
        )
    })
}

/// The remedy for that.
const REPLACE: &str = "`onReset: replace` in a job whose sink has no `existing`, or `existing: replace` on the sink, deletes the old ones once the new ones are written, and moves a single file that also has rows of others to the trash; or move them away";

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
