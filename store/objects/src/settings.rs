//! Object store connection settings, shared by sources, sinks, dead letters and a process's own store.

use std::fmt;
use std::path::Path;

pub use conveyor_model::connector::StoreOptions;
use conveyor_model::secret::{SecretRef, Secrets};
use conveyor_model::{Error, Result};
use object_store::Certificate;

use crate::codes;

/// A storage location with its connection settings.
#[derive(Debug, Clone, PartialEq)]
pub struct StoreLocation {
    /// A directory or a URL.
    pub location: String,
    /// Ignored for a directory.
    pub options: StoreOptions,
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

impl From<&str> for StoreLocation {
    fn from(location: &str) -> Self {
        Self { location: location.to_owned(), options: StoreOptions::default() }
    }
}

impl From<&String> for StoreLocation {
    fn from(location: &String) -> Self {
        Self::from(location.as_str())
    }
}

impl From<String> for StoreLocation {
    fn from(location: String) -> Self {
        Self { location, options: StoreOptions::default() }
    }
}

impl From<&StoreLocation> for StoreLocation {
    fn from(place: &StoreLocation) -> Self {
        place.clone()
    }
}

/// The key and its secret.
pub(crate) fn keys(
    options: &StoreOptions,
    secrets: &dyn Secrets,
) -> Result<(Option<String>, Option<String>)> {
    let text = |reference: &Option<SecretRef>| {
        let Some(reference) = reference else { return Ok(None) };
        let value = String::from_utf8(secrets.resolve(reference)?);
        let unusable =
            |_| Error::bad_input(codes::SECRET_NOT_TEXT, "a secret of an object store is not UTF-8 text");
        value.map(Some).map_err(unusable)
    };
    Ok((text(&options.access_key_id)?, text(&options.secret_access_key)?))
}

/// Certificates to trust in addition to the system's.
pub(crate) fn certificates(options: &StoreOptions, bundle: Option<&str>) -> Result<Vec<Certificate>> {
    let Some(path) = options.ca_cert.as_deref().or(bundle).map(Path::new) else { return Ok(Vec::new()) };
    let unusable = || {
        Error::bad_input(codes::CA_CERT_UNUSABLE, "the `caCert` file contains no usable certificate")
            .in_split(path.display())
            .help("name a file of PEM certificates")
    };
    let pem = std::fs::read(path).map_err(|e| unusable().because(e))?;
    // The parser's message may quote the file, which may hold a key as well.
    let found = Certificate::from_pem_bundle(&pem).map_err(|_| unusable())?;
    if found.is_empty() { Err(unusable()) } else { Ok(found) }
}
