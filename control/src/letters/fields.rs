//! The fields of failed rows as typed columns.
//!
//! A record that did not parse is read again by its source's connector, with each field that does not fit as text.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray as _, RecordBatch, new_null_array};
use arrow::compute::{concat_batches, interleave};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use conveyor_engine::SystemClock;
use conveyor_expr::dialect::Dialect;
use conveyor_formats::convert::convert;
use conveyor_model::batch::record_batch;
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::dropped::Required;
use conveyor_model::plan::{Mode, NodeInput, Plan, SourcePlan};
use conveyor_model::source::{Rereader, SourceConnector, SourceContext};
use conveyor_model::{Error, Kind, PipelineId, Result};
use conveyor_store::dlq::retype;
use conveyor_store::dlq::schema::{self, CODE, COLUMN_NAME, OPERATOR_ID, PIPELINE_ID, RAW, SPLIT};

use crate::codes;

/// The columns that stand between the stored ones and the fields.
pub(super) const ANNOTATIONS: [&str; 4] = ["replay_status", "corrected_by", "corrected_at", "correction"];

/// Reads the fields of dead letters. Records that did not parse have fields only if it knows their pipeline's plan.
#[derive(Clone, Default)]
pub struct FieldDecoder {
    /// By pipeline and name.
    sources: BTreeMap<(String, String), Arc<RecordSource>>,
    /// All columns of the plans.
    pub(crate) planned: Vec<FieldRef>,
    /// That of the first plan. A correction applies to one pipeline.
    pub(crate) dialect: Dialect,
    /// A plan masks values, so its input must not be shown.
    pub(crate) has_mask: bool,
}

pub(crate) struct RecordSource {
    pipeline: PipelineId,
    pub(crate) plan: SourcePlan,
    pub(crate) connector: Arc<dyn SourceConnector>,
    required: Option<Required>,
}

/// The rows of those dead letters of a batch that have the same columns and types.
pub(crate) struct Part {
    /// Their indices in the batch.
    pub(crate) at: Vec<u32>,
    pub(crate) rows: RecordBatch,
}

impl FieldDecoder {
    /// A decoder for the dead letters of these plans.
    pub fn new<'a>(plans: impl IntoIterator<Item = &'a Plan>, registry: &Registry) -> Self {
        let mut plans = plans.into_iter().peekable();
        let mut all = Self {
            dialect: plans.peek().map(|plan| Dialect::of(plan)).unwrap_or_default(),
            ..Self::default()
        };
        for (plan, node) in plans.flat_map(|plan| plan.nodes.iter().map(move |node| (plan, node))) {
            if let NodeInput::Source(source) = &node.input
                && let Some(connector) = registry.sources.get(source.connector.as_str()).cloned()
            {
                overlay(&mut all.planned, source.full_schema.fields());
                all.has_mask |= plan.has_mask();
                let (pipeline, mut required) =
                    (plan.pipeline.clone(), Required::of(source, plan.mode, registry));
                required.iter_mut().for_each(|required| required.rejects = true);
                all.sources.insert(
                    (pipeline.to_string(), source.name.clone()),
                    Arc::new(RecordSource { pipeline, plan: source.as_ref().clone(), connector, required }),
                );
            }
            node.steps.iter().for_each(|step| overlay(&mut all.planned, step.output.fields()));
        }
        all
    }

    /// The fields of dead letters of one file, under their own names. One whose type differs between the rows is text.
    ///
    /// # Errors
    /// If a row is damaged, or a connector cannot get what it needs to parse records.
    pub fn rows(&self, letters: &RecordBatch) -> Result<RecordBatch> {
        let (parts, mut fields) = (self.parts(letters)?, Vec::new());
        parts.iter().for_each(|part| unify(&mut fields, part.rows.schema_ref()));
        let columns = columns(&parts, &fields, letters.num_rows())?;
        record_batch(Arc::new(Schema::new(fields)), columns, letters.num_rows()).map_err(unbuilt)
    }

    /// The same for display: if any has no fields, their `raw` instead.
    pub(crate) fn shown(&self, letters: &RecordBatch) -> RecordBatch {
        let have_fields = self
            .parts(letters)
            .is_ok_and(|parts| parts.iter().map(|part| part.at.len()).sum::<usize>() == letters.num_rows());
        let raw =
            || RecordBatch::try_from_iter([(RAW, letters[RAW].clone())]).expect("one column has one length");
        self.rows(letters).ok().filter(|_| have_fields).unwrap_or_else(raw)
    }

    /// Of dead letters of one file. Those that have no fields are in no part.
    pub(crate) fn parts(&self, letters: &RecordBatch) -> Result<Vec<Part>> {
        match retype(letters)? {
            Some(rows) => Ok(vec![Part { at: (0..rows.num_rows() as u32).collect(), rows }]),
            None => self.source(letters).map_or(Ok(Vec::new()), |source| source.parse(letters, None)),
        }
    }

    /// The source of a pipeline that has this name.
    pub(crate) fn named(&self, pipeline: &PipelineId, name: &str) -> Option<&RecordSource> {
        self.sources.get(&(pipeline.to_string(), name.to_owned())).map(Arc::as_ref)
    }

    /// The source that has rejected the records of these dead letters.
    pub(crate) fn source(&self, letters: &RecordBatch) -> Option<&RecordSource> {
        let first = |column| letters[column].as_string_view().iter().next().flatten();
        let key = (first(PIPELINE_ID)?.split(REPLAY).next()?.to_owned(), first(OPERATOR_ID)?.to_owned());
        self.sources.get(&key).filter(|_| letters[RAW].is_valid(0)).map(Arc::as_ref)
    }
}

impl RecordSource {
    /// With `corrected`, which names the fields that get new values, a record must be fit for a replay in all other respects.
    pub(crate) fn parse(
        &self,
        letters: &RecordBatch,
        corrected: Option<&BTreeSet<&str>>,
    ) -> Result<Vec<Part>> {
        let [splits, blamed, reasons] = [SPLIT, COLUMN_NAME, CODE].map(|name| letters[name].as_string_view());
        let (mut readers, mut parsed) = (BTreeMap::new(), BTreeMap::<_, (Vec<u32>, Vec<RecordBatch>)>::new());
        for (row, (record, blamed)) in letters[RAW].as_binary::<i32>().iter().zip(blamed).enumerate() {
            let Some(record) =
                record.filter(|_| reasons.value(row) != codes::RECORD_TOO_LONG).map(Bytes::copy_from_slice)
            else {
                continue;
            };
            let blamed = blamed.filter(|name| corrected.is_none_or(|all| all.contains(name)));
            let mut as_text = BTreeSet::from_iter(blamed.and_then(|name| self.field(name)));
            loop {
                let reader = match readers.entry((splits.value(row), as_text.clone())) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(unless_unfit(self.reader(
                        splits.value(row),
                        &as_text,
                        corrected.is_some(),
                    ))?),
                };
                let Some(read) =
                    reader.as_mut().map_or(Ok(None), |reader| unless_unfit(reader.reread(&record)))?
                else {
                    break;
                };
                match (&read.rejected[..], read.rows.num_rows()) {
                    ([(error, _)], 0)
                        if error
                            .column
                            .as_deref()
                            .and_then(|name| self.field(name))
                            .is_some_and(|at| as_text.insert(at)) =>
                    {
                        continue;
                    }
                    ([], 1) => parsed.entry(as_text).or_default().extend([(row as u32, read.rows)]),
                    _ => {}
                }
                break;
            }
        }
        parsed
            .into_values()
            .map(|(at, rows)| {
                Ok(Part { at, rows: concat_batches(rows[0].schema_ref(), &rows).map_err(unbuilt)? })
            })
            .collect()
    }

    /// The index of the field that an error names, or that holds the member which it names.
    fn field(&self, name: &str) -> Option<usize> {
        let fields = self.plan.full_schema.fields();
        fields.find(name).or_else(|| fields.find(name.split(['.', '[']).next()?)).map(|(at, _)| at)
    }

    fn reader(&self, split: &str, as_text: &BTreeSet<usize>, is_strict: bool) -> Result<Box<dyn Rereader>> {
        let mut fields = self.plan.full_schema.fields().to_vec();
        as_text.iter().for_each(|at| fields[*at] = text_field(&fields[*at]));
        let projection = fields.iter().map(|field| field.name().clone()).collect();
        let schema = Schema::new_with_metadata(fields, self.plan.full_schema.metadata.clone());
        let checked = self.required.as_ref().filter(|_| is_strict).map(|required| required.attach(&schema));
        self.connector
            .replay_decoder(&self.context(checked.unwrap_or_else(|| schema.into()), projection), split)
    }

    /// The context in which single records are read.
    pub(crate) fn context(&self, full_schema: SchemaRef, projection: Vec<String>) -> SourceContext {
        SourceContext {
            pipeline: self.pipeline.clone(),
            name: self.plan.name.as_str().into(),
            config: self.plan.config.clone(),
            full_schema,
            projection,
            predicate: Default::default(),
            mode: Mode::Job,
            ordered: false,
            subtask: 0,
            parallelism: 1,
            // Enough to notice a record with more than one row.
            batch_rows: 2,
            restore: Default::default(),
            clock: Arc::new(SystemClock::new()),
            usage: Default::default(),
        }
    }
}

/// `None` if the connector cannot read records again, or not with these types.
fn unless_unfit<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == Kind::BadInput => Ok(None),
        other => other.map(Some),
    }
}

pub(crate) fn text_field(field: &FieldRef) -> FieldRef {
    Arc::new(Field::new(field.name(), DataType::Utf8View, true))
}

/// Adds fields, and replaces those of the same names.
pub(super) fn overlay(all: &mut Vec<FieldRef>, more: &[FieldRef]) {
    merge(all, more, |new| new);
}

/// Adds the fields of more rows. One that has had another type becomes text.
pub(crate) fn unify(all: &mut Vec<FieldRef>, more: &Schema) {
    merge(all, more.fields(), |new| text_field(&new));
}

fn merge(all: &mut Vec<FieldRef>, more: &[FieldRef], on_conflict: fn(FieldRef) -> FieldRef) {
    for (place, field) in more.iter().enumerate() {
        let new = || Arc::new(Field::new(field.name(), field.data_type().clone(), true));
        match (place..all.len()).chain(0..place.min(all.len())).find(|at| all[*at].name() == field.name()) {
            Some(at) if all[at].data_type() == field.data_type() => {}
            Some(at) => all[at] = on_conflict(new()),
            None => all.push(new()),
        }
    }
}

/// These fields of `len` dead letters. A value is null if its row lacks the field, or if it does not fit the type.
pub(crate) fn columns(parts: &[Part], fields: &[FieldRef], len: usize) -> Result<Vec<ArrayRef>> {
    let mut places = vec![(parts.len(), 0); len];
    for (number, part) in parts.iter().enumerate() {
        part.at.iter().enumerate().for_each(|(row, at)| places[*at as usize] = (number, row));
    }
    let column = |field: &FieldRef| {
        let arrays = Vec::from_iter(
            parts.iter().map(|part| column(&part.rows, field)).chain([new_null_array(field.data_type(), 1)]),
        );
        if parts.first().is_some_and(|only| only.at.len() == len) {
            return Ok(arrays[0].clone());
        }
        interleave(&Vec::from_iter(arrays.iter().map(Arc::as_ref)), &places).map_err(unbuilt)
    };
    fields.iter().map(column).collect()
}

/// The same for one field of some rows.
pub(super) fn column(rows: &RecordBatch, field: &Field) -> ArrayRef {
    let converted =
        rows.schema_ref().fields().find(field.name()).and_then(|(at, found)| match field.data_type() {
            DataType::Utf8View => as_text(rows.column(at)).ok(),
            _ => convert(rows.column(at), found, field).ok(),
        });
    converted.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
}

/// Nested values become JSON, and bytes that are not UTF-8 hex digits.
pub(crate) fn as_text(values: &ArrayRef) -> Result<ArrayRef> {
    let alone = RecordBatch::try_from_iter([("", values.clone())]).map_err(unbuilt)?;
    if values.data_type().is_binary() {
        let bytes = arrow::compute::cast(values, &DataType::Binary).map_err(unbuilt)?;
        let texts = bytes.as_binary::<i32>().iter().map(|bytes| bytes.map(conveyor_model::text::hex));
        return Ok(Arc::new(texts.collect::<arrow::array::StringViewArray>()));
    }
    if !values.data_type().is_nested() {
        return arrow::compute::cast(values, &DataType::Utf8View).map_err(unbuilt);
    }
    let objects = conveyor_store::dlq::json_rows(&alone)?;
    let texts = objects.iter().enumerate().map(|(row, object)| {
        object?.strip_prefix("{\"\":")?.strip_suffix('}').filter(|_| values.is_valid(row))
    });
    Ok(Arc::new(texts.collect::<arrow::array::StringViewArray>()))
}

/// A field as it stands beside the columns of dead letters: if its name could be taken for one of those, it gets `row_` before it.
pub(crate) fn beside_letters(field: &FieldRef) -> FieldRef {
    let stored = schema::schema();
    let mut endings = std::iter::successors(Some(field.name().as_str()), |name| name.strip_prefix("row_"));
    match endings.any(|name| stored.fields().find(name).is_some() || ANNOTATIONS.contains(&name)) {
        true => Arc::new(field.as_ref().clone().with_name(format!("row_{}", field.name()))),
        false => field.clone(),
    }
}

pub(crate) fn unbuilt(error: ArrowError) -> Error {
    Error::runtime(codes::FILTER_LETTERS, "the fields of dead letters cannot be arranged as columns")
        .because(error)
}
