//! Selects the dead letters of a replay and finds where they re-enter; `work` runs the job that replays them.

mod dry_run;
mod group;
mod rebuild;
mod seed;
mod select;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use conveyor_api::Client;
use conveyor_api::repair::Preview;
use conveyor_engine::{Metrics, Summary, SystemClock};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::facts::FailedAt;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::{Clock as _, Error, PipelineId, Result};
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{CorrectionNote, CorrectionWriter, DeadLetterFile, Era, LetterKey};
use futures::future::BoxFuture;

use self::dry_run::Scratch;
use self::group::Group;
use super::apart;
use super::corrections::Corrections;
use super::derived::Derived;
use super::into_state::{self, Held};
use super::masked::Masked;
use super::plan::{Entry, derive};
use super::sql_correction::SqlCorrection;
use crate::codes;
use crate::letters::{ClusterStorage, Condition, FieldDecoder, History, LetterLocation, Lives, all_eras};
use crate::node::Node;

/// A replay of one pipeline's dead letters: each goes through the failed step again and into the same sinks, at most once.
pub struct Replay<'a> {
    /// Receives the progress.
    pub observer: &'a dyn Observer,
    /// Holds the replay's log and dead letters. Its store is the pipeline's.
    pub node: &'a Node,
    /// The plan that the rows re-enter.
    pub plan: &'a Plan,
    /// The connectors.
    pub registry: &'a Registry,
    /// Where stateful steps get their state from.
    pub checkpoint: Checkpoint<'a>,
    /// The pipeline's own dead letters since its last reset.
    pub own: Vec<Era>,
}

/// A pipeline's newest committed epoch.
pub enum Checkpoint<'a> {
    /// Fixed, since nothing else is running.
    Fixed(Option<ManifestRef>),
    /// The cluster keeps running, and deletes the manifests of old epochs.
    Latest(&'a Client),
}

/// Receives the progress of a replay.
pub trait Observer: Sync {
    /// A sentence for the user: which dead letters re-enter where, and which are skipped.
    fn notice(&self, text: fmt::Arguments<'_>);

    /// A notice about the pipeline whose dead letters are replayed. By default it begins with the pipeline's name.
    fn pipeline_notice(&self, pipeline: &PipelineId, text: fmt::Arguments<'_>) {
        self.notice(format_args!("{pipeline}: {text}"));
    }

    /// So many dead letters re-enter at one step, or would.
    fn selected(&self, _letters: usize) {}

    /// Replayed rows reach the output only when the pipeline runs.
    fn awaits_run(&self) {}

    /// A dry run has tried the dead letters of one step.
    fn previewed(&self, _preview: Preview) {}

    /// An interrupted replay could not be completed. The others continue, and the first such error is returned at the end.
    fn recovery_failed(&self, error: &Error);

    /// A job starts. The returned future is awaited once the job has ended, with or without success.
    fn started(&self, id: &PipelineId, metrics: Arc<Metrics>) -> BoxFuture<'static, ()>;

    /// A job has replayed its dead letters.
    fn finished(&self, plan: &Plan, summary: &Summary);
}

/// Hex digits at the end of a replay's name, if its log is in a data directory.
const LOCAL_DIGITS: usize = 16;
/// The same if its log is in the store. File sinks of all releases accept only hex digits there.
const SERVED_DIGITS: usize = 20;

/// Whether a server started the replay of this name.
pub(crate) fn is_served(replay: &str) -> bool {
    replay.split_once(REPLAY).is_some_and(|(_, digits)| digits.len() == SERVED_DIGITS)
}

/// The hint for an interrupted replay.
fn how_to_finish(replay: &str) -> &'static str {
    if is_served(replay) {
        "finish it by replaying in the dashboard or through the REST API"
    } else {
        "finish it with `dlq replay` on the machine and with the data directory where it was started"
    }
}

/// Dead letters that re-enter together: same step, and all typed or all raw.
type Groups = BTreeMap<(String, bool), Group>;

/// How dead letters are changed on their way.
#[derive(Default)]
#[non_exhaustive]
pub struct Repair {
    /// Applied to each selected dead letter.
    pub correction: Option<SqlCorrection>,
    /// Who is recorded as the author of corrections.
    pub by: String,
}

/// Which dead letters are to be replayed.
pub struct LetterChoice<'a> {
    /// A condition in SQL.
    pub filter: Option<&'a str>,
    /// Selects lives other than the pipeline's own.
    pub life: Option<&'a Lives>,
    /// Only these dead letters, with their corrections.
    pub corrections: Option<Corrections>,
    /// Lets them pass `aggregate` and `top`, apart from the pipeline's state.
    pub apart: bool,
    /// Only report what would be done.
    pub dry_run: bool,
}

impl LetterChoice<'_> {
    /// Whether a dead letter is selected, judging by its identity alone.
    fn names(&self, letter: &LetterKey) -> bool {
        self.corrections.as_ref().is_none_or(|all| all.has(letter))
    }

    /// Applies corrections to the dead letters.
    fn corrected(&self, letters: RecordBatch) -> Result<RecordBatch> {
        self.corrections.as_ref().map_or(Ok(letters.clone()), |all| all.apply(&letters))
    }
}

impl Replay<'_> {
    /// Finishes interrupted replays, then replays the open dead letters that `condition` and `wanted` select.
    ///
    /// # Errors
    /// If dead letters do not fit the plan or another replay has them, or the job fails. A rerun recovers.
    pub async fn run(&self, condition: &Condition, wanted: &LetterChoice<'_>) -> Result<()> {
        self.repair(condition, wanted, &Repair::default()).await
    }

    /// Compiles a condition that may read the fields of the pipeline's dead letters.
    pub async fn condition(&self, sql: Option<&str>) -> Result<Condition> {
        let (pipeline, reader) = (Some(self.plan.pipeline.clone()), self.reader(self.plan).await?);
        let place = LetterLocation { pipeline, namespace: None, lives: Lives::All, reader, own: None };
        Condition::with_fields(sql, &FieldDecoder::new([self.plan], self.registry), &[place]).await
    }

    /// Like [`Replay::run`], with a correction.
    ///
    /// # Errors
    /// Also `correction-unfit`, after the rows that the correction fits have been replayed.
    pub async fn repair(
        &self,
        condition: &Condition,
        wanted: &LetterChoice<'_>,
        repair: &Repair,
    ) -> Result<()> {
        self.check_rebuild_ended().await?;
        let reader = self.reader(self.plan).await?;
        // A replay that cannot be ended is reported last, and does not block the others.
        let mut stuck = if wanted.dry_run { None } else { self.recover_interrupted(&reader).await? };
        let mut found = 0;
        let mut eras = reader.kept_eras();
        eras.retain(|era| wanted.life.is_none_or(|lives| lives.mean(&era.life)));
        eras.cold_sort_by_key(|era| era.since);
        eras.extend(self.eras(&reader, wanted.life).await?);
        for era in eras {
            for ((operator, raw), group) in self.select(&reader, &era, condition, wanted, repair).await? {
                let rows = group.rows + group.refused.rows;
                found += rows;
                if let Some(refusal) = group.refusal {
                    self.cannot_enter(&operator, rows);
                    stuck.get_or_insert(refusal);
                    continue;
                }
                // A server's dry run lists them in its answer.
                stuck = stuck
                    .or(group.unfit(&operator).filter(|_| !wanted.dry_run || self.node.served.is_none()));
                let sql = repair.correction.as_ref().map(SqlCorrection::text);
                let note = (sql.is_some() || wanted.corrections.is_some())
                    .then(|| CorrectionNote::new(repair.by.clone(), SystemClock::new().wall_us(), sql));
                match self.replay(&reader, &era, &operator, raw, group, (note, wanted)).await {
                    Err(refusal) if refusal.code() == codes::REPLAY_INTO_STATE => {
                        stuck = stuck.or(Some(refusal))
                    }
                    other => other?,
                }
            }
        }
        if found == 0 {
            self.observer.pipeline_notice(&self.plan.pipeline, format_args!("no dead letter to replay"));
        }
        if let Some(more) =
            wanted.corrections.as_ref().map(|all| all.count().saturating_sub(found)).filter(|n| *n > 0)
        {
            self.observer.pipeline_notice(
                &self.plan.pipeline,
                format_args!(
                    "{more} of the corrected dead letters are not open: they were already \
                     replayed, or belong to another pipeline"
                ),
            );
        }
        stuck.map_or(Ok(()), Err)
    }

    fn cannot_enter(&self, operator: &str, rows: usize) {
        self.observer.pipeline_notice(
            &self.plan.pipeline,
            format_args!("{rows} dead letters cannot re-enter at {operator}"),
        );
    }

    /// Replays the dead letters of one step, or tries them in a dry run.
    async fn replay(
        &self,
        reader: &DeadLetterReader,
        era: &Era,
        operator: &str,
        raw: bool,
        group: Group,
        (note, wanted): (Option<CorrectionNote>, &LetterChoice<'_>),
    ) -> Result<()> {
        let (of, entry, rows) = (&self.plan.pipeline, Entry::find(self.plan, operator, raw)?, group.rows);
        self.check_columns(&entry, operator, &group)?;
        let preview = group.preview(operator);
        let Some((id, file)) = group.replay else { return Ok(()) };
        let path = group.scratch.as_ref().map_or_else(|| self.file(&id), Scratch::letters);
        let mut plan = derive(self.plan, &entry, id.clone(), path.display().to_string(), self.registry)?;
        let (into_state, failure) = (
            !wanted.apart && plan.nodes.iter().any(into_state::has_state),
            self.unpublished_rebuild().await?,
        );
        if let Some((corrections, note)) = group.reapplied.zip(note.as_ref()).filter(|_| rows > 0) {
            if !wanted.dry_run {
                corrections.store(reader, of, note.at_us).await?;
            }
            if into_state || failure.is_some() {
                self.report_recorded(preview, rows, wanted.dry_run);
                if !wanted.dry_run && failure.is_none() {
                    self.observer.awaits_run();
                }
                return Ok(());
            }
        }
        failure.map_or(Ok(()), Err)?;
        if into_state {
            let held =
                Held { plan: self.plan, checkpoint: self.newest_manifest().await?, registry: self.registry };
            plan = held.cut(&plan).inspect_err(|_| self.cannot_enter(operator, rows))?;
        }
        self.check_sinks(&plan)?;
        self.observer.selected(rows);
        let verb = if group.scratch.is_some() { "would re-enter" } else { "re-enter" };
        self.observer.pipeline_notice(of, format_args!("{rows} dead letters {verb} at {operator}"));
        match group.scratch {
            Some(scratch) => {
                file.finish()?;
                match self.try_steps(plan, &scratch, preview).await {
                    Ok(Some(preview)) => self.observer.previewed(preview),
                    Ok(None) => self.observer.pipeline_notice(
                        of,
                        format_args!(
                            "the steps from {operator} on took too long to be tried; `conveyorctl dlq \
                             replay --dry-run` has no time limit"
                        ),
                    ),
                    Err(error) => self.observer.pipeline_notice(
                        of,
                        format_args!("the steps from {operator} on could not be tried: {error}"),
                    ),
                }
            }
            None if rows > 0 => {
                file.finish()?;
                self.node.put_plan(&plan, 0).await?;
                if let Some(note) = note {
                    reader.record_correction((of, &id.name), era, &note, self.letters(&id)?).await?;
                }
                let late = self.finish(reader, &id, era).await?;
                if late > 0 {
                    return Err(into_state::closed(format!(
                        "{late} rows from `{operator}` are behind the watermark; they are now open dead letters with the code `late`, and keep any correction"
                    )));
                }
            }
            None => {}
        }
        Ok(())
    }

    /// The eras to replay: the pipeline's own, unless others were requested.
    async fn eras(&self, reader: &DeadLetterReader, wanted: Option<&Lives>) -> Result<Vec<Era>> {
        let of = &self.plan.pipeline;
        let all = all_eras(reader, of, &self.own).await?;
        let names = |eras: &[&Era]| {
            let names = eras.iter().map(|era| if era.life.is_empty() { "none" } else { &era.life });
            names.collect::<Vec<_>>().join(", ")
        };
        let Some(wanted) = wanted else {
            let files = reader.files(Some(of)).await?;
            let ours =
                |f: &&DeadLetterFile| self.own.iter().any(|o| o.life == f.life && f.incarnation < o.before);
            let others: BTreeSet<_> = files.iter().filter(|f| !ours(f)).map(|f| f.life.as_str()).collect();
            let others: Vec<&Era> = all.iter().filter(|era| others.contains(era.life.as_str())).collect();
            if !others.is_empty() {
                let command = if self.node.served.is_some() { "conveyorctl dlq replay " } else { "" };
                self.observer.pipeline_notice(
                    of,
                    format_args!(
                        "dead letters written by another log are skipped; `{command}--life ID` \
                         replays them: {}",
                        names(&others)
                    ),
                );
            }
            return Ok(self.own.clone());
        };
        let meant: Vec<Era> = all.iter().filter(|era| wanted.mean(&era.life)).cloned().collect();
        if meant.is_empty() && !all.is_empty() {
            let there = names(&all.iter().collect::<Vec<_>>());
            return Err(Error::bad_input(
                codes::UNKNOWN_LIFE,
                "the pipeline has no dead letters with this life id",
            )
            .help(format!("there are dead letters of: {there}")));
        }
        Ok(meant)
    }

    /// All of the pipeline's dead letters, starting from the location of `plan`.
    async fn reader(&self, plan: &Plan) -> Result<DeadLetterReader> {
        let cluster = match &self.checkpoint {
            Checkpoint::Latest(client) => Some(ClusterStorage::of(client, &self.plan.pipeline).await?),
            Checkpoint::Fixed(_) => None,
        };
        let current = Plan { dlq: plan.dlq.clone(), ..self.plan.clone() };
        let reader = DeadLetterReader::open_existing(self.node.letters_place(plan)?)?;
        let history = History::new(&self.node.store, &self.node.place, self.registry);
        history.of_cluster(cluster.as_ref()).extend(reader, &current, &self.own).await
    }

    /// An empty group for the dead letters of a step.
    fn group(&self, operator: &str, raw: bool, era: &Era, wanted: &LetterChoice<'_>) -> Result<Group> {
        // A step that is gone is reported when it is the group's turn.
        let entry = Entry::find(self.plan, operator, raw).ok();
        let plan = entry.as_ref().map(|entry| self.plan_from(entry)).transpose()?;
        let refusal = match FailedAt::parse(operator) {
            FailedAt::EitherInput(join) => Some(into_state::closed(format!(
                "dead letters of the join `{join}` do not tell which of its inputs they came from, and their source leads to both"
            ))),
            _ => plan.and_then(|plan| {
                into_state::splits_group(&plan, wanted.apart).or_else(|| {
                    wanted.apart.then(|| apart::refusal(self.plan, &plan, operator, self.registry))?
                })
            }),
        };
        let scratch = wanted.dry_run.then(|| Scratch::new(self.node)).transpose()?;
        let replay = if refusal.is_some() { None } else { Some(self.begin(era, scratch.as_ref())?) };
        Ok(Group {
            replay,
            masked: entry.as_ref().and_then(|entry| Masked::at(self.plan, entry, self.node.secrets())),
            derived: entry.map(|entry| Derived::at(self.plan, &entry)).unwrap_or_default(),
            refusal,
            scratch,
            is_sampled: wanted.dry_run && self.node.served.is_some(),
            reapplied: self.can_reapply(operator, raw).then(CorrectionWriter::new).transpose()?,
            ..Group::default()
        })
    }

    /// The plan of a replay, for checks.
    fn plan_from(&self, entry: &Entry) -> Result<Plan> {
        derive(self.plan, entry, self.plan.pipeline.clone(), String::new(), self.registry)
    }

    /// Rejects a server's replay into output that the pipeline has yet to assemble, which could replace the replayed rows.
    fn check_sinks(&self, replay: &Plan) -> Result<()> {
        if self.node.served.as_ref().is_none_or(|served| served.finished) {
            return Ok(());
        }
        for node in &replay.nodes {
            if let NodeOutput::Sink(sink) = &node.output
                && let Some(connector) = self.registry.sinks.get(sink.connector.as_str())
                && connector.unfinished_place(&sink.config, self.plan.mode).is_some()
            {
                let why = format!(
                    "the sink `{}` assembles its output when the job ends, and takes no second writer until then",
                    sink.name
                );
                return Err(
                    Error::bad_input(codes::REPLAY_TOO_EARLY, why).help("replay when the job has finished")
                );
            }
        }
        Ok(())
    }

    /// Rejects dead letters that lack a column their step currently has. Unneeded columns were not read when
    /// these rows failed, and null in their place would be wrong data.
    fn check_columns(&self, entry: &Entry, operator: &str, letters: &Group) -> Result<()> {
        let (mut lacking, mut few, all) = (BTreeSet::new(), 0, letters.rows);
        for (schema, rows) in &letters.columns {
            let names = entry.lacking(schema);
            few += if names.is_empty() { 0 } else { *rows };
            lacking.extend(names);
        }
        if lacking.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = lacking.iter().map(|name| format!("`{name}`")).collect();
        let mut help = "replay with a manifest that needs none of them from this step on, or read the source again. A failed row \
         keeps only the columns that the pipeline had read and not dropped before that step: `dlq: {wholeRows: \
         true}` reads all columns from the next run on"
            .to_owned();
        if self.plan.dlq.whole_rows {
            help.push_str(
                "; it also requires all of them here, so leave it out for this replay if nothing uses them",
            );
        }
        let message = format!(
            "the step `{operator}` now needs the columns {}, which {few} of its {all} dead letters do not have",
            names.join(", ")
        );
        Err(Error::bad_input(codes::REPLAY_COLUMNS, message).help(help))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::letters::{self, Purge};

    /// Compiles only if a server can spawn these on a multi-threaded runtime.
    #[test]
    fn operations_are_send() {
        fn is_send(_: impl Send) {}
        let _ = |replay: Replay<'_>,
                 all: Condition,
                 wanted: LetterChoice<'_>,
                 places: Vec<letters::LetterLocation>| {
            is_send(replay.run(&all, &wanted));
            is_send(letters::count(&places));
            is_send(letters::select(&places, &all, false, 1, |_| Ok(())));
            is_send(async { Purge::find(&places, &all).await?.run().await });
        };
    }
}
