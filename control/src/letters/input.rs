//! Finds the records of dead letters in the input of their source.

use std::collections::{BTreeSet, HashMap};

use arrow::array::{AsArray as _, RecordBatch};
use arrow::compute::interleave;
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use conveyor_model::batch::record_batch;
use conveyor_model::rebuild::Corrections;
use conveyor_model::source::SourceContext;
use conveyor_model::{Batch, Error, Kind, Result, RowRef};
use conveyor_store::dlq::schema::{self, FAILED_AT};

use super::fields::{RecordSource, unbuilt};
use crate::codes;

/// The origins of the dead letters' rows.
pub(crate) fn origins(letters: &RecordBatch) -> Result<Vec<RowRef>> {
    let missing = || Error::runtime(codes::REPLAY_FILE, "dead letters without source, split or position");
    let text = |name| letters.column_by_name(name).and_then(|c| c.as_string_view_opt()).ok_or_else(missing);
    let number = |name| {
        letters.column_by_name(name).and_then(|c| c.as_primitive_opt::<Int64Type>()).ok_or_else(missing)
    };
    let (sources, splits) = (text(schema::SOURCE)?, text(schema::SPLIT)?);
    let (positions, subs) = (number(schema::POSITION)?, number(schema::ROW_INDEX)?);
    let row = |i| RowRef {
        source: sources.value(i).into(),
        split: splits.value(i).into(),
        position: positions.value(i) as u64,
        sub: subs.value(i) as u32,
    };
    Ok((0..letters.num_rows()).map(row).collect())
}

/// Reads the record of each dead letter, and returns the indices of those that it has not found too. `None` if that is all.
pub(crate) async fn fetch(
    source: &RecordSource,
    context: &SourceContext,
    letters: &RecordBatch,
    recorded: Option<&dyn Corrections>,
) -> Result<Option<(RecordBatch, BTreeSet<usize>)>> {
    let (places, times) =
        (origins(letters)?, letters[FAILED_AT].as_primitive::<TimestampMicrosecondType>().values());
    let (mut parts, mut found) = (Vec::<RecordBatch>::new(), vec![None; places.len()]);
    for split in BTreeSet::from_iter(places.iter().map(|place| &place.split)) {
        let own = || places.iter().enumerate().filter(|(_, place)| place.split == *split);
        let wanted = HashMap::<_, _>::from_iter(own().map(|(row, place)| ((place.position, place.sub), row)));
        let positions = own().map(|(_, place)| place.position);
        let range = positions.clone().min().unwrap_or(0)..=positions.max().unwrap_or(0);
        let since_us = own().map(|(row, _)| times[row]).min().unwrap_or(0);
        let mut picked = Vec::new();
        let mut take = |batch: Batch| {
            let letters = (0..batch.num_rows())
                .map(|row| batch.origin().get(row))
                .map(|at| wanted.get(&(at.position, at.sub)));
            let letters = Vec::from_iter(letters.map(Option::<&usize>::copied));
            let kept = batch.filter(&letters.iter().map(|letter| Some(letter.is_some())).collect());
            picked.extend(kept.ok().filter(|kept| !kept.is_empty()).map(|kept| (kept, letters)));
        };
        match source.connector.read_records_again(context, split, range, since_us, &mut take).await {
            Err(error) if error.kind() == Kind::BadInput => continue,
            other => other?,
        }
        for (batch, letters) in picked {
            letters
                .into_iter()
                .flatten()
                .enumerate()
                .for_each(|(row, letter)| found[letter] = Some((parts.len(), row)));
            let are_whole = context.projection.len() == context.full_schema.fields().len();
            parts.push(recorded.map_or_else(
                || Ok(batch.rows().clone()),
                |all| all.correct_rows(&batch, are_whole, since_us),
            )?);
        }
    }
    let Some(first) = parts.first() else { return Ok(None) };
    // A missing record gets the values of another, which are not used.
    let indices = Vec::from_iter(found.iter().map(|at| at.unwrap_or((0, 0))));
    let columns = (0..first.num_columns())
        .map(|at| interleave(&Vec::from_iter(parts.iter().map(|part| part.column(at).as_ref())), &indices));
    let rows =
        record_batch(first.schema(), columns.collect::<Result<_, _>>().map_err(unbuilt)?, indices.len());
    Ok(Some((rows.map_err(unbuilt)?, (0..found.len()).filter(|row| found[*row].is_none()).collect())))
}
