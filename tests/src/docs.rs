//! Runs the documentation's examples as a reader would: each page in order, in what looks like a fresh clone.
//!
//! A page's `sh` blocks form one shell session, and `python` blocks with none between them one program. A
//! `yaml` block starts with `# NAME.yaml` and is saved there; manifests are also validated. `output` blocks
//! list lines that must be printed, in any order. A `python` block that starts with `# NAME.py` is only saved.
//! `tests/docs-not-run.txt` lists what cannot run, and why.
//!
//! A page that mentions Kafka, a schema registry, PostgreSQL or the examples' bucket gets its own servers;
//! its calls to `tests/services` are skipped.

mod servers;

use std::fmt::Write as _;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{files, root, short};
use crate::{binary, python};
use servers::Servers;

/// What Python examples import.
const PYARROW: &str = "pyarrow==27.0.0";
/// Folders of the repository that a clone does not have.
const NOT_CLONED: [&str; 4] = ["out", "target", ".git", ".conveyor"];
/// The preamble of each script: stop at the first failure, and kill background jobs on exit.
const STRICT: &str = "set -eu -o pipefail\ntrap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT\n";
/// Time limit for a script, in the syntax of `timeout`.
const PATIENCE: &str = "15m";

/// A fenced block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// `sh`, `yaml`, `python` …
    pub language: String,
    /// Its line in the page, from 1.
    pub line: usize,
    /// Its content.
    pub text: String,
}

/// The fenced blocks of a page.
pub fn blocks(page: &str) -> Vec<Block> {
    let mut all: Vec<Block> = Vec::new();
    let mut open: Option<(Block, usize)> = None;
    for (number, line) in page.lines().enumerate() {
        let text = line.trim_start();
        match (&mut open, text.strip_prefix("```")) {
            (None, Some(language)) => {
                let block =
                    Block { language: language.trim().to_owned(), line: number + 1, text: String::new() };
                open = Some((block, line.len() - text.len()));
            }
            (Some(_), Some(_)) => all.extend(open.take().map(|(block, _)| block)),
            (Some((block, indent)), None) => {
                block.text.push_str(line.get(*indent..).unwrap_or_default());
                block.text.push('\n');
            }
            (None, None) => {}
        }
    }
    all
}

/// A command that is not run, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotRun {
    /// The page.
    pub page: String,
    /// How the command begins.
    pub begins: String,
}

/// The list of what is not run.
///
/// # Errors
/// If it cannot be read, or an entry has no reason.
pub fn not_run() -> Result<Vec<NotRun>> {
    let text = std::fs::read_to_string(root().join("tests/docs-not-run.txt")).context("the list")?;
    let lines = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines
        .map(|line| match line.split(" | ").collect::<Vec<_>>()[..] {
            [page, begins, why] if why.len() > 10 => {
                Ok(NotRun { page: page.to_owned(), begins: begins.to_owned() })
            }
            _ => bail!("write `PAGE | COMMAND | REASON`, not `{line}`"),
        })
        .collect()
}

/// The commands of a block: lines, with those that end in a backslash joined to the next.
fn commands(text: &str) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let mut goes_on = false;
    for line in text.lines() {
        match all.last_mut().filter(|_| goes_on) {
            Some(last) => write!(last, "\n{line}").expect("a string takes everything"),
            None => all.push(line.to_owned()),
        }
        goes_on = line.ends_with('\\');
    }
    all
}

/// A folder that looks like a clone of the repository, with the tested program in place of what cargo would build.
pub struct Checkout {
    folder: tempfile::TempDir,
    python: PathBuf,
    /// A prefix for the documentation's ports, so that they are free: 7100 becomes 17100.
    ports: u16,
    /// Keeps other checkouts off these ports, as in `ports.rs`.
    _claim: UdpSocket,
    servers: Servers,
}

impl Checkout {
    /// Creates the folder.
    ///
    /// # Errors
    /// When the program does not build, or a file cannot be written.
    pub fn new() -> Result<Self> {
        let folder = tempfile::tempdir().context("a folder")?;
        for entry in std::fs::read_dir(root())? {
            let entry = entry?;
            if !NOT_CLONED.iter().any(|name| entry.file_name() == *name) {
                std::os::unix::fs::symlink(entry.path(), folder.path().join(entry.file_name()))?;
            }
        }
        let bin = folder.path().join("installed");
        std::fs::create_dir(&bin)?;
        std::os::unix::fs::symlink(binary::conveyorctl()?, bin.join("conveyorctl"))?;
        std::os::unix::fs::symlink(binary::own_connector()?, bin.join("own-connector"))?;
        let cargo = bin.join("cargo");
        std::fs::write(&cargo, CARGO)?;
        std::fs::set_permissions(&cargo, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        let claim = |ports: u16| {
            let claim = UdpSocket::bind(("127.0.0.1", ports * 10_000 + 7_100)).ok()?;
            let mut all = (7_101..=7_109).chain([7_070, 7_080]).map(|port| ports * 10_000 + port);
            all.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()).then_some((ports, claim))
        };
        let (ports, _claim) =
            (1..=5).find_map(claim).context("all ports that the examples could have are taken")?;
        Ok(Self { folder, python: python::with(PYARROW)?, ports, _claim, servers: Servers::default() })
    }

    /// Runs the examples of a page in order.
    ///
    /// # Errors
    /// The page and line of the first one that fails, with its output.
    pub fn run(mut self, page: &str, exceptions: &[NotRun]) -> Result<()> {
        let text = std::fs::read_to_string(root().join(page)).with_context(|| page.to_owned())?;
        let all = blocks(&text);
        self.servers = Servers::start(&all, &self.path("installed")).with_context(|| page.to_owned())?;
        let session = self.moved(&self.session(page, &all, exceptions)?);
        let printed = self.output(&session).with_context(|| format!("an example of {page} fails"))?;
        let mut lines: Vec<_> = printed.lines().collect();
        for block in all.iter().filter(|block| block.language == "output") {
            for line in block.text.lines() {
                let at = lines.iter().position(|printed| *printed == line);
                lines.swap_remove(
                    at.with_context(|| format!("{page}:{}: `{line}` is not in\n{printed}", block.line))?,
                );
            }
        }
        Ok(())
    }

    /// All examples of a page as one script.
    fn session(&self, page: &str, all: &[Block], exceptions: &[NotRun]) -> Result<String> {
        let mut session = String::new();
        // The variable makes every `run` listen, and a page may have two at a time.
        if !all.iter().any(|block| block.text.contains("flight:") || block.text.contains(":7070")) {
            session.push_str("unset FLIGHT_ADDRESS\n");
        }
        let mut program = String::new();
        let left_out = |command: &str| {
            command.starts_with("tests/services ")
                || exceptions.iter().any(|e| e.page == page && command.starts_with(&e.begins))
        };
        for (place, block) in all.iter().enumerate() {
            let head = block.text.lines().next().unwrap_or_default();
            writeln!(session, "echo '=== {page}:{}' >&2", block.line)?;
            match block.language.as_str() {
                "sh" => {
                    let commands = commands(&block.text);
                    commands.iter().filter(|c| !left_out(c)).try_for_each(|c| writeln!(session, "{c}"))?;
                }
                "python" if head.starts_with("# ") && head.ends_with(".py") => {
                    // Written at this point of the session, since a page may replace the file later.
                    writeln!(session, "cat > '{}' <<'END_OF_FILE'\n{}END_OF_FILE", &head[2..], block.text)?;
                }
                "python" => {
                    program.push_str(&block.text);
                    if all.get(place + 1).is_none_or(|next| next.language != "python") {
                        let file = self.folder.path().join(format!("example-{}.py", block.line));
                        std::fs::write(&file, self.moved(&std::mem::take(&mut program)))?;
                        writeln!(session, "'{}' '{}'", self.python.display(), file.display())?;
                    }
                }
                // Output and diagrams.
                "" | "text" | "output" | "mermaid" => {}
                _ if left_out(head) => {}
                "yaml" => {
                    let name = head.strip_prefix("# ").and_then(|head| head.split_whitespace().next());
                    let name = name.filter(|name| name.ends_with(".yaml"));
                    let name =
                        name.with_context(|| format!("{page}:{}: begin with `# NAME.yaml`", block.line))?;
                    std::fs::write(self.folder.path().join(name), self.moved(&block.text))?;
                    if block.text.contains("apiVersion:") {
                        writeln!(session, "conveyorctl validate --offline {name}")?;
                    }
                }
                other => bail!("{page}:{}: nobody runs a block of `{other}`", block.line),
            }
        }
        Ok(session)
    }

    /// A text with the ports of the documentation moved to free ones.
    pub fn moved(&self, text: &str) -> String {
        self.servers.moved(text).replace("127.0.0.1:7", &format!("127.0.0.1:{}7", self.ports))
    }

    /// A path in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs commands in the folder, and returns their output.
    ///
    /// # Errors
    /// When one fails; its output is in the message.
    pub fn output(&self, commands: &str) -> Result<String> {
        self.shell(&format!("{STRICT}{commands}"))
    }

    fn shell(&self, session: &str) -> Result<String> {
        let path = std::env::var("PATH").unwrap_or_default();
        let bin = self.folder.path().join("installed");
        let mut shell = Command::new("timeout");
        self.servers.reach(&mut shell);
        shell.args([PATIENCE, "bash", "-c", session]).current_dir(self.folder.path()).stdin(Stdio::null());
        // As in a virtual environment that has pyarrow and the SDK for services.
        let venv = self.python.parent().context("the folder of the interpreter")?;
        shell.env("PATH", format!("{}:{}:{path}", bin.display(), venv.display()));
        shell.env("PYTHONPATH", root().join("sdk/python")).env("HOME", self.folder.path());
        shell.env("CONVEYORCTL", bin.join("conveyorctl")).env("NO_COLOR", "1");
        shell.env("CONVEYOR_PORT", format!("{}7100", self.ports));
        shell.env("FLIGHT_ADDRESS", format!("127.0.0.1:{}7070", self.ports));
        shell.env("CONVEYOR_PYTHON", &self.python).env("PYTHONDONTWRITEBYTECODE", "1");
        shell.env("CONVEYOR_BIN", bin.join("conveyorctl")).env_remove("CONVEYOR_CRASH_AT");
        let done = shell.output().context("bash")?;
        let said = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "{}\n{said}", done.status);
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        // A cluster that a page has started.
        drop(self.shell("deploy/local/cluster down"));
    }
}

/// A fake `cargo` that builds nothing, since the tests have already built the binary.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
  "run --no-default-features --features dev -- "*) shift 5; exec conveyorctl "$@" ;;
  "run --features dev -- "*) shift 4; exec conveyorctl "$@" ;;
  "run -p conveyor-own-connector -- "*) shift 4; exec own-connector "$@" ;;
  "test -p conveyor-own-connector") exit 0 ;;
  "install --locked --path cli") exit 0 ;;
  *) echo "the examples' cargo does not know: $*" >&2; exit 64 ;;
esac
"#;

/// The pages whose examples are run.
///
/// # Errors
/// When the tree cannot be listed.
pub fn pages() -> Result<Vec<String>> {
    let all = files(&["md"])?.into_iter().map(|path| short(Path::new(&path)));
    // Decisions and measured results are records, and the examples' pages only describe their data.
    Ok(all
        .filter(|page| {
            !page.contains("/adr/") && !page.contains("/results/") && !page.starts_with("examples/")
        })
        .collect())
}
