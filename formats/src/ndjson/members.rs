//! Indexes the members of nested types for constant-time lookup.

use ahash::HashMap;
use arrow::datatypes::{DataType, Fields};
use conveyor_model::types::map_values;

/// A struct's member indices by name.
#[derive(Debug, Default)]
pub(super) struct Places(HashMap<Box<[u8]>, usize>);

impl Places {
    pub(super) fn of(fields: &Fields) -> Self {
        Self(fields.iter().enumerate().map(|(at, field)| (field.name().as_bytes().into(), at)).collect())
    }

    /// The index of `name` in `fields`. Members usually come in the planned order, so `guess` is tried first.
    pub(super) fn find(&self, fields: &Fields, name: &[u8], guess: usize) -> Option<usize> {
        match fields.get(guess) {
            Some(field) if field.name().as_bytes() == name => Some(guess),
            _ => self.0.get(name).copied(),
        }
    }
}

/// The [`Places`] of all structs in a type.
#[derive(Debug, Default)]
pub(crate) struct MemberIndex {
    pub(super) places: Places,
    /// The index of each struct member, or of the items of a list or map.
    pub(super) inner: Vec<MemberIndex>,
}

impl MemberIndex {
    pub(crate) fn of(data_type: &DataType) -> Self {
        let items = match data_type {
            DataType::Struct(fields) => {
                let inner = fields.iter().map(|field| Self::of(field.data_type())).collect();
                return Self { places: Places::of(fields), inner };
            }
            DataType::List(item) | DataType::LargeList(item) => Some(item.data_type()),
            other => map_values(other),
        };
        Self { places: Places::default(), inner: items.map(Self::of).into_iter().collect() }
    }

    /// Cells that a value takes, even if it is null; a list counts as one item.
    pub(crate) fn cells(&self) -> usize {
        self.inner.iter().map(Self::cells).sum::<usize>().max(1)
    }
}
