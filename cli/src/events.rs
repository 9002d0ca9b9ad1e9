//! `--events`: standard error as JSON lines, for programs. `docs/cli.md` lists the events.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use conveyor_model::Error;
use conveyor_model::redact::redact;
use serde_json::{Value, json};

static IS_ON: AtomicBool = AtomicBool::new(false);

pub(crate) fn turn_on() {
    IS_ON.store(true, Relaxed);
}

pub(crate) fn is_on() -> bool {
    IS_ON.load(Relaxed)
}

/// Writes an event with the members of an object, if events are on. A closed pipe is ignored.
pub(crate) fn emit(name: &str, mut members: Value) {
    if is_on() {
        members["event"] = name.into();
        drop(std::io::stderr().write_all(format!("{members}\n").as_bytes()));
    }
}

pub(crate) fn error(error: &Error) {
    let place = error.place();
    let masked = |text: Option<&str>| text.map(|text| redact(text).into_owned());
    let members = json!({
        "exitCode": error.kind().exit_code(),
        "code": error.code(),
        "message": masked(Some(error.message())),
        "cause": masked(error.cause_text().as_deref()),
        "help": masked(error.help_text()),
        "pipeline": place.pipeline,
        "object": place.object,
        "split": masked(place.split.as_deref()),
        "position": masked(place.position.as_deref()),
        "description": masked(Some(&error.description())),
        "text": error.to_string(),
    });
    emit("error", members);
}
