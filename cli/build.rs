//! Chooses the options with which the program is linked.

use std::env;
use std::path::PathBuf;
use std::process::Command;

/// lld, mold and gold know this option. GNU ld and the linker of macOS reject it.
const MERGE_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |variable, value| env::var(variable).is_ok_and(|found| found == value);
    // Without a fixed address, each start applies over a million relocations, and the tests start the program thousands of times.
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    // In a build with debug information, a profiler would attribute merged functions to the wrong name.
    let is_wanted = is("PROFILE", "release") && is("DEBUG", "false");
    if is_wanted && linker_accepts(MERGE_IDENTICAL_CODE) == Some(true) {
        println!("cargo::rustc-link-arg-bins={MERGE_IDENTICAL_CODE}");
    }
}

/// Links an empty program with the settings of this build.
fn linker_accepts(option: &str) -> Option<bool> {
    let folder = PathBuf::from(env::var_os("OUT_DIR")?);
    let source = folder.join("empty.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(folder).arg("--target").arg(env::var_os("TARGET")?);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.arg(format!("-Clink-arg={option}"));
    Some(rustc.output().ok()?.status.success())
}
