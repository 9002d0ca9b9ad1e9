//! The setting `config`, which is passed on to a user's code.

use std::collections::BTreeMap;

use conveyor_model::connector::FieldKind;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::settings::Setting;
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use serde_json::Value;

use crate::codes;

/// A value of `config`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ConfigValue {
    /// A text, a number or a boolean.
    Text(String),
    /// A secret, which must be text.
    Secret(SecretRef),
}

impl ConfigValue {
    /// All values, with secrets resolved.
    pub fn resolve<T: FromIterator<(String, String)>>(config: &BTreeMap<String, Self>) -> Result<T> {
        let text = |name: &str, value: &Self| match value {
            Self::Text(text) => Ok(text.clone()),
            Self::Secret(secret) => String::from_utf8(EnvSecrets.resolve(secret)?).map_err(|_| {
                Error::bad_input(codes::BAD_SECRET, format!("the secret of `config.{name}` is not UTF-8"))
                    .help("store it as text, for example in base64")
            }),
        };
        config.iter().map(|(name, value)| Ok((name.clone(), text(name, value)?))).collect()
    }
}

/// The current value of a secret that must be text.
pub fn secret_text(secret: &SecretRef) -> Result<String> {
    String::from_utf8(EnvSecrets.resolve(secret)?)
        .map_err(|_| Error::bad_input(codes::BAD_SECRET, "a secret is not UTF-8").help("store it as text"))
}

/// The error for a wrong setting.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::bad_input(codes::SETTINGS_INVALID, message)
}

impl Setting for ConfigValue {
    /// The planner lets the `config` of a service hold secrets too.
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        match value {
            Value::String(text) => Ok(Self::Text(text.clone())),
            Value::Number(_) | Value::Bool(_) => Ok(Self::Text(value.to_string())),
            _ => SecretRef::parse(value).map(Self::Secret),
        }
    }
}
