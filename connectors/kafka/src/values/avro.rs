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
use serde_json::Value;

use super::registered::Payload;
use crate::codes;
use crate::registry::Registered;

/// Memory limit for a decoded value: a base, plus an amount per encoded byte.
const ALLOWED: (u64, u64) = (64 << 10, 256);

pub(crate) struct AvroSchema {
    shape: Arc<Shape>,
    decoder: Decoder,
}

impl AvroSchema {
    pub(super) fn parse(found: &Registered) -> Result<Self, String> {
        let parse = |text: &str| {
            serde_json::from_str(text).map(names::simple).map_err(|e| format!("it is not Avro: {e}"))
        };
        let mut imports = BTreeMap::new();
        for text in found.imports.values() {
            let import = parse(text)?;
            imports.insert(import["name"].as_str().unwrap_or_default().to_owned(), import);
        }
        let mut schema = parse(&found.schema)?;
        inline(&mut schema, &mut imports);
        if let Some(name) = names::recursive(&schema) {
            return Err(format!("the type `{name}` is recursive, which a column type cannot be"));
        }
        let text = schema.to_string();
        Ok(Self {
            shape: Shape::parse(text.as_bytes())?,
            decoder: catch_panic(|| Decoder::new(text.as_bytes()))?,
        })
    }

    pub(super) fn columns(&self) -> SchemaRef {
        self.decoder.schema.clone()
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
    match kind {
        Value::Array(all) => all.iter_mut().for_each(|one| inline(one, imports)),
        Value::Object(object) => {
            let parts = object
                .iter_mut()
                .filter(|(key, _)| matches!(key.as_str(), "type" | "items" | "values" | "fields"));
            parts.for_each(|(_, part)| inline(part, imports));
        }
        _ => {}
    }
}
