//! Python tools that tests use, in virtual environments under the target directory.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use conveyor_model::hash::fnv1a;

use crate::binary;
use crate::failure::succeed;
use crate::sample::omitted_pytest_cases;
use crate::workspace::{cache_dir, root};

/// The one environment of `cargo test`. It lacks pandas, which pyarrow would import at each start.
pub const COMMON: &str = "duckdb==2.0.0 fastavro==1.14.0 numpy==2.4.6 pyarrow==26.0.1 pytest==9.2.0";

/// Replaces [`COMMON`] under Python 3.10, with the last versions that support it.
const COMMON_FOR_3_10: &str = "duckdb==1.5.6 fastavro==1.12.2 numpy==2.2.6 pyarrow==25.0.1 pytest==9.2.0";

/// A test gets the first of these environments that has all its packages, or else one of its own.
const SHARED: [&str; 3] =
    [COMMON, include_str!("../scenarios/requirements.txt"), include_str!("../package/requirements.txt")];

static IS_3_10: LazyLock<bool> = LazyLock::new(|| {
    let version = Command::new("python3").arg("--version").output();
    version.is_ok_and(|version| version.stdout.starts_with(b"Python 3.10."))
});

/// A Python interpreter that has `requirement` (`name==version`, or several separated by spaces), installed
/// from PyPI on first use.
///
/// # Errors
/// When there is no `python3`, or the registry cannot be reached the first time.
pub fn with(requirement: &str) -> Result<PathBuf> {
    let cache = cache_dir()?;
    let has_all =
        |shared: &&str| requirement.split(' ').all(|one| shared.split_whitespace().any(|known| known == one));
    let requirement = match SHARED.into_iter().find(has_all) {
        Some(COMMON) if *IS_3_10 => COMMON_FOR_3_10,
        Some(shared) => shared,
        None => requirement,
    };
    let requirement = requirement.trim().replace('\n', " ");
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
