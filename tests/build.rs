//! Checks the prerequisites of the tests, and exports `simulate`'s `getrandom`, so that libraries that look it up at run time find it.

use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-bin=simulate=-Wl,--export-dynamic-symbol=getrandom");
    // A release build of the whole workspace must not need the tools of the tests.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return ExitCode::SUCCESS;
    }
    let checked = Command::new("bash").arg("./prerequisites").status().expect("the tests need bash");
    if checked.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
