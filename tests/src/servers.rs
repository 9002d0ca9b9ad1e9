//! Real servers on loopback, started by the test that needs one: object stores, HTTPS, Kafka, a schema registry, PostgreSQL.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::kill::{now, wait_until};
pub use crate::ports::free_address;

pub mod azure;
pub mod between;
pub mod brokers;
pub mod gcs;
pub mod https;
pub mod install;
pub mod picky;
pub mod s3;
pub mod service;
pub mod unreliable;

/// Timeout for a server to accept connections.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running server with its own folder, stopped on drop.
pub struct Server {
    child: Child,
    folder: TempDir,
    /// Where it listens.
    pub address: SocketAddr,
}

impl Server {
    /// Starts the command built from a free port and an empty folder, and waits until it accepts connections.
    ///
    /// # Errors
    /// When it exits or does not listen; its output is in the message.
    pub fn start(command: impl FnOnce(SocketAddr, &Path) -> Result<Command>) -> Result<Self> {
        let folder = tempfile::tempdir().context("cannot create a folder for a server")?;
        let address = free_address()?;
        let said = folder.path().join("said");
        let log = File::create(&said).context("cannot create the server's log")?;
        let mut command = command(address, folder.path())?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let up = || TcpStream::connect(address).is_ok();
        let ended = wait_until(&mut child, now() + PATIENCE, up)?;
        let server = Self { child, folder, address };
        if ended.is_some() || !up() {
            let said = std::fs::read_to_string(&said).unwrap_or_default();
            bail!("{command:?} does not listen on {address} ({ended:?}):\n{said}");
        }
        Ok(server)
    }

    /// A path in the server's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Nothing can be done if the server does not die, and it holds nothing important.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
