//! Lists, structs, maps, binary and other rare types: one value at a time, by way of a parsed JSON value.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, ListArray, MapArray, NullArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Fields};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::super::text_column::{Cell, Column, Kind, Span, timely};
use super::super::text_record::Slot;
use super::super::text_write::shown;
use super::decoder::read_value;
use super::tree::Json;

/// Whether values of a type can be read.
pub(in super::super) fn readable(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) | DataType::LargeList(item) => readable(item.data_type()),
        DataType::Struct(fields) => fields.iter().all(|f| readable(f.data_type())),
        DataType::Map(entries, _) => entry_fields(entries).is_some_and(|(key, value)| {
            Kind::of(key.data_type()) == Kind::Text && readable(value.data_type())
        }),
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
///
/// # Errors
/// Why it does not.
pub(super) fn value(slot: &Slot, token: &[u8]) -> Result<Json, RowError> {
    let name = &slot.name;
    let value = Json::parse(token)
        .map_err(|wrong| RowError::new(wrong.code, format!("column `{name}`: {}", wrong.why)).column(name))?;
    match fits(&slot.data_type, &value) {
        Ok(()) => {
            unplanned(&slot.data_type, &value, &|path| slot.warner.member(&format!("{name}.{path}")));
            Ok(value)
        }
        Err((wanted, found)) => {
            let (wanted, found) = (type_name(&wanted), shown(found.as_bytes()));
            let message = format!("column `{name}`: expected {wanted}, found {found}");
            Err(RowError::new("json-type", message).column(name))
        }
    }
}

/// Tells the path of each member for which the type has no place.
fn unplanned(data_type: &DataType, value: &Json, tell: &dyn Fn(&str)) {
    match (data_type, value) {
        (DataType::List(item) | DataType::LargeList(item), Json::List(items)) => {
            items.iter().for_each(|value| unplanned(item.data_type(), value, tell));
        }
        (DataType::Struct(fields), Json::Object(members)) => {
            for (name, value) in members {
                match fields.find(name) {
                    Some((_, field)) => {
                        unplanned(field.data_type(), value, &|path| tell(&format!("{name}.{path}")))
                    }
                    None => tell(name),
                }
            }
        }
        _ => {}
    }
}

/// The value of a nested column that stands in a text: JSON, or the base64 of binary.
///
/// # Errors
/// Why it does not fit.
pub(in super::super) fn value_in_text(slot: &Slot, text: &[u8]) -> Result<Json, RowError> {
    if !slot.data_type.is_binary() {
        return value(slot, text);
    }
    let found = Json::Text(String::from_utf8_lossy(text).into());
    match fits(&slot.data_type, &found) {
        Ok(()) => Ok(found),
        Err(_) => {
            let message = format!("column `{}`: {} is not base64", slot.name, shown(text));
            Err(RowError::new("cast-failed", message).column(&slot.name))
        }
    }
}

/// Whether a value fits a type; if not, the innermost type and value that do not.
fn fits(data_type: &DataType, value: &Json) -> Result<(), (DataType, String)> {
    match (data_type, value) {
        (_, Json::Null) => Ok(()),
        (DataType::List(item) | DataType::LargeList(item), Json::List(items)) => {
            items.iter().try_for_each(|v| fits(item.data_type(), v))
        }
        (DataType::Struct(fields), Json::Object(_)) => {
            fields.iter().try_for_each(|f| value.get(f.name()).map_or(Ok(()), |v| fits(f.data_type(), v)))
        }
        (DataType::Map(entries, _), Json::Object(members)) => match entry_fields(entries) {
            Some((_, of)) => members.iter().try_for_each(|(_, v)| fits(of.data_type(), v)),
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
fn leaf(data_type: &DataType, value: &Json) -> Option<(Cell, String)> {
    let kind = Kind::of(data_type);
    let (cell, text) = match (kind, value) {
        (Kind::Other, _) => return None,
        (Kind::Text, Json::Text(text)) => (Cell::Text(Span::new(0, text.len(), true)), text.to_string()),
        (_, Json::Text(text)) if kind.is_timely() => (timely(kind, text.as_bytes())?, String::new()),
        _ if kind.is_timely() => return None,
        _ => {
            let text = value.to_string();
            let mut cell = Cell::Missing;
            read_value(kind, text.as_bytes(), 0, false, &mut cell).ok()?;
            (cell, text)
        }
    };
    match cell {
        Cell::Bad(_) | Cell::Raw(_) | Cell::Escaped(_) => None,
        _ => Some((cell, text)),
    }
}

/// The array of values, all of which fit.
///
/// # Errors
/// If the type is none that [`check`] lets through.
pub(in super::super) fn nested_array(data_type: &DataType, values: &[Option<&Json>]) -> Result<ArrayRef> {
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
    Error::runtime("decode-column", "a nested column could not be built from its values").because(error)
}

fn struct_array(fields: &Fields, values: &[Option<&Json>], nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let mut children = Vec::with_capacity(fields.len());
    for field in fields {
        let column: Vec<_> = values.iter().map(|v| v.and_then(|v| v.get(field.name()))).collect();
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
        return Err(Error::runtime("decode-column", message));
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
