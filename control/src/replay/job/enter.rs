//! Plans and starts the jobs that replay the dead letters of one step.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_api::repair::Preview;
use conveyor_model::facts::FailedAt;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::step::Op;
use conveyor_model::{Error, Result};
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{CorrectionNote, CorrectionWriter, Era};

use super::dry_run::Scratch;
use super::group::{AtStep, Group, Selection};
use super::part::Part;
use super::{LetterChoice, Replay};
use crate::codes;
use crate::replay::apart;
use crate::replay::derived::Derived;
use crate::replay::into_state::{self, Held};
use crate::replay::masked::Masked;
use crate::replay::plan::{Entry, derive};

/// The step whose dead letters are replayed, and how.
pub(super) struct Step<'a> {
    pub(super) reader: &'a DeadLetterReader,
    pub(super) era: &'a Era,
    pub(super) operator: &'a str,
    /// `None` without a correction.
    pub(super) note: Option<&'a CorrectionNote>,
    pub(super) wanted: &'a LetterChoice<'a>,
}

/// Dead letters with their entry.
struct Job {
    part: Part,
    entry: Entry,
    /// The name of the source, if they start from their records.
    source: Option<String>,
    /// The next run of a rebuild applies their correction.
    is_recorded: bool,
}

impl Replay<'_> {
    /// An empty group for the dead letters of a step.
    pub(super) fn group(&self, operator: &str, raw: bool, selection: &Selection<'_>) -> Result<Group> {
        // A step that is gone is reported only if dead letters have to re-enter there.
        let (entry, wanted) = (Entry::find(self.plan, operator, raw), selection.wanted);
        let at = entry.as_ref().ok();
        let plan = at
            .map(|entry| derive(self.plan, entry, self.plan.pipeline.clone(), String::new(), self.registry));
        let plan = plan.transpose()?;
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
        let is_recorded = is_rebuild(self.plan) && selection.corrects();
        Ok(Group {
            rows: 0,
            refusal,
            refused: Default::default(),
            of_records: BTreeMap::new(),
            at_step: AtStep {
                masked: at.and_then(|entry| Masked::at(self.plan, entry, self.node.secrets())),
                derived: at.map(|entry| Derived::at(self.plan, entry)).unwrap_or_default(),
                ..AtStep::default()
            },
            entry,
            is_sampled: wanted.dry_run && self.node.served.is_some(),
            shown: Preview::default(),
            reapplied: (is_recorded && self.can_reapply(operator, raw))
                .then(CorrectionWriter::new)
                .transpose()?,
            reapplied_to_input: is_recorded.then(CorrectionWriter::of_input).transpose()?,
        })
    }

    pub(super) fn cannot_enter(&self, operator: &str, rows: usize) {
        self.observer.pipeline_notice(
            &self.plan.pipeline,
            format_args!("{rows} dead letters cannot re-enter at {operator}"),
        );
    }

    /// Replays the dead letters of one step, or tries them in a dry run.
    pub(super) async fn replay(&self, step: &Step<'_>, group: Group) -> Result<()> {
        let (mut preview, mut jobs) = (Some(group.preview(step.operator)), Vec::new());
        let Group { rows, entry, of_records, mut at_step, reapplied, reapplied_to_input, .. } = group;
        for ((source, _), of) in of_records {
            let is_recorded = reapplied_to_input.is_some();
            jobs.extend(of.map(|of| Job {
                part: of.part,
                entry: of.entry,
                source: Some(source),
                is_recorded,
            }));
        }
        if at_step.part.is_some() {
            let entry = entry?;
            self.check_columns(&entry, step.operator, &at_step)?;
            self.report_skipped_steps(&entry, &at_step);
            jobs.extend(at_step.part.take().map(|part| Job {
                part,
                entry,
                source: None,
                is_recorded: reapplied.is_some(),
            }));
        }
        jobs.retain(|job| job.part.rows > 0);
        // A server's dry run only counts the dead letters beyond its sample.
        let mut untried = rows - jobs.iter().map(|job| job.part.rows).sum::<usize>();
        if let Some(note) = step.note.filter(|_| !step.wanted.dry_run) {
            for writer in reapplied.into_iter().chain(reapplied_to_input) {
                writer.store_with(step.reader, &self.plan.pipeline, note).await?;
            }
        }
        for mut job in jobs {
            job.part.rows += std::mem::take(&mut untried);
            self.start(step, job, &mut preview).await?;
        }
        preview
            .into_iter()
            .filter(|_| step.wanted.dry_run)
            .for_each(|preview| self.observer.previewed(preview));
        Ok(())
    }

    /// Runs one job. A dry run adds to `preview`, and takes it if the steps cannot be tried.
    async fn start(&self, step: &Step<'_>, job: Job, preview: &mut Option<Preview>) -> Result<()> {
        let Job { part: Part { id, file, scratch, rows }, entry, source, is_recorded } = job;
        let (of, operator, wanted) = (&self.plan.pipeline, step.operator, step.wanted);
        let path = scratch.as_ref().map_or_else(|| self.file(&id), Scratch::letters);
        let mut plan = derive(self.plan, &entry, id.clone(), path.display().to_string(), self.registry)?;
        let into_state = !wanted.apart && plan.nodes.iter().any(into_state::has_state);
        let failure = self.unpublished_rebuild().await?;
        if is_recorded && (into_state || failure.is_some()) {
            self.report_recorded(rows, wanted.dry_run);
            if !wanted.dry_run && failure.is_none() {
                self.observer.awaits_run();
            }
            return Ok(());
        }
        failure.map_or(Ok(()), Err)?;
        if into_state {
            let held =
                Held { plan: self.plan, checkpoint: self.newest_manifest().await?, registry: self.registry };
            plan = held.cut(&plan).inspect_err(|_| self.cannot_enter(operator, rows))?;
        }
        self.check_sinks(&plan)?;
        self.observer.selected(rows);
        let verb = if wanted.dry_run { "would re-enter" } else { "re-enter" };
        match &source {
            Some(source) => self.observer.pipeline_notice(
                of,
                format_args!(
                    "{rows} dead letters {verb} at {source}, from the records that failed at {operator}"
                ),
            ),
            None => {
                self.observer.pipeline_notice(of, format_args!("{rows} dead letters {verb} at {operator}"))
            }
        }
        file.finish()?;
        if let Some(scratch) = scratch {
            if let Some(so_far) = preview.take() {
                *preview = self.try_or_explain(operator, plan, &scratch, so_far).await;
            }
            return Ok(());
        }
        self.node.put_plan(&plan, 0).await?;
        if let Some(note) = step.note {
            step.reader.record_correction((of, &id.name), step.era, note, self.letters(&id)?).await?;
        }
        let late = self.finish(step.reader, &id, step.era).await?;
        // Other sinks have the rows without the correction. Frames are gone after their run.
        if is_recorded && source.is_some() && !entry.takes_records() && !self.plan.facts.reads_frames {
            self.observer.awaits_run();
        }
        if late > 0 {
            return Err(into_state::closed(format!(
                "{late} rows from `{operator}` are behind the watermark; they are now open dead letters with the code `late`, and keep any correction"
            )));
        }
        Ok(())
    }

    async fn try_or_explain(
        &self,
        operator: &str,
        plan: Plan,
        scratch: &Scratch,
        preview: Preview,
    ) -> Option<Preview> {
        let why = match self.try_steps(plan, scratch, preview).await {
            Ok(Some(preview)) => return Some(preview),
            Ok(None) => {
                "took too long to be tried; `conveyorctl dlq replay --dry-run` has no time limit".to_owned()
            }
            Err(error) => format!("could not be tried: {error}"),
        };
        self.observer
            .pipeline_notice(&self.plan.pipeline, format_args!("the steps from {operator} on {why}"));
        None
    }

    /// Names the steps that do not run again for the dead letters that re-enter at their step.
    fn report_skipped_steps(&self, entry: &Entry, letters: &AtStep) {
        let steps =
            entry.upstream(self.plan).into_iter().filter(|step| !matches!(step.op, Op::Project { .. }));
        let mut names = Vec::from_iter(steps.map(|step| format!("`{}`", step.name)));
        names.dedup();
        if let (Some(part), Some(why), false) = (&letters.part, &letters.obstacle, names.is_empty()) {
            let (rows, names) = (part.rows, names.join(", "));
            self.observer.pipeline_notice(
                &self.plan.pipeline,
                format_args!("{rows} dead letters skip the steps {names}, because {why}"),
            );
        }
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
    fn check_columns(&self, entry: &Entry, operator: &str, letters: &AtStep) -> Result<()> {
        let (mut lacking, mut few, all) =
            (BTreeSet::new(), 0, letters.part.as_ref().map_or(0, |part| part.rows));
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
