//! The selected dead letters of one step: corrected, and held in a file rather than in memory.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_api::repair::Preview;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_store::dlq::{CorrectionWriter, retype};

use super::dry_run::Scratch;
use super::{LetterChoice, Repair};
use crate::codes;
use crate::letters::FieldDecoder;
use crate::replay::derived::Derived;
use crate::replay::letters_file::Writer;
use crate::replay::masked::Masked;
use crate::replay::messages;
use crate::replay::recorder::{SHOWN, add_failures, add_to_sample};
use crate::replay::sql_correction::{Refused, SqlCorrection};

/// The dead letters of each step that a server's dry run tries. It only counts the others.
const SAMPLE: usize = 2000;

#[derive(Default)]
pub(super) struct Group {
    /// Without those that are `refused`.
    pub(super) rows: usize,
    /// Row counts by schema; empty for raw dead letters.
    pub(super) columns: Vec<(SchemaRef, usize)>,
    /// Their replay and its file; `None` if there is a `refusal`.
    pub(super) replay: Option<(PipelineId, Writer)>,
    /// Why they cannot be replayed. This does not keep other groups from it.
    pub(super) refusal: Option<Error>,
    pub(super) refused: Refused,
    pub(super) masked: Option<Masked>,
    pub(super) derived: Derived,
    /// Of a dry run.
    pub(super) scratch: Option<Scratch>,
    pub(super) is_sampled: bool,
    pub(super) shown: Preview,
    /// The corrections, if a rebuild can apply them again.
    pub(super) reapplied: Option<CorrectionWriter>,
}

impl Group {
    /// Adds selected dead letters of one file.
    pub(super) fn add(
        &mut self,
        letters: &RecordBatch,
        wanted: &LetterChoice<'_>,
        repair: &Repair,
        decoder: &FieldDecoder,
    ) -> Result<()> {
        if letters.num_rows() > 1
            && wanted.corrections.as_ref().map_or(Ok(false), |all| all.has_fields(letters))?
        {
            // Each has edits of its own.
            return (0..letters.num_rows())
                .try_for_each(|row| self.add(&letters.slice(row, 1), wanted, repair, decoder));
        }
        let (edited, all) = (wanted.corrected(letters.clone())?, letters.num_rows());
        self.rows += all;
        if let Some(row) = retype(&edited.slice(0, 1))? {
            match self.columns.iter_mut().find(|(schema, _)| *schema == row.schema()) {
                Some((_, rows)) => *rows += all,
                None => self.columns.push((row.schema(), all)),
            }
        }
        let tried = if self.is_sampled { all.min(SAMPLE - self.shown.tried as usize) } else { all };
        let Some((_, file)) = self.replay.as_mut().filter(|_| tried > 0) else { return Ok(()) };
        let [letters, edited] = [letters, &edited].map(|letters| letters.slice(0, tried));
        let edits = wanted
            .corrections
            .as_ref()
            .map(|all| all.edited_fields(&letters, &edited, decoder))
            .transpose()?;
        let by_hand = edits
            .filter(|edits| !edits.is_empty())
            .map(|edits| SqlCorrection::with(edits, repair.correction.as_ref()));
        let correction = by_hand.as_ref().or(repair.correction.as_ref());
        let [before, after] = match correction {
            Some(correction) => self.refused.take(&letters, correction.apply(&edited, decoder)?)?,
            None => [letters, edited],
        };
        // Masks come first, so that no column is derived from a clear value.
        let [before, after] = match &self.masked {
            Some(masked) => self.refused.take(&before, masked.update(&before, after, correction)?)?,
            None => [before, after],
        };
        let is_assigned = |name: &str| repair.correction.as_ref().is_some_and(|sql| sql.assigns(name));
        let [before, after] =
            self.refused.take(&before, self.derived.update(&before, after, is_assigned)?)?;
        let is_corrected = |name: &str| correction.is_some_and(|sql| sql.assigns(name));
        let [before, after] = self.refused.take(&before, messages::update(&before, after, is_corrected)?)?;
        self.rows -= tried - after.num_rows();
        self.shown.tried += tried as u64;
        if wanted.dry_run && !self.shown.before.truncated {
            let first =
                |letters: &RecordBatch| decoder.shown(&letters.slice(0, letters.num_rows().min(SHOWN)));
            add_to_sample(&mut self.shown.before, &first(&before));
            if repair.correction.is_some() || wanted.corrections.is_some() {
                add_to_sample(&mut self.shown.after, &first(&after));
                self.shown.after.rows.truncate(self.shown.before.rows.len());
            }
        }
        if let Some(writer) =
            self.reapplied.as_mut().filter(|_| repair.correction.is_some() || wanted.corrections.is_some())
        {
            writer.add(&before, &after)?;
        }
        file.write_in_parts(&after)
    }

    /// What a dry run knows before the steps have run.
    pub(super) fn preview(&self, operator: &str) -> Preview {
        let mut preview = self.shown.clone();
        (preview.step, preview.selected) = (operator.to_owned(), (self.rows + self.refused.rows) as u64);
        if let Some(first) = &self.refused.first {
            add_failures(&mut preview, operator, codes::CORRECTION_UNFIT, first, self.refused.rows);
        }
        preview
    }

    /// The error for the rows that the correction does not fit.
    pub(super) fn unfit(&self, operator: &str) -> Option<Error> {
        let Refused { rows, first } = &self.refused;
        let why = format!(
            "the correction does not fit {rows} dead letters of `{operator}`, which stay open: {}",
            first.as_ref()?
        );
        Some(
            Error::bad_input(codes::CORRECTION_UNFIT, why)
                .help("give those another correction, or leave them out with a condition"),
        )
    }
}
