//! `--store-settings`: a process's object store settings, with the same names as in manifests.

use std::path::Path;

use conveyor_control::node::DataDirectory;
use conveyor_model::Error;
use conveyor_model::connector::{FieldKind, STORE_FIELDS};
use conveyor_store::{StoreLocation, StoreOptions};
use serde_json::{Map, Value, json};

use super::{DataDir, parse_duration};
use crate::codes;

/// One setting, `KEY=VALUE`.
#[derive(Debug, Clone)]
pub(crate) struct StoreSetting {
    key: &'static str,
    value: Value,
}

/// Reads `retryTimeout=5m`; a secret is `accessKeyId=env:NAME` or `accessKeyId=file:PATH`.
pub(super) fn parse_store_setting(text: &str) -> Result<StoreSetting, String> {
    let (key, value) =
        text.split_once('=').ok_or_else(|| format!("`{text}` is not a setting; write key=value"))?;
    let (key, value) = (key.trim(), value.trim());
    let Some(field) = STORE_FIELDS.iter().find(|field| field.name == key) else {
        let known: Vec<_> = STORE_FIELDS.iter().map(|field| field.name).collect();
        return Err(format!(
            "there is no object store setting `{key}`; the settings are: {}",
            known.join(", ")
        ));
    };
    let value = match field.kind {
        FieldKind::Bool => {
            value.parse::<bool>().map(Value::from).map_err(|_| format!("`{key}` must be true or false"))?
        }
        FieldKind::Duration => {
            let time = parse_duration(value)?;
            u64::try_from(time.as_millis()).map(Value::from).map_err(|e| format!("`{key}`: {e}"))?
        }
        FieldKind::Secret => match value.split_once(':') {
            Some((place @ ("env" | "file"), name)) => json!({ "secret": { place: name } }),
            // Rejected later, because an error here would print the value.
            _ => Value::Null,
        },
        _ => value.into(),
    };
    Ok(StoreSetting { key: field.name, value })
}

/// A store with its settings.
///
/// # Errors
/// `bad-secret` for a key given as a literal instead of a variable or file name.
pub(crate) fn place(location: String, settings: &[StoreSetting]) -> Result<StoreLocation, Error> {
    if let Some(secret) = settings.iter().find(|s| s.value.is_null()) {
        let key = secret.key;
        let message = format!("the store setting `{key}` is not a reference to a secret");
        let help = format!("write `{key}=env:NAME` or `{key}=file:PATH`");
        return Err(Error::bad_input(codes::BAD_SECRET, message).help(help));
    }
    let said: Map<String, Value> = settings.iter().map(|s| (s.key.to_owned(), s.value.clone())).collect();
    Ok(StoreLocation { location, options: StoreOptions::of(&said.into())? })
}

impl DataDirectory for DataDir {
    fn folder(&self) -> &Path {
        &self.data_dir
    }

    fn store_place(&self) -> Result<StoreLocation, Error> {
        let location =
            self.store.clone().unwrap_or_else(|| self.data_dir.join("store").display().to_string());
        place(location, &self.store_settings)
    }

    fn log_options(&self) -> conveyor_raft::Options {
        crate::crash::log_options()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_those_of_manifests() {
        let all =
            ["retryTimeout=5m", "anonymous=true", "endpoint=http://127.0.0.1:9000", "accessKeyId=env:KEY"];
        let said: Vec<_> = all.into_iter().map(|text| parse_store_setting(text).unwrap()).collect();
        let expected = json!({
            "retryTimeout": 300_000, "anonymous": true, "endpoint": "http://127.0.0.1:9000",
            "accessKeyId": {"secret": {"env": "KEY"}},
        });
        let place = place("s3://b".to_owned(), &said).unwrap();
        assert_eq!(
            place,
            StoreLocation { location: "s3://b".to_owned(), options: StoreOptions::of(&expected).unwrap() }
        );
        for (wrong, told) in [
            ("timeout=5m", "retryTimeout"),
            ("anonymous=maybe", "true or false"),
            ("retryTimeout", "key=value"),
        ] {
            let error = parse_store_setting(wrong).unwrap_err();
            assert!(error.contains(told), "{error}");
        }
        let given = parse_store_setting("accessKeyId=AKIA1").unwrap();
        let error = super::place("s3://b".to_owned(), &[given]).unwrap_err().to_string();
        assert!(error.contains("env:NAME") && !error.contains("AKIA1"), "{error}");
    }
}
