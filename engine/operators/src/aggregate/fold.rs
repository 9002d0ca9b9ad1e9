//! `aggregate` without windows or with fixed ones: what the pane operator does with its tables.
//!
//! The pane operator bounds memory by ranges of keys, which does not help if one key has very many distinct values.
//! Those go to temporary chunks that are divided by value, and are counted a range at a time. With `emit: updates`
//! each counted value is a record of its own, so that an epoch writes only the new ones.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Int64Array, RecordBatch, UInt32Array};
use arrow::compute::take_arrays;
use arrow::datatypes::{DataType, Field, Schema, UInt32Type, UInt64Type};
use conveyor_expr::PARTIAL_ROWS;
use conveyor_model::{Batch, Result};

use super::distinct::Distinct;
use super::functions::has_bag;
use super::results::Part;
use super::{Compiled, EncodedKeys, Table, arguments};
use crate::layout::{conform, kernel};
use crate::operator::Emitter;
use crate::row_codec::RowCodec;
use crate::state::{HashRange, StateKind, StepState, ValueKey};
use crate::window::assign::Bounds;
use crate::window::panes::Fold;
use crate::window::upserts::Upserts;

/// Kinds of state: chunks of keys with their states, and the states by key that updates add to.
const GROUPS: usize = 0;
const TOTALS: usize = 1;
/// Most groups whose totals are read at once. A total can be far larger than what an epoch adds to it.
const UPDATED_GROUPS: usize = 1024;

pub(super) struct Folding {
    compiled: Compiled,
    empty: Table,
    kinds: Vec<StateKind>,
    /// One for each `count(DISTINCT)`.
    sets: Vec<SetKinds>,
    upserts: Upserts,
}

struct SetKinds {
    call: usize,
    /// Chunks of (group, value), which exist only while a table is being finished.
    pairs: usize,
    /// The values that updates have counted.
    counted: usize,
}

/// A table, and how many of its groups have been emitted.
pub(super) struct Pane {
    table: Table,
    emitted: usize,
}

impl Folding {
    pub(super) fn new(compiled: Compiled) -> Result<Self> {
        let (empty, calls) = (compiled.table(&[])?, compiled.aggregates.calls());
        let kind = |name: &str, fields: Vec<Field>, key: &[String]| StateKind {
            name: name.to_owned(),
            schema: Arc::new(Schema::new(fields)),
            key: key.to_vec(),
        };
        let mut states = vec![Field::new(PARTIAL_ROWS, DataType::UInt64, true)];
        states.extend(calls.iter().map(|call| Field::new(call.state_name(), DataType::Binary, true)));
        let groups = compiled.stored_key().chain(states.clone()).collect();
        let mut kinds = vec![kind("groups", groups, &compiled.grouping.key), kind("totals", states, &[])];
        let mut sets = Vec::new();
        for (call, column) in empty.columns.iter().enumerate() {
            let Some(set) = &column.distinct else { continue };
            sets.push(SetKinds { call, pairs: kinds.len(), counted: kinds.len() + 1 });
            let (name, pair) = (calls[call].state_name(), ["#group", "#value"].map(str::to_owned));
            let types = [DataType::UInt32, set.encoding.types[0].clone()];
            let fields = pair.iter().zip(types).map(|(name, of)| Field::new(name, of, true)).collect();
            kinds.push(kind(&format!("pairs of {name}"), fields, &pair));
            kinds.push(kind(&format!("counted by {name}"), Vec::new(), &[]));
        }
        Ok(Self { compiled, empty, kinds, sets, upserts: Upserts::default() })
    }

    fn batch(&self, kind: usize, columns: Vec<ArrayRef>) -> Result<RecordBatch> {
        let rows = columns[0].len();
        conform(&self.kinds[kind].schema, columns, rows)
    }

    /// Merges rows that begin with the key and have their states from column `states` on.
    fn merge_rows(&self, table: &mut Table, rows: &RecordBatch, states: usize) -> Result<()> {
        let groups = table.assign(&rows.columns()[..self.compiled.key_fields.len()], rows.num_rows())?;
        table.merge(&groups, &rows.columns()[states..])
    }

    fn store_pairs(&self, set: &SetKinds, table: &mut Table, state: &mut StepState) -> Result<()> {
        state.extend(set.pairs, 0, HashRange::ALL, &self.batch(set.pairs, set.of(table).take_pairs()?)?)
    }

    /// Counts the distinct values; with a `slot`, only those that no earlier update of its window has counted.
    fn count_sets(&self, table: &mut Table, state: &mut StepState, slot: Option<i64>) -> Result<()> {
        let earlier = match slot.filter(|_| !self.sets.is_empty()) {
            Some(slot) => Some((slot, self.compiled.encode(&table.groups.keys(0..table.len())?)?)),
            None => None,
        };
        for set in &self.sets {
            if state.rows(set.pairs) == 0 {
                set.count(table, state, earlier.as_ref())?;
                continue;
            }
            self.store_pairs(set, table, state)?;
            for range in state.ranges(&[set.pairs], 0..=0)? {
                for chunk in state.chunks(set.pairs, 0..=0, range) {
                    set.of(table).add_pairs(state.read(chunk, range)?.columns())?;
                }
                set.count(table, state, earlier.as_ref())?;
            }
            state.remove_slots(set.pairs, 0..=0);
        }
        Ok(())
    }

    /// The next groups to emit. `slot` is that of the window's totals, if there are any.
    fn next_part(&self, pane: &mut Pane, state: &mut StepState, slot: Option<i64>) -> Result<Part> {
        let Pane { table, emitted } = pane;
        if *emitted == 0 {
            self.count_sets(table, state, slot)?;
        }
        let grouping = &self.compiled.grouping;
        if grouping.key.is_empty() && grouping.window.is_none() {
            // SQL gives one row for an empty input.
            table.assign(&[], 1)?;
        }
        let mut groups = table.part(*emitted);
        if slot.is_some() {
            groups.end = groups.end.min(groups.start + UPDATED_GROUPS);
        }
        *emitted = groups.end;
        self.compiled.part(table, groups)
    }

    fn emit(&self, table: &Table, part: &Part, window: Option<Bounds>, out: &mut Emitter) -> Result<()> {
        let column = |at| Int64Array::from_value(at, part.groups.len());
        self.compiled.emit(
            table,
            part,
            window.map(|window| [window.start, window.end].map(column)),
            None,
            out,
        )
    }
}

impl SetKinds {
    fn of<'a>(&self, table: &'a mut Table) -> &'a mut Distinct {
        table.columns[self.call].distinct.as_mut().expect("all tables of a step have the same calls")
    }

    /// Empties the set into the counts. `earlier` has the slot and the keys under which values were counted before.
    fn count(
        &self,
        table: &mut Table,
        state: &mut StepState,
        earlier: Option<&(i64, EncodedKeys)>,
    ) -> Result<()> {
        let pairs = self.of(table).take_pairs()?;
        let groups = pairs[0].as_primitive::<UInt32Type>().values();
        let Some((slot, keys)) = earlier else {
            return table.columns[self.call].accumulator.add(groups, &[]);
        };
        let mut new = Vec::new();
        for (group, value) in groups.iter().zip(&self.of(table).encoding.encode(&pairs[1..])?) {
            let record = ValueKey {
                kind: self.counted,
                slot: *slot,
                key: keys.get(*group as usize),
                suffix: value.data(),
            };
            if state.get(record)?.is_none() {
                state.put(record, &[])?;
                new.push(*group);
            }
        }
        table.columns[self.call].accumulator.add(&new, &[])
    }
}

impl Fold for Folding {
    type Table = Pane;

    fn kinds(&self) -> Vec<StateKind> {
        self.kinds.clone()
    }

    fn table(&self) -> Result<Pane> {
        Ok(Pane { table: self.empty.empty()?, emitted: 0 })
    }

    fn size(&self, pane: &Pane) -> usize {
        pane.table.bytes()
    }

    fn add(&mut self, pane: &mut Pane, batch: Batch, out: &mut Emitter) -> Result<usize> {
        arguments::feed(self.compiled.aggregates.calls(), batch, out, |rows, operands| {
            pane.table.add(&self.compiled.keys(rows), rows.num_rows(), operands).map(drop)
        })
    }

    fn add_partial(&mut self, pane: &mut Pane, rows: &RecordBatch) -> Result<u64> {
        let counts = self.compiled.key_fields.len() + 1;
        self.merge_rows(&mut pane.table, rows, counts)?;
        Ok(rows.column(counts).as_primitive::<UInt64Type>().values().iter().sum())
    }

    fn partial_pane(&self) -> Option<usize> {
        Some(self.compiled.key_fields.len())
    }

    fn drain(&mut self, pane: Pane) -> Result<Vec<(usize, RecordBatch)>> {
        pane.table
            .into_parts()?
            .into_iter()
            .map(|columns| Ok((GROUPS, self.batch(GROUPS, columns)?)))
            .collect()
    }

    fn merge(&mut self, pane: &mut Pane, _: usize, rows: &RecordBatch) -> Result<()> {
        self.merge_rows(&mut pane.table, rows, self.compiled.key_fields.len())
    }

    fn relieve(&mut self, pane: &mut Pane, state: &mut StepState) -> Result<()> {
        if self.compiled.aggregates.extended().iter().any(|extended| has_bag(extended.as_ref())) {
            state.check_one_key(pane.table.bytes())?;
        }
        // A set takes about four times the bytes of its chunks, so only a single large key gets here.
        if pane.table.sets().map(Distinct::bytes).sum::<usize>() <= 4 * state.work_bytes() {
            return Ok(());
        }
        self.sets.iter().try_for_each(|set| self.store_pairs(set, &mut pane.table, state))
    }

    fn finish(
        &mut self,
        pane: &mut Pane,
        window: Option<Bounds>,
        state: &mut StepState,
        out: &mut Emitter,
    ) -> Result<bool> {
        let part = self.next_part(pane, state, None)?;
        self.emit(&pane.table, &part, window, out)?;
        Ok(pane.emitted < pane.table.len())
    }

    fn empty_groups(&mut self, values: &[ValueKey<'_>]) -> Result<Vec<(usize, RecordBatch)>> {
        let (totals, mut pane) = (
            Vec::from_iter(values.iter().filter(|value| value.kind == TOTALS).map(|value| value.key)),
            self.table()?,
        );
        let codec = RowCodec::of_types(self.compiled.key_fields.iter().map(|field| field.data_type()))?;
        pane.table.assign(&codec.decode(totals.iter().copied())?, totals.len())?;
        self.drain(pane)
    }

    fn set_upserts(&mut self, upserts: Upserts) {
        self.upserts = upserts;
    }

    fn update(
        &mut self,
        pane: &mut Pane,
        window: Option<Bounds>,
        state: &mut StepState,
        slot: i64,
        out: &mut Emitter,
    ) -> Result<bool> {
        let is_empty = pane.table.len() == 0;
        let part = self.next_part(pane, state, Some(slot))?;
        let (rows, encoded) = (part.groups.len(), self.compiled.encode(&part.keys)?);
        let (earlier, owners) = state.get_rows(TOTALS, slot, (0..rows).map(|row| encoded.get(row)))?;
        if is_empty && !owners.is_empty() {
            return Ok(false);
        }
        let groups: Vec<u32> = owners.iter().map(|row| row + part.groups.start as u32).collect();
        pane.table.merge(&groups, earlier.columns())?;
        let totals = self.batch(TOTALS, pane.table.states(part.groups.clone())?)?;
        state.put_rows(TOTALS, slot, &totals, (0..rows).map(|row| (encoded.get(row), row..row + 1)))?;
        self.emit(&pane.table, &part, window, out)?;
        if !self.upserts.is_empty() && !owners.is_empty() {
            let (mut before, mut old, mut new) =
                (self.empty.empty()?, Emitter::default(), Emitter::default());
            let keys = take_arrays(&part.keys, &UInt32Array::from(owners), None).map_err(kernel)?;
            let groups = before.assign(&keys, earlier.num_rows())?;
            before.merge(&groups, earlier.columns())?;
            self.emit(&before, &self.compiled.part(&before, 0..before.len())?, window, &mut old)?;
            self.emit(&pane.table, &part, window, &mut new)?;
            self.upserts.check(&mut old, &mut new)?;
        }
        pane.table.reset(part.groups);
        Ok(pane.emitted < pane.table.len())
    }
}
