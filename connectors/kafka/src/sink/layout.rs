//! Maps columns to the parts of a record.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Int64Array, RecordBatch, StringViewArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, SchemaRef};
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::config::SinkConfig;
use crate::codes;
use crate::config::{Format, invalid};
use crate::values::{Encoded, ValueWriter, internal};

/// The columns by their indices.
pub(super) struct Layout {
    key: Option<usize>,
    headers: Vec<(Arc<str>, usize)>,
    topic: Option<usize>,
    partition: Option<usize>,
    tombstone: Option<usize>,
    value: Vec<usize>,
    writer: Option<ValueWriter>,
}

/// The columns of some rows, converted to the types that records use.
pub(super) struct Parts {
    pub(super) key: Option<BinaryViewArray>,
    pub(super) headers: Vec<(Arc<str>, BinaryViewArray)>,
    pub(super) partition: Option<Int64Array>,
    pub(super) tombstone: Option<BooleanArray>,
    /// The values, if they are written without encoding.
    pub(super) raw: Option<BinaryViewArray>,
    /// Rows with a value that cannot be converted, in ascending order.
    pub(super) unfit: Refused,
}

impl Layout {
    pub(super) fn new(config: &SinkConfig, schema: &SchemaRef) -> Result<Self> {
        let flat = |kind: &DataType| !kind.is_nested();
        let optional = |setting, name: &Option<String>, fits| {
            name.as_ref().map(|name| find(schema, setting, name, fits)).transpose()
        };
        let key = optional("key", &config.key, flat as fn(&DataType) -> bool)?;
        let topic = optional("topicColumn", &config.topic_column, DataType::is_string)?;
        let partition = optional("partitionColumn", &config.partition_column, DataType::is_integer)?;
        let tombstone =
            optional("tombstoneColumn", &config.tombstone_column, |kind| *kind == DataType::Boolean)?;
        let headers = config
            .header_columns
            .iter()
            .map(|(header, name)| Ok((header.as_str().into(), find(schema, "headerColumns", name, flat)?)));
        let headers: Vec<_> = headers.collect::<Result<_>>()?;
        let raw = config.format == Format::Raw;
        let elsewhere = |at: usize| {
            [topic, partition, tombstone, key.filter(|_| raw)].contains(&Some(at))
                || headers.iter().any(|header| header.1 == at)
        };
        let value: Vec<usize> = match &config.value_columns {
            Some(names) => names
                .iter()
                .map(|name| find(schema, "valueColumns", name, |_| true))
                .collect::<Result<_>>()?,
            None => (0..schema.fields().len()).filter(|at| !elsewhere(*at)).collect(),
        };
        if raw && !matches!(value[..], [at] if flat(schema.field(at).data_type())) {
            return Err(invalid("`raw` writes exactly one column, which must not be a list, map or struct")
                .help("name it in `valueColumns`"));
        }
        let writer = ValueWriter::new(config.format, &Arc::new(schema.project(&value).map_err(internal)?))?;
        Ok(Self { key, headers, topic, partition, tombstone, value, writer })
    }

    /// Type and text of the schema to register.
    pub(super) fn schema(&self) -> Option<(&'static str, String)> {
        self.writer.as_ref()?.schema()
    }

    pub(super) fn topics(&self, rows: &RecordBatch) -> Result<Option<StringViewArray>> {
        let topics =
            self.topic.map(|at| cast(rows.column(at), &DataType::Utf8View)).transpose().map_err(internal)?;
        Ok(topics.map(|topics| topics.as_string_view().clone()))
    }

    /// Splits rows into record parts; encoded values go to `encoded`.
    pub(super) fn parts(&mut self, rows: &RecordBatch, encoded: &mut Encoded) -> Result<Parts> {
        if let Some(writer) = &mut self.writer {
            writer.encode(&rows.project(&self.value).map_err(internal)?, encoded)?;
        }
        let mut unfit = Refused::new();
        let partition =
            self.partition.map(|at| converted(rows, at, &DataType::Int64, &mut unfit)).transpose()?;
        let mut bytes = |at: usize| -> Result<BinaryViewArray> {
            Ok(match rows.column(at).data_type().is_binary() {
                true => converted(rows, at, &DataType::BinaryView, &mut unfit)?.as_binary_view().clone(),
                false => converted(rows, at, &DataType::Utf8View, &mut unfit)?
                    .as_string_view()
                    .clone()
                    .to_binary_view(),
            })
        };
        let key = self.key.map(&mut bytes).transpose()?;
        let headers =
            self.headers.iter().map(|(name, at)| Ok((name.clone(), bytes(*at)?))).collect::<Result<_>>()?;
        let raw = self.writer.is_none().then(|| bytes(self.value[0])).transpose()?;
        unfit.sort_by_key(|(row, _)| *row);
        let partition = partition.map(|numbers| numbers.as_primitive::<Int64Type>().clone());
        Ok(Parts {
            key,
            headers,
            partition,
            tombstone: self.tombstone.map(|at| rows.column(at).as_boolean().clone()),
            raw,
            unfit,
        })
    }
}

fn converted(rows: &RecordBatch, at: usize, to: &DataType, unfit: &mut Refused) -> Result<ArrayRef> {
    let (column, name) = (rows.column(at), rows.schema_ref().field(at).name());
    let converted = cast(column, to).map_err(internal)?;
    if converted.null_count() > column.logical_null_count() {
        let error = RowError::new(
            codes::CAST_FAILED,
            format!("the value of column `{name}` cannot be converted to {}", type_name(to)),
        )
        .column(name);
        unfit.extend(
            (0..column.len())
                .filter(|row| converted.is_null(*row) && column.is_valid(*row))
                .map(|row| (row, error.clone())),
        );
    }
    Ok(converted)
}

fn find(schema: &SchemaRef, setting: &str, name: &str, fits: fn(&DataType) -> bool) -> Result<usize> {
    match schema.fields().find(name) {
        Some((at, field)) if fits(field.data_type()) => Ok(at),
        Some((_, field)) => Err(invalid(format!(
            "`{setting}` cannot be `{name}`, which is {}",
            type_name(field.data_type())
        ))
        .help(
            "keys and headers must be scalars, a topic a string, a partition an integer, a tombstone a bool. \
             To copy the key of a Kafka source, declare its column as `binary` under `schema`",
        )),
        None => {
            let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            Err(Error::bad_input(
                codes::UNKNOWN_COLUMN,
                format!("`{setting}` names `{name}`, which is not among {}", names.join(", ")),
            )
            .help("name an existing column"))
        }
    }
}
