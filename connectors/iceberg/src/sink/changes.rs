//! The writer of `upsert` and `changes`. It stages the rows in their order, and the committer writes the files.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field as ArrowField, Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::staged::PART_BYTES;
use conveyor_connector_sdk::tables::{self, CREATE, DEFINITION, Phase};
use conveyor_model::changes::{self, CHANGE, Effect, MISSING, Op, TABLE};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Result, credit};

use super::config::WriteMode;
use super::ledger::Ledger;
use super::renames;
use super::staged::{Part, Step};
use super::target::{ABOUT_CHANGES, Target, convert, fields_for, retain, written_fields};
use crate::codes;
use crate::errors::{broken, unfit};
use crate::rest::TableName;

/// Takes the place of the `create` before a table's first snapshot.
const START: &str = "start";

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Write,
    Delete,
    Truncate,
    Start,
    Skip,
    Refuse(&'static str),
}

pub(super) struct Stager {
    target: Target,
    staging: Arc<dyn Staging>,
    /// The single table, and the part of its ordinary changes.
    single: Option<(TableName, Part)>,
    /// Of the columns of the rows, as the single table has them.
    names: SchemaRef,
    may_be_outdated: bool,
    open: BTreeMap<TableName, VecDeque<(Part, Vec<RecordBatch>)>>,
    held: u64,
    staged: Vec<StagedRef>,
    bytes: u64,
}

fn texts(rows: &RecordBatch, name: &str) -> Result<StringViewArray> {
    let Some(column) = rows.column_by_name(name) else {
        return Ok(StringViewArray::new_null(rows.num_rows()));
    };
    Ok(cast(column, &DataType::Utf8View).map_err(broken)?.as_string_view().clone())
}

impl Stager {
    pub(super) async fn open(
        target: Target,
        context: &SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        let (mut single, mut names) = (None, target.schema.clone());
        if !target.config.has_many() {
            let (table, key) =
                target.open().await.and_then(|table| target.key(&table).map(|key| (table, key)))?;
            let mut fields = written_fields(&table);
            names = renames::schema(&table, &target.schema);
            // Null is an ordinary key only in a query's result.
            let needs_values = |name: &String| key.contains(name) && !is_keyed_result(&target.schema);
            fields.iter_mut().for_each(|field| field.required |= needs_values(&field.name));
            let record = Ledger::new(&context.pipeline, &context.name).read(&table)?;
            let source = record.filter(|of| of.entry.epoch > context.forgotten).and_then(|of| of.source);
            let uuid = Some(table.metadata.table_uuid.clone());
            single = Some((
                table.name,
                Part { uuid, source, fields, key, has_duplicates: false, step: Step::Changes },
            ));
        }
        let may_be_outdated = context.pipeline.is_replay() && !target.config.replay_overwrites;
        Ok(Self {
            target,
            staging,
            single,
            names,
            may_be_outdated,
            open: BTreeMap::new(),
            held: 0,
            staged: Vec::new(),
            bytes: 0,
        })
    }

    fn actions(&self, rows: &RecordBatch, part: &Part) -> Result<Vec<Action>> {
        if self.target.config.mode == WriteMode::Upsert {
            return Ok(vec![Action::Write; rows.num_rows()]);
        }
        let (changes, missing) = (texts(rows, CHANGE)?, texts(rows, MISSING)?);
        let action = |(change, missing): (Option<&str>, Option<&str>)| {
            let op = Op::of(change);
            match Effect::of(op, missing, &part.key) {
                Effect::WriteExcept(_) => Action::Refuse(changes::LACKS_VALUES),
                Effect::Write if op == Op::Update && part.has_duplicates => {
                    Action::Refuse("an update needs a key, and the table has none")
                }
                Effect::Write => Action::Write,
                Effect::Delete => Action::Delete,
                Effect::Truncate => Action::Truncate,
                Effect::Skip => Action::Skip,
                _ if change == Some(START) && part.uuid.is_none() => Action::Start,
                _ => Action::Refuse(changes::UNKNOWN_CHANGE),
            }
        };
        Ok(changes.iter().zip(&missing).map(action).collect())
    }

    fn add_single(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let (name, part) = self.single.as_mut().expect("there is one table");
        let is_shared = part.key.iter().any(|column| column == TABLE);
        let sources = texts(rows, TABLE)?;
        for source in
            sources.iter().flatten().filter(|_| !is_shared && self.target.config.mode == WriteMode::Changes)
        {
            let known = part.source.get_or_insert_with(|| source.to_owned());
            if known != source {
                return Err(unfit(name, format!("its key does not keep the rows of `{known}` and `{source}` apart")).help(
                    "add `_table` to `key`, or write to `{_table}`. Then, or after a rename, drop the table and use `--reset`",
                ));
            }
        }
        let (name, part) = (name.clone(), part.clone());
        self.add(&name, &part, rows)
    }

    fn add_tables(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let (definitions, changes) = (texts(rows, DEFINITION)?, texts(rows, CHANGE)?);
        let mut known = BTreeMap::new();
        let phases = Vec::from_iter(
            definitions
                .iter()
                .map(|text| *known.entry(text).or_insert_with(|| Phase::of(text.unwrap_or_default()))),
        );
        let renamed = changes.iter().zip(&phases).map(|pair| match pair {
            (Some(CREATE), Phase::First | Phase::Unmarked) => Some(START),
            (change, _) => change,
        });
        let mut columns = rows.columns().to_vec();
        let at = rows.schema_ref().index_of(CHANGE).map_err(broken)?;
        columns[at] = cast(&StringViewArray::from_iter(renamed), columns[at].data_type()).map_err(broken)?;
        // A new definition takes effect with the truncate that follows its `create`.
        let is_needed = |row: usize| match phases[row] {
            Phase::Outdated => false,
            Phase::Again => changes.is_null(row) || changes.value(row) != CREATE,
            _ => true,
        };
        let needed = Vec::from_iter((0..rows.num_rows()).filter(|row| is_needed(*row)));
        let (parts, mut refused) = tables::split(&retain(
            &RecordBatch::try_new(rows.schema(), columns).map_err(broken)?,
            is_needed,
        )?)?;
        for tables::Part { definition, rows, indices } in parts {
            let name = self.target.config.copy_of(&definition.schema, &definition.name)?;
            let columns =
                rows.schema_ref().fields().iter().filter(|of| !ABOUT_CHANGES.contains(&of.name().as_str()));
            let (fields, has_duplicates) = (fields_for(columns, false)?, definition.key.is_empty());
            let all = || definition.columns.iter().map(|column| column.name.clone()).collect();
            let key = if has_duplicates { all() } else { definition.key.clone() };
            let part = Part {
                uuid: None,
                source: Some(definition.qualified()),
                fields,
                key,
                has_duplicates,
                step: Step::Changes,
            };
            refused.extend(self.add(&name, &part, &rows)?.into_iter().map(|(row, why)| (indices[row], why)));
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused.into_iter().map(|(row, why)| (needed[row], why)).collect())
    }

    fn add(&mut self, name: &TableName, part: &Part, rows: &RecordBatch) -> Result<Refused> {
        let actions = self.actions(rows, part)?;
        let rows = &if self.single.is_some() { renames::rows(rows, &self.names)? } else { rows.clone() };
        let (converted, mut refused) = convert(rows, &part.fields, name, |row, field| match actions[row] {
            Action::Delete => part.key.contains(&field.name),
            other => other == Action::Write,
        })?;
        let deletes = BooleanArray::from_iter(actions.iter().map(|action| Some(*action != Action::Write)));
        let mut fields = converted.schema_ref().fields().to_vec();
        fields.push(ArrowField::new("", DataType::Boolean, false).into());
        let columns = converted.columns().iter().cloned().chain([Arc::new(deletes) as ArrayRef]);
        let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns.collect()).map_err(broken)?;
        let is_change = |row: usize| {
            matches!(actions[row], Action::Write | Action::Delete) && !refused.contains_key(&row)
        };
        let ends = (0..actions.len()).filter(|row| matches!(actions[*row], Action::Truncate | Action::Start));
        let mut start = 0;
        for end in ends.chain([actions.len()]) {
            // Without rows, it still announces a table's columns.
            if start < end || actions.is_empty() {
                self.push(name, part, retain(&rows.slice(start, end - start), |row| is_change(start + row))?);
            }
            match actions.get(end) {
                Some(Action::Start) => {
                    self.push(name, &Part { step: Step::Start, ..part.clone() }, rows.slice(0, 0))
                }
                Some(_) => self.truncate(name, part, rows.slice(end, 1))?,
                None => {}
            }
            start = end + 1;
        }
        for (row, action) in actions.into_iter().enumerate() {
            if let Action::Refuse(why) = action {
                refused.insert(row, RowError::new(codes::ICEBERG_CHANGE, why));
            }
        }
        Ok(refused.into_iter().collect())
    }

    fn truncate(&mut self, name: &TableName, part: &Part, row: RecordBatch) -> Result<()> {
        if !self.target.config.ordered {
            return Err(unfit(name, changes::UNORDERED_TRUNCATE).help(changes::UNORDERED_TRUNCATE_HELP));
        }
        match part.key.iter().any(|column| column == TABLE) {
            true => self.push(name, &Part { key: vec![TABLE.to_owned()], ..part.clone() }, row),
            false => self.push(name, &Part { step: Step::Truncate, ..part.clone() }, row.slice(0, 0)),
        }
        Ok(())
    }

    fn push(&mut self, name: &TableName, part: &Part, rows: RecordBatch) {
        self.held += credit::cost(&rows) + 256 * rows.num_columns() as u64;
        let parts = self.open.entry(name.clone()).or_default();
        match parts.back_mut().filter(|(open, _)| open == part) {
            Some((_, batches)) => batches.push(rows),
            None => parts.push_back((part.clone(), vec![rows])),
        }
    }

    /// It can be repeated after a failure.
    async fn stage(&mut self) -> Result<()> {
        for (name, parts) in &mut self.open {
            while let Some((part, batches)) = parts.front() {
                let staged = part.put(name, batches, &*self.staging).await?;
                self.bytes += staged.bytes;
                self.staged.push(staged);
                parts.pop_front();
            }
        }
        self.held = 0;
        Ok(())
    }
}

#[async_trait]
impl Sink for Stager {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        if self.may_be_outdated {
            let why = "the table may have a newer row with this key: have the source send its current row, or replay with `replayOverwrites: true` in the sink";
            return Ok((0..batch.num_rows())
                .map(|row| (row, RowError::new(codes::ICEBERG_CHANGE, why)))
                .collect());
        }
        if self.held >= PART_BYTES as u64 {
            self.stage().await?;
        }
        if self.single.is_some() { self.add_single(batch.rows()) } else { self.add_tables(batch.rows()) }
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        Ok(std::mem::take(&mut self.staged))
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}
