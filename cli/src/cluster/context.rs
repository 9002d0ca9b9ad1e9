//! Selects the cluster: by flag, environment variable, or a named context from a file.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use conveyor_api::Target;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::args::{ClusterArgs, DataDir};
use crate::codes;

/// The REST port of a router that was started without settings.
const LOCAL_PORT: u16 = 8080;
/// Time for it to accept a connection, and again to answer.
const LOCAL_WITHIN: Duration = Duration::from_secs(2);

/// A user's contexts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The context used if none is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// By name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Target>,
}

/// The contexts file: `CONVEYOR_CONTEXTS`, or `conveyor/contexts.json` in the user's config folder.
fn path() -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    if let Some(path) = set("CONVEYOR_CONTEXTS") {
        return Ok(path);
    }
    let folder = set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
    let folder = folder.ok_or_else(|| {
        Error::bad_input(codes::NO_HOME, "there is no folder for settings: HOME is not set")
            .help("set CONVEYOR_CONTEXTS to a file")
    })?;
    Ok(folder.join("conveyor").join("contexts.json"))
}

impl Contexts {
    /// Locks the file against other processes until the result is dropped.
    ///
    /// # Errors
    /// If the lock file cannot be created.
    pub(crate) fn lock() -> Result<std::fs::File> {
        let path = path()?;
        let lock = || {
            if let Some(folder) = path.parent() {
                std::fs::create_dir_all(folder)?;
            }
            let file = std::fs::File::create(path.with_extension("lock"))?;
            file.lock()?;
            Ok(file)
        };
        lock().map_err(|e: std::io::Error| unusable(&path, "locked").because(e))
    }

    /// Reads the file. A missing file has no contexts.
    ///
    /// # Errors
    /// If it cannot be read, or holds something else.
    pub(crate) fn load() -> Result<Self> {
        let path = path()?;
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(e) => return Err(unusable(&path, "read").because(e)),
        };
        serde_json::from_slice(&bytes).map_err(|e| {
            unusable(&path, "understood")
                .because(e)
                .help("fix it, or move it away and create the contexts again")
        })
    }

    /// Replaces the file atomically, accessible only to its owner.
    pub(crate) fn save(&self) -> Result<()> {
        use std::os::unix::fs::OpenOptionsExt as _;
        let path = path()?;
        let text = serde_json::to_string_pretty(self).map_err(|e| {
            Error::runtime(codes::CONTEXTS, "the contexts cannot be written as JSON").because(e)
        })?;
        let write = || {
            if let Some(folder) = path.parent() {
                std::fs::create_dir_all(folder)?;
            }
            let fresh = path.with_extension(format!("new-{}", std::process::id()));
            let mut file = std::fs::OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&fresh)?;
            file.write_all(text.as_bytes())?;
            file.write_all(b"\n")?;
            std::fs::rename(&fresh, &path)
        };
        write().map_err(|e: std::io::Error| unusable(&path, "written").because(e))
    }
}

fn unusable(path: &Path, how: &str) -> Error {
    Error::bad_input(codes::CONTEXTS_FILE, format!("the contexts file cannot be {how}"))
        .in_split(path.display())
}

/// Whether a flag names the cluster.
pub(crate) fn is_named(args: &ClusterArgs) -> bool {
    args.flags.has("context") || args.flags.has("endpoint")
}

/// The selected cluster; `None` if flags name a data directory but no cluster, even with a default cluster.
pub(crate) fn target_unless(data: &DataDir, args: &ClusterArgs) -> Result<Option<Target>> {
    if data.flags.has("data_dir") && !is_named(args) { Ok(None) } else { target(args) }
}

/// The selected cluster, if any.
///
/// A context named by a flag is used as is: environment variables for another cluster's endpoint, CA and
/// token are ignored.
///
/// # Errors
/// If the named context does not exist, or the file cannot be read.
pub(crate) fn target(args: &ClusterArgs) -> Result<Option<Target>> {
    let flagged = args.flags.has("context") && !args.flags.has("endpoint");
    if !flagged && !args.endpoint.is_empty() {
        let (ca, token_file) = (args.ca.clone(), args.token_file.clone());
        return Ok(Some(Target { endpoints: args.endpoint.clone(), ca, token_file }));
    }
    let mut found = named(args.context.as_deref())?;
    if let Some(target) = &mut found {
        let given =
            |path: &Option<PathBuf>, flag: &str| path.clone().filter(|_| !flagged || args.flags.has(flag));
        target.ca = given(&args.ca, "ca").or(target.ca.take());
        target.token_file = given(&args.token_file, "token_file").or(target.token_file.take());
    }
    Ok(found)
}

/// The router that runs on this machine without settings, if there is one. It is for commands that were given no cluster.
pub(crate) fn local() -> Option<Target> {
    router_at(SocketAddr::from((Ipv4Addr::LOCALHOST, LOCAL_PORT)))
}

/// Like [`local`], for commands that also read a data directory: only if none is given and the usual one has no log.
pub(crate) fn local_unless(data: &DataDir) -> Option<Target> {
    let is_given = data.flags.has("data_dir") || data.data_dir != Path::new(DataDir::USUAL);
    if is_given || has_log(&data.data_dir) { None } else { local() }
}

/// Whether pipelines have run on a data directory. A replay for a cluster creates one too, with its log in a subfolder.
fn has_log(folder: &Path) -> bool {
    folder.join("log").is_dir()
}

/// Many programs use this port, so it gets no request of the user's before it has shown to be a router.
fn router_at(address: SocketAddr) -> Option<Target> {
    let mut stream = TcpStream::connect_timeout(&address, LOCAL_WITHIN).ok()?;
    stream.set_read_timeout(Some(LOCAL_WITHIN)).ok()?;
    let request = format!("GET /openapi.json HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut beginning = Vec::new();
    stream.take(1024).read_to_end(&mut beginning).ok()?;
    let is_router = String::from_utf8_lossy(&beginning).contains(r#""title":"Conveyor""#);
    is_router.then(|| Target { endpoints: vec![format!("http://{address}")], ..Target::default() })
}

fn named(name: Option<&str>) -> Result<Option<Target>> {
    let mut all = Contexts::load()?;
    let Some(name) = name.map(str::to_owned).or(all.current.take()) else { return Ok(None) };
    match all.contexts.remove(&name) {
        Some(target) => Ok(Some(target)),
        None => {
            let known: Vec<_> = all.contexts.into_keys().collect();
            let error = Error::bad_input(codes::UNKNOWN_CONTEXT, format!("there is no context {name}"));
            Err(if known.is_empty() {
                error.help("`conveyorctl context set NAME --endpoint URL` creates one")
            } else {
                error.help(format!("there are: {}", known.join(", ")))
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufRead as _;

    use super::*;

    #[test]
    fn a_replay_for_a_cluster_does_not_hide_that_cluster() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(folder.path().join("replays-conveyor/log")).unwrap();
        assert!(!has_log(folder.path()));
        std::fs::create_dir(folder.path().join("log")).unwrap();
        assert!(has_log(folder.path()));
    }

    #[test]
    fn only_a_router_is_taken_for_one() {
        let ours = serde_json::to_string(&conveyor_router::rest::document()).unwrap();
        for (body, is_router) in [(&ours[..2000], true), (r#"{"info":{"title":"Shop"}}"#, false)] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let answer = format!("HTTP/1.1 200 OK\r\n\r\n{body}");
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                std::io::BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                stream.write_all(answer.as_bytes()).unwrap();
            });
            assert_eq!(router_at(address).is_some(), is_router);
            server.join().unwrap();
        }
    }
}
