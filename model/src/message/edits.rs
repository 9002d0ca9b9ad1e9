//! The step that changes the JSON text of messages.

use serde::{Deserialize, Serialize};

use crate::secret::SecretRef;
use crate::step::{MaskMethod, Op, Properties};

/// The keys that lead to a field, outermost first. There is at least one.
pub type Path = Vec<String>;

/// The messages to which a value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum When {
    /// All.
    Always,
    /// All, except that a null does not add an absent field.
    UnlessBothMissing,
    /// Those whose field is absent or null. The value is a default.
    FieldMissing,
}

/// One change of a message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Edit {
    /// Writes the value of a column. If the path is nested, the column is removed.
    Set {
        /// The column.
        column: String,
        /// Missing objects on the way are created.
        path: Path,
        /// Which messages get it.
        when: When,
    },
    /// Removes each occurrence of a field.
    Remove(Path),
    /// Masks each occurrence of a field.
    Mask(Path, MaskMethod),
    /// Renames fields of one object at once, in their places.
    Rename {
        /// Empty for the message itself.
        parent: Vec<String>,
        /// `(old, new)`.
        names: Vec<(String, String)>,
    },
    /// Moves a field to another object.
    Move {
        /// The field.
        from: Path,
        /// Its new place.
        to: Path,
    },
}

/// The settings of the extension step `edit_message`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Edits {
    /// They apply in this order.
    pub edits: Vec<Edit>,
    /// The key for `hash` and `tokenize`.
    pub key: Option<SecretRef>,
    /// The columns that are decoded again from the changed message. Other [outdated](Self::outdates) columns are removed.
    pub decoded: Vec<String>,
    /// In the last step before a sink, the only columns that stay beside the message.
    pub for_sink: Option<Vec<String>>,
}

impl Edits {
    /// The step's keyword.
    pub const KEYWORD: &str = "edit_message";

    /// A step that decodes no column.
    pub fn new(edits: Vec<Edit>) -> Self {
        Self { edits, ..Self::default() }
    }

    /// `None` for any other step.
    pub fn of(op: &Op) -> Option<Self> {
        match op {
            Op::Extension(extension) if extension.keyword == Self::KEYWORD => extension.settings().ok(),
            _ => None,
        }
    }

    /// The step as a plan stores it.
    pub fn to_op(&self) -> Op {
        Op::extension(Self::KEYWORD, self, Properties::STATELESS)
    }

    /// Whether a column with this name may differ from its field after the edits.
    pub fn outdates(&self, column: &str) -> bool {
        let is_within = |path: &[String]| {
            path.join(".").strip_prefix(column).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.edits.iter().any(|edit| match edit {
            Edit::Set { path, .. } | Edit::Remove(path) => path.len() > 1 && is_within(path),
            Edit::Mask(path, _) => is_within(path),
            Edit::Rename { parent, .. } => !parent.is_empty() && is_within(parent),
            Edit::Move { from, to } => is_within(from) || is_within(to),
        })
    }

    /// The name that a column has after the edits; `None` if they remove it, or give its name to another.
    pub fn new_name<'a>(&'a self, column: &'a str) -> Option<&'a str> {
        self.edits.iter().try_fold(column, |name, edit| match edit {
            Edit::Set { column, path, .. } if path.len() > 1 && column == name => None,
            Edit::Remove(path) | Edit::Move { from: path, .. } if path[..] == [name] => None,
            Edit::Rename { parent, names } if parent.is_empty() => {
                match names.iter().find(|(old, _)| old == name) {
                    Some((_, new)) => Some(new.as_str()),
                    None => names.iter().all(|(_, new)| new != name).then_some(name),
                }
            }
            _ => Some(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        text.split('.').map(str::to_owned).collect()
    }

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"edits":[{"set":{"column":"a","path":["a"],"when":"always"}},{"remove":["b","c"]},{"mask":[["d"],"hash"]},{"rename":{"parent":[],"names":[["e","f"]]}},{"move":{"from":["g","h"],"to":["i"]}}],"key":null,"decoded":["b"],"forSink":null}"#;
        let stored: Edits = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }

    #[test]
    fn columns_follow_their_fields() {
        let names = vec![("a".to_owned(), "b".to_owned()), ("c".to_owned(), "a".to_owned())];
        let edits = Edits::new(vec![
            Edit::Rename { parent: Vec::new(), names },
            Edit::Remove(path("user.email")),
            Edit::Remove(path("gone")),
        ]);
        assert_eq!(
            ["a", "b", "c", "gone", "user"].map(|name| edits.new_name(name)),
            [Some("b"), None, Some("a"), None, Some("user")]
        );
        assert_eq!(
            ["user", "user.email", "use", "a"].map(|name| edits.outdates(name)),
            [true, true, false, false]
        );
    }
}
