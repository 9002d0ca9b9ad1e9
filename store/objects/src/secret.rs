//! Secrets from the environment and from files, read at the moment of use, and masked in messages from then on.

use std::path::{Path, PathBuf};

use conveyor_model::secret::{FOLDER_VARIABLE, SecretPlace, SecretRef, Secrets, file_name};
use conveyor_model::{Error, Result};

use crate::codes;

/// Longest secret file in bytes.
const MAX_SECRET_BYTES: u64 = 64 << 10;

/// Resolves references to variables, files and named secrets in this process.
#[derive(Debug, Clone, Copy, Default)]
pub struct EnvSecrets;

impl EnvSecrets {
    /// This process's folder of named secrets, if it has one.
    pub fn folder() -> Option<PathBuf> {
        std::env::var_os(FOLDER_VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from)
    }
}

impl Secrets for EnvSecrets {
    fn resolve(&self, reference: &SecretRef) -> Result<Vec<u8>> {
        read(reference).inspect(|value| conveyor_model::redact::register(value))
    }
}

fn read(reference: &SecretRef) -> Result<Vec<u8>> {
    if let Some(parts) = reference.parts() {
        return read_named(EnvSecrets::folder().as_deref(), parts);
    }
    match &reference.secret {
        SecretPlace::Env(name) => match std::env::var_os(name) {
            Some(value) if !value.is_empty() => Ok(value.into_encoded_bytes()),
            _ => Err(Error::bad_input(
                codes::SECRET_MISSING,
                format!("the environment variable `{name}` of a secret is not set"),
            )
            .help("set it in the environment of the process that runs the pipeline; in a cluster, start all routers and sidecars with it")),
        },
        SecretPlace::File(path) => read_file(path),
    }
}

fn read_named(folder: Option<&Path>, [namespace, name, key]: [&str; 3]) -> Result<Vec<u8>> {
    let file = file_name(namespace, name, key).expect("the parts come from a file name");
    let what = format!("the key `{key}` of the secret `{name}` in the namespace `{namespace}`");
    let Some(path) = folder.map(|folder| folder.join(&file)) else {
        return Err(Error::bad_input(codes::SECRET_MISSING, format!("{what} needs a folder of secrets"))
            .help(format!("set {FOLDER_VARIABLE} to a folder with the file `{file}`; in a cluster, for all routers and sidecars")));
    };
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Err(Error::unavailable(codes::SECRET_NOT_MOUNTED, format!("{what} is not mounted yet"))
            .help(format!(
                "create the file {}; on Kubernetes, create the Secret and allow up to two minutes",
                path.display()
            )));
    }
    read_file(&path.to_string_lossy())
}

fn read_file(path: &str) -> Result<Vec<u8>> {
    let unreadable = |e: std::io::Error| {
        Error::bad_input(codes::SECRET_UNREADABLE, format!("the secret file `{path}` cannot be read"))
            .because(e)
    };
    let length = std::fs::metadata(path).map_err(unreadable)?.len();
    if length > MAX_SECRET_BYTES {
        return Err(Error::bad_input(
            codes::SECRET_TOO_LONG,
            format!("the secret file `{path}` has {length} bytes; the limit is {MAX_SECRET_BYTES}"),
        ));
    }
    let mut value = std::fs::read(path).map_err(unreadable)?;
    if value.ends_with(b"\n") {
        value.pop();
        if value.ends_with(b"\r") {
            value.pop();
        }
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_loses_its_last_newline_and_errors_name_the_reference() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, "s3cret\n").unwrap();
        let place = SecretPlace::File(path.to_str().unwrap().into());
        assert_eq!(EnvSecrets.resolve(&SecretRef { secret: place }).unwrap(), b"s3cret");

        let absent = SecretRef { secret: SecretPlace::Env("CONVEYOR_NO_SUCH_VARIABLE".into()) };
        let error = EnvSecrets.resolve(&absent).unwrap_err();
        assert_eq!(error.code(), "secret-missing");
        assert!(error.to_string().contains("CONVEYOR_NO_SUCH_VARIABLE"));
    }
}
