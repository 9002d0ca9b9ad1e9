//! Decodes lists, structs, maps, binary and other rare types. A parsed JSON tree defines the results; ordinary values go
//! straight from the text into the column.

mod builder;
mod direct;

use std::borrow::Cow;

use arrow::datatypes::{DataType, Fields};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::{map_values, type_name};

pub(crate) use self::builder::Nested;
use super::cell::read_value;
use super::members::MemberIndex;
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

/// Appends a value to a nested column, if it fits.
pub(super) fn push(slot: &Slot, column: &mut Column, text: &[u8], span: Span) -> Result<(), RowError> {
    if slot.is_direct && direct::push(column, text, span) {
        return Ok(());
    }
    let (name, has_unplanned) = (&slot.name, std::cell::Cell::new(false));
    let value =
        Json::parse(span.of(text)).map_err(|wrong| RowError::of_column(wrong.code, name, wrong.why))?;
    let rejection = std::cell::Cell::new(None);
    let unplanned = |path: &str| match slot.rejects_unplanned {
        true => {
            rejection.set(Some(crate::unplanned::rejection(&format!("`{name}.{path:.100}`")).column(name)))
        }
        false => has_unplanned.set(true),
    };
    match fits(&slot.data_type, &slot.members, &value, &unplanned) {
        Ok(()) => {
            rejection.take().map_or(Ok(()), Err)?;
            builder::push(column, &value);
            if has_unplanned.get() {
                column.unplanned.push((column.len() - 1, value));
            }
            Ok(())
        }
        Err((wanted, found)) => {
            let (wanted, found) = (type_name(&wanted), shown(found.as_bytes()));
            Err(RowError::of_column(codes::JSON_TYPE, name, format!("expected {wanted}, found {found}")))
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
pub(crate) fn unplanned_members(slot: &Slot, values: &[(usize, Json)]) -> u64 {
    let count = std::cell::Cell::new(0);
    let found = |path: &str| {
        count.set(count.get() + 1);
        slot.warner.member(&format!("{}.{path}", slot.name));
    };
    // All of them are known to fit.
    values.iter().for_each(|(_, value)| drop(fits(&slot.data_type, &slot.members, value, &found)));
    count.get()
}

/// Appends a nested column's value from text: JSON, or base64 for binary.
pub(crate) fn push_text(slot: &Slot, column: &mut Column, text: &[u8]) -> Result<(), RowError> {
    if !slot.data_type.is_binary() {
        return push(slot, column, text, Span::new(0, text.len(), false));
    }
    let found = Json::Text(String::from_utf8_lossy(text).into());
    match fits(&slot.data_type, &slot.members, &found, &|_| {}) {
        Ok(()) => {
            builder::push(column, &found);
            Ok(())
        }
        Err(_) => {
            let detail = format!("{} is not base64", shown(text));
            Err(RowError::of_column(codes::CAST_FAILED, &slot.name, detail))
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
                match index.places.find(fields, name.as_bytes(), guess) {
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
        _ => match leaf(Kind::of(data_type), value) {
            Some(_) => Ok(()),
            None => Err((data_type.clone(), value.to_string())),
        },
    }
}

/// The cell of a value that is neither nested nor null, and the text that it points into.
fn leaf(kind: Kind, value: &Json) -> Option<(Cell, Cow<'_, str>)> {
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
