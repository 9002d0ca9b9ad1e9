//! Selects the dead letters of one era for a replay, and reports those that it skips.

use std::collections::{BTreeSet, btree_map};

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_model::Result;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::plan::Forget;
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{DeadLetterFile, Era, LetterKey, schema};

use super::{Groups, LetterChoice, Replay, how_to_finish, is_served};
use crate::codes;
use crate::letters::{Condition, filtered, of_pipeline};
use crate::replay::plan::{Entry, derive};
use crate::replay::source::origins;

/// Dead letters that match a replay's condition and are left out.
#[derive(Default)]
struct Skipped<'a> {
    /// They have failed too often.
    spent: u64,
    /// They are results of their step.
    results: usize,
    /// Their records were too long to be kept whole.
    cut: u64,
    /// Whether the rows of some were read again after a reset.
    reread: bool,
    /// The replays that have claimed some.
    taken: BTreeSet<&'a str>,
}

impl Replay<'_> {
    /// An era's dead letters that match the condition and have failed since their last replay, by step.
    pub(super) async fn select(
        &self,
        reader: &DeadLetterReader,
        era: &Era,
        condition: &Condition,
        wanted: &LetterChoice<'_>,
    ) -> Result<Groups> {
        let (of, limit) = (&self.plan.pipeline, i64::from(self.plan.dlq.max_retries));
        // In this order, a replay that ends concurrently appears in one of the two.
        let claimed = reader.claimed(of, "", era).await?;
        let replayed = reader.replayed(of, era).await?;
        let one_of_several = (!reader.kept_eras().is_empty()).then_some((era, &replayed));
        let corrections =
            wanted.corrections.as_ref().map(|all| all.within(of, one_of_several)).transpose()?;
        let wanted = &LetterChoice { corrections, ..*wanted };
        let (mut groups, mut skipped, kept) = (Groups::new(), Skipped::default(), reader.kept_sources(era));
        let mut files = reader.files(None).await?;
        skipped.reread = one_of_several.is_none()
            && files.iter().any(|f| f.pipeline == *of && f.life == era.life && f.epoch <= era.since);
        files.retain(|file| of_pipeline(&file.pipeline, of) && replayed.is_about(file, of, era));
        for file in files {
            for batch in reader.read(&file).await? {
                let [sources, reasons] =
                    [schema::SOURCE, schema::CODE].map(|name| batch[name].as_string_view());
                let attempts = batch[schema::ATTEMPTS].as_primitive::<Int64Type>().values();
                let (ids, raw) = (LetterKey::of(&batch)?, batch[schema::ROW_JSON].null_count() > 0);
                let is_limited = wanted.corrections.is_none()
                    && attempts.iter().any(|tried| *tried > limit)
                    && !self.has_changed_since(&file, raw).await?;
                let mut open = |row: usize| -> Result<bool> {
                    if !wanted.names(&ids[row]) || !replayed.is_open(&ids[row], attempts[row])? {
                        return Ok(false);
                    }
                    if kept.is_some_and(|kept| !kept.contains(sources.value(row))) {
                        skipped.reread = true;
                    } else if raw
                        && wanted.corrections.is_none()
                        && reasons.value(row) == codes::RECORD_TOO_LONG
                    {
                        skipped.cut += 1;
                    } else if is_limited && attempts[row] > limit {
                        skipped.spent += 1;
                    } else {
                        let by = claimed.by(&ids[row])?;
                        skipped.taken.extend(by);
                        return Ok(by.is_none_or(|by| self.would_finish(by, wanted)));
                    }
                    Ok(false)
                };
                let picks = condition.mask_in_time(&batch)?;
                let mask =
                    picks.values().iter().enumerate().map(|(row, picked)| Ok(Some(picked && open(row)?)));
                let mask = mask.collect::<Result<BooleanArray>>()?;
                let picked = self.without_results(&file.operator, filtered(&batch, &mask)?)?;
                skipped.results += mask.true_count() - picked.num_rows();
                if picked.num_rows() > 0 {
                    let group = match groups.entry((file.operator.clone(), raw)) {
                        btree_map::Entry::Occupied(known) => known.into_mut(),
                        btree_map::Entry::Vacant(new) => {
                            new.insert(self.group(&file.operator, raw, era, wanted)?)
                        }
                    };
                    group.add(&wanted.corrected(picked)?)?;
                }
            }
        }
        self.report_skipped(skipped, wanted);
        Ok(groups)
    }

    /// Whether the rows of a file failed in a replay whose plan was not the one that they would get now.
    async fn has_changed_since(&self, file: &DeadLetterFile, raw: bool) -> Result<bool> {
        let id = &file.pipeline;
        if *id == self.plan.pipeline {
            return Ok(false);
        }
        let then = self.node.store.newest(id).await?.and_then(|(_, epoch)| epoch.plan);
        let (Some(then), Ok(entry)) = (then, Entry::find(self.plan, &file.operator, raw)) else {
            return Ok(false);
        };
        let mut plans = [
            self.node.store.get_plan(&then).await?,
            derive(self.plan, &entry, id.clone(), String::new(), self.registry)?,
        ];
        for plan in &mut plans {
            self.relocate_letters(plan)?;
            plan.forget = Forget::default();
        }
        Ok(plans[0] != plans[1])
    }

    /// Leaves out the letters that are results of the step that failed them, such as sums that do not fit.
    fn without_results(&self, operator: &str, letters: RecordBatch) -> Result<RecordBatch> {
        let mut steps = self.plan.nodes.iter().flat_map(|node| &node.steps);
        let Some(step) = steps.find(|step| step.id == operator && step.folds_rows()) else {
            return Ok(letters);
        };
        let is_input = origins(&letters)?
            .into_iter()
            .map(|row| Some(row.source.split(REPLAY).next() != Some(&step.name)));
        filtered(&letters, &is_input.collect())
    }

    /// Reports the open dead letters that are not replayed.
    fn report_skipped(&self, skipped: Skipped<'_>, wanted: &LetterChoice<'_>) {
        let Skipped { spent, results, cut, reread, taken } = skipped;
        let (of, limit) = (&self.plan.pipeline, self.plan.dlq.max_retries);
        let with = if self.node.served.is_some() { "corrections" } else { "--from" };
        if reread {
            self.observer.notice(format_args!(
                "{of}: dead letters from before the last reset are skipped, because their rows have been read \
                 again since"
            ));
        }
        if cut > 0 {
            self.observer.notice(format_args!(
                "{of}: {cut} dead letters are skipped, because they have only the beginning of their records: raise \
                 `maxRecordBytes`, and give the whole records with `{with}`"
            ));
        }
        if spent > 0 {
            self.observer.notice(format_args!(
                "{of}: {spent} dead letters are skipped, because they have failed more than `dlq.maxRetries` \
                 ({limit}) times: change the manifest, correct them and replay them with `{with}`, or raise the limit"
            ));
        }
        if results > 0 {
            self.observer.notice(format_args!(
                "{of}: {results} dead letters are skipped, because they are results of their step and not its input"
            ));
        }
        for replay in taken {
            let what = if self.would_finish(replay, wanted) {
                "are counted, but those that it has committed will not re-enter".to_owned()
            } else {
                format!("are skipped; if it was interrupted, {}", how_to_finish(replay))
            };
            self.observer.notice(format_args!("{of}: the dead letters claimed by {replay} {what}"));
        }
    }

    /// Whether this is the dry run of a replay that would first finish the one of this name.
    fn would_finish(&self, replay: &str, wanted: &LetterChoice<'_>) -> bool {
        wanted.dry_run && self.node.served.is_some() && is_served(replay)
    }
}
