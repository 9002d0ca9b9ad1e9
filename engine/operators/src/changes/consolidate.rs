//! Turns an epoch's additions and retractions into one update or delete for each key of a sink. Without a key, whole rows are
//! inserted and deleted.
//!
//! It keeps the keys that the target has, to delete those that a recomputed result lacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, StringViewArray, new_null_array};
use arrow::datatypes::SchemaRef;
use conveyor_model::step::{Extension, Step};
use conveyor_model::{Batch, Error, Result};

use super::store::{Store, Taken, unknown_retraction};
use super::{Follow, operator};
use crate::codec;
use crate::failed::describe;
use crate::layout::conform;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::row_codec::RowCodec;
use crate::state::HashRange;
use crate::{codes, plan_error};

/// The fact that counts how often the result was recomputed.
const GENERATION: &str = "generation";

struct Consolidate {
    input: SchemaRef,
    output: SchemaRef,
    is_keyed: bool,
    key_names: Vec<String>,
    key: RowCodec,
    rows: RowCodec,
    is_recomputing: bool,
}

pub(crate) fn build(step: &Step, _: &Extension, context: &BuildContext<'_>) -> Result<Box<dyn Operator>> {
    let grouping = step.grouping().ok_or_else(|| plan_error(step, "the step has no key"))?;
    let is_keyed = !grouping.key.is_empty();
    let key_names = if is_keyed {
        grouping.key
    } else {
        step.input.fields().iter().map(|field| field.name().clone()).collect()
    };
    let store = Store::new(
        step,
        std::slice::from_ref(&step.input),
        &key_names,
        grouping.retention.max_bytes,
        context,
    )?;
    let (key, rows) = (RowCodec::of_key(&step.input, &key_names)?, RowCodec::of_rows(&step.input)?);
    let (input, output) = (step.input.clone(), step.output.clone());
    operator(
        step,
        Consolidate { input, output, is_keyed, key_names, key, rows, is_recomputing: false },
        store,
        context,
    )
}

/// How many rows of a key the target has, and the generation that wrote them.
fn read(mut stored: &[u8]) -> Result<(i64, i64)> {
    codec::signed(&mut stored).zip(codec::signed(&mut stored)).ok_or_else(codec::unreadable)
}

impl Consolidate {
    fn emit(&self, mut columns: Vec<ArrayRef>, weights: &[i64], store: &mut Store) -> Result<()> {
        let written = if self.is_keyed { "update" } else { "insert" };
        columns.push(Arc::new(StringViewArray::from_iter_values(
            weights.iter().map(|weight| if *weight < 0 { "delete" } else { written }),
        )));
        store.emit_weighted(&conform(&self.output, columns, weights.len())?, weights)
    }

    fn not_unique(&self, row: &[u8]) -> Result<()> {
        let row = describe(&conform(&self.input, self.rows.decode([row].into_iter())?, 1)?, 0);
        let why =
            format!("several rows of the result have the same {}, such as {row}", self.key_names.join(", "));
        Err(Error::bad_input(codes::KEY_NOT_UNIQUE, why)
            .help("group the result by the sink's key, or give the sink a key that identifies a row"))
    }
}

impl Follow for Consolidate {
    fn admit(&mut self, input: usize, batch: Batch, store: &mut Store, out: &mut Emitter) -> Result<()> {
        store.hold(input, &batch, out)
    }

    fn apply(&mut self, range: HashRange, store: &mut Store, _: &mut Emitter) -> Result<()> {
        let mut changes = BTreeMap::<(Vec<u8>, Vec<u8>), i64>::new();
        for id in store.held(0, range) {
            let rows = store.take(id)?;
            let (keys, whole) = (self.key.encode_rows(&rows)?, self.rows.encode_rows(&rows)?);
            (0..rows.num_rows()).for_each(|row| {
                *changes.entry((keys.get(row).to_vec(), whole.get(row).to_vec())).or_default() += id.slot
            });
        }
        let changes = Vec::from_iter(
            changes
                .iter()
                .filter(|(_, weight)| **weight != 0)
                .map(|((key, row), weight)| (key, *weight, row)),
        );
        let (generation, mut rows, mut weights) =
            (store.state.fact(GENERATION).unwrap_or(0), Vec::new(), Vec::new());
        for of_key in changes.chunk_by(|a, b| a.0 == b.0) {
            let &(key, _, row) = of_key.iter().max().expect("a group has a row");
            let (written, by) = store.get(key, &[])?.map_or(Ok((0, generation)), |stored| read(&stored))?;
            let count = if by == generation { written } else { 0 }
                + of_key.iter().map(|change| change.1).sum::<i64>();
            let mut stored = Vec::new();
            match count {
                ..0 => return Err(unknown_retraction()),
                2.. if self.is_keyed => return self.not_unique(row),
                0 => {}
                1.. => {
                    [count, generation].into_iter().for_each(|number| codec::put_signed(number, &mut stored))
                }
            }
            store.set(key, &[], written > 0, &stored)?;
            rows.push(row.as_slice());
            weights.push(if self.is_keyed && count == 1 { 1 } else { count - written });
        }
        self.emit(self.rows.decode(rows.into_iter())?, &weights, store)
    }

    fn recompute(&mut self, store: &mut Store, _: &mut Emitter) -> Result<()> {
        self.is_recomputing = true;
        store.state.set_fact(GENERATION, store.state.fact(GENERATION).unwrap_or(0) + 1);
        Ok(())
    }

    fn end_epoch(&mut self, store: &mut Store) -> Result<()> {
        if !std::mem::take(&mut self.is_recomputing) {
            return Ok(());
        }
        store.drain(|store, held| {
            let (mut gone, mut weights) = (Vec::new(), Vec::new());
            for Taken { key, value: stored, .. } in held {
                let (written, by) = read(stored)?;
                if Some(by) == store.state.fact(GENERATION) {
                    store.set(key, &[], false, stored)?;
                } else {
                    gone.push(key.as_slice());
                    weights.push(-written);
                }
            }
            let key = self.key.decode(gone.into_iter())?;
            let columns = self.input.fields().iter().map(|field| {
                match self.key_names.iter().position(|name| name == field.name()) {
                    Some(at) => key[at].clone(),
                    None => new_null_array(field.data_type(), weights.len()),
                }
            });
            self.emit(columns.collect(), &weights, store)
        })
    }
}
