//! Services written on `pyarrow.flight` alone, under `test-service` and in pipelines.

mod conformance;
mod pipelines;

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use conveyor_tests::python;
use conveyor_tests::workspace::root;

use crate::rig::{Form, Rig};

fn interpreter() -> PathBuf {
    python::with("pyarrow==27.0.0").expect("Python")
}

fn script(name: &str) -> PathBuf {
    root().join("tests/tests/systems/stock").join(name)
}

/// A process that serves until it is dropped.
struct Services {
    process: Child,
    addresses: Vec<String>,
}

impl Services {
    /// Serves each `KIND:VARIANT` of `services.py`, in the rig's folder.
    fn start(rig: &Rig, variants: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        Self::of(
            Command::new(interpreter()).arg(script("services.py")).args(variants).current_dir(rig.path("")),
        )
    }

    /// Runs a program that prints its ports as a JSON list.
    fn of(command: &mut Command) -> Self {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line");
        let ports: Vec<u16> = serde_json::from_str(&line).expect("a list of ports");
        Self { process, addresses: ports.iter().map(|port| format!("127.0.0.1:{port}")).collect() }
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The ids that sinks have written, sorted.
fn sunk(rig: &Rig) -> Vec<u64> {
    let text = std::fs::read_to_string(rig.path("written")).unwrap_or_default();
    let mut ids: Vec<u64> = text.lines().map(|line| line.parse().expect("an id")).collect();
    ids.sort_unstable();
    ids
}

/// What `test-service -o json` prints for a correct service.
pub(crate) fn json_report() -> String {
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig, ["effect:right"]);
    rig.ok(&["test-service", &services.addresses[0], "-o", "json"]).stdout
}
