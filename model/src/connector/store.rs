//! The settings of an object store, shared by sources, sinks, lookups, dead letters and the store of a process.

use std::time::Duration;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::FieldSpec;
use crate::secret::SecretRef;
use crate::settings::{Setting, Settings};
use crate::{Error, Result, codes};

/// How the object store behind a URL is reached. Ignored for local paths.
#[derive(Debug, Clone, PartialEq, Settings)]
#[setting(default, operational)]
pub struct StoreOptions {
    /// Endpoint of the object store, if it is not the provider's default.
    pub endpoint: Option<String>,
    /// Region of the bucket.
    pub region: Option<String>,
    /// Access key id (S3) or account name (Azure).
    pub access_key_id: Option<SecretRef>,
    /// Secret key (S3, Azure) or service account JSON (GCS).
    pub secret_access_key: Option<SecretRef>,
    /// Sends requests without credentials.
    #[setting(default = false)]
    pub anonymous: bool,
    /// Allows an unencrypted endpoint on another machine.
    #[setting(default = false)]
    pub allow_http: bool,
    /// PEM file of CA certificates to trust in addition to the system's.
    #[setting(kind = Path)]
    pub ca_cert: Option<String>,
    /// How long a request is retried while the server is unreachable or answers 5xx.
    #[setting(default = "1m")]
    pub retry_timeout: Duration,
    /// Whether to use the machine's cloud identity when there are no other credentials. By default only on machines that are detected
    /// to run in that cloud.
    pub machine_identity: Option<bool>,
}

/// The settings of [`StoreOptions`].
pub const STORE_FIELDS: [FieldSpec; StoreOptions::FIELDS.len()] = {
    let mut specs = [StoreOptions::FIELDS[0].spec; _];
    let mut index = 0;
    while index < StoreOptions::FIELDS.len() {
        specs[index] = StoreOptions::FIELDS[index].spec;
        index += 1;
    }
    specs
};

impl StoreOptions {
    /// Parses the settings as a plan holds them.
    ///
    /// # Errors
    /// `settings-invalid` if they are not valid.
    pub fn of(config: &Value) -> Result<Self> {
        Self::parse(config).map_err(|why| {
            Error::bad_input(codes::SETTINGS_INVALID, "these are not valid object store settings")
                .because(why)
        })
    }

    /// The same without keys, for a reader that has its own keys in the environment.
    #[must_use]
    pub fn without_keys(self) -> Self {
        Self { access_key_id: None, secret_access_key: None, ..self }
    }
}

impl<'de> Deserialize<'de> for StoreOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&Value::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}
