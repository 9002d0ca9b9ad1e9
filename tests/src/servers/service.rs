//! Kafka, a schema registry, PostgreSQL and PgBouncer: the servers of `tests/services`, each test with its own.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use super::free_address;
use crate::failure::succeed;
use crate::kill::{now, wait_until};
use crate::workspace::{cache_dir, root};

/// Password of PostgreSQL's user `postgres`. No output may show it.
pub const PASSWORD: &str = "conveyor";
/// Timeout for a graceful stop.
const PATIENCE: Duration = Duration::from_secs(60);

/// What can be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One Kafka broker with transactions.
    Kafka,
    /// A schema registry with Confluent's REST API.
    Registry,
    /// PostgreSQL with logical replication.
    Postgres,
    /// The same in version 18, whichever version the machine has.
    Postgres18,
    /// A pooler in transaction mode. It needs the setting `server=PORT`.
    PgBouncer,
}

impl Kind {
    /// The addresses by which examples name the servers.
    pub const USUAL: [(Self, &str); 3] = [
        (Self::Kafka, "127.0.0.1:9092"),
        (Self::Registry, "127.0.0.1:8081"),
        (Self::Postgres, "127.0.0.1:5432"),
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Registry => "registry",
            Self::Postgres => "postgres",
            Self::PgBouncer => "pgbouncer",
            Self::Postgres18 => "postgres18",
        }
    }
}

/// A server with its own folder and port. It keeps both, and its data, across restarts.
pub struct Service {
    kind: Kind,
    settings: Vec<String>,
    folder: TempDir,
    process: Option<Child>,
    /// Where it listens.
    pub address: SocketAddr,
}

impl Service {
    /// Starts a server and waits until it answers.
    ///
    /// # Errors
    /// When it cannot be installed or does not respond; its output is in the message.
    pub fn start(kind: Kind) -> Result<Self> {
        Self::with(kind, |_, _| Vec::new())
    }

    /// Like [`Service::start`], with `NAME=VALUE` settings built from its address and folder, which override
    /// the defaults: Kafka's `server.properties`, PostgreSQL parameters, or the registry's system properties.
    ///
    /// # Errors
    /// As for [`Service::start`].
    pub fn with(
        kind: Kind,
        settings: impl FnOnce(SocketAddr, &std::path::Path) -> Vec<String>,
    ) -> Result<Self> {
        let folder = tempfile::tempdir().context("cannot create a folder for a server")?;
        let address = free_address()?;
        let settings = settings(address, folder.path());
        // Install first, so that installation does not count towards the start timeout.
        succeed(services()?.args(["install", kind.name()]))?;
        let mut service = Self { kind, settings, folder, process: None, address };
        service.resume()?;
        Ok(service)
    }

    /// Starts a streaming standby of this PostgreSQL, with further settings. `SELECT pg_promote()` promotes it.
    ///
    /// # Errors
    /// As for [`Service::start`].
    pub fn standby(&self, settings: &[&str]) -> Result<Self> {
        let primary = format!("primary_conninfo={}?password={PASSWORD}", self.url());
        Self::with(self.kind, |_, _| settings.iter().map(|&line| line.to_owned()).chain([primary]).collect())
    }

    /// Starts it again after [`Service::stop`] or [`Service::kill`], with what it stored, and waits until it answers.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn resume(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "{} runs already", self.kind.name());
        let port = self.address.port().to_string();
        let log = File::options().create(true).append(true).open(self.path("log"));
        let log = log.context("cannot open the server's log")?;
        let mut command = services()?;
        command.args(["run", self.kind.name()]).arg(self.folder.path()).arg(&port).args(&self.settings);
        // An interrupt from the terminal is for the test, which then ends its servers.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command.spawn().context("cannot start tests/services")?;
        let process = self.process.insert(process);
        let mut asked = services()?.args(["ready", self.kind.name(), &port]).spawn()?;
        let mut answers = None;
        let ended = wait_until(process, now() + PATIENCE * 4, || {
            answers = asked.try_wait().ok().flatten();
            answers.is_some()
        })?;
        if answers.is_some_and(|status| status.success()) {
            return Ok(());
        }
        drop(asked.kill());
        drop(asked.wait());
        bail!("{} does not answer on {} ({ended:?}):\n{}", self.kind.name(), self.address, self.said())
    }

    /// Stops it gracefully, as an operator would.
    ///
    /// # Errors
    /// When it does not end.
    pub fn stop(&mut self) -> Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        // PostgreSQL waits for its clients on SIGTERM, but disconnects them on SIGINT.
        let signal = if matches!(self.kind, Kind::Postgres | Kind::Postgres18) { "-INT" } else { "-TERM" };
        succeed(Command::new("kill").args([signal, &process.id().to_string()]))?;
        if wait_until(&mut process, now() + PATIENCE, || false)?.is_none() {
            drop(process.kill());
            drop(process.wait());
            bail!("{} did not end when asked to:\n{}", self.kind.name(), self.said());
        }
        Ok(())
    }

    /// Ends it as `kill -9` does.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub fn kill(&mut self) -> Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        process.kill().context("cannot kill a server")?;
        process.wait().context("cannot wait for a killed server").map(drop)
    }

    /// Its process id while it runs.
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// As manifests name it: `127.0.0.1:PORT` for Kafka, a URL for the others.
    pub fn url(&self) -> String {
        match self.kind {
            Kind::Kafka => self.address.to_string(),
            Kind::Registry => format!("http://{}/apis/ccompat/v6", self.address),
            Kind::Postgres | Kind::Postgres18 | Kind::PgBouncer => {
                format!("postgres://postgres@{}/postgres", self.address)
            }
        }
    }

    /// A path in the server's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The content of its log.
    pub fn said(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Nothing can be done if the server does not die, and it holds nothing important.
        drop(self.kill());
    }
}

/// The services script, which installs its programs next to the other test tools.
fn services() -> Result<Command> {
    let mut command = Command::new(root().join("tests").join("services"));
    // Test servers are too short-lived to benefit from Java's optimizing compiler.
    command.env("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1");
    if std::env::var_os("CONVEYOR_SERVICES").is_none() {
        let target = cache_dir()?;
        command
            .env("CARGO_TARGET_DIR", target.parent().context("a cache folder lies in the target directory")?);
    }
    Ok(command)
}
