//! Exit codes and how errors are shown. The table is documented in `docs/cli.md`.

use conveyor_model::Error;

use crate::events;
use crate::output::talk;

/// Success.
pub(crate) const OK: u8 = 0;
/// `plan --detailed-exitcode` found changes.
pub(crate) const CHANGES: u8 = 2;
/// Bad input or usage.
pub(crate) const BAD_INPUT: u8 = 2;
/// An external system is unreachable.
pub(crate) const UNREACHABLE: u8 = 3;

/// Prints an error for the user and returns its exit code.
pub(crate) fn report(error: &Error) -> u8 {
    if events::is_on() {
        events::error(error);
    } else {
        talk(format_args!("error: {error}"));
    }
    error.kind().exit_code()
}

/// Like [`report`], in the form of the planner's errors: the place, the cause and the help each have a line.
pub(crate) fn report_in_lines(error: &Error) -> u8 {
    if events::is_on() {
        return report(error);
    }
    let place = Some(error.untold_place().to_string()).filter(|place| !place.is_empty());
    let lines = [
        (" -->", place),
        ("  = cause:", error.cause_text()),
        ("  = help:", error.help_text().map(str::to_owned)),
    ];
    let lines =
        String::from_iter(lines.into_iter().filter_map(|(label, text)| Some(format!("\n{label} {}", text?))));
    talk(format_args!("error[{}]: {}{lines}", error.code(), error.message().trim_end()));
    error.kind().exit_code()
}
