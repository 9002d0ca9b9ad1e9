//! Python tools that tests use, in virtual environments under the target directory.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use conveyor_model::hash::fnv1a;

use crate::binary;
use crate::failure::succeed;
use crate::sample::omitted_pytest_cases;
use crate::workspace::{cache_dir, root};

/// The one environment of `cargo test`. It lacks pandas, which pyarrow would import at each start.
pub const COMMON: &str = "duckdb==2.0.1 fastavro==1.16.0 numpy==2.6.0 pyarrow==27.0.0 pytest==9.2.0";

/// A test gets the first of these environments that has all its packages, or else one of its own.
const SHARED: [&str; 3] =
    [COMMON, include_str!("../scenarios/requirements.txt"), include_str!("../package/requirements.txt")];

/// A Python interpreter that has `requirement` (`name==version`, or several separated by spaces), installed
/// from PyPI on first use.
///
/// # Errors
/// When there is no `python3`, or the registry cannot be reached the first time.
pub fn with(requirement: &str) -> Result<PathBuf> {
    let has_all =
        |shared: &&str| requirement.split(' ').all(|one| shared.split_whitespace().any(|known| known == one));
    let requirement = SHARED.into_iter().find(has_all).unwrap_or(requirement);
    environment("venv", requirement, |folder| {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(folder))
            .context("the tests need python3 with its venv module")
            .map(drop)
    })
}

/// As [`with`], but Python 3.11 from conda-forge, for tests of old packages and of what earlier releases supported.
///
/// # Errors
/// When there is no `micromamba`, or a registry cannot be reached the first time.
pub fn old_with(requirement: &str) -> Result<PathBuf> {
    environment("python-3.11", requirement, |folder| {
        let create =
            ["create", "-y", "-q", "--override-channels", "-c", "conda-forge", "python=3.11", "pip", "-p"];
        succeed(Command::new("micromamba").args(create).arg(folder))
            .context("the tests install Python 3.11 once with micromamba")
            .map(drop)
    })
}

/// The interpreter of the environment that `create` makes in a folder, with `requirement` installed.
fn environment(kind: &str, requirement: &str, create: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let cache = cache_dir()?;
    let requirement = requirement.trim().replace('\n', " ");
    let name = format!("{kind}-{:016x}", fnv1a(&requirement));
    let lock = File::create(cache.join(format!("{name}.lock")))
        .context("cannot create the lock of a virtual environment")?;
    lock.lock().context("cannot lock a virtual environment")?;
    let venv = cache.join(name);
    let python = venv.join("bin").join("python");
    let ready = venv.join("ready");
    if !ready.exists() {
        create(&venv)?;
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
/// As [`pytest`].
pub fn scenarios(requirement: &str, arguments: &[&str]) -> Result<()> {
    let mut python = Command::new(with(requirement)?);
    python.current_dir(root().join("tests/scenarios")).env("CONVEYORCTL", binary::conveyorctl()?);
    pytest(&mut python, arguments)
}

/// Runs pytest with this interpreter and these arguments.
///
/// # Errors
/// When a case fails or is skipped, or there is none; pytest's output is in the message.
pub fn pytest(python: &mut Command, arguments: &[&str]) -> Result<()> {
    python.args(["-B", "-m", "pytest", "-q", "-ra", "--color=no", "--tb=short", "-p", "no:cacheprovider"]);
    for case in omitted_pytest_cases() {
        python.args(["--deselect", case]);
    }
    let output = python.args(arguments).output()?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{printed}");
    let has_skipped = printed.lines().any(|line| line.starts_with("SKIPPED ") || line.starts_with("XFAIL "));
    ensure!(!has_skipped, "every case must run and pass:\n{printed}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_that_does_not_run_is_a_failure() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let cases = "import pytest\ndef test_passes(): pass\ndef test_skips(): pytest.skip()\ndef test_gives_up(): pytest.xfail()";
        std::fs::write(folder.path().join("test_cases.py"), cases)?;
        let python = with(COMMON)?;
        let run = |selection: &str| pytest(Command::new(&python).current_dir(&folder), &["-k", selection]);
        run("passes")?;
        for selection in ["passes or skips", "passes or gives_up", "renamed"] {
            ensure!(run(selection).is_err(), "`{selection}` has passed");
        }
        Ok(())
    }
}
