//! Python tools that tests use, in virtual environments under the target directory.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use conveyor_model::hash::fnv1a;

use crate::binary;
use crate::failure::succeed;
use crate::workspace::{cache_dir, root};

/// The one environment of `cargo test`. It lacks pandas, which pyarrow would import at each start.
pub const COMMON: &str = "duckdb==2.0.0 fastavro==1.14.0 numpy==2.4.6 pyarrow==26.0.1 pytest==9.2.0";

/// A test gets the first of these environments that has all its packages, or else one of its own.
const SHARED: [&str; 3] =
    [COMMON, include_str!("../scenarios/requirements.txt"), include_str!("../package/requirements.txt")];

/// A Python interpreter that has `requirement` (`name==version`, or several separated by spaces), installed
/// from PyPI on first use.
///
/// # Errors
/// When there is no `python3`, or the registry cannot be reached the first time.
pub fn with(requirement: &str) -> Result<PathBuf> {
    let cache = cache_dir()?;
    let has_all =
        |shared: &&str| requirement.split(' ').all(|one| shared.split_whitespace().any(|known| known == one));
    let requirement = SHARED.into_iter().find(has_all).unwrap_or(requirement).trim().replace('\n', " ");
    let name = format!("venv-{:016x}", fnv1a(&requirement));
    let lock = File::create(cache.join(format!("{name}.lock")))
        .context("cannot create the lock of a virtual environment")?;
    lock.lock().context("cannot lock a virtual environment")?;
    let venv = cache.join(name);
    let python = venv.join("bin").join("python");
    let ready = venv.join("ready");
    if !ready.exists() {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))
            .context("the tests need python3 with its venv module")?;
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
        succeed(Command::new(&python).args(install).args(requirement.split(' ')))
            .with_context(|| format!("the tests install {requirement} once from the Python registry"))?;
        File::create(&ready).context("cannot mark the virtual environment as ready")?;
    }
    Ok(python)
}

/// Runs pytest with these arguments in `tests/scenarios`.
///
/// # Errors
/// When a test fails; pytest's output is in the message.
pub fn scenarios(requirement: &str, arguments: &[&str]) -> Result<()> {
    let mut pytest = Command::new(with(requirement)?);
    pytest.args(["-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]).args(arguments);
    let output = pytest
        .current_dir(root().join("tests/scenarios"))
        .env("CONVEYORCTL", binary::conveyorctl()?)
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
