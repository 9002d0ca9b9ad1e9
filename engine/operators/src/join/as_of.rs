//! Finds the right row of an as-of join for left rows that the watermark has passed.

use arrow::array::{ArrayRef, UInt32Array, new_null_array};
use arrow::buffer::NullBuffer;
use arrow::compute::take;
use conveyor_model::{Batch, Result};

use super::chunk::{Chunk, gather};
use super::deletes::Deletes;
use super::output::Output;
use super::run::{Run, overlap, span};
use super::side::{Side, Store};
use crate::digit_sort;
use crate::layout::kernel;
use crate::window::identity::{self, Identities};

/// Merges runs where that pays for looking up the left rows before `horizon`.
pub(super) fn prepare(horizon: i64, [left, right]: &mut [Side; 2], store: &mut Store) -> Result<()> {
    let mut due: Vec<Run> = left.runs.extract_if(.., |run| run.is_due(horizon)).collect();
    let Some(times) = span(due.iter().map(|run| &run.times)) else { return Ok(()) };
    let times = left.reach.around(&(*times.start()..=horizon.min(*times.end())));
    right.prepare(&times, due.iter().map(|run| run.rows).sum(), store)?;
    if right.spilled_bytes(&times, store) > store.state.work_bytes() {
        // One pass over the versions instead of one for each run.
        due = left.merge_all(due, store)?.into_iter().collect();
    }
    left.runs.extend(due);
    Ok(())
}

/// The output for these rows of a left chunk, which are in ascending order.
pub(super) fn join(
    chunk: &Chunk,
    rows: &[usize],
    [left, right]: &[Side; 2],
    deletes: Deletes,
    store: &mut Store,
    output: &Output,
) -> Result<Batch> {
    let mut search = Search { left: chunk, rows, right, versions: Vec::new(), best: vec![None; rows.len()] };
    let times = || rows.iter().map(|&row| chunk.times[row]);
    let times = left.reach.around(&(times().min().unwrap_or(0)..=times().max().unwrap_or(0)));
    let mut runs: Vec<&Run> = right.runs.iter().filter(|run| overlap(&run.times, &times)).collect();
    // The newest first, so that few versions are copied in vain.
    runs.sort_by_key(|run| std::cmp::Reverse(*run.times.end()));
    for run in runs {
        if !search.has_newer_than(*run.times.end()) {
            search.in_run(run, store)?;
        }
    }
    let found = rows.iter().copied().zip(search.best);
    let mut found: Vec<_> = found.filter(|(_, best)| best.is_some() || output.keeps_left).collect();
    let earlier = output.earlier;
    for (_, best) in found.extract_if(.., |(row, _)| earlier.has_written(chunk, *row)) {
        if best.is_some_and(|(of, version)| !earlier.has_written(&search.versions[of], version)) {
            earlier.outdated()?;
        }
    }
    found.retain_mut(|(_, best)| {
        best.take_if(|&mut (of, version)| deletes.has(&search.versions[of], version));
        best.is_some() || output.keeps_left
    });
    // An origin is compact only if the rows of a split are together.
    let identities = Identities::new(left.shape.identities(chunk));
    let order = digit_sort::sorted(found.len(), &identities.terms(|at| found[at].0));
    found = order.into_iter().map(|at| found[at as usize]).collect();
    let hits: NullBuffer = found.iter().map(|(_, best)| best.is_some()).collect();
    let picks: Vec<_> = found.iter().map(|(_, best)| best.unwrap_or((0, 0))).collect();
    let mut values: Vec<ArrayRef> = if search.versions.is_empty() {
        let fields = &right.shape.schema.fields()[right.shape.values.clone()];
        fields.iter().map(|field| new_null_array(field.data_type(), found.len())).collect()
    } else {
        gather(&search.versions, right.shape.values.clone(), &picks)?
    };
    if hits.null_count() > 0 {
        let masked = UInt32Array::new((0..found.len() as u32).collect(), Some(hits.clone()));
        values =
            values.iter().map(|column| take(column, &masked, None).map_err(kernel)).collect::<Result<_>>()?;
    }
    let of_left = |columns| chunk.take(columns, found.iter().map(|&(row, _)| row));
    let origin = identity::origin(&of_left(left.shape.identity.start + 1..left.shape.identity.end)?);
    let rows = output.assemble(&of_left(left.shape.values.clone())?, &values, Some(hits), found.len())?;
    Ok(Batch::new(rows, origin))
}

struct Search<'a> {
    left: &'a Chunk,
    rows: &'a [usize],
    right: &'a Side,
    /// Copies of the right rows that were found; their chunks may not fit in memory together.
    versions: Vec<Chunk>,
    /// For each of `rows`, the newest version so far, as `(index in versions, row)`.
    best: Vec<Option<(usize, usize)>>,
}

impl Search<'_> {
    /// Whether each row has a version after this time already.
    fn has_newer_than(&self, time: i64) -> bool {
        let times = Vec::from_iter(self.versions.iter().map(|chunk| self.right.shape.event_times(chunk)));
        self.best.iter().all(|best| best.is_some_and(|(of, row)| times[of][row] > time))
    }

    /// Within a run a key's versions are ever newer, so each row needs the last one at or before its time.
    fn in_run(&mut self, run: &Run, store: &mut Store) -> Result<()> {
        let (left, rows) = (self.left, self.rows);
        let mut end = rows.len();
        // Indices in `rows` whose version may be in the current chunk.
        let mut wanted: Vec<usize> = Vec::new();
        let count = run.entries.partition_point(|entry| entry.first <= left.sort_key(rows[end - 1]));
        for entry in run.entries[..count].iter().rev() {
            let start = rows[..end].partition_point(|&row| left.sort_key(row) < entry.first);
            wanted = (start..end)
                .chain(wanted)
                .filter(|&index| left.hashes[rows[index]] <= entry.last.0)
                .collect();
            end = start;
            if !wanted.is_empty() {
                wanted = self.in_chunk(store.read(entry.id)?, &wanted)?;
            }
            if end == 0 && wanted.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Returns those of `wanted` whose search goes on in the chunk before, since its rows of their hash do not fit.
    fn in_chunk(&mut self, chunk: Chunk, wanted: &[usize]) -> Result<Vec<usize>> {
        let Side { shape, reach, horizon, .. } = self.right;
        let (same_key, event_times) = (shape.same_key(self.left, &chunk)?, shape.event_times(&chunk));
        let (mut picks, mut further, mut end) = (Vec::new(), Vec::new(), 0);
        for &index in wanted {
            let row = self.rows[index];
            let (hash, time) = self.left.sort_key(row);
            end = chunk.seek(end, (hash, time + 1));
            let nanos = self.left.nanos(row);
            let is_valid = |at: usize| chunk.times[at] < time || shape.sort_nanos(&chunk, at) <= nanos;
            let Some(at) = (0..end)
                .rev()
                .take_while(|&at| chunk.hashes[at] == hash)
                .find(|&at| is_valid(at) && same_key(row, at))
            else {
                further.extend((chunk.hashes[0] == hash).then_some(index));
                continue;
            };
            if (event_times[at], chunk.nanos(at)) >= (reach.reversed().earliest(time), nanos)
                && chunk.times[at] >= *horizon
                && self.best[index]
                    .is_none_or(|(of, best)| shape.is_newer(&chunk, at, &self.versions[of], best))
            {
                if picks.last() != Some(&(0, at)) {
                    picks.push((0, at));
                }
                self.best[index] = Some((self.versions.len(), picks.len() - 1));
            }
        }
        if !picks.is_empty() {
            self.versions.push(Chunk::copy(&[chunk], &picks)?);
        }
        Ok(further)
    }
}
