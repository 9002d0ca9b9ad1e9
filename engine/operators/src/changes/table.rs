//! `table`: keeps the newest row of each key, and emits what each change adds and retracts.

use arrow::array::{Array as _, AsArray as _, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use conveyor_model::changes::{CHANGE, Effect, LACKS_VALUES, MISSING, Op, TABLE};
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::{Extension, Step};
use conveyor_model::{Batch, Error, Result};

use super::rejected;
use super::store::{OUTPUT, Sign, Store};
use super::tombstones::Tombstones;
use super::{Follow, operator, settings};
use crate::failed::Failed;
use crate::layout::{Layout, kernel};
use crate::operator::{BuildContext, Emitter, Operator};
use crate::partition::hash_key;
use crate::row_codec::RowCodec;
use crate::state::HashRange;
use crate::{codes, plan_error};

/// Facts of the state: a hash of the one split, and of the one table, that all changes came from.
const SPLIT_HASH: &str = "split";
const TABLE_HASH: &str = "table";
const SEVERAL: i64 = i64::MAX;

struct Table {
    layout: Layout,
    key: RowCodec,
    rows: RowCodec,
    has_one_log: bool,
    key_names: Vec<String>,
}

/// What a change leaves of its row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Written,
    Deleted,
    /// The source has the row, but could not convert it.
    Rejected,
}

pub(crate) fn build(step: &Step, _: &Extension, context: &BuildContext<'_>) -> Result<Box<dyn Operator>> {
    let grouping = step.grouping().ok_or_else(|| plan_error(step, "the step has no key"))?;
    let table = Table {
        layout: Layout::new(step, &[])?,
        key: RowCodec::of_key(&step.output, &grouping.key)?,
        rows: RowCodec::of_rows(&step.output)?,
        has_one_log: settings(step)?.has_one_log,
        key_names: grouping.key.clone(),
    };
    operator(step, table, Store::new(step, &[], &[], grouping.retention.max_bytes, context)?, context)
}

fn texts(rows: &RecordBatch, column: &str) -> Result<Option<StringViewArray>> {
    rows.column_by_name(column)
        .map(|column| Ok(cast(column, &DataType::Utf8View).map_err(kernel)?.as_string_view().clone()))
        .transpose()
}

fn text(texts: &StringViewArray, row: usize) -> Option<&str> {
    texts.is_valid(row).then(|| texts.value(row))
}

/// Records that a change has this split or table.
fn record(store: &mut Store, fact: &str, name: &str) {
    let (hash, known) = ((hash_key(name.as_bytes()) >> 2) as i64, store.state.fact(fact));
    if known != Some(hash) {
        store.state.set_fact(fact, known.map_or(hash, |_| SEVERAL));
    }
}

fn unclear(why: &str, help: &str) -> Error {
    Error::bad_input(codes::CHANGE_UNCLEAR, why).help(help)
}

impl Table {
    /// Takes changes in their order: the key, the row, and what becomes of it.
    fn write(
        &self,
        rows: &RecordBatch,
        mut changes: Vec<(&[u8], (usize, Outcome))>,
        store: &mut Store,
        out: &mut Emitter,
    ) -> Result<()> {
        // The last change of a key wins.
        changes.sort_unstable_by(|a, b| b.cmp(a));
        changes.dedup_by_key(|(key, _)| *key);
        changes.reverse();
        let (old, owners) = store.state.get_rows(OUTPUT, i64::MAX, changes.iter().map(|(key, _)| *key))?;
        let (before, after, key) =
            (self.rows.encode_rows(&old)?, self.rows.encode_rows(rows)?, self.key.columns(rows));
        let (mut retracted, mut added, mut writes) =
            (vec![0; old.num_rows()], vec![0; rows.num_rows()], Vec::new());
        let (tables, mut has_rejected) = (texts(rows, TABLE)?, rejected::has_any(store));
        for ((bytes, (row, outcome)), number) in changes.into_iter().zip(0..) {
            let (held, stays) = (owners.binary_search(&number).ok(), outcome == Outcome::Written);
            if has_rejected {
                rejected::remove(bytes, store, out)?;
            }
            if outcome == Outcome::Rejected {
                rejected::add(bytes, tables.as_ref().and_then(|tables| text(tables, row)), store, out)?;
                has_rejected = true;
            }
            if !stays && key.iter().any(|column| column.is_null(row)) {
                let help = "use the key of the source's table, which its deletes carry, and start again with `--reset`";
                return Err(unclear("a delete has no value for a column of the step's `key`", help));
            }
            if held.map(|held| before.get(held)) != stays.then(|| after.get(row)) {
                held.into_iter().for_each(|held| retracted[held] = -1);
                added[row] = stays.into();
                store.values = store.values + u64::from(stays) - u64::from(held.is_some());
                writes.push((bytes, row..row + usize::from(stays)));
            }
        }
        store.state.put_rows(OUTPUT, i64::MAX, rows, writes.into_iter())?;
        store.emit_weighted(&old, &retracted)?;
        store.emit_weighted(rows, &added)
    }

    /// Emits the rows of one table, or all rows. Retracted ones are removed.
    fn emit_all(sign: Sign, table: Option<&str>, store: &mut Store, out: &mut Emitter) -> Result<()> {
        store.drain(|store, taken| {
            let (held, keys): (Vec<_>, Vec<_>) = taken.iter().partition(|one| one.kind == OUTPUT);
            keys.into_iter().try_for_each(|key| rejected::put_back(key, sign, table, store, out))?;
            let rows = store
                .state
                .decode_rows(OUTPUT, &Vec::from_iter(held.iter().flat_map(|row| &row.value).copied()))?;
            let tables = texts(&rows, TABLE)?.zip(table);
            let is_chosen = |row| tables.as_ref().is_none_or(|(of, table)| of.value(row) == *table);
            let weights =
                Vec::from_iter((0..held.len()).map(|row| if is_chosen(row) { sign as i64 } else { 0 }));
            let kept = (0..held.len()).filter(|row| weights[*row] >= 0);
            store.values += kept.clone().count() as u64;
            store.state.put_rows(
                OUTPUT,
                i64::MAX,
                &rows,
                kept.map(|row| (held[row].key.as_slice(), row..row + 1)),
            )?;
            store.emit_weighted(&rows, &weights)
        })
    }
}

impl Follow for Table {
    fn admit(&mut self, _: usize, batch: Batch, store: &mut Store, out: &mut Emitter) -> Result<()> {
        let (kinds, tables) = (texts(batch.rows(), CHANGE)?, texts(batch.rows(), TABLE)?);
        batch
            .origin()
            .segments()
            .iter()
            .for_each(|of| record(store, SPLIT_HASH, &format!("{}/{}", of.source, of.split)));
        let mut last = None;
        tables
            .iter()
            .filter(|_| !self.key_names.iter().any(|column| column == TABLE))
            .flatten()
            .flatten()
            .filter(|table| last.replace(*table) != Some(*table))
            .for_each(|table| record(store, TABLE_HASH, table));
        if store.state.fact(TABLE_HASH) == Some(SEVERAL) {
            let help = "filter by `_table` before the step, or add `_table` to its `key`; then, as after renaming a table, start again with `--reset`";
            return Err(unclear("the step gets changes of more than one table", help));
        }
        let mut rows = self.layout.assemble(batch.rows(), &[])?;
        let tombstones = Tombstones::of(batch.rows());
        if let Some(tombstones) = &tombstones {
            rows = tombstones.with_keys(rows, &self.key_names, store)?;
        }
        let (keys, missing) = (self.key.encode_rows(&rows)?, texts(batch.rows(), MISSING)?);
        let key = self.key.columns(&rows);
        let (mut changes, mut failed) = (Vec::new(), Failed::default());
        for row in 0..rows.num_rows() {
            if tombstones.as_ref().is_some_and(|tombstones| tombstones.has(row)) {
                if key.iter().all(|column| column.is_valid(row)) {
                    changes.push((keys.get(row), (row, Outcome::Deleted)));
                }
                continue;
            }
            let kind = kinds.as_ref().map_or(Some("insert"), |kinds| text(kinds, row));
            let op = Op::of(kind);
            match Effect::of(op, missing.as_ref().and_then(|missing| text(missing, row)), &self.key_names) {
                Effect::Skip => {}
                Effect::WriteExcept(_) => {
                    failed.add_row(row, || RowError::new(codes::CHANGE_UNCLEAR, LACKS_VALUES))
                }
                _ if matches!(op, Op::Insert | Op::Update | Op::Rejected)
                    && kinds.is_some()
                    && key.iter().any(|column| column.is_null(row)) =>
                {
                    let why = "a column of the step's `key` is null or cannot be read, so the change identifies no row";
                    failed.add_row(row, || RowError::new(codes::CHANGE_UNCLEAR, why));
                }
                Effect::Write => changes.push((keys.get(row), (row, Outcome::Written))),
                _ if op == Op::Delete => changes.push((keys.get(row), (row, Outcome::Deleted))),
                _ if op == Op::Rejected => changes.push((keys.get(row), (row, Outcome::Rejected))),
                Effect::Truncate if !self.has_one_log && store.state.fact(SPLIT_HASH) == Some(SEVERAL) => {
                    let help = "delete rows instead of truncating the table, or send its changes through one partition; then start again with `--reset`";
                    return Err(unclear(
                        "a truncate has no order with the changes of other partitions",
                        help,
                    ));
                }
                Effect::Truncate => {
                    self.write(&rows, std::mem::take(&mut changes), store, out)?;
                    Self::emit_all(Sign::Minus, tables.as_ref().map(|tables| tables.value(row)), store, out)?;
                }
                _ => failed.add_row(row, || {
                    RowError::new(
                        codes::CHANGE_UNCLEAR,
                        format!("`{}` is not insert, update, delete or truncate", kind.unwrap_or("null")),
                    )
                    .column(CHANGE)
                }),
            }
        }
        out.folded((rows.num_rows() - failed.len()) as u64);
        failed.report(&batch, out)?;
        self.write(&rows, changes, store, out)
    }

    fn apply(&mut self, _: HashRange, _: &mut Store, _: &mut Emitter) -> Result<()> {
        Ok(())
    }

    fn recompute(&mut self, store: &mut Store, out: &mut Emitter) -> Result<()> {
        Self::emit_all(Sign::Plus, None, store, out)
    }
}
