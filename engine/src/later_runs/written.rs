//! Compares a full result with what a sink has upserted: passes the rows that have changed, and stops if a key is gone.

use std::sync::Arc;

use arrow::array::BooleanArray;
use arrow::compute::filter_record_batch;
use arrow::datatypes::Schema;
use bytes::Bytes;
use conveyor_expr::Select;
use conveyor_model::connector::Registry;
use conveyor_model::facts::StateKey;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::runs::LaterRuns;
use conveyor_model::step::{Op, Step};
use conveyor_model::types::type_name;
use conveyor_model::windows::{Aggregate, WINDOW_END, WINDOW_START};
use conveyor_model::{Batch, Error, Result, Watermark};

use crate::member::Portion;
use crate::operator::{BuildContext, Emitter, Operator, StepInfo};
use crate::operators::kernel;
use crate::partition::{KeyEncoder, hash_key};
use crate::state::{Changes, StateKind, StepState, ValueKey};
use crate::{codes, publish};

const FORM: &str = "written/1";
/// Chunks with each key once, so that their number is known after a change of parallelism.
const KEYS: usize = 0;
/// By key: the hash of the row, and the last incarnation whose result had it.
const ROWS: usize = 1;

struct Written {
    state_key: StateKey,
    key_columns: Vec<usize>,
    keys: KeyEncoder,
    /// `None` if rows cannot be compared.
    rows: Option<KeyEncoder>,
    /// Makes equal values under other column names differ.
    names_hash: u64,
    incarnation: u64,
    /// The keys of this incarnation's result so far.
    seen: u64,
    is_lenient: bool,
    state: StepState,
}

/// The operator in front of a sink; `None` if its rows have no key.
pub(super) fn build(
    node: &Node,
    sink: &SinkPlan,
    part: &Portion,
    registry: &Registry,
    context: &BuildContext<'_>,
) -> Result<Option<(StepInfo, Box<dyn Operator>)>> {
    let connector = publish::connector(registry, sink)?;
    let all: Vec<String> = node.schema.fields().iter().map(|field| field.name().clone()).collect();
    let mut key = connector.target_info(&sink.config).key_columns;
    if key.is_empty() && node.parallelism == 1 {
        key = group_key(&part.plan, node, &all).unwrap_or_else(|| all.clone());
    }
    let Some(keys) = KeyEncoder::new(&node.schema, &key).ok().filter(|_| !key.is_empty()) else {
        return Ok(None);
    };
    let key_columns: Vec<usize> = key.iter().filter_map(|name| node.schema.index_of(name).ok()).collect();
    let schema = Arc::new(node.schema.project(&key_columns).map_err(kernel)?);
    let types: Vec<_> = schema.fields().iter().map(|field| type_name(field.data_type())).collect();
    let identity = serde_json::json!([sink.name, connector.target(&sink.config), key, types]);
    let state_key = StateKey::Written(fnv1a(identity.to_string()));
    let id = state_key.to_string();
    let kinds = [("keys", schema), ("rows", Arc::new(Schema::empty()))].map(|(name, schema)| StateKind {
        name: name.to_owned(),
        schema,
        key: key.clone(),
    });
    let written = Written {
        state_key,
        key_columns,
        keys,
        rows: KeyEncoder::new(&node.schema, &all).ok(),
        names_hash: fnv1a(all.join(",")),
        incarnation: part.incarnation.0,
        seen: 0,
        is_lenient: LaterRuns::of(&part.plan) == Some(LaterRuns::Lenient),
        state: StepState::new(FORM, kinds.into(), u64::MAX, context)?,
    };
    Ok(Some((StepInfo { id: id.into(), name: sink.name.as_str().into() }, Box::new(written))))
}

/// The key of the `aggregate` before a sink that leaves the key to its target, if the sink's `columns` have it.
fn group_key(plan: &Plan, sink: &Node, columns: &[String]) -> Option<Vec<String>> {
    let (step, later) = plan.node(plan.inputs(sink.id).next()?.from).steps.split_first()?;
    let groups = step.grouping().filter(|_| step.op.keyword() == Aggregate::KEYWORD)?;
    let at_sink =
        |name: &str| later.iter().try_fold(name.to_owned(), name_after).filter(|name| columns.contains(name));
    let mut key = groups.key.iter().map(|name| at_sink(name)).collect::<Option<Vec<_>>>()?;
    let bound = [WINDOW_START, WINDOW_END].into_iter().find_map(at_sink).filter(|name| !key.contains(name));
    key.extend(bound);
    Some(key)
}

/// What a column is called after a step.
fn name_after(name: String, step: &Step) -> Option<String> {
    match &step.op {
        Op::Project { columns } => columns.iter().find(|(_, old)| *old == name).map(|(new, _)| new.clone()),
        Op::Sql { query } => {
            let select = Select::compile(query, &step.input).ok()?;
            let mut outputs = step.output.fields().iter().zip(select.outputs());
            outputs
                .find(|(_, (expr, _))| expr.as_column() == Some(name.as_str()))
                .map(|(field, _)| field.name().clone())
        }
        _ => Some(name),
    }
}

impl Operator for Written {
    fn state_key(&self, _: &str) -> StateKey {
        self.state_key.clone()
    }

    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let rows = self.rows.as_ref().map(|encoder| encoder.encode(batch.rows())).transpose()?;
        let (mut is_new, mut has_changed) = (Vec::new(), Vec::new());
        for (row, key) in self.keys.encode(batch.rows())?.iter().enumerate() {
            let hash = rows.as_ref().map_or(0, |rows| hash_key(rows.row(row).data()) ^ self.names_hash);
            let now = [hash, self.incarnation].map(u64::to_le_bytes);
            let place = ValueKey { kind: ROWS, slot: i64::MAX, key: key.data(), suffix: &[] };
            let same = self.state.get(place)?.map(|was| (was.starts_with(&now[0]), was.ends_with(&now[1])));
            let (is_same_row, is_counted) = same.unwrap_or_default();
            is_new.push(same.is_none());
            has_changed.push(rows.is_none() || !is_same_row);
            self.seen += u64::from(!is_counted);
            self.state.put(place, now.as_flattened())?;
        }
        let keys = batch.rows().project(&self.key_columns).map_err(kernel)?;
        let new_keys = filter_record_batch(&keys, &BooleanArray::from(is_new)).map_err(kernel)?;
        if new_keys.num_rows() > 0 {
            self.state.append(KEYS, 0, new_keys)?;
        }
        let changed = batch.filter(&BooleanArray::from(has_changed)).map_err(kernel)?;
        out.filtered((batch.num_rows() - changed.num_rows()) as u64);
        out.emit(changed);
        Ok(())
    }

    fn on_watermark(&mut self, watermark: Watermark, _: &mut Emitter) -> Result<()> {
        let gone = self.state.rows(KEYS).saturating_sub(self.seen);
        if watermark < Watermark::MAX || gone == 0 || self.is_lenient {
            return Ok(());
        }
        let why = format!(
            "{gone} rows of earlier runs are no longer in the result, and an upsert cannot delete them"
        );
        Err(Error::bad_input(codes::RESULT_OUTDATED, why).help(
            "give the sink a `key` that every result keeps, such as the rank of `top`, or write to a file with \
             `existing: replace` and `--reset`; `laterRuns: lenient` continues and leaves those rows",
        ))
    }

    fn changes(&mut self) -> Option<Changes> {
        Some(self.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.state.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.state.restore_part(part)
    }

    fn mark_clean(&mut self) {
        self.state.mark_clean();
    }
}
