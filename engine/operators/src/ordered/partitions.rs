//! Divides the sorted rows of `over` into partitions, and keeps of each only the rows that later results need.

use std::collections::VecDeque;
use std::ops::Range;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, interleave_record_batch, take_record_batch};
use conveyor_expr::over::{Bound, Over};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::dead_letter::RowError;
use conveyor_model::relational::Ordered;
use conveyor_model::step::Step;
use conveyor_model::{Batch, Result, credit};

use super::expiry::Expiry;
use super::frames::{Carry, Partition, Sorted, equal_ranges};
use super::{CARRIED, RECENT};
use crate::failed::Failed;
use crate::layout::{Layout, conform, kernel};
use crate::operator::Emitter;
use crate::row_codec::RowCodec;
use crate::state::{StepState, ValueKey, trim};
use crate::window::identity;

pub(super) struct Partitions {
    typed: Over,
    key: RowCodec,
    layout: Layout,
    /// Partitions continue in the next pass.
    is_stream: bool,
    expiry: Option<Expiry>,
    /// The kept rows of the last partition, if there is an `open` one, then the new rows.
    rows: Vec<RecordBatch>,
    /// How many of the kept rows are emitted, and what is known of those before them.
    open: Option<(usize, Carry)>,
    /// Rows with the values of the calls, and those for which a call has failed.
    results: VecDeque<(Batch, Failed)>,
}

impl Partitions {
    pub(super) fn new(step: &Step, settings: &Ordered, typed: Over) -> Result<Self> {
        let made = settings
            .compute
            .iter()
            .zip(&typed.results)
            .map(|(column, of)| (column.name.clone(), of.data_type().clone()));
        let (layout, key) = (
            Layout::new(step, &Vec::from_iter(made))?,
            RowCodec::of_key(&step.input, &settings.grouping.key)?,
        );
        let (rows, open, results) = Default::default();
        let is_stream = settings.grouping.window.is_some();
        let expiry = Expiry::of(&typed).filter(|_| is_stream);
        Ok(Self { typed, key, layout, is_stream, expiry, rows, open, results })
    }

    /// Takes the next rows, or `None` after the last. Returns whether there may be more results.
    pub(super) fn add(&mut self, rows: Option<RecordBatch>, state: &mut StepState) -> Result<bool> {
        let is_last = rows.is_none();
        self.rows.extend(rows);
        let Some(first) = self.rows.first() else {
            return self.expiry.as_mut().map_or(Ok(()), |expiry| expiry.expire(state)).map(|()| false);
        };
        // Kept rows are evaluated again, so wait for as many new ones.
        if !is_last
            && self.open.is_some()
            && self.rows.iter().map(RecordBatch::num_rows).sum::<usize>() < 2 * first.num_rows()
        {
            return Ok(true);
        }
        let rows = concat_batches(&first.schema(), &std::mem::take(&mut self.rows)).map_err(kernel)?;
        state.check_one_key(credit::cost(&rows) as usize)?;
        let (rows, mut partitions) = self.divide(rows, state)?;
        let sorted = Sorted::new(&self.typed, &rows, &self.key.columns(&rows))?;
        if let Some(last) = partitions.last_mut().filter(|_| !is_last) {
            let mut end = self.typed.lookahead().map_or(0, |ahead| last.rows.end.saturating_sub(ahead));
            if self.typed.bounds().any(|bound| matches!(bound, Bound::Peers | Bound::Value { .. })) {
                end = end.min(sorted.peers(last.rows.end - 1).start);
            }
            last.due.end = end.max(last.due.start);
        }
        let (values, failures) = sorted.evaluate(&mut partitions)?;
        self.queue(&rows, &partitions, &values, failures)?;
        if let Some(last) = partitions.pop_if(|_| !is_last) {
            self.rows.push(trim(&rows.slice(last.kept, last.rows.end - last.kept))?);
            self.open = Some((last.due.end - last.kept, last.carry));
        }
        if self.is_stream {
            let keys = self.key.encode_rows(&rows)?;
            state.put_rows(
                RECENT,
                i64::MAX,
                &rows,
                partitions.iter().map(|of| (keys.get(of.kept), of.kept..of.rows.end)),
            )?;
            match &mut self.expiry {
                Some(expiry) => expiry.observe(&rows)?,
                None => partitions
                    .iter()
                    .try_for_each(|of| state.put(carried(keys.get(of.kept)), &of.carry.write()))?,
            }
        }
        Ok(true)
    }

    /// In a stream, it puts the rows that earlier passes have kept before those of each partition.
    fn divide(&mut self, rows: RecordBatch, state: &StepState) -> Result<(RecordBatch, Vec<Partition>)> {
        let fresh = |rows: Range<usize>| Partition {
            due: rows.clone(),
            kept: rows.start,
            rows,
            carry: Carry::default(),
        };
        let mut partitions =
            Vec::from_iter(equal_ranges(&self.key.columns(&rows), rows.num_rows())?.into_iter().map(fresh));
        let continued = usize::from(self.open.is_some());
        if let Some(open) = self.open.take() {
            (partitions[0].due.start, partitions[0].carry) = open;
        }
        if !self.is_stream {
            return Ok((rows, partitions));
        }
        let (keys, (continued, new)) = (self.key.encode_rows(&rows)?, partitions.split_at_mut(continued));
        let (recent, owners) =
            state.get_rows(RECENT, i64::MAX, new.iter().map(|of| keys.get(of.rows.start)))?;
        let mut order = Vec::from_iter(continued.iter().flat_map(|of| of.rows.clone()).map(|row| (0, row)));
        let mut owners = owners.into_iter().enumerate().peekable();
        for (partition, number) in new.iter_mut().zip(0..) {
            if let Some(stored) = state.get(carried(keys.get(partition.rows.start)))? {
                partition.carry = Carry::read(&stored)?;
            }
            let start = order.len();
            order.extend(
                std::iter::from_fn(|| owners.next_if(|(_, owner)| *owner == number)).map(|(row, _)| (1, row)),
            );
            partition.due = order.len()..order.len() + partition.rows.len();
            order.extend(partition.rows.clone().map(|row| (0, row)));
            partition.rows = start..order.len();
        }
        Ok((interleave_record_batch(&[&rows, &recent], &order).map_err(kernel)?, partitions))
    }

    fn queue(
        &mut self,
        rows: &RecordBatch,
        partitions: &[Partition],
        values: &[ArrayRef],
        failures: Vec<(usize, RowError)>,
    ) -> Result<()> {
        let due = Vec::from_iter(partitions.iter().flat_map(|of| of.due.clone()).map(|row| row as u32));
        for (number, due) in due.chunks(BATCH_ROWS).enumerate() {
            let rows = match (due[due.len() - 1] - due[0]) as usize + 1 == due.len()
                && rows.num_rows() <= 2 * due.len()
            {
                true => rows.slice(due[0] as usize, due.len()),
                false => take_record_batch(rows, &UInt32Array::from(due.to_vec())).map_err(kernel)?,
            };
            let (columns, identities) = rows.columns().split_at(rows.num_columns() - 3);
            let columns = columns
                .iter()
                .cloned()
                .chain(values.iter().map(|of| of.slice(number * BATCH_ROWS, due.len())));
            let batch = Batch::new(
                conform(&self.typed.values, columns.collect(), due.len())?,
                identity::origin(identities),
            );
            self.results.push_back((batch, Failed::default()));
        }
        failures
            .into_iter()
            .for_each(|(row, error)| self.results[row / BATCH_ROWS].1.add_row(row % BATCH_ROWS, || error));
        Ok(())
    }

    /// Emits a batch of results, and returns whether there was one.
    pub(super) fn emit(&mut self, out: &mut Emitter) -> Result<bool> {
        let Some((batch, mut failed)) = self.results.pop_front() else { return Ok(false) };
        let made = Vec::from_iter(self.typed.results.iter().map(|result| {
            let evaluated = result.evaluate(batch.rows());
            failed.add(evaluated.failures);
            evaluated.values
        }));
        out.produced(batch.num_rows() as u64);
        let rows = self.layout.assemble(batch.rows(), &made)?;
        let (good, _) = failed.part(batch.with_rows(rows), Vec::new(), out)?;
        out.emit(good);
        Ok(true)
    }
}

fn carried(key: &[u8]) -> ValueKey<'_> {
    ValueKey { kind: CARRIED, slot: i64::MAX, key, suffix: &[] }
}
