//! Converts between rows and records: a row is the JSON object in a payload, or an [`envelope`].

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use conveyor_formats::convert::pick;
use conveyor_formats::{DecodeOptions, TextDecoder, TextFormat};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Unplanned;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::sink::Refused;
use conveyor_model::{Batch, Error, Result, RowRef};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::envelope;
use super::wire::common::{Record, RecordId};
use crate::codes;

/// The members of a JSON object as text, so that numbers keep every digit.
pub(super) type Members = BTreeMap<String, Box<RawValue>>;

/// Records that are ready to be sent.
#[derive(Default)]
pub(super) struct Outgoing {
    /// Each with the index of its row.
    pub(super) records: Vec<(usize, Record)>,
    /// The rows that no record can hold.
    pub(super) refused: Refused,
}

/// The rows of some records.
pub(super) struct Incoming {
    pub(super) rows: RecordBatch,
    /// For each row, the index of its record.
    pub(super) from: Vec<usize>,
    /// The other records.
    pub(super) rejected: Refused,
    pub(super) unplanned: Unplanned,
}

/// The columns of a service's records, and a note for the plan.
pub(super) fn planned(declared: &[FieldRef]) -> Result<(SchemaRef, String)> {
    if declared.is_empty() {
        let note = "no `schema` is declared, so rows are `payload`, `key`, `metadata` and `event_time`";
        return Ok((envelope::schema(), note.to_owned()));
    }
    let schema = Arc::new(Schema::new(declared.to_vec()));
    decoder(&schema, &schema, 1)?;
    Ok((schema, "the declared columns are read from each record's JSON payload".to_owned()))
}

/// Checks that records can hold these columns.
pub(super) fn check(schema: &SchemaRef) -> Result<()> {
    TextFormat::Ndjson.encoder(schema).map(drop)
}

/// The records of a batch, each with the identity of its row.
pub(super) fn encode(batch: &Batch) -> Result<Outgoing> {
    let mut outgoing = Outgoing::default();
    let mut records = records(batch.rows())?.into_iter().enumerate();
    for segment in batch.origin().segments() {
        for (at, (row, record)) in records.by_ref().take(segment.rows.len()).enumerate() {
            let (position, sub) = match &segment.rows {
                RowIds::Range { start, .. } => (start + at as u64, 0),
                RowIds::Listed { at: listed, sub } => (listed[at], sub.as_ref().map_or(0, |sub| sub[at])),
            };
            let id =
                id(&RowRef { source: segment.source.clone(), split: segment.split.clone(), position, sub });
            match record {
                Ok(record) => outgoing.records.push((row, Record { id: Some(id), ..record })),
                Err(error) => outgoing.refused.push((row, error)),
            }
        }
    }
    Ok(outgoing)
}

/// The same for every attempt, so that a service can drop repeats.
fn id(row: &RowRef) -> RecordId {
    let source_id = format!("{}/{}", row.source, row.split);
    let idempotency_key = format!("{source_id}/{}/{}", row.position, row.sub).into_bytes();
    RecordId { source_id, partition: row.sub, sequence_number: row.position, idempotency_key }
}

fn records(rows: &RecordBatch) -> Result<Vec<Result<Record, RowError>>> {
    let Some(at) = envelope::columns(rows.schema_ref()) else { return objects(rows) };
    let records = envelope::records(rows, at).map_err(unconvertible)?;
    let others: Vec<usize> = (0..rows.num_columns()).filter(|column| !at.contains(column)).collect();
    if others.is_empty() {
        return Ok(records);
    }
    let extend = |(record, other): (Result<Record, RowError>, Result<Record, RowError>)| {
        let other = other?;
        record.and_then(|record| with_members(record, members(&other.payload)?))
    };
    Ok(records
        .into_iter()
        .zip(objects(&rows.project(&others).map_err(unconvertible)?)?)
        .map(extend)
        .collect())
}

/// For each row, a record whose payload is its JSON object.
pub(super) fn objects(rows: &RecordBatch) -> Result<Vec<Result<Record, RowError>>> {
    let mut text = Vec::new();
    let refused = TextFormat::Ndjson.encoder(rows.schema_ref())?.encode(rows, &mut text)?;
    let (mut refused, mut lines) = (refused.into_iter().peekable(), text.split(|byte| *byte == b'\n'));
    let record = |row| match refused.next_if(|(at, _)| *at == row) {
        Some((_, error)) => Err(error),
        None => {
            let payload = lines.next().expect("each other row has a line").to_vec();
            Ok(Record { record_type: envelope::JSON.to_owned(), payload, ..Record::default() })
        }
    };
    Ok((0..rows.num_rows()).map(record).collect())
}

pub(super) fn members(payload: &[u8]) -> Result<Members, RowError> {
    serde_json::from_slice(payload).map_err(not_an_object)
}

/// Adds members to a record's payload, replacing those of the same names.
pub(super) fn with_members(record: Record, added: Members) -> Result<Record, RowError> {
    let mut all = members(&record.payload)?;
    all.extend(added);
    Ok(Record { payload: serde_json::to_vec(&all).map_err(not_an_object)?, ..record })
}

/// Reads the `wanted` columns of records that were planned with the schema `full`.
pub(super) fn decode(records: &[Record], full: &SchemaRef, wanted: &SchemaRef) -> Result<Incoming> {
    if envelope::columns(full).is_none() || full.fields().len() != envelope::COLUMNS.len() {
        return decode_payloads(records, full, wanted);
    }
    let (mut builder, mut from, mut rejected) = (envelope::Builder::new(), Vec::new(), Refused::new());
    for (at, record) in records.iter().enumerate() {
        match builder.push(record) {
            Ok(()) => from.push(at),
            Err(error) => rejected.push((at, error)),
        }
    }
    Ok(Incoming { rows: pick(&builder.finish(), wanted)?, from, rejected, unplanned: Unplanned::default() })
}

/// Like [`decode`], but every column is a member of the payload.
pub(super) fn decode_payloads(records: &[Record], full: &SchemaRef, wanted: &SchemaRef) -> Result<Incoming> {
    let (mut text, mut starts, mut rejected) = (Vec::new(), Vec::new(), Refused::new());
    for (at, record) in records.iter().enumerate() {
        starts.push(text.len() as u64);
        match line(&record.payload) {
            Ok(line) => text.extend(line),
            Err(error) => rejected.push((at, error)),
        }
        text.push(b'\n');
    }
    let record_at = |offset: u64| starts.partition_point(|start| *start <= offset) - 1;
    let mut decoder = decoder(full, wanted, records.len())?;
    let (text, mut offset) = (Bytes::from(text), 0);
    let (mut parts, mut from, mut unplanned) = (Vec::new(), Vec::new(), Unplanned::default());
    while offset < text.len() {
        let decoded = decoder.decode(&text.slice(offset..), offset as u64, true)?;
        offset += decoded.consumed;
        from.extend(decoded.at.iter().map(|at| record_at(*at)));
        rejected.extend(decoded.rejected.into_iter().map(|bad| (record_at(bad.offset), bad.error)));
        unplanned.add(&decoded.unplanned);
        parts.push(decoded.rows);
    }
    rejected.cold_sort_by_key(|(at, _)| *at);
    Ok(Incoming { rows: concat_batches(wanted, &parts).map_err(unconvertible)?, from, rejected, unplanned })
}

/// A payload as one line of NDJSON, which is never blank.
fn line(payload: &[u8]) -> Result<impl Iterator<Item = u8>, RowError> {
    if !payload.trim_ascii_start().starts_with(b"{") {
        return Err(not_an_object("it does not begin with `{`"));
    }
    // Valid JSON has line breaks only between its tokens.
    if payload.contains(&b'\n') {
        serde_json::from_slice::<IgnoredAny>(payload).map_err(not_an_object)?;
    }
    Ok(payload.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }))
}

fn decoder(full: &SchemaRef, wanted: &SchemaRef, rows: usize) -> Result<Box<dyn TextDecoder>> {
    TextFormat::Ndjson.decoder(DecodeOptions {
        full_schema: full.clone(),
        projection: wanted.fields().iter().map(|field| field.name().clone()).collect(),
        predicate: Predicate::default(),
        batch_rows: rows,
        max_record_bytes: usize::MAX,
    })
}

/// These columns of a schema, in this order.
pub(super) fn projected(full: &SchemaRef, names: &[String]) -> Result<SchemaRef> {
    let fields = names.iter().map(|name| full.field_with_name(name).cloned());
    Ok(Arc::new(Schema::new(fields.collect::<Result<Vec<_>, _>>().map_err(unconvertible)?)))
}

fn not_an_object(why: impl std::fmt::Display) -> RowError {
    RowError::new(codes::SERVICE_RECORD_INVALID, format!("the payload is not a JSON object: {why}"))
}

pub(super) fn unconvertible(error: ArrowError) -> Error {
    Error::runtime(codes::SERVICE_RECORD_INVALID, "rows and records cannot be converted").because(error)
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, Int64Array};
    use arrow::datatypes::{DataType, Field, Int64Type};
    use prost_types::Timestamp;

    use super::*;

    fn record(payload: &[u8]) -> Record {
        Record { record_type: "json".into(), payload: payload.to_vec(), ..Record::default() }
    }

    #[test]
    fn records_without_a_schema_come_back_unchanged() {
        let binary = Record {
            record_type: "avro".into(),
            key: vec![0xFF],
            metadata: [("region".to_owned(), "eu".to_owned())].into(),
            event_time: Some(Timestamp { seconds: -1, nanos: 250_000 }),
            ..record(&[0, 0xC3])
        };
        let invalid = Record { event_time: Some(Timestamp { seconds: i64::MAX, nanos: 0 }), ..record(b"{}") };
        let sent = [record(br#"{"b": 1.10, "a": 2}"#), invalid, binary, record(b"")];
        let schema = envelope::schema();
        let Incoming { rows, from, rejected, .. } = decode(&sent, &schema, &schema).unwrap();
        assert_eq!((from, rejected[0].0), (vec![0, 2, 3], 1));
        let back: Vec<_> = records(&rows.slice(1, 2)).unwrap().into_iter().map(Result::unwrap).collect();
        assert_eq!(back, sent[2..]);

        let names = envelope::COLUMNS.into_iter().chain(["a"]);
        let added: ArrayRef = Arc::new(Int64Array::from(vec![7, 8, 9]));
        let wider =
            RecordBatch::try_from_iter(names.zip(rows.columns().iter().cloned().chain([added]))).unwrap();
        let merged = records(&wider).unwrap();
        assert_eq!(merged[0], Ok(record(br#"{"a":7,"b":1.10}"#)));
        assert_eq!(merged[1].as_ref().unwrap_err().code, "service-record-invalid");
    }

    #[test]
    fn each_payload_becomes_one_row_or_is_rejected() {
        let schema = Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)]));
        let payloads =
            ["{\n  \"n\": 1\n}\n", "", "{\"n\": \"x\"}", "{\"n\": 2}\n{\"n\": 3}", "[]", "{\"n\": 4}"];
        let sent = payloads.map(|payload| record(payload.as_bytes()));
        let Incoming { rows, from, rejected, .. } = decode(&sent, &schema, &schema).unwrap();
        assert_eq!(rows.column(0).as_primitive::<Int64Type>().values().to_vec(), [1, 4]);
        assert_eq!(from, [0, 5]);
        assert_eq!(rejected.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert_eq!(records(&rows).unwrap()[1], Ok(record(br#"{"n":4}"#)));
    }
}
