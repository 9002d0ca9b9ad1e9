//! Confines each namespace's manifests to its own secrets and to allowed folders.

use std::path::{Path, PathBuf};

use conveyor_model::connector::Registry;
use conveyor_model::facts::message::Remark;
use conveyor_model::plan::Plan;
use conveyor_model::secret::{FOLDER_VARIABLE, SecretRef, parts_of};
use conveyor_model::{Error, Result};
use conveyor_planner::{Access, is_name};
use conveyor_store::EnvSecrets;
use serde::Deserialize as _;
use serde_json::Value;

use crate::{Config, HttpSettings, codes, folders};

/// What manifests may name. Paths are compared as text, because a sidecar's files may differ from a router's.
#[derive(Debug, Clone)]
pub struct Isolation {
    secrets: PathBuf,
    /// These may contain `{namespace}`.
    allowed: Vec<String>,
    /// The process's own files, which are refused even within an allowed folder.
    protected: Vec<PathBuf>,
}

impl Isolation {
    /// Allows a router's manifests the `allowed` folders, in which `{namespace}` stands for their namespace.
    ///
    /// # Errors
    /// `isolation-settings` if a folder is not absolute, or the process has no folder of secrets.
    pub fn new(allowed: &[String], config: &Config, web: &HttpSettings) -> Result<Self> {
        let wrong = |why: String| Error::bad_input(codes::ISOLATION_SETTINGS, why);
        let secrets = EnvSecrets::folder().ok_or_else(|| {
            wrong("--isolate-namespaces needs a folder of secrets".to_owned())
                .help(format!("set {FOLDER_VARIABLE} for all routers and sidecars; the folder may be empty"))
        })?;
        let allowed: Vec<String> = allowed.iter().filter(|folder| !folder.is_empty()).cloned().collect();
        if let Some(folder) = allowed.iter().find(|folder| !folder.starts_with('/')) {
            return Err(
                wrong(format!("the allowed folder `{folder}` is not absolute")).help("begin it with `/`")
            );
        }
        let mut own = vec![secrets.clone(), config.data_dir.clone(), "/proc".into(), "/dev".into()];
        own.extend(local(&config.store.location).map(PathBuf::from));
        own.extend(config.tokens.clone());
        own.extend(config.tls.iter().map(|tls| tls.key.clone()));
        own.extend(web.certificate.iter().map(|(_, key)| key.clone()));
        let spellings = own.iter().flat_map(|path| [std::path::absolute(path), path.canonicalize()]);
        Ok(Self { secrets, allowed, protected: spellings.flatten().collect() })
    }

    /// Fails unless a manifest of this namespace may make the access.
    pub(crate) fn check(&self, namespace: &str, access: &Access) -> Result<()> {
        match access {
            Access::Secret(secret) if secret.parts().is_some_and(|[of, ..]| of == namespace) => Ok(()),
            Access::Secret(_) => {
                let why =
                    "this cluster allows only the secrets of a manifest's namespace, not variables or files";
                Err(Error::bad_input(codes::SECRET_NOT_ALLOWED, why)
                    .help("write `{secret: {name: SECRET, key: KEY}}`"))
            }
            Access::Path(path) => self.refusal(namespace, path).map_or(Ok(()), |why| {
                let help = match self.folders(namespace).reduce(|a, b| format!("{a}, {b}")) {
                    Some(folders) => {
                        format!("use the URL of an object store, or an absolute path in {folders}")
                    }
                    None => {
                        format!(
                            "use the URL of an object store, or allow a folder with {}",
                            Remark::FolderFlag
                        )
                    }
                };
                let message = format!("the namespace `{namespace}` may not use this path: {why}");
                Err(Error::bad_input(codes::PATH_NOT_ALLOWED, message).in_split(path).help(help))
            }),
        }
    }

    /// Checks a plan that may have been made under other settings, as for a rollback.
    pub(crate) fn check_plan(&self, plan: &Plan, registry: &Registry) -> Result<()> {
        let mut all: Vec<Access> = folders::paths(plan, registry).into_iter().map(Access::Path).collect();
        let json = serde_json::to_value(plan)
            .map_err(|e| Error::runtime(codes::NOT_JSON, "the plan cannot be written as JSON").because(e))?;
        find_secrets(&json, &mut all);
        let id = &plan.pipeline;
        all.iter().try_for_each(|access| self.check(&id.namespace, access)).map_err(|e| e.in_pipeline(id))
    }

    fn folders(&self, namespace: &str) -> impl Iterator<Item = String> {
        // A manifest with an invalid namespace is still examined, to report its other errors.
        let usable = self.allowed.iter().filter(move |_| is_name(namespace));
        usable.map(move |folder| folder.replace("{namespace}", namespace))
    }

    /// Why a path is refused, if it is.
    fn refusal(&self, namespace: &str, text: &str) -> Option<&'static str> {
        // Also in a URL, since settings such as `caCert` take any text for a local path.
        if text.split('/').any(|part| part == "..") {
            return Some("it contains `..`");
        }
        let path = Path::new(local(text)?);
        // URL parsers decode or drop these.
        if text.contains("://") && text.contains(|c: char| "%\\?# ".contains(c) || c.is_control()) {
            return Some("a `file://` URL with special characters must be written as a plain path");
        }
        let secret = path.strip_prefix(&self.secrets).ok().and_then(|file| parts_of(file.to_str()?));
        if secret.is_some_and(|[of, ..]| of == namespace) {
            return None;
        }
        let fixed: PathBuf = path
            .iter()
            .take_while(|part| !part.to_string_lossy().contains(['*', '?', '[', '{', '\\']))
            .collect();
        if !self.folders(namespace).any(|folder| fixed.starts_with(folder)) {
            return Some("it is not in an allowed folder");
        }
        let overlaps = |own: &PathBuf| fixed.starts_with(own) || own.starts_with(&fixed);
        self.protected.iter().any(overlaps).then_some("it may include the cluster's own files")
    }
}

/// The local path that a location may stand for; `None` for the URL of a remote store.
fn local(location: &str) -> Option<&str> {
    match location.split_once("://") {
        Some(("file", path)) => Some(path),
        Some((scheme, _)) if scheme.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) => None,
        _ => Some(location),
    }
}

fn find_secrets(json: &Value, found: &mut Vec<Access>) {
    if json.get("secret").is_some() {
        found.extend(SecretRef::deserialize(json).map(Access::Secret));
    }
    match json {
        Value::Object(fields) => fields.values().for_each(|value| find_secrets(value, found)),
        Value::Array(items) => items.iter().for_each(|item| find_secrets(item, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::secret::SecretPlace;

    use super::*;

    fn isolation() -> Isolation {
        Isolation {
            secrets: "/secrets".into(),
            allowed: vec!["/data/{namespace}".into(), "/shared".into()],
            protected: vec!["/secrets".into(), "/shared/store".into()],
        }
    }

    #[test]
    fn a_path_must_be_remote_or_in_an_allowed_folder() {
        let allows = |namespace, path: &str| isolation().check(namespace, &Access::Path(path.into())).is_ok();
        for path in
            "/data/a /data/a/**/*.csv file:///data/a/x /shared/in/* s3://b/x /secrets/a_db_ca.crt".split(' ')
        {
            assert!(allows("a", path), "{path}");
        }
        let refused = "data/a /data/ab /data/a* /data/b/x /data/a/../b file:///data/a/%2e%2e/b FILE:///x /x/s3://b s3://../x \
                       /shared /shared/*/x /shared/./store/x /secrets /secrets/b_db_key /secrets/a_db_* /secrets/a_db_k/x";
        for path in refused.split(' ') {
            assert!(!allows("a", path), "{path}");
        }
        assert!(!allows(".", "/data/b"));
    }

    #[test]
    fn a_secret_must_be_of_the_same_namespace() {
        let allows = |secret| isolation().check("a", &Access::Secret(secret)).is_ok();
        assert!(allows(SecretRef::named("a", "db", "A_b.c").unwrap()));
        assert!(!allows(SecretRef::named("b", "db", "key").unwrap()));
        assert!(!allows(SecretRef {
            secret: SecretPlace::File("$CONVEYOR_SECRETS_DIR/a_db_k/../b_db_k".into())
        }));
        assert_eq!(SecretRef::named("a_db", "x", "y"), None);
    }
}
