//! Parses IPC headers of columns nested as deeply as plans allow, which exceeds the library's default limit.

use arrow_ipc::{Message, root_as_message_with_opts};
use conveyor_model::nested::MAX_LEVELS;

/// Levels of tables in a header, of which a map takes two for each of its own.
const MOST_TABLES: usize = 2 * MAX_LEVELS + 8;

/// The message in a header.
pub(crate) fn root_as_message(header: &[u8]) -> Result<Message<'_>, String> {
    let mut options = default_of(root_as_message_with_opts);
    options.max_depth = MOST_TABLES;
    root_as_message_with_opts(&options, header).map_err(|e| e.to_string())
}

/// The default options of a function, whose type is in a crate that only the library depends on.
fn default_of<'a, O: Default, T>(_: fn(&'a O, &'a [u8]) -> T) -> O {
    O::default()
}
