//! Streams the left input of a rebuild's as-of join through an index of the complete right input (ADR 48).
//!
//! The right rows stay in the state, and streamed rows leave nothing there. Left rows that arrived earlier are joined at the end.

use arrow::array::{Array as _, AsArray as _, UInt32Array};
use arrow::compute::{concat_batches, filter, is_not_null, take_arrays, take_record_batch};
use arrow::datatypes::UInt32Type;
use conveyor_model::{Batch, Result, Watermark};

use super::chunk::Chunk;
use super::input::ENDED;
use super::output::{PART_BYTES, PART_ROWS};
use super::{Join, LEFT, Mode, RIGHT};
use crate::digit_sort::{self, numbers, signed};
use crate::event_time::{nanos, nanos_at};
use crate::groups::GroupTable;
use crate::key_index::null_keys;
use crate::layout::kernel;
use crate::operator::Emitter;
use crate::window::identity::Identities;

pub(super) struct Versions {
    keys: GroupTable,
    /// Sorted by the number of the key, then from the oldest to the newest.
    rows: Chunk,
    /// The first row of each key, and the number of rows.
    starts: Vec<usize>,
}

impl Join {
    /// Builds the index, if it fits in memory and its rows are narrow enough to be added to a whole batch.
    pub(super) fn index_versions(&mut self) -> Result<()> {
        let (right, shape) = (&self.sides[RIGHT], &self.sides[RIGHT].shape);
        let bytes: usize = right.entries().map(|entry| entry.bytes).sum();
        let fits = (1..=self.store.state.share().min(1 << 32) / 8).contains(&bytes)
            && right.entries().all(|entry| entry.row_bytes() <= PART_BYTES / PART_ROWS);
        if self.mode != Mode::AsOf
            || !self.is_right_first
            || self.by_watermark
            || shape.keys.is_empty()
            || !fits
        {
            return Ok(());
        }
        let parts =
            right.entries().map(|entry| Ok(self.store.read(entry.id)?.rows)).collect::<Result<Vec<_>>>()?;
        let all = Chunk::new(concat_batches(&shape.schema, &parts).map_err(kernel)?);
        let (mut keys, mut groups) = (GroupTable::new(&self.inputs[RIGHT].key_types)?, Vec::new());
        keys.assign(&all.rows.columns()[shape.keys.clone()], all.len(), &mut groups)?;
        let identities = Identities::new(shape.identities(&all));
        let mut terms = vec![
            numbers(|row| groups[row].into()),
            signed(|row| all.times[row]),
            signed(|row| all.nanos(row).into()),
        ];
        terms.extend(identities.terms(|row| row));
        let order = UInt32Array::from(digit_sort::sorted(all.len(), &terms));
        let mut starts = vec![0; keys.len() + 1];
        order
            .values()
            .iter()
            .zip(1..)
            .for_each(|(row, end)| starts[groups[*row as usize] as usize + 1] = end);
        self.store.index_bytes = bytes + keys.bytes() + size_of_val(&starts[..]);
        self.versions = Some(Versions {
            keys,
            rows: Chunk::new(take_record_batch(&all.rows, &order).map_err(kernel)?),
            starts,
        });
        self.store.state.set_fact(ENDED[RIGHT], 1);
        self.store.account()
    }

    pub(super) fn drop_versions(&mut self) {
        (self.versions, self.store.index_bytes) = (None, 0);
        if self.store.state.fact(ENDED[RIGHT]).is_some() {
            self.store.state.set_fact(ENDED[RIGHT], 0);
        }
    }
}

impl Versions {
    /// The newest version of a key at or before `time`, unless it is before `earliest`. The nanoseconds apply to both.
    fn find(&self, key: usize, earliest: i64, time: i64, nanos: i16) -> Option<u32> {
        let (&[start, end], rows) = (self.starts.get(key..)?.first_chunk()?, &self.rows);
        let end = start + rows.times[start..end].partition_point(|other| *other <= time);
        let exact = |row: &usize| (rows.times[*row], rows.nanos(*row));
        (start..end)
            .rfind(|row| exact(row) <= (time, nanos))
            .filter(|row| exact(row) >= (earliest, nanos))
            .map(|row| row as u32)
    }

    pub(super) fn join(&self, join: &Join, batch: Batch, out: &mut Emitter) -> Result<()> {
        let (input, reach) = (&join.inputs[LEFT], join.sides[LEFT].reach);
        let column = input.times.as_ref().expect("an as-of join has times");
        let (mut batch, times) = column.admit(batch, Watermark::MIN, |_, _| false, out)?;
        let (keys, nanos) = (input.keys(batch.rows())?, nanos(column.column(batch.rows())));
        let unmatchable = null_keys(&keys).filter(|_| !input.is_outer).map_or(0, |nulls| nulls.null_count());
        out.filtered(unmatchable as u64);
        out.folded((batch.num_rows() - unmatchable) as u64);
        let version = |(row, key): (usize, u32)| {
            self.find(key as usize, reach.earliest(times[row]), times[row], nanos_at(nanos.as_ref(), row))
                .filter(|version| !join.deletes.has(&self.rows, *version as usize))
        };
        let mut found: UInt32Array = self.keys.find(&keys)?.into_iter().enumerate().map(version).collect();
        if !input.is_outer && found.null_count() > 0 {
            let matched = is_not_null(&found).map_err(kernel)?;
            found = filter(&found, &matched).map_err(kernel)?.as_primitive::<UInt32Type>().clone();
            batch = batch.filter(&matched).map_err(kernel)?;
        }
        let values =
            take_arrays(&self.rows.rows.columns()[join.sides[RIGHT].shape.values.clone()], &found, None)
                .map_err(kernel)?;
        let (rows, origin) = batch.into_parts();
        out.produced(found.len() as u64);
        out.emit(Batch::new(
            join.output.assemble(rows.columns(), &values, found.nulls().cloned(), found.len())?,
            origin,
        ));
        Ok(())
    }
}
