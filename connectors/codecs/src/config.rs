//! The formats and envelopes of messages.

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;

use crate::codes;
use crate::registry::RegistryConfig;

/// How a message's value is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub enum Format {
    /// A JSON object.
    Json,
    /// Avro with a schema id.
    Avro,
    /// Protobuf with a schema id.
    Protobuf,
    /// The bytes of one column.
    Raw,
    /// As `Raw`, with columns for the key, time and headers.
    Record,
}

/// What surrounds a row in a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub enum Envelope {
    /// A change event of Debezium.
    Debezium,
}

impl Format {
    /// Whether it needs a registry.
    pub fn has_schemas(self) -> bool {
        matches!(self, Self::Avro | Self::Protobuf)
    }

    /// Whether a value is the bytes of one column.
    pub fn is_raw(self) -> bool {
        matches!(self, Self::Raw | Self::Record)
    }

    /// Checks that the registry and the envelope fit the format.
    pub fn check(self, registry: Option<&RegistryConfig>, envelope: Option<Envelope>) -> Result<()> {
        if envelope.is_some() && !matches!(self, Self::Json | Self::Avro) {
            return Err(invalid("`envelope` needs JSON or Avro").help("set `format` to `json` or `avro`"));
        }
        match registry {
            Some(registry) => registry.check(),
            None if self.has_schemas() => {
                Err(invalid("Avro and Protobuf need a schema registry").help("add `registry: {url: …}`"))
            }
            None => Ok(()),
        }
    }
}

/// The error for a wrong setting.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::bad_input(codes::KAFKA_SETTINGS, message)
}

/// Resolves a secret's current value.
pub fn reveal(secret: &SecretRef) -> Result<String> {
    String::from_utf8(EnvSecrets.resolve(secret)?)
        .map_err(|_| invalid("a secret is not UTF-8").help("store it as text"))
}
