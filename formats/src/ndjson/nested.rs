//! Decodes lists, structs, maps, binary and other rare types one value at a time, through a parsed JSON tree.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, ListArray, MapArray, NullArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Fields};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::{map_values, type_name};
use conveyor_model::{Error, Result};

use super::cell::read_value;
use super::members::{MemberIndex, Places};
use super::tree::Json;
use crate::codes;
use crate::text::column::{Cell, Column, Kind, Span, parse_temporal};
use crate::text::record::Slot;
use crate::text::write::shown;

/// Whether values of a type can be read.
pub(crate) fn readable(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) | DataType::LargeList(item) => readable(item.data_type()),
        DataType::Struct(fields) => fields.iter().all(|f| readable(f.data_type())),
        DataType::Map(..) => map_values(data_type).is_some_and(readable),
        DataType::Null | DataType::Binary | DataType::LargeBinary | DataType::BinaryView => true,
        _ => Kind::of(data_type) != Kind::Other,
    }
}

fn entry_fields(entries: &FieldRef) -> Option<(&FieldRef, &FieldRef)> {
    match entries.data_type() {
        DataType::Struct(fields) if fields.len() == 2 => Some((&fields[0], &fields[1])),
        _ => None,
    }
}

/// Parses the value of a nested column and makes sure that it fits.
pub(super) fn value(slot: &Slot, token: &[u8]) -> Result<Json, RowError> {
    let name = &slot.name;
    let value = Json::parse(token)
        .map_err(|wrong| RowError::new(wrong.code, format!("column `{name}`: {}", wrong.why)).column(name))?;
    let rejection = std::cell::Cell::new(None);
    let unplanned = |path: &str| match slot.rejects_unplanned {
        true => {
            rejection.set(Some(crate::unplanned::rejection(&format!("`{name}.{path:.100}`")).column(name)))
        }
        false => slot.has_unplanned.set(true),
    };
    match fits(&slot.data_type, &slot.members, &value, &unplanned) {
        Ok(()) => rejection.take().map_or(Ok(value), Err),
        Err((wanted, found)) => {
            let (wanted, found) = (type_name(&wanted), shown(found.as_bytes()));
            let message = format!("column `{name}`: expected {wanted}, found {found}");
            Err(RowError::new(codes::JSON_TYPE, message).column(name))
        }
    }
}

/// Rewrites a JSON object so that each list or object in the place of a text field is a string with its JSON text.
/// `None` if there is no such value, or the text is not valid JSON.
pub fn quote_nested(text: &str, fields: &Fields) -> Option<String> {
    fn quote(value: &mut Json, of: &DataType) -> bool {
        let mut changed = false;
        match (&mut *value, of) {
            (Json::List(_) | Json::Object(_), _) if of.is_string() => {
                *value = Json::Text(value.to_string().into());
                return true;
            }
            (Json::List(items), DataType::List(item)) => {
                items.iter_mut().for_each(|one| changed |= quote(one, item.data_type()));
            }
            (Json::Object(members), _) => {
                for (name, member) in members {
                    let of = match of {
                        DataType::Struct(fields) => fields.find(name).map(|(_, field)| field.data_type()),
                        other => map_values(other),
                    };
                    changed |= of.is_some_and(|of| quote(member, of));
                }
            }
            _ => {}
        }
        changed
    }
    let mut value = Json::parse(text.as_bytes()).ok()?;
    quote(&mut value, &DataType::Struct(fields.clone())).then(|| value.to_string())
}

/// Counts the members of a column's values that its type lacks, and warns about them.
pub(crate) fn unplanned_members(slot: &Slot, values: &[Option<Json>]) -> u64 {
    let count = std::cell::Cell::new(0);
    let found = |path: &str| {
        count.set(count.get() + 1);
        slot.warner.member(&format!("{}.{path}", slot.name));
    };
    // All of them are known to fit.
    values.iter().flatten().for_each(|value| drop(fits(&slot.data_type, &slot.members, value, &found)));
    count.get()
}

/// Parses a nested column's value from text: JSON, or base64 for binary.
pub(crate) fn value_in_text(slot: &Slot, text: &[u8]) -> Result<Json, RowError> {
    if !slot.data_type.is_binary() {
        return value(slot, text);
    }
    let found = Json::Text(String::from_utf8_lossy(text).into());
    match fits(&slot.data_type, &slot.members, &found, &|_| {}) {
        Ok(()) => Ok(found),
        Err(_) => {
            let message = format!("column `{}`: {} is not base64", slot.name, shown(text));
            Err(RowError::new(codes::CAST_FAILED, message).column(&slot.name))
        }
    }
}

/// Whether a value fits a type; if not, the innermost type and value that do not. Calls `unplanned` with the
/// path of each member that the type lacks, unless it is null.
fn fits(
    data_type: &DataType,
    index: &MemberIndex,
    value: &Json,
    unplanned: &dyn Fn(&str),
) -> Result<(), (DataType, String)> {
    match (data_type, value) {
        (_, Json::Null) => Ok(()),
        (DataType::List(item) | DataType::LargeList(item), Json::List(items)) => {
            items.iter().try_for_each(|v| fits(item.data_type(), &index.inner[0], v, unplanned))
        }
        (DataType::Struct(fields), Json::Object(members)) => {
            for (guess, (name, value)) in members.iter().enumerate() {
                let within = |path: &str| unplanned(&format!("{name}.{path}"));
                match index.places.find(fields, name, guess) {
                    Some(at) => fits(fields[at].data_type(), &index.inner[at], value, &within)?,
                    None if *value == Json::Null => {}
                    None => unplanned(name),
                }
            }
            Ok(())
        }
        (DataType::Map(..), Json::Object(members)) => match map_values(data_type) {
            Some(of) => members.iter().try_for_each(|(_, v)| fits(of, &index.inner[0], v, unplanned)),
            None => Err((data_type.clone(), value.to_string())),
        },
        (DataType::Binary | DataType::LargeBinary | DataType::BinaryView, Json::Text(text))
            if STANDARD.decode(&**text).is_ok() =>
        {
            Ok(())
        }
        _ => match leaf(data_type, value) {
            Some(_) => Ok(()),
            None => Err((data_type.clone(), value.to_string())),
        },
    }
}

/// The cell of a value that is neither nested nor null, and the text that it points into.
fn leaf<'a>(data_type: &DataType, value: &'a Json) -> Option<(Cell, Cow<'a, str>)> {
    let kind = Kind::of(data_type);
    let (cell, text) = match (kind, value) {
        (Kind::Other, _) => return None,
        (Kind::Text, Json::Text(text)) => (Cell::Text(Span::new(0, text.len(), true)), Cow::from(&**text)),
        (_, Json::Text(text)) if kind.is_temporal() => {
            (parse_temporal(kind, text.as_bytes())?, Cow::default())
        }
        _ if kind.is_temporal() => return None,
        _ => {
            let text = if let Json::Number(number) = value {
                Cow::from(&**number)
            } else {
                value.to_string().into()
            };
            let mut cell = Cell::Missing;
            read_value(&kind, text.as_bytes(), 0, false, &mut cell).ok()?;
            (cell, text)
        }
    };
    match cell {
        Cell::Bad(_) | Cell::Raw(_) | Cell::Escaped(_) => None,
        _ => Some((cell, text)),
    }
}

/// The array of values, all of which fit.
/// Fails if the type is one that [`readable`] rejects.
pub(crate) fn nested_array(data_type: &DataType, values: &[Option<&Json>]) -> Result<ArrayRef> {
    let present = |v: &Option<&Json>| !matches!(v, None | Some(Json::Null));
    let nulls = || Some(NullBuffer::from_iter(values.iter().map(present))).filter(|n| n.null_count() > 0);
    let array: ArrayRef = match data_type {
        DataType::Null => Arc::new(NullArray::new(values.len())),
        DataType::List(item) | DataType::LargeList(item) => {
            let items = values.iter().map(|v| match v {
                Some(Json::List(items)) => items.as_slice(),
                _ => &[],
            });
            let offsets = OffsetBuffer::from_lengths(items.clone().map(<[Json]>::len));
            let items: Vec<_> = items.flatten().map(Some).collect();
            let items = nested_array(item.data_type(), &items)?;
            Arc::new(ListArray::try_new(item.clone(), offsets, items, nulls()).map_err(unbuilt)?)
        }
        DataType::Struct(fields) => struct_array(fields, values, nulls())?,
        DataType::Map(entries, sorted) => map_array(entries, *sorted, values, nulls())?,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => {
            let bytes = values.iter().map(|v| match v {
                Some(Json::Text(text)) => STANDARD.decode(&**text).ok(),
                _ => None,
            });
            Arc::new(bytes.collect::<BinaryArray>())
        }
        _ => return leaf_array(data_type, values),
    };
    if array.data_type() == data_type { Ok(array) } else { cast(&array, data_type).map_err(unbuilt) }
}

fn unbuilt(error: arrow::error::ArrowError) -> Error {
    Error::runtime(codes::DECODE_COLUMN, "a nested column could not be built from its values").because(error)
}

fn struct_array(fields: &Fields, values: &[Option<&Json>], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let (places, mut found) = (Places::of(fields), vec![Vec::new(); fields.len()]);
    for (row, value) in values.iter().enumerate() {
        let Some(Json::Object(members)) = value else { continue };
        for (guess, (name, value)) in members.iter().enumerate() {
            if let Some(at) = places.find(fields, name, guess) {
                found[at].push((row, value));
            }
        }
    }
    let mut children = Vec::with_capacity(fields.len());
    for (field, found) in fields.iter().zip(found) {
        let mut column = vec![None; values.len()];
        found.into_iter().for_each(|(row, value)| column[row] = Some(value));
        children.push(nested_array(field.data_type(), &column)?);
    }
    let array = StructArray::try_new_with_length(fields.clone(), children, nulls, values.len());
    Ok(Arc::new(array.map_err(unbuilt)?))
}

fn map_array(
    entries: &FieldRef,
    sorted: bool,
    values: &[Option<&Json>],
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef> {
    let (Some((key, item)), DataType::Struct(fields)) = (entry_fields(entries), entries.data_type()) else {
        let message = format!("a map is made of pairs, not of {}", type_name(entries.data_type()));
        return Err(Error::runtime(codes::DECODE_COLUMN, message));
    };
    let objects = values.iter().map(|v| match v {
        Some(Json::Object(members)) => members.as_slice(),
        _ => &[],
    });
    let offsets = OffsetBuffer::from_lengths(objects.clone().map(<[_]>::len));
    let pairs = || objects.clone().flatten();
    let keys: Vec<Json> = pairs().map(|(key, _)| Json::Text(key.clone())).collect();
    let keys: Vec<_> = keys.iter().map(Some).collect();
    let items: Vec<_> = pairs().map(|(_, v)| Some(v)).collect();
    let columns = vec![nested_array(key.data_type(), &keys)?, nested_array(item.data_type(), &items)?];
    let pairs = StructArray::try_new(fields.clone(), columns, None).map_err(unbuilt)?;
    Ok(Arc::new(MapArray::try_new(entries.clone(), offsets, pairs, nulls, sorted).map_err(unbuilt)?))
}

fn leaf_array(data_type: &DataType, values: &[Option<&Json>]) -> Result<ArrayRef> {
    let mut column = Column::new(data_type);
    column.reserve(values.len());
    for value in values {
        match value.and_then(|v| leaf(data_type, v)) {
            Some((Cell::Text(_), text)) => {
                column.push(&Cell::Text(Span::new(0, text.len(), true)), text.as_bytes());
            }
            Some((cell, _)) if column.push(&cell, &[]) => {}
            _ => column.push_null(),
        }
    }
    column.finish()
}
