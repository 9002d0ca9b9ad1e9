//! Rows to messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, SchemaRef};
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_connector_sdk::queue::{Attribute, Encoder, Outgoing};
use conveyor_connector_sdk::settings::invalid;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

use super::settings::Messages;
use crate::{Encoded, ValueWriter, codes, internal};

pub(super) struct Bodies {
    settings: Messages,
    queue: String,
    /// Indices of columns.
    attributes: Vec<(usize, Attribute)>,
    body: Vec<usize>,
    /// `None` for `raw`.
    writer: Option<ValueWriter>,
    schema_id: Option<u32>,
}

impl Bodies {
    pub(super) fn new(settings: &Messages, queue: &str, schema: &SchemaRef) -> Result<Self> {
        let find = |name: &String| {
            schema.index_of(name).map_err(|_| {
                let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
                Error::bad_input(codes::UNKNOWN_COLUMN, format!("there is no column `{name}`"))
                    .help(format!("name one of {}", names.join(", ")))
            })
        };
        let attributes =
            settings.attribute_columns().into_iter().map(|(name, attribute)| Ok((find(&name)?, attribute)));
        let (attributes, is_raw) = (attributes.collect::<Result<Vec<_>>>()?, settings.format().is_raw());
        let is_elsewhere = |at: &usize| {
            attributes.iter().any(|(of, kind)| of == at && (is_raw || matches!(kind, Attribute::Header(_))))
        };
        let body: Vec<usize> = match &settings.value_columns {
            Some(names) => names.iter().map(find).collect::<Result<_>>()?,
            None => (0..schema.fields().len()).filter(|at| !is_elsewhere(at)).collect(),
        };
        if is_raw && body.len() != 1 {
            return Err(invalid("`raw` writes exactly one column").help("name it in `valueColumns`"));
        }
        let scalars = attributes.iter().map(|(at, _)| at).chain(body.iter().filter(|_| is_raw));
        if let Some(field) = scalars.map(|at| schema.field(*at)).find(|field| field.data_type().is_nested()) {
            return Err(invalid(format!("`{}` cannot be written as text", field.name()))
                .help("cast it to a string in a step"));
        }
        settings.check_registry()?;
        let writer =
            ValueWriter::new(settings.format(), &Arc::new(schema.project(&body).map_err(internal)?))?;
        Ok(Self {
            settings: settings.clone(),
            queue: queue.to_owned(),
            attributes,
            body,
            writer,
            schema_id: None,
        })
    }

    async fn register(&mut self, columns: &SchemaRef) -> Result<()> {
        let Some(registry) = self.settings.registry()? else { return Ok(()) };
        let (subject, own) =
            (registry.subject(&self.queue), self.writer.as_ref().and_then(ValueWriter::schema));
        if let Some(version) = self.settings.registry.as_ref().and_then(|config| config.version.as_deref()) {
            let (format, message) = (self.settings.format(), self.settings.message.as_deref());
            let (writer, id) =
                ValueWriter::existing(&registry, (&subject, version), format, message, columns).await?;
            (self.writer, self.schema_id) = (Some(writer), Some(id));
        } else if let Some((kind, text)) = own {
            self.schema_id = Some(registry.register(&subject, kind, &text).await?);
        }
        Ok(())
    }
}

fn raw(column: &ArrayRef, out: &mut Encoded) -> Result<()> {
    let bytes =
        if column.data_type().is_binary() { Ok(column.clone()) } else { cast(column, &DataType::Utf8View) };
    let bytes = bytes.and_then(|bytes| cast(&bytes, &DataType::BinaryView)).map_err(internal)?;
    for (row, value) in bytes.as_binary_view().iter().enumerate() {
        let Some(value) = value else {
            out.refused.push((row, RowError::new(codes::FORMAT_VALUE, "a message's body cannot be null")));
            continue;
        };
        out.values.push(out.bytes.len()..out.bytes.len() + value.len());
        out.bytes.extend_from_slice(value);
    }
    Ok(())
}

#[async_trait]
impl Encoder for Bodies {
    async fn encode(&mut self, rows: &RecordBatch) -> Result<(Vec<Outgoing>, Refused)> {
        let (values, mut out) = (rows.project(&self.body).map_err(internal)?, Encoded::default());
        if self.schema_id.is_none() {
            self.register(values.schema_ref()).await?;
        }
        match &mut self.writer {
            Some(writer) => writer.encode(&values, &mut out)?,
            None => raw(values.column(0), &mut out)?,
        }
        for nth in 0..out.values.len() {
            out.value(nth, self.schema_id);
        }
        let (bytes, mut refused) = (Bytes::from(out.bytes), BTreeMap::from_iter(out.refused));
        let mut messages = vec![Outgoing::default(); out.values.len()];
        for ((message, range), row) in
            messages.iter_mut().zip(out.values).zip((0..).filter(|row| !refused.contains_key(row)))
        {
            (message.row, message.body) = (row, bytes.slice(range));
        }
        for (at, attribute) in &self.attributes {
            let (nulls, name) = (rows.column(*at).logical_nulls(), rows.schema_ref().field(*at).name());
            let texts = cast(rows.column(*at), &DataType::Utf8View).map_err(internal)?;
            for message in messages
                .iter_mut()
                .filter(|message| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(message.row)))
            {
                let text = texts.as_string_view().value(message.row).to_owned();
                match attribute {
                    _ if texts.is_null(message.row) => {
                        refused.insert(
                            message.row,
                            RowError::new(codes::CAST_FAILED, format!("`{name}` is not text")).column(name),
                        );
                    }
                    Attribute::Header(header) => message.headers.push((header.as_str().into(), text)),
                    Attribute::Key => message.key = Some(text),
                    _ => message.id = text,
                }
            }
        }
        messages.retain(|message| !refused.contains_key(&message.row));
        Ok((messages, refused.into_iter().collect()))
    }
}
