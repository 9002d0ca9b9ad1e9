//! `top`: the first rows of each group in an order.

mod ranking;

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, interleave_record_batch, take_record_batch};
use arrow::datatypes::{DataType, Schema, SchemaRef};
use arrow_row::{RowConverter, Rows, SortField};
use conveyor_expr::Expr;
use conveyor_model::floats::canonical;
use conveyor_model::step::{Extension, Step};
use conveyor_model::windows::{self, Emit, WINDOW_END, WINDOW_START, Window};
use conveyor_model::{Batch, Origin, Result};

use super::compile_error;
use super::failed::Failed;
use super::layout::{Layout, column_index, conform, kernel, no_such_column};
use super::window::assign::Bounds;
use super::window::identity;
use super::window::panes::{Fold, Panes};
use super::window::upserts::Upserts;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::partition::KeyEncoder;
use crate::state::{StateKind, StepState};
use ranking::{Limit, Ranking, identities};

const FORM: &str = "top/1";
/// The one kind of its state: input rows with their identity.
const ROWS: usize = 0;

struct Top {
    name: Arc<str>,
    settings: windows::Top,
    limit: Limit,
    /// The input's columns, then the identity.
    stored: SchemaRef,
    /// The indices of the input's columns in it.
    input: Vec<usize>,
    key: Vec<usize>,
    encoder: KeyEncoder,
    order: Vec<Expr>,
    converter: RowConverter,
    /// The type of the window's bounds, if the output has them.
    bound_type: Option<DataType>,
    layout: Layout,
    upserts: Upserts,
}

pub(crate) fn build(
    step: &Step,
    extension: &Extension,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    let settings: windows::Top = extension.settings()?;
    let grouping = settings.grouping.clone();
    let (mut order, mut terms) = (Vec::new(), Vec::new());
    for term in &settings.order_by {
        let expr = Expr::compile(&term.expr, &step.input).map_err(|e| compile_error(step, e))?;
        let options = SortOptions { descending: term.descending, nulls_first: false };
        terms.push(SortField::new_with_options(expr.data_type().clone(), options));
        order.push(expr);
    }
    let (mut made, mut bound_type) = (Vec::new(), None);
    if let Some((Window::Fixed { .. }, _)) = grouping.window {
        let end = step.output.field_with_name(WINDOW_END).map_err(|_| no_such_column(step, WINDOW_END))?;
        made.extend([WINDOW_START, WINDOW_END].map(|name| (name.to_owned(), end.data_type().clone())));
        bound_type = Some(end.data_type().clone());
    }
    made.extend(settings.rank.clone().map(|name| (name, DataType::Int64)));
    let fields = step.input.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
    let top = Top {
        name: step.name.as_str().into(),
        limit: Limit { rank: settings.limit.clamp(1, u32::MAX.into()) as usize, ties: settings.ties },
        stored: Arc::new(Schema::new(fields.chain(identity::fields()).collect::<Vec<_>>())),
        input: (0..step.input.fields().len()).collect(),
        key: grouping.key.iter().map(|name| column_index(step, name)).collect::<Result<_>>()?,
        encoder: KeyEncoder::new(&step.input, &grouping.key)?,
        order,
        converter: RowConverter::new(terms).map_err(kernel)?,
        bound_type,
        layout: Layout::new(step, &made)?,
        settings,
        upserts: Upserts::default(),
    };
    Ok(Box::new(Panes::new(step, FORM, &grouping, top, context)?))
}

impl Top {
    fn key_columns(&self, rows: &RecordBatch) -> Vec<ArrayRef> {
        self.key.iter().map(|&index| rows.column(index).clone()).collect()
    }

    fn terms(&self, rows: &RecordBatch, failed: &mut Failed) -> Vec<ArrayRef> {
        let term = |expr: &Expr| {
            let evaluated = expr.evaluate(rows);
            failed.add(evaluated.failures);
            canonical(&evaluated.values)
        };
        self.order.iter().map(term).collect()
    }

    /// The sort keys of stored rows, whose terms did not fail when they arrived.
    fn sort_keys(&self, stored: &RecordBatch) -> Result<Rows> {
        if stored.num_rows() == 0 {
            return Ok(self.converter.empty_rows(0, 0));
        }
        let terms = self.terms(&stored.project(&self.input).map_err(kernel)?, &mut Failed::default());
        self.converter.convert_columns(&terms).map_err(kernel)
    }

    /// A row keeps its identity unless it can be written more than once: in several windows, or with several ranks.
    fn origin(&self, identities: &[ArrayRef], ranks: &[i64], window: Option<Bounds>) -> Origin {
        let grouping = &self.settings.grouping;
        let hops = matches!(grouping.window, Some((Window::Fixed { size_us, every_us, .. }, _)) if size_us != every_us);
        let updates = grouping.emit == Emit::Updates;
        if !hops && !updates {
            return identity::origin(identities);
        }
        let start = window.map_or(0, |window| window.start as u64);
        let positions = identity::hashes(identities).into_iter().map(|row| identity::combine(row, start));
        let sub = updates.then(|| ranks.iter().map(|&rank| rank as u32).collect());
        identity::results(&self.name, positions.collect(), sub)
    }

    fn emit(
        &self,
        stored: &RecordBatch,
        ranks: Vec<i64>,
        window: Option<Bounds>,
        out: &mut Emitter,
    ) -> Result<()> {
        let bounds = window.zip(self.bound_type.as_ref()).map(|(window, of)| window.columns(of, ranks.len()));
        let mut made: Vec<ArrayRef> = bounds.into_iter().flatten().collect();
        let origin = self.origin(&stored.columns()[self.input.len()..], &ranks, window);
        made.push(Arc::new(Int64Array::from(ranks)));
        out.produced(stored.num_rows() as u64);
        out.emit(Batch::new(self.layout.assemble(stored, &made)?, origin));
        Ok(())
    }

    /// Some of the stored `sides` as output rows, with their group and rank as their position.
    fn by_rank(&self, sides: &[&RecordBatch], ranked: &[Ranked], window: Option<Bounds>) -> Result<Emitter> {
        let mut out = Emitter::default();
        let rows = interleave_record_batch(sides, &Vec::from_iter(ranked.iter().map(|of| of.row)))
            .map_err(kernel)?;
        self.emit(&rows, ranked.iter().map(|of| of.rank as i64).collect(), window, &mut out)?;
        for batch in out.take_batches() {
            let positions = ranked.iter().map(|of| u64::from(of.group) << 32 | of.rank as u64).collect();
            out.emit(Batch::new(batch.rows().clone(), identity::results(&self.name, positions, None)));
        }
        Ok(out)
    }
}

/// A row of a group, by its side and its index there.
struct Ranked {
    row: (usize, usize),
    group: u32,
    rank: usize,
}

impl Fold for Top {
    type Table = Ranking;

    fn kinds(&self) -> Vec<StateKind> {
        let key = self.settings.grouping.key.clone();
        vec![StateKind { name: "rows".to_owned(), schema: self.stored.clone(), key }]
    }

    fn table(&self) -> Result<Ranking> {
        let types: Vec<_> =
            self.key.iter().map(|&index| self.stored.field(index).data_type().clone()).collect();
        Ranking::new(&types, self.limit)
    }

    fn size(&self, table: &Ranking) -> usize {
        table.bytes()
    }

    fn add(&mut self, table: &mut Ranking, batch: Batch, out: &mut Emitter) -> Result<usize> {
        let mut failed = Failed::default();
        let terms = self.terms(batch.rows(), &mut failed);
        let (batch, terms) = failed.part(batch, terms, out)?;
        let order = self.converter.convert_columns(&terms).map_err(kernel)?;
        table.offer(&self.key_columns(batch.rows()), &order, || {
            let columns = batch.rows().columns().iter().cloned().chain(identity::columns(batch.origin()));
            conform(&self.stored, columns.collect(), batch.num_rows())
        })?;
        Ok(batch.num_rows())
    }

    fn drain(&mut self, mut table: Ranking) -> Result<Vec<(usize, RecordBatch)>> {
        Ok(table.take_rows()?.into_iter().map(|rows| (ROWS, rows)).collect())
    }

    fn merge(&mut self, table: &mut Ranking, _: usize, rows: &RecordBatch) -> Result<()> {
        table.offer(&self.key_columns(rows), &self.sort_keys(rows)?, || Ok(rows.clone()))
    }

    fn finish(
        &mut self,
        table: &mut Ranking,
        window: Option<Bounds>,
        state: &mut StepState,
        out: &mut Emitter,
    ) -> Result<bool> {
        if let Some((rows, ranks)) = table.next_ranked(table.rows_in(state.work_bytes()))? {
            self.emit(&rows, ranks, window, out)?;
        }
        Ok(table.has_more())
    }

    fn set_upserts(&mut self, upserts: Upserts) {
        self.upserts = upserts;
    }

    fn update(
        &mut self,
        table: &mut Ranking,
        window: Option<Bounds>,
        state: &mut StepState,
        slot: i64,
        out: &mut Emitter,
    ) -> Result<bool> {
        let most = table.rows_in(state.work_bytes()).div_ceil(self.limit.rank);
        let Some((new, groups)) = table.next_groups(most)? else {
            return Ok(false);
        };
        let keys = (!self.key.is_empty()).then(|| self.encoder.encode(&new)).transpose()?;
        let key = |row: usize| keys.as_ref().map_or(&[][..], |keys| keys.row(row).data());
        let (old, owners) = state.get_rows(ROWS, slot, groups.iter().map(|rows| key(rows.start)))?;

        // A row is named by its side, old or new, and its index there.
        let sides = [(self.sort_keys(&old)?, identities(&old)), (self.sort_keys(&new)?, identities(&new))];
        let order = |&(side, row): &(usize, usize)| sides[side].0.row(row).data();
        let compare = |a: &(usize, usize), b: &(usize, usize)| -> Ordering {
            order(a).cmp(order(b)).then_with(|| sides[a.0].1.get(a.1).cmp(&sides[b.0].1.get(b.1)))
        };
        let (mut kept, mut written, mut changed, mut ranks) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut old_ranks, mut merged, mut after) = (Vec::new(), Vec::new(), Vec::new());
        for (rows, group) in groups.iter().zip(0..) {
            merged.clear();
            merged
                .extend((old_ranks.len()..owners.len()).take_while(|&r| owners[r] == group).map(|r| (0, r)));
            old_ranks.extend(self.limit.ranks(merged.iter().map(order)));
            merged.extend(rows.clone().map(|row| (1, row)));
            merged.sort_by(compare);
            let (first, changed_before) = (kept.len(), changed.len());
            let within =
                self.limit.ranks(merged.iter().map(order)).take_while(|&rank| rank <= self.limit.rank);
            for (rank, &(side, row)) in within.zip(&merged) {
                if side == 1 || old_ranks[row] != rank {
                    changed.push(kept.len() as u32);
                    ranks.push(rank as i64);
                }
                kept.push((side, row));
                after.extend((!self.upserts.is_empty()).then_some(Ranked { row: (side, row), group, rank }));
            }
            match changed.len() > changed_before {
                true => written.push((key(rows.start), first..kept.len())),
                false => kept.truncate(first),
            }
        }
        if !kept.is_empty() && !after.is_empty() {
            let ranked = |row: usize| Ranked { row: (0, row), group: owners[row], rank: old_ranks[row] };
            let before = Vec::from_iter((0..owners.len()).map(ranked));
            let [before, after] = [before, after].map(|rows| self.by_rank(&[&old, &new], &rows, window));
            self.upserts.check(&mut before?, &mut after?)?;
        }
        if !kept.is_empty() {
            let mut rows = interleave_record_batch(&[&old, &new], &kept).map_err(kernel)?;
            state.put_rows(ROWS, slot, &rows, written.into_iter())?;
            if changed.len() < kept.len() {
                rows = take_record_batch(&rows, &UInt32Array::from(changed)).map_err(kernel)?;
            }
            self.emit(&rows, ranks, window, out)?;
        }
        Ok(table.has_more())
    }
}
