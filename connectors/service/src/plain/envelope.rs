//! Records without a declared schema, as rows of `payload`, `key`, `metadata` and `event_time`.
//!
//! What these columns cannot hold is noted in the metadata, and restored when a row becomes a record again.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, MapBuilder, MapFieldNames, RecordBatch, StringViewArray, StringViewBuilder,
    TimestampMicrosecondBuilder,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit, TimestampMicrosecondType};
use arrow::error::ArrowError;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::{map_of, map_values};
use prost_types::Timestamp;

use super::wire::common::Record;
use crate::codes;

pub(super) const COLUMNS: [&str; 4] = ["payload", "key", "metadata", "event_time"];
/// The usual `record_type`.
pub(super) const JSON: &str = "json";

/// Metadata key for any other `record_type`.
const RECORD_TYPE: &str = "conveyor.record_type";
/// Metadata keys that are present if the payload or key is not UTF-8, and its column holds base64.
const PAYLOAD_ENCODING: &str = "conveyor.payload_encoding";
const KEY_ENCODING: &str = "conveyor.key_encoding";

const MICROS: i64 = 1_000_000;

pub(super) fn schema() -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let types = [DataType::Utf8View, DataType::Utf8View, map_of(DataType::Utf8View), time];
    let fields = COLUMNS.into_iter().zip(types).map(|(name, kind)| Field::new(name, kind, true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// The indices of [`COLUMNS`], if the schema has all of them with their types.
pub(super) fn columns(schema: &Schema) -> Option<[usize; 4]> {
    let [payload, key, metadata, time] = COLUMNS.map(|name| schema.index_of(name).ok());
    let found = [payload?, key?, metadata?, time?];
    let [payload, key, metadata, time] = found.map(|at| schema.field(at).data_type());
    let fits = payload.is_string()
        && key.is_string()
        && map_values(metadata).is_some_and(DataType::is_string)
        && matches!(time, DataType::Timestamp(TimeUnit::Microsecond, _));
    fits.then_some(found)
}

/// Collects records as rows of [`schema`].
pub(super) struct Builder {
    payloads: StringViewBuilder,
    keys: StringViewBuilder,
    metadata: MapBuilder<StringViewBuilder, StringViewBuilder>,
    times: TimestampMicrosecondBuilder,
}

impl Builder {
    pub(super) fn new() -> Self {
        let names = MapFieldNames { entry: "entries".into(), key: "key".into(), value: "value".into() };
        Self {
            payloads: StringViewBuilder::new(),
            keys: StringViewBuilder::new(),
            metadata: MapBuilder::new(Some(names), StringViewBuilder::new(), StringViewBuilder::new()),
            times: TimestampMicrosecondBuilder::new().with_timezone("UTC"),
        }
    }

    /// Adds a row, unless the record is invalid.
    pub(super) fn push(&mut self, record: &Record) -> Result<(), RowError> {
        let micros = |time: Timestamp| {
            let micros =
                time.seconds.checked_mul(MICROS).and_then(|us| us.checked_add(i64::from(time.nanos / 1000)));
            micros.ok_or_else(|| RowError::new(codes::SERVICE_RECORD_INVALID, "`event_time` is out of range"))
        };
        self.times.append_option(record.event_time.map(micros).transpose()?);
        let mut notes = Vec::new();
        if !["", JSON].contains(&record.record_type.as_str()) {
            notes.push((RECORD_TYPE, record.record_type.as_str()));
        }
        let texts = [
            (&mut self.payloads, &record.payload, PAYLOAD_ENCODING),
            (&mut self.keys, &record.key, KEY_ENCODING),
        ];
        for (column, bytes, note) in texts {
            if let Ok(text) = str::from_utf8(bytes) {
                column.append_option((!text.is_empty()).then_some(text));
            } else {
                column.append_value(BASE64_STANDARD.encode(bytes));
                notes.push((note, "base64"));
            }
        }
        let own = record.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in
            own.filter(|(name, _)| ![RECORD_TYPE, PAYLOAD_ENCODING, KEY_ENCODING].contains(name)).chain(notes)
        {
            self.metadata.keys().append_value(name);
            self.metadata.values().append_value(value);
        }
        self.metadata.append(true).expect("each key has a value");
        Ok(())
    }

    pub(super) fn finish(mut self) -> RecordBatch {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(self.payloads.finish()),
            Arc::new(self.keys.finish()),
            Arc::new(self.metadata.finish()),
            Arc::new(self.times.finish()),
        ];
        RecordBatch::try_new(schema(), columns).expect("the builders have the types of the schema")
    }
}

/// The record of each row. `at` is from [`columns`].
pub(super) fn records(
    rows: &RecordBatch,
    at: [usize; 4],
) -> Result<Vec<Result<Record, RowError>>, ArrowError> {
    let [payloads, keys, maps, times] = at.map(|at| rows.column(at));
    let (maps, times) = (maps.as_map(), times.as_primitive::<TimestampMicrosecondType>());
    let texts =
        |column: &ArrayRef| cast(column, &DataType::Utf8View).map(|texts| texts.as_string_view().clone());
    let (payloads, keys, names, values) =
        (texts(payloads)?, texts(keys)?, texts(maps.keys())?, texts(maps.values())?);
    let record = |row: usize| -> Result<Record, RowError> {
        let entries = maps.value_offsets()[row] as usize..maps.value_offsets()[row + 1] as usize;
        let mut metadata: BTreeMap<String, String> = entries
            .filter(|entry| maps.is_valid(row) && values.is_valid(*entry))
            .map(|entry| (names.value(entry).to_owned(), values.value(entry).to_owned()))
            .collect();
        let time = times.is_valid(row).then(|| times.value(row));
        Ok(Record {
            record_type: metadata.remove(RECORD_TYPE).unwrap_or_else(|| JSON.to_owned()),
            payload: bytes(&payloads, row, PAYLOAD_ENCODING, &mut metadata)?,
            key: bytes(&keys, row, KEY_ENCODING, &mut metadata)?,
            event_time: time.map(|us| Timestamp {
                seconds: us.div_euclid(MICROS),
                nanos: us.rem_euclid(MICROS) as i32 * 1000,
            }),
            metadata,
            ..Record::default()
        })
    };
    Ok((0..rows.num_rows()).map(record).collect())
}

fn bytes(
    column: &StringViewArray,
    row: usize,
    note: &str,
    metadata: &mut BTreeMap<String, String>,
) -> Result<Vec<u8>, RowError> {
    let text = if column.is_valid(row) { column.value(row) } else { "" };
    if metadata.remove(note).is_none() {
        return Ok(text.into());
    }
    BASE64_STANDARD.decode(text).map_err(|_| {
        RowError::new(
            codes::SERVICE_RECORD_INVALID,
            format!("the metadata has `{note}`, but the value is not base64"),
        )
    })
}
