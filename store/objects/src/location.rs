//! Resolves a path or URL to an object store and a path in it. The only module that knows URL schemes.

use std::path::{Path as FsPath, PathBuf};
use std::sync::Arc;

use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Result};
use object_store::aws::AwsCredentialProvider;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme};
use tokio::sync::Semaphore;
use url::Url;

use crate::client::{Client, Kind};
use crate::environment::Environment;
use crate::names::{escape, unescape};
use crate::settings::StoreOptions;
use crate::{codes, upload};

/// An object store and the base URL of its objects.
#[derive(Clone)]
pub struct Store {
    /// The store itself.
    pub objects: Arc<dyn ObjectStore>,
    /// `file://`, `s3://bucket`, `https://host`; an object's URL is this, `/` and its path, percent-encoded.
    pub base: Arc<str>,
    /// The local file system.
    pub local: bool,
    /// Whether the store can list what it has (plain HTTP servers cannot).
    pub lists: bool,
    /// Limits the bytes of uploads in flight.
    pub(crate) sending: Arc<Semaphore>,
}

impl Store {
    /// Wraps a store whose URLs start with `base`.
    pub fn new(objects: Arc<dyn ObjectStore>, base: &str) -> Self {
        let lists = !base.starts_with("http");
        Self { objects, base: base.into(), local: false, lists, sending: upload::permits() }
    }

    /// Whether it may acknowledge a copy before completing it.
    pub(crate) fn copies_later(&self) -> bool {
        ["az", "abfs", "adl"].iter().any(|scheme| self.base.starts_with(scheme))
            || self.base.contains("core.windows.net")
    }

    /// The URL of an object.
    pub fn url(&self, path: &Path) -> Arc<str> {
        let mut url = String::from(&*self.base);
        for part in path.as_ref().split('/') {
            url.push('/');
            escape(part, &mut url);
        }
        url.into()
    }
}

/// A resolved location: a store and the unparsed path, which may contain globs.
pub struct Location {
    /// The store.
    pub store: Store,
    /// Path within the store, `/`-separated, without a leading slash; wildcards are left as they are.
    pub path: String,
}

impl Location {
    /// The path on the local file system, if it is local.
    pub fn local_path(&self) -> Option<PathBuf> {
        self.store.local.then(|| FsPath::new("/").join(&self.path))
    }
}

/// Finds the store of a local path (relative ones are relative to the working directory) or URL.
///
/// # Errors
/// `BadInput` for an unknown scheme or settings that the store refuses.
pub fn locate(path: &str, options: &StoreOptions, secrets: &dyn Secrets) -> Result<Location> {
    let Some((scheme, rest)) = path.split_once("://") else {
        return local(FsPath::new(path));
    };
    if scheme == "file" {
        let rest = rest.strip_prefix("localhost").unwrap_or(rest);
        return local(FsPath::new(&unescape(rest)));
    }
    let (host, rest) = rest.split_once('/').unwrap_or((rest, ""));
    no_secret(path)?;
    let base = format!("{scheme}://{host}");
    let store = Store::new(client(&base, path, options, secrets)?, &base);
    let rest = if store.lists { rest.to_owned() } else { unescape(rest) };
    Ok(Location { store, path: rest.trim_matches('/').to_owned() })
}

/// The bucket `s3://NAME`, with the keys of a provider that renews them.
///
/// # Errors
/// `BadInput` for settings that the store refuses.
pub fn s3_with_credentials(
    base: &str,
    options: &StoreOptions,
    provider: AwsCredentialProvider,
) -> Result<Store> {
    let (url, environment) = (parsed(base, base)?, Environment::of_process());
    let mut client = Client::new(&url, options, &crate::EnvSecrets, &environment)?;
    client.provider = Some(provider);
    Ok(Store::new(client.build(Kind::S3)?, base))
}

fn parsed(base: &str, path: &str) -> Result<Url> {
    Url::parse(base).map_err(|e| {
        Error::bad_input(codes::PATH_INVALID, format!("`{path}` is not a usable path or URL")).because(e)
    })
}

fn client(
    base: &str,
    path: &str,
    options: &StoreOptions,
    secrets: &dyn Secrets,
) -> Result<Arc<dyn ObjectStore>> {
    #[cfg(feature = "simulation")]
    if let Some(name) = base.strip_prefix("sim://") {
        return Ok(crate::simulation::found(name));
    }
    let scheme = base.split("://").next().unwrap_or_default();
    let Some(kind) = Kind::of(scheme) else {
        return Err(Error::bad_input(
            codes::SCHEME_UNKNOWN,
            format!("the scheme `{scheme}://` is not known"),
        )
        .help("use a local path, file://, s3://, gs://, az:// or (to read) https://"));
    };
    Client::new(&parsed(base, path)?, options, secrets, &Environment::of_process())?.build(kind)
}

/// Resolves the URL of a process's store to a store and prefix. Unlike a file path, it is percent-decoded and
/// may be a bucket's `https://` address.
///
/// # Errors
/// `store-url` for an invalid store URL or settings that the store rejects.
pub fn locate_store(location: &str, options: &StoreOptions, secrets: &dyn Secrets) -> Result<(Store, Path)> {
    no_secret(location)?;
    let bad = || {
        Error::bad_input(codes::STORE_URL, "the store's location is not a usable URL")
            .in_split(location)
            .help("use a directory, or s3://bucket/prefix, gs://bucket/prefix, az://container/prefix")
    };
    let url = Url::parse(location).map_err(|e| bad().because(e))?;
    #[cfg(feature = "simulation")]
    if url.scheme() == "sim" {
        let name = url.host_str().unwrap_or_default();
        let prefix = Path::parse(url.path()).map_err(|e| bad().because(e))?;
        return Ok((Store::new(crate::simulation::found(name), &format!("sim://{name}")), prefix));
    }
    let (scheme, prefix) = ObjectStoreScheme::parse(&url).map_err(|_| bad())?;
    let kind = match scheme {
        ObjectStoreScheme::AmazonS3 => Kind::S3,
        ObjectStoreScheme::GoogleCloudStorage => Kind::Google,
        ObjectStoreScheme::MicrosoftAzure => Kind::Azure,
        ObjectStoreScheme::Http => Kind::Http,
        ObjectStoreScheme::Memory => return Ok((Store::new(Arc::new(InMemory::new()), "memory://"), prefix)),
        _ => return Err(bad()),
    };
    let base = &url[..url::Position::BeforePath];
    let whole =
        if kind == Kind::Http { Url::parse(base).map_err(|e| bad().because(e))? } else { url.clone() };
    let client = Client::new(&whole, options, secrets, &Environment::of_process())?.build(kind)?;
    Ok((Store { lists: true, ..Store::new(client, base) }, prefix))
}

/// Rejects URL credentials, which would leak into plans, splits and errors. `abfs` has a container there.
///
/// # Errors
/// `url-with-credentials`, without the secret.
pub fn no_secret(path: &str) -> Result<()> {
    let Some((scheme, rest)) = path.split_once("://") else { return Ok(()) };
    let Some((user, host)) = rest.split(['/', '?', '#']).next().and_then(|host| host.rsplit_once('@')) else {
        return Ok(());
    };
    let of_azure = ["abfs", "abfss", "az", "azure", "adl"].contains(&scheme);
    if scheme == "file" || of_azure && !user.contains(':') {
        return Ok(());
    }
    let message = format!("the URL `{scheme}://…@{host}` contains a user name or a password");
    Err(Error::bad_input(codes::URL_WITH_CREDENTIALS, message)
        .help("remove it; give keys as `accessKeyId` and `secretAccessKey`, each `{secret: {env: NAME}}`"))
}

/// A local path, made absolute.
///
/// # Errors
/// `BadInput` if it is not UTF-8 or empty.
pub fn local(path: &FsPath) -> Result<Location> {
    let absolute = std::path::absolute(path).map_err(|e| {
        Error::bad_input(codes::PATH_INVALID, format!("`{}` is not a usable path", path.display())).because(e)
    })?;
    let mut parts: Vec<&str> = Vec::new();
    for part in absolute.components() {
        match part {
            std::path::Component::Normal(part) => parts.push(part.to_str().ok_or_else(|| {
                Error::bad_input(codes::PATH_INVALID, format!("the path `{}` is not UTF-8", path.display()))
            })?),
            std::path::Component::ParentDir => {
                parts.pop();
            }
            _ => {}
        }
    }
    let store = Store { local: true, ..Store::new(Arc::new(LocalFileSystem::new()), "file://") };
    Ok(Location { store, path: parts.join("/") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::EnvSecrets;

    #[test]
    fn a_url_holds_no_secret() {
        for path in ["https://user:hunter2@host/x.csv", "s3://key:hunter2@bucket/x", "https://hunter2@host"] {
            let error = no_secret(path).unwrap_err();
            assert_eq!(error.code(), "url-with-credentials");
            assert!(!error.to_string().contains("hunter2"), "{error}");
            let error = locate(path, &StoreOptions::default(), &EnvSecrets).err();
            assert_eq!(error.map(|e| e.code().to_owned()).as_deref(), Some("url-with-credentials"));
            let error = locate_store(path, &StoreOptions::default(), &EnvSecrets).err();
            assert_eq!(error.map(|e| e.code().to_owned()).as_deref(), Some("url-with-credentials"));
        }
        for path in ["a@b/c", "https://host/a@b", "s3://bucket/user:a@b", "abfss://container@account/x"] {
            assert!(no_secret(path).is_ok(), "{path}");
        }
    }

    #[test]
    fn an_unknown_scheme_is_refused_with_those_that_are_known() {
        let error = locate("ftp://h/x", &StoreOptions::default(), &EnvSecrets).err().unwrap();
        assert!(error.to_string().contains("s3://"), "{error}");
        let error = locate_store("ftp://h/x", &StoreOptions::default(), &EnvSecrets).err().unwrap();
        assert_eq!(error.code(), "store-url");
    }

    #[test]
    fn a_store_may_be_called_by_the_address_of_its_bucket() {
        let key = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(key.path(), "a2V5").unwrap();
        let key = serde_json::json!({"secret": {"file": key.path()}});
        let options = serde_json::json!({"accessKeyId": key, "secretAccessKey": key});
        let options = StoreOptions::of(&options).unwrap();
        for (location, prefix) in [
            ("https://b.s3.eu-west-1.amazonaws.com/a/b", "a/b"),
            ("https://s3.eu-west-1.amazonaws.com/b/a%20b/", "a b"),
            ("https://account.blob.core.windows.net/container/x", "x"),
            ("abfss://container@account.dfs.core.windows.net/x/y", "x/y"),
            ("az://container", ""),
            ("s3://b/Größe", "Größe"),
        ] {
            let (store, found) = locate_store(location, &options, &EnvSecrets).unwrap();
            assert_eq!((found.as_ref(), store.lists), (prefix, true), "{location}");
        }
    }
}
