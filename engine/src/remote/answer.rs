//! Turns a service's answer into rows with an origin, dead letters, and counts that add up.

use arrow::array::UInt32Array;
use conveyor_model::origin::{RowIds, Segment};
use conveyor_model::transform::Answer;
use conveyor_model::{Batch, Error, Origin, Result, RowRef};

use crate::chain::Flow;
use crate::codes;
use crate::operator::{Failed, StepInfo};
use crate::operators::kernel;

/// What became of the rows of `input`.
/// Fails if the answer breaks the rules of [`Answer`], which its connector should have checked.
pub(super) fn flow(
    step: &StepInfo,
    input: &Batch,
    answer: Answer,
    numbering: &mut Numbering,
) -> Result<Flow> {
    let Answer { rows: parts, failed } = answer;
    let (bad, errors): (Vec<u32>, Vec<_>) = failed.into_iter().unzip();
    let indices: Vec<u32> = parts.iter().flat_map(|(_, from)| from.values().iter().copied()).collect();
    let mut counts = vec![0_u32; input.num_rows()];
    for &index in &indices {
        *counts.get_mut(index as usize).ok_or_else(invalid)? += 1;
    }
    let is_valid = parts.iter().all(|(rows, from)| rows.num_rows() == from.len())
        && bad.is_sorted_by(|a, b| a < b)
        && bad.iter().all(|&index| counts.get(index as usize) == Some(&0));
    if !is_valid {
        return Err(invalid());
    }
    let kept = counts.iter().filter(|&&count| count > 0).count();
    let mut flow = Flow::default();
    flow.counters.filtered = (input.num_rows() - kept - bad.len()) as u64;
    flow.counters.expanded = (indices.len() - kept) as u64;
    let origin = numbering.origin(input.origin(), &indices, &counts);
    let mut at = 0;
    for (rows, from) in parts.into_iter().filter(|(_, from)| !from.is_empty()) {
        flow.batches.push(Batch::new(rows, origin.slice(at, from.len())).with_trace(input.trace().clone()));
        at += from.len();
    }
    if !errors.is_empty() {
        let rows = input.take(&UInt32Array::from(bad)).map_err(kernel)?;
        flow.failed.push((step.clone(), Failed { rows, errors }));
    }
    Ok(flow)
}

/// Numbers the rows that come from one record, wherever calls begin and end. A row keeps its number unless the rows
/// before it have used that up.
#[derive(Debug, Default)]
pub(super) struct Numbering {
    /// The last input row and the first free number after it, if that is beyond the next row's own.
    carried: Option<(RowRef, u32)>,
}

impl Numbering {
    /// The origin of output rows that come from the input rows at `indices`; `counts` has their number for each input row.
    fn origin(&mut self, input: &Origin, indices: &[u32], counts: &[u32]) -> Origin {
        if self.carried.is_none() && counts.iter().all(|&count| count <= 1) {
            let is_unchanged = indices.len() == counts.len() && indices.is_sorted();
            return if is_unchanged { input.clone() } else { input.take(indices) };
        }
        let mut next = Vec::with_capacity(counts.len());
        for (row, &count) in input.segments().iter().flat_map(rows).zip(counts) {
            let follows = |last: &RowRef| {
                last.position == row.position
                    && last.sub < row.sub
                    && last.split == row.split
                    && last.source == row.source
            };
            let free = self.carried.take().filter(|(last, _)| follows(last)).map_or(0, |(_, free)| free);
            let first = row.sub.max(free);
            next.push(first);
            self.carried = (first + count > row.sub + 1).then_some((row, first + count));
        }
        let mut numbers = indices.iter().map(|&index| {
            next[index as usize] += 1;
            next[index as usize] - 1
        });
        let renumber = |segment: &Segment| {
            let at = (0..segment.rows.len()).map(|row| id(&segment.rows, row).0).collect();
            let sub = Some(numbers.by_ref().take(segment.rows.len()).collect());
            Origin::new(segment.source.clone(), segment.split.clone(), RowIds::Listed { at, sub })
        };
        let taken = input.take(indices);
        let parts: Vec<Origin> = taken.segments().iter().map(renumber).collect();
        Origin::concat(&parts).with_marks(taken.marks().cloned()).with_sequence(taken.sequence().cloned())
    }
}

fn rows(segment: &Segment) -> impl Iterator<Item = RowRef> {
    (0..segment.rows.len()).map(move |row| {
        let (position, sub) = id(&segment.rows, row);
        RowRef { source: segment.source.clone(), split: segment.split.clone(), position, sub }
    })
}

/// A row's position, and its number within the record.
fn id(ids: &RowIds, row: usize) -> (u64, u32) {
    match ids {
        RowIds::Range { start, .. } => (start + row as u64, 0),
        RowIds::Listed { at, sub } => (at[row], sub.as_ref().map_or(0, |sub| sub[row])),
    }
}

fn invalid() -> Error {
    Error::runtime(
        codes::TRANSFORM_ANSWER,
        "an answer names rows that were not sent, or that have also failed",
    )
    .help("this is a bug in the connector; report it with the manifest")
}

#[cfg(test)]
mod tests {
    use conveyor_model::dead_letter::RowError;

    use super::*;
    use crate::testing::{info, numbers};

    fn answer(input: &Batch, indices: &[u32], failed: &[u32]) -> Answer {
        let rows = numbers("s", "a", 0..indices.len() as i64).rows().clone();
        assert_eq!(rows.schema(), input.schema());
        let failed = failed.iter().map(|&row| (row, RowError::new("test", "bad"))).collect();
        Answer { rows: vec![(rows, indices.to_vec().into())], failed }
    }

    fn identities(input: &Batch, indices: &[u32], numbering: &mut Numbering) -> Vec<(u64, u32)> {
        let flow = flow(&info("step"), input, answer(input, indices, &[]), numbering).unwrap();
        let all = flow.batches.iter().flat_map(|batch| batch.origin().segments()).flat_map(rows);
        all.map(|row| (row.position, row.sub)).collect()
    }

    #[test]
    fn every_row_has_its_own_identity_wherever_calls_end() {
        // Three rows of record 0, and one of record 1.
        let input = numbers("s", "a", 0..2).take(&vec![0, 0, 0, 1].into()).unwrap();
        let whole = |indices: &[u32]| identities(&input, indices, &mut Numbering::default());
        assert_eq!(whole(&[3, 2]), [(1, 0), (0, 2)]);
        assert_eq!(whole(&[3, 0, 3, 0]), [(1, 0), (0, 0), (1, 1), (0, 1)]);
        let mut numbering = Numbering::default();
        let mut parts = identities(&input.slice(0, 1), &[0, 0], &mut numbering);
        parts.extend(identities(&input.slice(1, 3), &[0, 1, 2], &mut numbering));
        assert_eq!(parts, [(0, 0), (0, 1), (0, 2), (0, 3), (1, 0)]);
        assert_eq!(parts, whole(&[0, 0, 1, 2, 3]));
    }

    #[test]
    fn rows_have_the_mark_of_their_input_row() {
        let input = numbers("s", "a", 0..2).with_marks(Some(vec![5, 7].into()));
        let flow = flow(&info("step"), &input, answer(&input, &[1, 0, 1], &[]), &mut Numbering::default());
        assert_eq!(flow.unwrap().batches[0].origin().marks().unwrap()[..], [7, 5, 7]);
    }

    #[test]
    fn an_answer_about_other_rows_is_an_error() {
        let input = numbers("s", "a", 0..2);
        for (indices, failed) in [(&[2][..], &[][..]), (&[0], &[0]), (&[0], &[2]), (&[0], &[1, 1])] {
            let error =
                flow(&info("step"), &input, answer(&input, indices, failed), &mut Numbering::default());
            assert_eq!(error.unwrap_err().code(), codes::TRANSFORM_ANSWER);
        }
    }
}
