//! The builder of a nested column: a [`Column`] for each of its parts.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, ListArray, MapArray, NullArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, FieldRef, Fields};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::Result;

use super::leaf;
use crate::ndjson::keys::Step;
use crate::ndjson::members::Places;
use crate::ndjson::tree::Json;
use crate::text::column::{Cell, Column, Span, broken_invariant};

/// The values of a column, without its nulls. Offsets begin with 0.
#[derive(Debug)]
pub(crate) enum Nested {
    /// A type that takes only nulls.
    Null,
    Binary(Vec<i32>, Vec<u8>),
    List(Vec<i32>, FieldRef, Column),
    Struct(Members),
    /// The entries, whose members are the key and the value, and whether the keys are sorted.
    Map(Vec<i32>, FieldRef, Members, bool),
}

#[derive(Debug)]
pub(crate) struct Members {
    pub(super) fields: Fields,
    pub(super) places: Places,
    pub(super) columns: Vec<Column>,
    /// The usual text before each value, `"name":`.
    pub(super) keys: Vec<Step>,
}

impl Members {
    fn new(fields: &Fields) -> Self {
        let key = |(at, field): (usize, &FieldRef)| {
            Step::new(format!("{}:", serde_json::Value::from(field.name().as_str())).as_bytes(), at)
        };
        Self {
            fields: fields.clone(),
            places: Places::of(fields),
            columns: fields.iter().map(|field| Column::new(field.data_type())).collect(),
            keys: fields.iter().enumerate().map(key).collect(),
        }
    }

    /// Appends null to the members that this row has not had.
    pub(super) fn complete(&mut self, row: usize) {
        self.columns.iter_mut().filter(|column| column.len() == row).for_each(Column::push_null);
    }

    fn truncate(&mut self, rows: usize) {
        self.columns.iter_mut().for_each(|column| column.truncate(rows));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>, rows: usize) -> Result<StructArray> {
        let columns = self.columns.iter_mut().map(Column::finish).collect::<Result<_>>()?;
        StructArray::try_new_with_length(self.fields.clone(), columns, nulls, rows).map_err(broken_invariant)
    }
}

impl Nested {
    pub(crate) fn new(data_type: &DataType) -> Self {
        match data_type {
            DataType::List(item) | DataType::LargeList(item) => {
                Self::List(vec![0], item.clone(), Column::new(item.data_type()))
            }
            DataType::Struct(fields) => Self::Struct(Members::new(fields)),
            DataType::Map(entries, sorted) if let DataType::Struct(pair) = entries.data_type() => {
                Self::Map(vec![0], entries.clone(), Members::new(pair), *sorted)
            }
            _ if data_type.is_binary() => Self::Binary(vec![0], Vec::new()),
            _ => Self::Null,
        }
    }

    /// Ends a row after the parts that were appended for it, if any. An input has less than 2^31 bytes, and fewer items.
    #[inline]
    pub(crate) fn end_row(&mut self, row: usize) {
        match self {
            Self::Null => {}
            Self::Binary(offsets, bytes) => offsets.push(bytes.len() as i32),
            Self::List(offsets, _, items) => offsets.push(items.len() as i32),
            Self::Struct(members) => members.complete(row),
            Self::Map(offsets, _, pair, _) => offsets.push(pair.columns[0].len() as i32),
        }
    }

    /// Drops the rows from `rows` on, and the parts of one that is not ended.
    pub(crate) fn truncate(&mut self, rows: usize) {
        let cut = |offsets: &mut Vec<i32>| {
            offsets.truncate(rows + 1);
            offsets[offsets.len() - 1] as usize
        };
        match self {
            Self::Null => {}
            Self::Binary(offsets, bytes) => bytes.truncate(cut(offsets)),
            Self::List(offsets, _, items) => items.truncate(cut(offsets)),
            Self::Struct(members) => members.truncate(rows),
            Self::Map(offsets, _, pair, _) => pair.truncate(cut(offsets)),
        }
    }

    /// The array, with 32-bit offsets; the builder is empty again.
    pub(crate) fn finish(&mut self, nulls: Option<NullBuffer>, rows: usize) -> Result<ArrayRef> {
        let take = |offsets: &mut Vec<i32>| OffsetBuffer::new(std::mem::replace(offsets, vec![0]).into());
        Ok(match self {
            Self::Null => Arc::new(NullArray::new(rows)),
            Self::Binary(offsets, bytes) => {
                Arc::new(BinaryArray::new(take(offsets), std::mem::take(bytes).into(), nulls))
            }
            Self::List(offsets, item, items) => Arc::new(
                ListArray::try_new(item.clone(), take(offsets), items.finish()?, nulls)
                    .map_err(broken_invariant)?,
            ),
            Self::Struct(members) => Arc::new(members.finish(nulls, rows)?),
            Self::Map(offsets, entries, pair, sorted) => {
                let pairs = pair.finish(None, pair.columns[0].len())?;
                Arc::new(
                    MapArray::try_new(entries.clone(), take(offsets), pairs, nulls, *sorted)
                        .map_err(broken_invariant)?,
                )
            }
        })
    }
}

/// Appends a value that is known to fit.
pub(super) fn push(column: &mut Column, value: &Json) {
    let kind = column.kind;
    match (column.nested(), value) {
        (_, Json::Null) => return column.push_null(),
        (Some(Nested::Binary(_, bytes)), Json::Text(text)) => {
            bytes.extend(STANDARD.decode(&**text).expect("it fits"))
        }
        (Some(Nested::List(_, _, items)), Json::List(values)) => {
            values.iter().for_each(|value| push(items, value))
        }
        (Some(Nested::Struct(Members { fields, places, columns, .. })), Json::Object(members)) => {
            for (guess, (name, value)) in members.iter().enumerate() {
                if let Some(at) = places.find(fields, name.as_bytes(), guess) {
                    push(&mut columns[at], value);
                }
            }
        }
        (Some(Nested::Map(_, _, pair, _)), Json::Object(members)) => {
            for (key, value) in members {
                pair.columns[0].push(&Cell::Text(Span::new(0, key.len(), true)), key.as_bytes());
                push(&mut pair.columns[1], value);
            }
        }
        _ => {
            let is_pushed = leaf(kind, value).is_some_and(|(cell, text)| column.push(&cell, text.as_bytes()));
            return assert!(is_pushed, "the value fits");
        }
    }
    column.end_nested();
}
