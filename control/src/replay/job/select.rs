//! Selects the dead letters of one era for a replay, and reports those that it skips.

use std::collections::{BTreeSet, btree_map};

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_model::Result;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::facts::{FailedAt, SchemaFact};
use conveyor_model::plan::{Forget, Node};
use conveyor_model::rebuild::is_rebuild;
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{CorrectedRecords, CorrectionNote, DeadLetterFile, Era, LetterKey, schema};

use super::group::Selection;
use super::{Groups, LetterChoice, Repair, Replay, how_to_finish, is_served};
use crate::codes;
use crate::letters::input::origins;
use crate::letters::{Condition, FieldDecoder, filtered, of_pipeline};
use crate::replay::into_state;
use crate::replay::plan::{Entry, derive};

/// Dead letters that match a replay's condition and are left out.
#[derive(Default)]
struct Skipped<'a> {
    /// They have failed too often.
    spent: u64,
    /// They have failed again after the same correction.
    corrected: u64,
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
        repair: &Repair,
    ) -> Result<Groups> {
        let (of, limit) = (&self.plan.pipeline, i64::from(self.plan.dlq.max_retries));
        // In this order, a replay that ends concurrently appears in one of the two.
        let claimed = reader.claimed(of, "", era).await?;
        let replayed = reader.replayed(of, era).await?;
        let one_of_several = (!reader.kept_eras().is_empty()).then_some((era, &replayed));
        let corrections = wanted.corrections.as_ref().map(|all| all.within(of, one_of_several));
        let wanted = &LetterChoice { corrections: corrections.transpose()?, ..*wanted };
        let (mut groups, mut skipped, kept) = (Groups::new(), Skipped::default(), reader.kept_sources(era));
        let mut files = reader.files(None).await?;
        skipped.reread = one_of_several.is_none()
            && files.iter().any(|f| f.pipeline == *of && f.life == era.life && f.epoch <= era.since);
        files.retain(|file| of_pipeline(&file.pipeline, of) && replayed.is_about(file, of, era));
        let recorded = if is_rebuild(self.plan) { reader.reapplied(of).await? } else { None };
        let (decoder, mut records) = (FieldDecoder::new([self.plan], self.registry), None);
        let selection = Selection { replay: self, era, wanted, repair, decoder, recorded };
        for file in files.into_iter().filter(|file| condition.admits_step(&file.operator)) {
            for batch in reader.read(&file).await? {
                let [sources, reasons] =
                    [schema::SOURCE, schema::CODE].map(|name| batch[name].as_string_view());
                let attempts = batch[schema::ATTEMPTS].as_primitive::<Int64Type>().values();
                let (ids, raw) = (LetterKey::of(&batch)?, batch[schema::ROW_JSON].null_count() > 0);
                let is_limited = wanted.corrections.is_none()
                    && repair.correction.is_none()
                    && attempts.iter().any(|tried| *tried > limit)
                    && !self.has_changed_since(&file, raw).await?;
                let repeats =
                    self.already_corrected(reader, era, repair, &file, &batch, &mut records).await?;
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
                    } else if repeats[row] {
                        skipped.corrected += 1;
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
                for (input, picked) in self.by_input(&file.operator, picked)? {
                    let group = match groups.entry((input.clone(), raw)) {
                        btree_map::Entry::Occupied(known) => known.into_mut(),
                        btree_map::Entry::Vacant(new) => new.insert(self.group(&input, raw, &selection)?),
                    };
                    group.add(&selection, &picked).await?;
                }
            }
        }
        self.report_skipped(skipped, wanted);
        Ok(groups)
    }

    /// Divides the dead letters of a step by the input that they came from.
    fn by_input(&self, operator: &str, letters: RecordBatch) -> Result<Vec<(String, RecordBatch)>> {
        let is_join =
            |node: &&Node| node.steps.first().is_some_and(|step| step.id == operator && step.is_join());
        let Some(join) = self.plan.nodes.iter().find(is_join) else {
            return Ok(Vec::from_iter((letters.num_rows() > 0).then(|| (operator.to_owned(), letters))));
        };
        let sources = into_state::sources(self.plan, join);
        let input_of = |(source, code): (Option<&str>, Option<&str>)| match sources
            .each_ref()
            .map(|all| all.contains(source.unwrap_or_default()))
        {
            // An inbox has named the input.
            _ if code == Some(conveyor_engine::REPLAY_MISSED) => FailedAt::Stage(operator),
            [true, false] => FailedAt::Stage(operator),
            [false, true] => FailedAt::RightInput(operator),
            _ => FailedAt::EitherInput(operator),
        };
        let inputs: Vec<_> = letters[schema::SOURCE]
            .as_string_view()
            .iter()
            .zip(letters[schema::CODE].as_string_view())
            .map(input_of)
            .collect();
        let part = |input: &FailedAt<'_>| {
            Ok((
                input.to_string(),
                filtered(&letters, &inputs.iter().map(|own| Some(own == input)).collect())?,
            ))
        };
        BTreeSet::from_iter(&inputs).into_iter().map(part).collect()
    }

    /// Which dead letters have failed after a replay with the same correction, and must not get it twice. `records` is a cache.
    async fn already_corrected(
        &self,
        reader: &DeadLetterReader,
        era: &Era,
        repair: &Repair,
        file: &DeadLetterFile,
        letters: &RecordBatch,
        records: &mut Option<CorrectedRecords>,
    ) -> Result<Vec<bool>> {
        let (of, indices) =
            (&self.plan.pipeline, letters[schema::ROW_INDEX].as_primitive::<Int64Type>().values());
        // The index of a row that has passed an inbox has bit 31.
        let was_replayed = |index: &i64| file.pipeline != *of || index >> 31 != 0;
        let Some(correction) = repair.correction.as_ref().filter(|_| indices.iter().any(was_replayed)) else {
            return Ok(vec![false; indices.len()]);
        };
        let is_same = |note: &CorrectionNote| note.sql.as_ref().is_some_and(|sql| correction.repeats(sql));
        let records = match records {
            Some(records) => records,
            None => records.insert(reader.corrected_records(of, era, is_same).await?),
        };
        Ok(records
            .have(letters)?
            .into_iter()
            .zip(indices)
            .map(|(has, index)| has && was_replayed(index))
            .collect())
    }

    /// Whether the rows of a file failed in a replay whose plan was not the one that they would get now.
    async fn has_changed_since(&self, file: &DeadLetterFile, raw: bool) -> Result<bool> {
        let id = &file.pipeline;
        if *id == self.plan.pipeline {
            return Ok(false);
        }
        let then = self.node.store.newest(id).await?.and_then(|(_, epoch)| epoch.plan);
        let Some(then) = then else { return Ok(false) };
        let mut then = self.node.store.get_plan(&then).await?;
        let edits = then.sources().find_map(|(_, source)| SchemaFact::RECORD_EDITS.get(&source.full_schema));
        let first = self.plan.sources().find(|(node, _)| edits.is_some() && node.name == then.nodes[0].name);
        let entry = first.map_or_else(
            || Entry::find(self.plan, &file.operator, raw),
            |(node, _)| Ok(Entry::of_records(node)),
        );
        let Ok(mut entry) = entry else { return Ok(false) };
        entry.edits = edits.unwrap_or_default();
        let mut now = derive(self.plan, &entry, id.clone(), String::new(), self.registry)?;
        for plan in [&mut then, &mut now] {
            self.relocate_letters(plan)?;
            plan.forget = Forget::default();
            plan.format = conveyor_model::level::NEWEST;
        }
        Ok(then != now)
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
        let Skipped { spent, corrected, results, cut, reread, taken } = skipped;
        let (of, limit) = (&self.plan.pipeline, self.plan.dlq.max_retries);
        let with = if self.node.served.is_some() { "corrections" } else { "--from" };
        if reread {
            self.observer.pipeline_notice(
                of,
                format_args!(
                    "dead letters from before the last reset are skipped, because a reset reads the input \
                     again. If theirs was gone by then, `conveyorctl dlq query` still has them"
                ),
            );
        }
        if cut > 0 {
            self.observer.pipeline_notice(
                of,
                format_args!(
                    "{cut} dead letters are skipped, because they have only the beginning of \
                     their records: raise `maxRecordBytes`, and give the whole records with \
                     `{with}`"
                ),
            );
        }
        if spent > 0 {
            self.observer.pipeline_notice(
                of,
                format_args!(
                    "{spent} dead letters are skipped, because they have failed more than \
                     `dlq.maxRetries` ({limit}) times: change the manifest, correct them and \
                     replay them with `{with}`, or raise the limit"
                ),
            );
        }
        if corrected > 0 {
            self.observer.pipeline_notice(
                of,
                format_args!(
                    "{corrected} dead letters are skipped, because they already have an \
                     assignment of this correction and failed again: replay them without it"
                ),
            );
        }
        if results > 0 {
            self.observer.pipeline_notice(
                of,
                format_args!(
                    "{results} dead letters are skipped, because they are results of their step \
                     and not its input"
                ),
            );
        }
        for replay in taken {
            let what = if self.would_finish(replay, wanted) {
                "are counted, but those that it has committed will not re-enter".to_owned()
            } else {
                format!("are skipped; if it was interrupted, {}", how_to_finish(replay))
            };
            self.observer.pipeline_notice(of, format_args!("the dead letters claimed by {replay} {what}"));
        }
    }

    /// Whether this is the dry run of a replay that would first finish the one of this name.
    fn would_finish(&self, replay: &str, wanted: &LetterChoice<'_>) -> bool {
        wanted.dry_run && self.node.served.is_some() && is_served(replay)
    }
}
