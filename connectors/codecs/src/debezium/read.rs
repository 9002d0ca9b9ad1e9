//! Rewrites each change event as one flat JSON object, which is then read like any JSON value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_connector_sdk::tables::{CHANGE, Definition, TABLE};
use conveyor_formats::DecodeOptions;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::SchemaFact;
use conveyor_model::replica::unchanged_columns;
use conveyor_model::{Error, Result};
use md5::{Digest as _, Md5};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::logical::{Encoding, Logical};
use super::{avro, fields};
use crate::Message;
use crate::avro::AvroSchema;
use crate::codes;
use crate::config::invalid;
use crate::registered::{MAX_SCHEMAS, id_missing, id_unknown, unusable};
use crate::registry::{Registered, Registry};
use crate::{Decoded, JsonReader, framed};
use conveyor_model::changes::{MISSING, TIME};

/// What Debezium puts into `before` for a column outside the replica identity, unless that has a default.
const FILLERS: [&str; 5] = ["null", r#""""#, "[]", "{}", r#""{}""#];
/// A value in `before` with this many bytes is not a column's default.
const LARGE: usize = 1024;

/// By column: its type, and its default as JSON.
type Types = Arc<BTreeMap<String, (Logical, Option<String>)>>;
/// Values stay text, so that numbers keep their digits.
type Row<'a> = BTreeMap<String, &'a RawValue>;

/// A key or value with its schema.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Embedded<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    payload: &'a RawValue,
}

#[derive(Deserialize)]
struct Event<'a> {
    op: String,
    #[serde(borrow)]
    before: Option<Row<'a>>,
    after: Option<Row<'a>>,
    source: Option<Origin>,
}

#[derive(Clone, Default, Deserialize)]
struct Origin {
    db: Option<String>,
    schema: Option<String>,
    table: Option<String>,
    ts_ms: Option<i64>,
    ts_us: Option<i64>,
}

/// Turns change events into the rows of a change stream.
pub struct EventReader {
    rows: JsonReader,
    /// Set for Avro.
    registry: Option<Registry>,
    by_id: BTreeMap<u32, Result<(AvroSchema, Types), String>>,
    by_text: BTreeMap<String, Types>,
    /// For events without a schema.
    declared: Types,
    /// The columns that the pipeline uses.
    used: BTreeSet<String>,
    /// The placeholder for a value that the database did not send, as each type writes it.
    unavailable: Vec<String>,
    keeps_tombstones: bool,
    /// A sink applies the changes to a table.
    is_applied: bool,
    /// A needless delete before an update does no harm.
    splits_updates: bool,
    /// Rows have the column of [`unchanged_columns`].
    lists_unchanged: bool,
    stops_at_incomplete_insert: bool,
}

/// A change as flat objects.
struct Flat {
    /// The delete of an update's old row.
    old: Option<String>,
    new: String,
}

/// Why an event gives no row.
enum Unread {
    Rejected(RowError),
    IncompleteInsert(RowError),
}

impl From<RowError> for Unread {
    fn from(error: RowError) -> Self {
        Self::Rejected(error)
    }
}

impl EventReader {
    /// Reads Avro if it has a registry, and JSON otherwise.
    pub fn new(
        options: DecodeOptions,
        registry: Option<Registry>,
        encodings: &BTreeMap<String, Encoding>,
        placeholder: &str,
        keeps_tombstones: bool,
        stops_at_incomplete_insert: bool,
    ) -> Result<Self> {
        let declared = options.full_schema.fields().iter().filter_map(|field| {
            Some((
                field.name().clone(),
                (Logical::declared(field.data_type(), encodings.get(field.name()).copied())?, None),
            ))
        });
        let (text, bytes) = (placeholder, STANDARD.encode(placeholder));
        let uuid = uuid::Builder::from_md5_bytes(Md5::digest(text).into()).into_uuid().to_string();
        let map = json!({text: text});
        let forms = json!([text, bytes, [text], [bytes], text.as_bytes(), [uuid], map.to_string(), map]);
        let forms = forms.as_array().into_iter().flatten().filter(|_| !text.is_empty());
        let is_applied =
            options.full_schema.field_with_name(MISSING).is_ok_and(|field| *field == unchanged_columns());
        Ok(Self {
            is_applied,
            splits_updates: SchemaFact::FEEDS_ONLY_TABLES.is_set(&options.full_schema),
            lists_unchanged: is_applied && options.projection.iter().any(|name| name == MISSING),
            stops_at_incomplete_insert: is_applied && stops_at_incomplete_insert,
            declared: Arc::new(declared.collect()),
            used: options.projection.iter().cloned().collect(),
            rows: JsonReader::new(options)?,
            registry,
            by_id: BTreeMap::new(),
            by_text: BTreeMap::new(),
            unavailable: forms.map(Value::to_string).collect(),
            keeps_tombstones,
        })
    }

    /// Fails unless each encoding belongs to a column that can have it.
    pub fn check(columns: &[FieldRef], encodings: &BTreeMap<String, Encoding>) -> Result<()> {
        for (name, encoding) in encodings {
            let column = columns.iter().find(|field| field.name() == name);
            if column.and_then(|field| Logical::declared(field.data_type(), Some(*encoding))).is_none() {
                return Err(invalid(format!("`{name}` under `encodings` is not a column of a type with that encoding"))
                    .help("declare it under `schema`: as a decimal for `base64`, otherwise as a time or a timestamp"));
            }
        }
        Ok(())
    }

    /// The schema ids that [`EventReader::fetch_schemas`] would ask for.
    pub fn unknown(&self, records: &[impl Message]) -> BTreeSet<u32> {
        let parts = records.iter().filter_map(|record| self.content(record));
        let ids = parts.filter_map(|bytes| Some(framed(bytes)?.0));
        ids.filter(|id| self.registry.is_some() && !self.by_id.contains_key(id)).collect()
    }

    /// Fetches the schemas that decoding these records needs.
    pub async fn fetch_schemas(&mut self, topic: &str, records: &[impl Message]) -> Result<()> {
        let Some(registry) = &self.registry else { return Ok(()) };
        if self.by_id.len() >= MAX_SCHEMAS {
            self.by_id.clear();
        }
        for id in self.unknown(records) {
            let Some(found) = registry.by_id(id, &registry.subject(topic)).await? else { continue };
            let with_types = |schema: AvroSchema| {
                let types = types(&avro::to_connect(&schema.tree()));
                (schema, types)
            };
            self.by_id.insert(id, AvroSchema::parse(&found).map(with_types));
        }
        Ok(())
    }

    /// Adds the rows of each record to `out`, or rejects it.
    pub fn decode(&mut self, records: &[impl Message], out: &mut Decoded) -> Result<()> {
        let (mut flat, mut owners, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
        for (at, record) in records.iter().enumerate() {
            match self.flatten(record) {
                Ok(change) => {
                    let lines = change.into_iter().flat_map(|Flat { old, new }| old.into_iter().chain([new]));
                    flat.extend(lines);
                    owners.resize(flat.len(), at);
                }
                Err(Unread::IncompleteInsert(error)) if self.stops_at_incomplete_insert => {
                    let message =
                        "a row whose key has changed would be deleted, and cannot be inserted again";
                    return Err(Error::bad_input(codes::DEBEZIUM_UNAVAILABLE, message)
                        .because(error.message)
                        .at_position(record.offset())
                        .help("set `onIncompleteInsert: dlq` to go on without the row, and have Debezium take a snapshot of it"));
                }
                Err(Unread::Rejected(error) | Unread::IncompleteInsert(error)) => rejected.push((at, error)),
            }
        }
        self.rows.decode(&flat, out)?;
        let indices =
            out.parts.iter_mut().flat_map(|(_, from)| from).chain(out.bad.iter_mut().map(|(at, _)| at));
        indices.for_each(|at| *at = owners[*at]);
        out.bad.extend(rejected);
        Ok(())
    }

    /// The value, or the key of a tombstone that is read.
    fn content<'a>(&self, record: &'a impl Message) -> Option<&'a [u8]> {
        record.value().or(record.key().filter(|_| self.keeps_tombstones))
    }

    /// `None` for a record that is no change.
    fn flatten(&mut self, record: &impl Message) -> Result<Option<Flat>, Unread> {
        let Some(bytes) = self.content(record) else { return Ok(None) };
        let (json, types) = if self.registry.is_some() { self.avro(bytes)? } else { self.json(bytes)? };
        let event = match record.value() {
            Some(_) => serde_json::from_str(&json),
            None => serde_json::from_str(&json)
                .map(|before| Some(Event { op: "d".into(), before, after: None, source: None })),
        };
        let Some(Event { op, before, after, source }) = event.map_err(no_event)? else { return Ok(None) };
        let (change, row) = match op.as_str() {
            "c" | "r" => ("insert", after.as_ref()),
            "u" => ("update", after.as_ref()),
            "d" => ("delete", before.as_ref()),
            "t" => ("truncate", Some(&Row::new())),
            "m" => return Ok(None),
            other => return Err(no_event(format!("`op` is `{other:.20}`")).into()),
        };
        let (row, source) =
            (row.ok_or_else(|| no_event(format!("the {change} has no row")))?, source.unwrap_or_default());
        let mut old = None;
        // A needless delete would cascade in the destination, so the record or the sink has to know that the key has changed.
        let may_delete = self.is_applied
            && op == "u"
            && (self.lists_unchanged || self.splits_updates || record.key().is_some());
        if let Some(before) = before.as_ref().filter(|of| may_delete && may_change_key(record, of, row)) {
            let mut line = source.clone().head("delete", false);
            self.write_values(&mut line, before, None, &types)?;
            let same =
                before.iter().filter(|(name, old)| row.get(*name).is_some_and(|new| new.get() == old.get()));
            old = Some(self.close(line, &Vec::from_iter(same.map(|(name, _)| name.as_str()))));
        }
        let mut line = source.head(change, op == "r");
        let may_omit = self.lists_unchanged && op == "u" && old.is_none();
        let least_bytes = if may_omit { LARGE } else { 0 };
        let lacking =
            self.write_values(&mut line, row, before.as_ref().map(|row| (row, least_bytes)), &types)?;
        match (change, lacking.first()) {
            ("insert", Some(name)) => Err(Unread::IncompleteInsert(unavailable(name))),
            ("update", Some(name)) if !may_omit => Err(unavailable(name).into()),
            ("update", _) => Ok(Some(Flat { old, new: self.close(line, &lacking) })),
            _ => Ok(Some(Flat { old, new: line + "}" })),
        }
    }

    /// Appends a row's values, and returns the used columns that have none. A placeholder is replaced by the value in
    /// `before`, if that has at least the given bytes and is not made up by Debezium.
    fn write_values<'a>(
        &self,
        line: &mut String,
        row: &'a Row<'_>,
        before: Option<(&Row<'_>, usize)>,
        types: &Types,
    ) -> Result<Vec<&'a str>, RowError> {
        let (mut lacking, plain) = (Vec::new(), (Logical::Plain, None));
        for (name, value) in row {
            if [CHANGE, TABLE, TIME].contains(&name.as_str()) || self.lists_unchanged && name == MISSING {
                return Err(no_event(format!(
                    "its table has a column `{name}`, which the change stream adds"
                )));
            }
            let (logical, default) = types.get(name).unwrap_or(&plain);
            let old = || {
                let (old, least_bytes) = (before?.0.get(name)?.get(), before?.1);
                (old.len() >= least_bytes && !FILLERS.contains(&old) && default.as_deref() != Some(old))
                    .then_some(old)
            };
            let is_known = |text: &&str| self.unavailable.iter().all(|form| form != text);
            let value = match Some(value.get()).filter(is_known).or_else(|| old().filter(is_known)) {
                _ if !self.used.contains(name) => value.get().into(),
                Some(value) => logical.plain(value).map_err(|why| {
                    RowError::new(codes::CAST_FAILED, format!("column `{name}`: {why}")).column(name)
                })?,
                None => {
                    lacking.push(name.as_str());
                    continue;
                }
            };
            line.extend([",", &json!(name).to_string(), ":", &value]);
        }
        Ok(lacking)
    }

    /// Ends a flat object.
    fn close(&self, line: String, unchanged: &[&str]) -> String {
        match self.lists_unchanged && !unchanged.is_empty() {
            true => format!(r#"{line},"{MISSING}":{}}}"#, json!(json!(unchanged).to_string())),
            false => line + "}",
        }
    }

    fn json(&mut self, bytes: &[u8]) -> Result<(String, Types), RowError> {
        let json = str::from_utf8(framed(bytes).map_or(bytes, |(_, json)| json)).map_err(no_event)?;
        let Ok(Embedded { schema, payload }) = serde_json::from_str(json) else {
            return Ok((json.to_owned(), self.declared.clone()));
        };
        if !self.by_text.contains_key(schema.get()) {
            if self.by_text.keys().map(String::len).sum::<usize>() > 16 << 20 {
                self.by_text.clear();
            }
            let parsed: Option<Value> = serde_json::from_str(schema.get()).map_err(no_event)?;
            self.by_text.insert(
                schema.get().to_owned(),
                parsed.as_ref().map_or_else(|| self.declared.clone(), types),
            );
        }
        Ok((payload.get().to_owned(), self.by_text[schema.get()].clone()))
    }

    fn avro(&self, bytes: &[u8]) -> Result<(String, Types), RowError> {
        let (id, rest) = framed(bytes).ok_or_else(id_missing)?;
        let (schema, types) =
            self.by_id.get(&id).ok_or_else(|| id_unknown(id))?.as_ref().map_err(|why| unusable(id, why))?;
        let (index, mut rest) = schema.split(rest).ok_or_else(id_missing)?;
        let (record, mut bad) = (schema.at(index).map_err(|why| unusable(id, &why))?, Vec::new());
        record.well_formed(&[(0, rest)], &mut bad);
        if let Some((_, error)) = bad.pop() {
            return Err(error);
        }
        let value =
            avro::value(&record.expanded, &mut rest).ok_or_else(|| no_event("it is not valid Avro"))?;
        Ok((value.to_string(), types.clone()))
    }
}

impl Origin {
    /// The start of a flat object, with the [`change_columns`].
    fn head(self, change: &str, is_snapshot: bool) -> String {
        let table = self.table.map(|name| match self.schema.or(self.db) {
            Some(schema) => Definition { schema, name, ..Definition::default() }.qualified(),
            None => name,
        });
        let time = self.ts_us.or(self.ts_ms.and_then(|ms| ms.checked_mul(1000))).filter(|_| !is_snapshot);
        let time = time
            .and_then(arrow::temporal_conversions::timestamp_us_to_datetime)
            .map(|time| format!("{time:?}Z"));
        format!(r#"{{"{CHANGE}":"{change}","{TABLE}":{},"{TIME}":{}"#, json!(table), json!(time))
    }
}

/// The columns that every change has.
pub fn change_columns() -> [FieldRef; 3] {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    [(CHANGE, DataType::Utf8View), (TABLE, DataType::Utf8View), (TIME, time)]
        .map(|(name, kind)| Arc::new(Field::new(name, kind, true)))
}

/// The table's columns in the Avro schema of its events.
pub fn avro_columns(found: &Registered) -> Result<Vec<FieldRef>, String> {
    let schema = avro::to_connect(&AvroSchema::parse(found)?.tree());
    Ok(columns(after(&schema).ok_or("it is not that of Debezium's events, which have a record `after`")?))
}

/// From events as lines: the columns of each schema among them, and the rows of those without one, as lines.
pub fn sampled_columns(lines: &[u8]) -> (Vec<FieldRef>, Vec<u8>) {
    let (mut all, mut rows, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for line in lines.split(|byte| *byte == b'\n') {
        let event: Row<'_> = serde_json::from_slice(line).unwrap_or_default();
        if let Some(schema) = event.get("schema").map(|schema| schema.get()).filter(|text| seen.insert(*text))
        {
            all.extend(
                after(&serde_json::from_str(schema).unwrap_or_default()).into_iter().flat_map(columns),
            );
        } else if let Some(row) = event.get("after").filter(|row| row.get().starts_with('{')) {
            rows.extend(row.get().bytes().chain(*b"\n"));
        }
    }
    (all, rows)
}

fn after(schema: &Value) -> Option<&Value> {
    fields(schema).iter().find(|field| field["field"] == "after" && !fields(field).is_empty())
}

fn columns(row: &Value) -> Vec<FieldRef> {
    fields(row).iter().map(|field| Arc::new(Logical::of(field).0)).collect()
}

/// From the schema of an event or of a key.
fn types(schema: &Value) -> Types {
    let all = fields(after(schema).unwrap_or(schema)).iter().map(|schema| {
        let (field, logical) = Logical::of(schema);
        (field.name().clone(), (logical, schema.get("default").map(Value::to_string)))
    });
    Arc::new(all.collect())
}

/// Whether an update may have changed the row's key. Debezium splits such an update itself only if it knows the key.
fn may_change_key(record: &impl Message, before: &Row<'_>, after: &Row<'_>) -> bool {
    let differs = |name: &String| {
        before.get(name).zip(after.get(name)).is_some_and(|(old, new)| old.get() != new.get())
    };
    let Some(key) = record.key() else { return before.keys().any(differs) };
    let key = serde_json::from_slice(key).map_or(key, |key: Embedded<'_>| key.payload.get().as_bytes());
    match serde_json::from_slice::<Option<Row<'_>>>(key) {
        Ok(key) => key.as_ref().unwrap_or(before).keys().any(differs),
        Err(_) => false,
    }
}

fn no_event(why: impl std::fmt::Display) -> RowError {
    RowError::new(
        codes::DEBEZIUM_EVENT,
        format!("the record cannot be read as a Debezium change event: {why}"),
    )
}

fn unavailable(column: &str) -> RowError {
    let why = format!(
        "Debezium did not get the large unchanged value of `{column}`: give the table `REPLICA IDENTITY FULL`, let Debezium \
         reselect the column, or drop it in a step"
    );
    RowError::new(codes::DEBEZIUM_UNAVAILABLE, why).column(column)
}
