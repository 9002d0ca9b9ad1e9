//! The settings that map a queue's messages to columns.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, TimeUnit};
use conveyor_connector_sdk::queue::Attribute;
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;

use crate::config::Format;
use crate::registry::{Registry, RegistryConfig};

/// The column of the format `raw`.
pub(super) const VALUE: &str = "value";

/// A connector flattens these into its settings.
#[derive(Debug, Clone, Settings)]
pub struct Messages {
    /// Format of the bodies. `avro` and `protobuf` require `registry`; `raw` is one column with the bytes.
    #[setting(default = "json")]
    format: Body,
    /// A schema registry with Confluent's API and wire format.
    #[setting(operational)]
    pub(super) registry: Option<RegistryConfig>,
    /// Protobuf: the message type. By default the first one in the schema.
    pub(super) message: Option<String>,
    /// The column with each message's id.
    id_column: Option<String>,
    /// The column with each message's subject (NATS), routing key (RabbitMQ) or group (SQS).
    pub key_column: Option<String>,
    /// Adds a column with the time at which the message was sent.
    #[setting(only = Source)]
    timestamp_column: Option<String>,
    /// Headers or message attributes, as `{header: column}`.
    #[setting(default)]
    pub header_columns: BTreeMap<String, String>,
    /// The columns of the body. By default all but the headers, and with `format: raw` the id and the key.
    #[setting(only = Sink)]
    pub(super) value_columns: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, Settings)]
enum Body {
    Json,
    Avro,
    Protobuf,
    Raw,
}

impl Messages {
    /// The format of the bodies.
    pub fn format(&self) -> Format {
        match self.format {
            Body::Json => Format::Json,
            Body::Avro => Format::Avro,
            Body::Protobuf => Format::Protobuf,
            Body::Raw => Format::Raw,
        }
    }

    pub(super) fn check_registry(&self) -> Result<()> {
        if self.registry.is_some() != self.format().has_schemas() {
            return Err(invalid("Avro and Protobuf need `registry`, and the other formats take none")
                .help("check `format` and `registry`"));
        }
        self.registry.iter().try_for_each(RegistryConfig::check)
    }

    pub(super) fn registry(&self) -> Result<Option<Registry>> {
        self.check_registry()?;
        self.registry.as_ref().map(Registry::new).transpose()
    }

    pub(super) fn attribute_columns(&self) -> Vec<(String, Attribute)> {
        let single = [
            (&self.id_column, Attribute::Id),
            (&self.key_column, Attribute::Key),
            (&self.timestamp_column, Attribute::Timestamp),
        ];
        let headers = self
            .header_columns
            .iter()
            .map(|(header, column)| (column.clone(), Attribute::Header(header.clone())));
        single
            .into_iter()
            .filter_map(|(name, attribute)| Some((name.clone()?, attribute)))
            .chain(headers)
            .collect()
    }
}

/// The type of an attribute's column, unless another is declared.
pub(super) fn type_of(attribute: &Attribute) -> DataType {
    match attribute {
        Attribute::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        _ => DataType::Utf8View,
    }
}
