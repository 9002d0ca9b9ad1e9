//! The format of a queue's messages, for the SDK's queue source and sink.

mod decode;
mod encode;
mod records;
mod settings;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::queue::{Attribute, Decoder, Encoder, MessageFormat};
use conveyor_connector_sdk::settings::invalid;
use conveyor_model::message::MessageSink;
use conveyor_model::source::{DiscoverRequest, SourceContext};
use conveyor_model::{Error, Result};

pub use self::settings::Messages;
use self::settings::{VALUE, type_of};
use crate::config::Format;
use crate::{WriterSchema, codes};

impl Messages {
    /// The columns that are known without `schema`.
    async fn own_columns(&self, queue: &str) -> Result<Vec<FieldRef>> {
        let Some(registry) = self.registry()? else {
            return Ok(Vec::from_iter(
                self.format().is_raw().then(|| Field::new(VALUE, DataType::BinaryView, true).into()),
            ));
        };
        let subject = registry.subject(queue);
        let Some(found) = registry.latest(&subject).await? else { return Ok(Vec::new()) };
        WriterSchema::parse(Some(self.format()), &found)
            .and_then(|schema| schema.columns(self.message.as_deref()))
            .map_err(|why| {
                Error::bad_input(
                    codes::REGISTRY_SCHEMA,
                    format!("the schema of the subject `{subject}` cannot be used"),
                )
                .because(why)
                .help("check `format`, `message` and `registry.subject`")
            })
    }
}

#[async_trait]
impl MessageFormat for Messages {
    fn attributes(&self) -> Vec<Attribute> {
        self.attribute_columns().into_iter().map(|(_, attribute)| attribute).collect()
    }

    async fn columns(&self, queue: &str, request: &DiscoverRequest) -> Result<SchemaRef> {
        let mut fields = self.own_columns(queue).await?;
        let added = self.attribute_columns();
        for declared in
            request.declared.iter().filter(|field| added.iter().all(|(name, _)| name != field.name()))
        {
            match fields.iter_mut().find(|known| known.name() == declared.name()) {
                Some(known) => *known = declared.clone(),
                None if self.format() == Format::Raw => {
                    return Err(invalid(format!("`raw` has no column `{}`", declared.name()))
                        .help("its column is `value`"));
                }
                None => fields.push(declared.clone()),
            }
        }
        if fields.is_empty() && !(request.keeps_other_fields && self.format() == Format::Json) {
            return Err(Error::bad_input(
                codes::SCHEMA_NEEDED,
                "the columns are not known, and are inferred only from the messages of a stream that keeps them",
            )
            .help("declare them under `schema`, name a schema in `registry.subject`, or set `format: raw`"));
        }
        for (name, attribute) in added {
            if fields.iter().any(|known| *known.name() == name) {
                return Err(invalid(format!("there would be two columns `{name}`"))
                    .help("give the added one another name"));
            }
            let declared = request.declared.iter().find(|field| *field.name() == name).cloned();
            fields.push(declared.unwrap_or_else(|| Field::new(name, type_of(&attribute), true).into()));
        }
        Ok(Arc::new(Schema::new(fields)))
    }

    fn infer(&self, bodies: &[bytes::Bytes]) -> Result<Option<SchemaRef>> {
        let mut lines = Vec::new();
        for body in bodies.iter().filter(|_| self.format() == Format::Json) {
            let message = conveyor_connector_sdk::queue::Message::new(None, Some(body.clone()), Vec::new());
            records::split(&message)
                .unwrap_or_default()
                .iter()
                .take(100)
                .for_each(|record| drop(crate::json_line(record, &mut lines)));
        }
        (!lines.is_empty())
            .then(|| Ok(conveyor_formats::TextFormat::Ndjson.infer(&lines, true, &[])?.schema))
            .transpose()
    }

    fn outside_of_messages(&self) -> Option<Vec<String>> {
        (self.format() == Format::Json)
            .then(|| self.attribute_columns().into_iter().map(|(name, _)| name).collect())
    }

    fn message_sink(&self) -> Option<MessageSink> {
        let uses = self.outside_of_messages().filter(|_| self.value_columns.is_none())?;
        Some(MessageSink::new(uses, self.header_columns.values().cloned().collect()))
    }

    fn decoder(&self, queue: &str, context: &SourceContext) -> Result<Box<dyn Decoder>> {
        Ok(Box::new(decode::Rows::new(self, queue, context)?))
    }

    fn encoder(&self, queue: &str, schema: &SchemaRef) -> Result<Box<dyn Encoder>> {
        Ok(Box::new(encode::Bodies::new(self, queue, schema)?))
    }
}
