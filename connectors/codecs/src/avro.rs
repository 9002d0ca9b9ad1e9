//! Avro values, read by the decoder of Avro files.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_formats::avro::shape::{Bytes, Shape};
use conveyor_formats::avro::{Decoder, names};
use conveyor_formats::guard::guarded;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use serde_json::{Value, json};

use super::avro_default;
use super::evolve::Definition;
use super::writer::Payload;
use crate::codes;
use crate::registry::Registered;
use crate::varint::signed;

/// Memory limit for a decoded value: a base, plus an amount per encoded byte.
const ALLOWED: (u64, u64) = (64 << 10, 256);

/// The column that names the branch, if the schema is a union.
pub(super) const TYPE: &str = "_type";

pub struct AvroSchema {
    /// One, or the branches of a union.
    pub(super) records: Vec<AvroRecord>,
    pub(super) is_union: bool,
}

/// A record type. Any other type is read as a record with the one field `value`, which is encoded alike.
pub(super) struct AvroRecord {
    /// Without its namespace.
    pub(super) name: String,
    is_wrapped: bool,
    /// With every reference replaced by its definition.
    pub(super) expanded: Value,
    shape: Arc<Shape>,
    decoder: Decoder,
}

impl AvroSchema {
    pub(super) fn parse(found: &Registered) -> Result<Self, String> {
        let parse =
            |text: &str| serde_json::from_str::<Value>(text).map_err(|e| format!("it is not Avro: {e}"));
        let mut imports = BTreeMap::new();
        for text in found.imports.values() {
            let import = names::simple(parse(text)?);
            imports.insert(import["name"].as_str().unwrap_or_default().to_owned(), import);
        }
        let written = parse(&found.schema)?;
        let mut schema = names::simple(written.clone());
        inline(&mut schema, &mut imports);
        if let Some(name) = names::recursive(&schema) {
            return Err(format!("the type `{name}` is recursive, which a column type cannot be"));
        }
        // This also limits the size of the expanded schema.
        Shape::parse(wrapped(schema.clone()).to_string().as_bytes())?;
        expand(&mut schema, &mut BTreeMap::new());
        let is_union = schema.is_array();
        let branches = |schema| if let Value::Array(all) = schema { all } else { vec![schema] };
        let records = branches(schema).into_iter().zip(branches(written)).map(|(kind, written)| {
            let name = [&written, &written["name"], &written["type"]].into_iter().find_map(Value::as_str);
            AvroRecord::new(name.and_then(|name| name.rsplit('.').next()).unwrap_or_default(), kind)
        });
        Ok(Self { records: records.collect::<Result<_, _>>()?, is_union })
    }

    /// The whole schema, with every reference replaced by its definition.
    pub(super) fn tree(&self) -> Value {
        match &self.records[..] {
            [only] if !self.is_union => only.expanded.clone(),
            all => all.iter().map(|record| record.expanded.clone()).collect(),
        }
    }

    /// The fields of each record type.
    pub(super) fn columns(&self) -> Vec<SchemaRef> {
        let records = self.records.iter().filter(|record| record.name != "null");
        records.map(|record| record.decoder.schema.clone()).collect()
    }

    /// Whether it is a single type other than a record.
    pub(super) fn is_wrapped(&self) -> bool {
        !self.is_union && self.records[0].is_wrapped
    }

    /// Splits a value into the index of its branch, if any, and the rest.
    pub(super) fn split<'a>(&self, value: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let mut rest = value;
        if self.is_union {
            signed(&mut rest)?;
        }
        Some(value.split_at(value.len() - rest.len()))
    }

    pub(super) fn at(&self, mut index: &[u8]) -> Result<&AvroRecord, String> {
        let record = self.records.get(signed(&mut index).unwrap_or(0) as usize);
        record.ok_or_else(|| "it does not have the branch of the value".to_owned())
    }
}

impl AvroRecord {
    fn new(name: &str, kind: Value) -> Result<Self, String> {
        let is_wrapped = kind["type"] != "record";
        let expanded = wrapped(kind);
        let text = expanded.to_string();
        let (shape, decoder) =
            (Shape::parse(text.as_bytes())?, catch_panic(|| Decoder::new(text.as_bytes()))?);
        Ok(Self { name: name.to_owned(), is_wrapped, expanded, shape, decoder })
    }

    pub(super) fn definitions(&self) -> Vec<Definition<'_>> {
        definitions(&self.expanded)
    }

    /// The definition of [`TYPE`], which no value holds.
    pub(super) fn type_column(&self) -> Definition<'_> {
        let default = || default_of(&json!("string"), &json!(self.name));
        Definition { name: TYPE, default: Some(Box::new(default)), ..Definition::default() }
    }

    /// The values that hold exactly one record. Decoding is back to back, so any other would shift the rest.
    pub(super) fn well_formed<'a>(&self, payloads: &[Payload<'a>], bad: &mut Refused) -> Vec<Payload<'a>> {
        let mut good = Vec::with_capacity(payloads.len());
        for &(at, payload) in payloads {
            let mut rest = Bytes::new(payload);
            match self.shape.walk(&mut rest, ALLOWED.0 + ALLOWED.1 * payload.len() as u64) {
                Ok(_) if rest.left() == 0 => good.push((at, payload)),
                Ok(_) => bad.push((at, broken("bytes follow the record"))),
                Err(why) => bad.push((at, broken(why))),
            }
        }
        good
    }

    pub(super) fn decode(&self, payloads: &[Payload<'_>]) -> Result<RecordBatch, RowError> {
        let bytes = payloads.iter().map(|(_, payload)| *payload).collect::<Vec<_>>().concat();
        catch_panic(|| self.decoder.decode(payloads.len(), &bytes)).map_err(|why| broken(&why))
    }
}

/// The kind of a type, such as `long` or `record`.
pub(super) fn word(kind: &Value) -> &str {
    kind.as_str().or(kind["type"].as_str()).unwrap_or_default()
}

/// A record type as it is, and any other type as the only field of a record.
fn wrapped(kind: Value) -> Value {
    match kind["type"] == "record" {
        true => kind,
        false => with_one_field(kind),
    }
}

fn with_one_field(kind: Value) -> Value {
    json!({"type": "record", "name": "_value", "fields": [{"name": "value", "type": kind}]})
}

/// The fields of the record that a type holds, if it is one, an optional one, or a list or map of them.
fn definitions(kind: &Value) -> Vec<Definition<'_>> {
    if let Value::Array(branches) = kind {
        let mut values = branches.iter().filter(|branch| *branch != "null");
        return values.next().filter(|_| values.next().is_none()).map(definitions).unwrap_or_default();
    }
    if let Some(items) = kind.get("items") {
        return definitions(items);
    }
    if let Some(values) = kind.get("values") {
        let entry = |name, members| Definition { name, members, ..Definition::default() };
        return vec![entry("key", Vec::new()), entry("value", definitions(values))];
    }
    kind["fields"].as_array().into_iter().flatten().map(definition).collect()
}

fn definition(field: &Value) -> Definition<'_> {
    let default = move || default_of(&field["type"], &field["default"]);
    Definition {
        name: field["name"].as_str().unwrap_or_default(),
        aliases: field["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str).collect(),
        number: None,
        default: if field["default"].is_null() { None } else { Some(Box::new(default)) },
        members: definitions(&field["type"]),
    }
}

fn default_of(kind: &Value, value: &Value) -> Result<RecordBatch, String> {
    let mut bytes = Vec::new();
    avro_default::encode(kind, value, &mut bytes).ok_or_else(|| format!("{value} is not of its type"))?;
    let schema = with_one_field(kind.clone()).to_string();
    catch_panic(|| Decoder::new(schema.as_bytes())?.decode(1, &bytes))
}

fn broken(why: &str) -> RowError {
    RowError::new(codes::AVRO_BROKEN, format!("the value is not valid Avro for its schema: {why}"))
}

/// Runs the library, which may panic on bad input.
fn catch_panic<T, E: ToString>(work: impl FnOnce() -> Result<T, E>) -> Result<T, String> {
    guarded("", || Ok(work()))
        .map_err(|panic| panic.cause_text().unwrap_or_default())?
        .map_err(|e| e.to_string())
}

/// Inlines each imported type's definition at its first use.
fn inline(kind: &mut Value, imports: &mut BTreeMap<String, Value>) {
    if let Some(definition) = kind.as_str().and_then(|name| imports.remove(name)) {
        *kind = definition;
    }
    parts(kind).into_iter().for_each(|part| inline(part, imports));
}

/// Replaces each use of a named type by its definition, so that every part of the schema stands alone.
fn expand(kind: &mut Value, named: &mut BTreeMap<String, Value>) {
    let is_field = kind["name"].is_string();
    let reference = kind.as_str().or(kind["type"].as_str().filter(|_| !is_field));
    if let Some(definition) = reference.and_then(|name| named.get(name)) {
        return kind.clone_from(definition);
    }
    parts(kind).into_iter().for_each(|part| expand(part, named));
    if let (Some("record" | "enum" | "fixed"), Some(name)) = (kind["type"].as_str(), kind["name"].as_str()) {
        named.insert(name.to_owned(), kind.clone());
    }
}

/// The types and fields directly within a type or field.
fn parts(kind: &mut Value) -> Vec<&mut Value> {
    match kind {
        Value::Array(all) => all.iter_mut().collect(),
        Value::Object(object) => {
            let parts = object.iter_mut();
            let parts =
                parts.filter(|(key, _)| matches!(key.as_str(), "type" | "items" | "values" | "fields"));
            parts.map(|(_, part)| part).collect()
        }
        _ => Vec::new(),
    }
}
