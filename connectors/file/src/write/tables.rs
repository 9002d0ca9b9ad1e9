//! A folder for each table, `path: out/{_table}`.
//!
//! A table is written like a partition with columns of its own. The first ones of an epoch get an open file. Rows of the others wait in
//! Arrow's row format, so that one buffer holds those of all tables.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use conveyor_connector_sdk::tables::{self, PLACEHOLDER, Part};
use conveyor_formats::Encoder;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

use super::config::SinkPlan;
use super::{FileSink, OPEN_BYTES, encode};
use crate::codes;
use conveyor_data_files::partition::escape;

/// The column with a JSON object of the values that their column's type cannot hold, as the database's text.
const UNCONVERTED: &str = "_unconverted";

/// The tables of one epoch.
#[derive(Default)]
pub(super) struct Tables {
    /// By the key under which the sink keeps their open file or waiting rows.
    versions: HashMap<String, Version>,
    /// Memory that the open files use without rows.
    idle_bytes: usize,
}

/// A table with one set of columns.
struct Version {
    folder: String,
    schema: SchemaRef,
    /// Finds the waiting rows that the format cannot hold; `None` if the table has an open file.
    validator: Option<Box<dyn Encoder>>,
}

impl Tables {
    /// The schema of waiting rows. A null stands for a table without rows, which still gets a file.
    pub(super) fn waiting_schema() -> SchemaRef {
        Arc::new(Schema::new(vec![Field::new("row", DataType::Binary, true)]))
    }

    /// The folder of a key. A partition's key is its folder.
    pub(super) fn folder<'a>(&'a self, key: &'a str) -> &'a str {
        self.versions.get(key).map_or(key, |version| &version.folder)
    }

    /// The encoder for a file of this key.
    pub(super) fn encoder(&self, key: &str, plan: &SinkPlan) -> Result<Box<dyn Encoder>> {
        match self.versions.get(key) {
            Some(version) => {
                encode::encoder(&SinkPlan { file_schema: version.schema.clone(), ..plan.clone() }, true)
            }
            None => encode::encoder(plan, plan.single.is_none()),
        }
    }

    /// Gives rows that have waited the columns of their file.
    pub(super) fn unpack(&self, key: &str, rows: RecordBatch) -> Result<RecordBatch> {
        let Some(Version { schema, .. }) = self.versions.get(key) else { return Ok(rows) };
        let converter = converter(schema)?;
        let parser = converter.parser();
        let packed = rows.column(0).as_binary::<i32>().iter().flatten().map(|row| parser.parse(row));
        RecordBatch::try_new(schema.clone(), converter.convert_rows(packed).map_err(failed)?).map_err(failed)
    }
}

impl FileSink {
    /// Writes rows of many tables into the folders that `template` names.
    pub(super) async fn write_tables(&mut self, template: &str, batch: &RecordBatch) -> Result<Refused> {
        let (parts, mut refused) = tables::split_texts(batch)?;
        let (mut packed, mut lengths) = (BinaryBuilder::new(), Vec::new());
        for part in parts {
            let (table, rows) = (part.definition.qualified(), typed(&part)?);
            let key = match self.version(folder_of(template, &table), rows.schema()) {
                Ok(key) => key,
                Err(why) => {
                    let error = RowError::new(
                        codes::TABLE_FOLDER,
                        format!("the table `{table}` cannot be written: {why}"),
                    );
                    refused.extend(part.indices.iter().map(|row| (*row, error.clone())));
                    continue;
                }
            };
            let of_part =
                match self.tables.versions.get_mut(&key).and_then(|version| version.validator.as_mut()) {
                    None => self.write_to(&key, &rows).await?,
                    Some(validator) => {
                        let unfit = validator.encode(&rows, &mut Vec::new())?;
                        lengths.push((key, pack(&rows, &unfit, &mut packed)?));
                        unfit
                    }
                };
            refused.extend(of_part.into_iter().map(|(row, error)| (part.indices[row], error)));
        }
        if !lengths.is_empty() {
            let rows = RecordBatch::try_new(Tables::waiting_schema(), vec![Arc::new(packed.finish())]);
            self.waiting.add(rows.map_err(failed)?, &lengths).await?;
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    /// The key of a table with these columns, or why it cannot be written.
    fn version(&mut self, folder: String, schema: SchemaRef) -> Result<String, String> {
        let versions = &mut self.tables.versions;
        let mut keys = (0..=versions.len()).map(|number| format!("{folder}/{number}"));
        let key = keys.find(|key| versions.get(key).is_none_or(|version| version.schema == schema));
        let key = key.expect("there are more keys than versions");
        if versions.contains_key(&key) {
            return Ok(key);
        }
        if !self.target.has_room(&folder) {
            return Err("its folder's name would be too long; shorten `path`, or rename the table".to_owned());
        }
        if schema.fields().iter().filter(|field| field.name() == UNCONVERTED).count() > 1 {
            return Err(format!("the sink adds a column `{UNCONVERTED}`; rename the existing one"));
        }
        let plan = SinkPlan { file_schema: schema.clone(), ..self.plan.clone() };
        let validator =
            encode::validator(&plan).map_err(|e| format!("{}; write another format", e.message()))?;
        let idle_bytes = self.tables.idle_bytes + encode::idle_bytes(&plan);
        let opens = versions.len() < self.most_open && idle_bytes <= OPEN_BYTES;
        if opens {
            self.tables.idle_bytes = idle_bytes;
        }
        versions.insert(key.clone(), Version { folder, schema, validator: (!opens).then_some(validator) });
        Ok(key)
    }
}

/// Different tables get different folders, and none that readers take for hidden.
fn folder_of(template: &str, table: &str) -> String {
    let hidden = table.strip_prefix(['_', '.']);
    let mut name = hidden.map(|_| format!("%{:02X}", table.as_bytes()[0])).unwrap_or_default();
    escape(hidden.unwrap_or(table), &mut name);
    template.replace(PLACEHOLDER, &name)
}

/// Converts a table's columns from text to their types, and adds [`UNCONVERTED`].
fn typed(part: &Part) -> Result<RecordBatch> {
    let (mut fields, mut arrays) = (part.rows.schema().fields().to_vec(), part.rows.columns().to_vec());
    let mut unconverted = vec![BTreeMap::new(); part.rows.num_rows()];
    for (at, column) in part.definition.columns.iter().enumerate() {
        let (field, texts) = (column.field(), part.rows.column(at).as_string_view());
        let values = tables::parse(texts, field.data_type())?;
        if values.null_count() > texts.null_count() {
            for row in (0..texts.len()).filter(|row| texts.is_valid(*row) && values.is_null(*row)) {
                unconverted[row].insert(&column.name, texts.value(row));
            }
        }
        (fields[at], arrays[at]) = (Arc::new(field), values);
    }
    let objects =
        unconverted.iter().map(|values| (!values.is_empty()).then(|| serde_json::json!(values).to_string()));
    fields.push(Arc::new(Field::new(UNCONVERTED, DataType::Utf8View, true)));
    arrays.push(Arc::new(objects.collect::<StringViewArray>()) as ArrayRef);
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(failed)
}

/// Appends the rows that are not refused, or a null if there are none. Returns how many values that makes.
fn pack(rows: &RecordBatch, refused: &Refused, out: &mut BinaryBuilder) -> Result<usize> {
    let packed = converter(rows.schema_ref())?.convert_columns(rows.columns()).map_err(failed)?;
    let mut kept: Vec<_> = packed.iter().map(Some).collect();
    refused.iter().for_each(|(row, _)| kept[*row] = None);
    kept.retain(Option::is_some);
    if kept.is_empty() {
        kept.push(None);
    }
    kept.iter().for_each(|row| out.append_option(*row));
    Ok(kept.len())
}

fn converter(schema: &Schema) -> Result<RowConverter> {
    let fields = schema.fields().iter().map(|field| SortField::new(field.data_type().clone()));
    RowConverter::new(fields.collect()).map_err(failed)
}

fn failed(error: ArrowError) -> Error {
    Error::runtime(codes::PARTITION_FAILED, "rows could not be grouped by table").because(error)
}
