//! Exit codes and how errors are shown. The table is documented in `docs/cli.md`.

use conveyor_model::Error;

use crate::events;
use crate::output::talk;

/// Success.
pub const OK: u8 = 0;
/// `plan --detailed-exitcode` found changes.
pub const CHANGES: u8 = 2;
/// Bad input or usage.
pub const BAD_INPUT: u8 = 2;
/// An external system is unreachable.
pub const UNREACHABLE: u8 = 3;

/// Prints an error for the user and returns its exit code.
pub fn report(error: &Error) -> u8 {
    if events::is_on() {
        events::error(error);
    } else {
        talk(format_args!("error: {error}"));
    }
    error.kind().exit_code()
}
