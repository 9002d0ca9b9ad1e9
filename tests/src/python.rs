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

/// The one environment of the suite `basic`. It lacks pandas, which pyarrow would import at each start.
pub const COMMON: &str = "duckdb==2.0.1 fastavro==1.16.0 numpy==2.6.0 pyarrow==27.0.0 pytest==9.2.0";

/// A test gets the first of these environments that has all its packages, or else one of its own.
const SHARED: [&str; 2] = [COMMON, include_str!("../scenarios/requirements.txt")];

/// The packages that the Python SDK's own tests need.
pub const SDK_TESTS: &str = include_str!("../package/requirements.txt");

/// The installer. It unpacks each package once, and links it into every environment.
const UV: &str = "uv==0.14.1";

/// A Python interpreter that has `requirement` (`name==version`, or several separated by white space), installed
/// from PyPI on first use.
///
/// # Errors
/// When there is no `python3`, or the registry cannot be reached the first time.
pub fn with(requirement: &str) -> Result<PathBuf> {
    let has_all = |shared: &&str| {
        requirement.split_whitespace().all(|one| shared.split_whitespace().any(|known| known == one))
    };
    let requirement = SHARED.into_iter().find(has_all).unwrap_or(requirement);
    environment("venv", requirement, |folder| create_venv(folder, &["--without-pip"]))
}

/// As [`with`], but Python 3.11, for tests of old packages and of what earlier releases supported.
///
/// # Errors
/// When there is no `micromamba`, or a registry cannot be reached the first time.
pub fn old_with(requirement: &str) -> Result<PathBuf> {
    from_conda_forge("3.11", requirement)
}

/// Python 3.15 with [`SDK_TESTS`]. The published image has this version, whatever `.python-version` selects.
///
/// # Errors
/// As [`old_with`].
pub fn newest() -> Result<PathBuf> {
    from_conda_forge("3.15", SDK_TESTS)
}

fn from_conda_forge(version: &str, requirement: &str) -> Result<PathBuf> {
    environment(&format!("python-{version}"), requirement, |folder| {
        let mut create = Command::new("micromamba");
        create.args(["create", "-y", "-q", "--override-channels", "-c", "conda-forge"]);
        succeed(create.arg(format!("python={version}")).arg("-p").arg(folder))
            .with_context(|| format!("the tests install Python {version} once with micromamba"))
            .map(drop)
    })
}

fn create_venv(folder: &Path, options: &[&str]) -> Result<()> {
    succeed(Command::new("python3").args(["-m", "venv", "--clear"]).args(options).arg(folder))
        .context("the tests need python3 with its venv module")
        .map(drop)
}

/// The interpreter of the environment that `create` makes in a folder, with `requirement` installed.
fn environment(kind: &str, requirement: &str, create: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let packages: Vec<&str> = requirement.split_whitespace().collect();
    let requirement = packages.join(" ");
    let folder = filled_once(kind, &requirement, |folder| {
        create(folder)?;
        let python = folder.join("bin/python");
        let mut install = Command::new(uv()?);
        install.args(["pip", "install", "--quiet", "--system-certs", "--python"]).arg(&python);
        succeed(install.args(&packages))
            .with_context(|| format!("the tests install {requirement} once from the Python registry"))?;
        // The tests write no bytecode, so each import would compile its modules again. The exit status is
        // ignored, because some packages contain files that are not valid Python and are never imported.
        let mut compile = Command::new(&python);
        compile.args(["-m", "compileall", "-qq", "-x", "/site-packages/.*/tests/"]).arg(folder.join("lib"));
        compile.output().context("cannot start the new environment's Python").map(drop)
    })?;
    Ok(folder.join("bin/python"))
}

fn uv() -> Result<PathBuf> {
    let folder = filled_once("uv", UV, |folder| {
        create_venv(folder, &[])?;
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", UV];
        succeed(Command::new(folder.join("bin/python")).args(install))
            .context("the tests install uv once from the Python registry")
            .map(drop)
    })?;
    Ok(folder.join("bin/uv"))
}

/// The folder for these packages. The first test that asks fills it, and the others wait.
fn filled_once(kind: &str, requirement: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let cache = cache_dir()?;
    let name = format!("{kind}-{:016x}", fnv1a(requirement));
    let lock = File::create(cache.join(format!("{name}.lock")))
        .context("cannot create the lock of a virtual environment")?;
    lock.lock().context("cannot lock a virtual environment")?;
    let folder = cache.join(name);
    let ready = folder.join("ready");
    if !ready.exists() {
        fill(&folder)?;
        File::create(&ready).context("cannot mark the virtual environment as ready")?;
    }
    Ok(folder)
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
    for case in omitted_pytest_cases()? {
        python.arg("--deselect").arg(case);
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
