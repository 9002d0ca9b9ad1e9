//! The hidden columns that carry a message and the facts of its record beside a row's own columns (ADR 56).
//!
//! The planner adds them to a source's schema, and removes them before a sink that does not ask for them.

mod edits;

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Schema, TimeUnit};

pub use self::edits::{Edit, Edits, Path, When};
use crate::types::MEANING;

/// With `otherFields: keep`, the whole JSON object as text.
pub const MESSAGE: &str = "_conveyor_message";
/// The bytes of a record's key.
pub const KEY: &str = "_conveyor_key";
/// A record's headers, as a list of `key` and `value`.
pub const HEADERS: &str = "_conveyor_headers";
/// A record's timestamp.
pub const TIMESTAMP: &str = "_conveyor_timestamp";
/// True if a record has no value.
pub const TOMBSTONE: &str = "_conveyor_tombstone";
/// The value of `now()` in a stream.
pub const READ_TIME: &str = "_conveyor_read_time";

/// The parts of a record that a sink can inherit together with its message.
pub const ENVELOPE: [&str; 3] = [KEY, HEADERS, TIMESTAMP];

/// The keyword of the step that adds [`READ_TIME`].
pub const READ_TIME_STEP: &str = "read_time";

/// The [`MEANING`] of a message that has all changes of its row.
const COMPLETE: &str = "message";

/// Whether it is the name of one of these columns.
pub fn is_hidden(name: &str) -> bool {
    [MESSAGE, KEY, HEADERS, TIMESTAMP, TOMBSTONE, READ_TIME].contains(&name)
}

/// The hidden column with this name.
pub fn field(name: &str) -> FieldRef {
    let data_type = match name {
        KEY => DataType::BinaryView,
        HEADERS => {
            let members = vec![
                Field::new("key", DataType::Utf8View, true),
                Field::new("value", DataType::BinaryView, true),
            ];
            DataType::new_list(DataType::Struct(members.into()), true)
        }
        TIMESTAMP | READ_TIME => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        TOMBSTONE => DataType::Boolean,
        _ => DataType::Utf8View,
    };
    Arc::new(Field::new(name, data_type, true))
}

/// [`MESSAGE`] as a sink gets it. A JSON encoder writes this text in place of the row.
pub fn complete_field() -> FieldRef {
    let meaning = [(MEANING.to_owned(), COMPLETE.to_owned())];
    Arc::new(field(MESSAGE).as_ref().clone().with_metadata(meaning.into()))
}

/// The index of [`complete_field`].
pub fn complete_column(schema: &Schema) -> Option<usize> {
    let (index, field) = schema.column_with_name(MESSAGE)?;
    (field.metadata().get(MEANING)? == COMPLETE).then_some(index)
}

/// What a source of keyed records does with a tombstone, unless its projection has [`TOMBSTONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tombstones {
    /// It counts as filtered.
    Filtered,
    /// It becomes a row.
    Kept,
}

/// How a sink writes messages.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MessageSink {
    /// The columns that it needs beside the message, apart from those in `{column}` placeholders.
    pub uses: Vec<String>,
    /// Those of them that only route a row, so that they are not added to its message.
    pub omits: Vec<String>,
    /// The columns of [`ENVELOPE`] that its settings ask for.
    pub inherits: Vec<&'static str>,
    /// Those that it also takes, unless a step has hidden values of the message.
    pub inherits_by_default: Vec<&'static str>,
    /// Its settings say what its records' keys are.
    pub has_chosen_key: bool,
    /// It writes some rows as tombstones.
    pub writes_tombstones: bool,
}

impl MessageSink {
    /// A sink that needs these columns beside the message.
    pub fn new(uses: Vec<String>, omits: Vec<String>) -> Self {
        Self { uses, omits, ..Self::default() }
    }
}
