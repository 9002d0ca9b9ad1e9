//! `top` over changes: keeps all rows of a group in order, and emits the difference of its first ones. Equal rows are ordered by
//! their other columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::Int64Array;
use arrow::compute::SortOptions;
use arrow::datatypes::SchemaRef;
use arrow_row::{RowConverter, SortField};
use conveyor_expr::Expr;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::floats::canonical;
use conveyor_model::step::{Extension, Step};
use conveyor_model::{Batch, Result, windows};

use super::pages::{Bag, Entry, by_owner};
use super::store::Store;
use super::{Follow, operator, settings};
use crate::compile_error;
use crate::failed::Failed;
use crate::layout::{conform, kernel};
use crate::operator::{BuildContext, Emitter, Operator};
use crate::row_codec::RowCodec;
use crate::state::HashRange;

/// Encoded rows with their rank, or 0 if that is no column, and their weights.
type Ranked = BTreeMap<(Vec<u8>, i64), i64>;

struct Top {
    settings: windows::Top,
    has_retractions: bool,
    terms: Vec<Expr>,
    order: RowConverter,
    key: RowCodec,
    rows: RowCodec,
    output: SchemaRef,
}

pub(crate) fn build(
    step: &Step,
    extension: &Extension,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    let (has_retractions, settings) =
        (settings(step)?.has_retractions, extension.settings::<windows::Top>()?);
    let terms = settings
        .order_by
        .iter()
        .map(|term| Expr::compile(&term.expr, &step.input).map_err(|e| compile_error(step, e)));
    let (terms, grouping) = (terms.collect::<Result<Vec<_>>>()?, &settings.grouping);
    let fields = terms.iter().zip(&settings.order_by).map(|(term, by)| {
        SortField::new_with_options(term.data_type().clone(), SortOptions::new(by.descending, false))
    });
    let order = RowConverter::new(fields.collect()).map_err(kernel)?;
    let store = Store::new(
        step,
        std::slice::from_ref(&step.input),
        &grouping.key,
        grouping.retention.max_bytes,
        context,
    )?;
    let (key, rows) = (RowCodec::of_key(&step.input, &grouping.key)?, RowCodec::of_rows(&step.input)?);
    operator(
        step,
        Top { settings, has_retractions, terms, order, key, rows, output: step.output.clone() },
        store,
        context,
    )
}

/// An entry has the terms of the order, the row, and the length of the terms.
fn split(entry: &[u8]) -> (&[u8], &[u8]) {
    let (both, length) = entry.split_last_chunk().expect("an entry ends with a length");
    both.split_at(u32::from_le_bytes(*length) as usize)
}

impl Top {
    /// Adds the first rows of a group with this weight. Without retractions, it removes the others.
    fn add_first(&self, bag: Bag<'_>, weight: i64, ranked: &mut Ranked, store: &mut Store) -> Result<()> {
        let windows::Top { limit, ties, rank: column, .. } = &self.settings;
        let (mut seen, mut rank, mut previous, mut others) = (0, 0, Vec::new(), Vec::new());
        bag.each(store, |entry| {
            let (terms, row) = split(&entry.bytes);
            for copy in 0..entry.count {
                seen += 1;
                if !ties || terms != previous {
                    (rank, previous) = (seen, terms.to_vec());
                }
                if rank > *limit as i64 {
                    others.push(Entry::new(&entry.bytes, copy - entry.count));
                    return !self.has_retractions;
                }
                *ranked.entry((row.to_vec(), column.as_ref().map_or(0, |_| rank))).or_default() += weight;
            }
            true
        })?;
        if self.has_retractions || others.is_empty() { Ok(()) } else { bag.update(store, &others).map(drop) }
    }

    fn emit(&self, mut ranked: Ranked, store: &mut Store) -> Result<()> {
        ranked.retain(|_, weight| *weight != 0);
        let mut columns = self.rows.decode(ranked.keys().map(|(row, _)| row.as_slice()))?;
        if self.settings.rank.is_some() {
            columns.push(Arc::new(Int64Array::from_iter_values(ranked.keys().map(|(_, rank)| *rank))));
        }
        store.emit_weighted(
            &conform(&self.output, columns, ranked.len())?,
            &Vec::from_iter(ranked.into_values()),
        )
    }
}

impl Follow for Top {
    fn admit(&mut self, input: usize, batch: Batch, store: &mut Store, out: &mut Emitter) -> Result<()> {
        let mut failed = Failed::default();
        self.terms.iter().for_each(|term| failed.add(term.evaluate(batch.rows()).failures));
        store.hold(input, &failed.part(batch, Vec::new(), out)?.0, out)
    }

    fn apply(&mut self, range: HashRange, store: &mut Store, _: &mut Emitter) -> Result<()> {
        let (mut held, mut ranked) = (store.held(0, range).into_iter().peekable(), Ranked::new());
        // Only a single key can need several rounds.
        while held.peek().is_some() {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            while let Some(id) = held.next_if(|_| bytes <= store.state.work_bytes()) {
                bytes += store.state.row_bytes([&id]);
                let rows = store.take(id)?;
                let terms =
                    Vec::from_iter(self.terms.iter().map(|term| canonical(&term.evaluate(&rows).values)));
                let (keys, whole) = (self.key.encode_rows(&rows)?, self.rows.encode_rows(&rows)?);
                for (row, terms) in self.order.convert_columns(&terms).map_err(kernel)?.iter().enumerate() {
                    changes.push((
                        keys.get(row).to_vec(),
                        [terms.data(), whole.get(row), &(terms.data().len() as u32).to_le_bytes()].concat(),
                        id.slot,
                    ));
                }
            }
            for (number, (key, entries)) in by_owner(
                changes.iter().map(|(key, entry, weight)| (key, entry.as_slice(), *weight)).collect(),
            )
            .into_iter()
            .enumerate()
            {
                if number > 0 && ranked.len() > BATCH_ROWS {
                    self.emit(std::mem::take(&mut ranked), store)?;
                }
                let bag = Bag { key, number: 0 };
                self.add_first(bag, -1, &mut ranked, store)?;
                bag.update(store, &entries)?;
                self.add_first(bag, 1, &mut ranked, store)?;
            }
            ranked.retain(|_, weight| *weight != 0);
        }
        self.emit(ranked, store)
    }
}
