//! Follows the edits of a message in the types of its columns.

use arrow_schema::Schema;
use conveyor_model::message::{Edit, Path};
use conveyor_model::step::MaskMethod;

use crate::steps::mask::{longest, members};
use crate::steps::prelude::*;

/// A name with dots, divided into keys.
pub(super) struct Resolved {
    pub(super) path: Path,
    /// A column has this field, or may have it in its text or among its keys.
    pub(super) is_known: bool,
}

/// At each level the longest known name counts. The rest of the name is divided at its dots.
pub(super) fn resolve(schema: &Schema, name: &str) -> Resolved {
    let (mut path, mut fields, mut rest) = (Path::new(), &schema.fields()[..], name);
    let mut is_opaque = false;
    while let Some((field, inner)) = longest(fields, rest) {
        path.push(field.name().clone());
        let Some(inner) = inner else { return Resolved { path, is_known: true } };
        is_opaque = field.data_type().is_string() || matches!(field.data_type(), DataType::Map(..));
        (fields, rest) = (members(field.data_type()), inner);
    }
    path.extend(rest.split('.').map(str::to_owned));
    Resolved { path, is_known: is_opaque }
}

/// Changes columns as an edit changes their fields.
pub(super) fn apply(edit: &Edit, fields: &mut Vec<FieldRef>) {
    match edit {
        Edit::Set { column, path, .. } if path.len() > 1 => {
            relocate(fields, std::slice::from_ref(column), path)
        }
        Edit::Move { from, to } => relocate(fields, from, to),
        Edit::Remove(path) => remove(fields, path),
        Edit::Mask(path, method) => {
            let Some((name, parent)) = path.split_last() else { return };
            within(fields, parent, &mut |members| {
                for member in members.iter_mut().filter(|member| member.name() == name) {
                    *member = column(name, masked(member.data_type(), method));
                }
            });
        }
        Edit::Rename { parent, names } => within(fields, parent, &mut |members| {
            let new_name =
                |field: &FieldRef| names.iter().find(|(old, _)| old == field.name()).map(|(_, new)| new);
            members.retain(|field| {
                new_name(field).is_some() || names.iter().all(|(_, new)| new != field.name())
            });
            for member in members {
                *member = Arc::new(like(new_name(member).unwrap_or(member.name()), member));
            }
        }),
        _ => {}
    }
}

/// Changes the members of the struct at a path. Lists on the way are entered, and a struct without members is removed.
fn within(fields: &mut Vec<FieldRef>, path: &[String], change: &mut dyn FnMut(&mut Vec<FieldRef>)) {
    let Some((name, rest)) = path.split_first() else { return change(fields) };
    let Some(index) = fields.iter().position(|field| field.name() == name) else { return };
    match changed(fields[index].data_type(), rest, change) {
        Some(data_type) => fields[index] = column(name, data_type),
        None => drop(fields.remove(index)),
    }
}

fn changed(of: &DataType, path: &[String], change: &mut dyn FnMut(&mut Vec<FieldRef>)) -> Option<DataType> {
    match of {
        DataType::List(item) => {
            Some(DataType::List(column(item.name(), changed(item.data_type(), path, change)?)))
        }
        DataType::Struct(members) => {
            let mut members = members.to_vec();
            within(&mut members, path, change);
            (!members.is_empty()).then(|| DataType::Struct(members.into()))
        }
        other => Some(other.clone()),
    }
}

fn remove(fields: &mut Vec<FieldRef>, path: &[String]) {
    if let Some((name, parent)) = path.split_last() {
        within(fields, parent, &mut |members| members.retain(|member| member.name() != name));
    }
}

fn relocate(fields: &mut Vec<FieldRef>, from: &[String], to: &[String]) {
    let found = type_at(fields, from).cloned();
    remove(fields, from);
    if let Some(data_type) = found {
        put(fields, to, data_type);
    }
}

fn type_at<'a>(fields: &'a [FieldRef], path: &[String]) -> Option<&'a DataType> {
    let (name, rest) = path.split_first()?;
    match (fields.iter().find(|field| field.name() == name)?.data_type(), rest) {
        (data_type, []) => Some(data_type),
        (DataType::Struct(members), _) => type_at(members, rest),
        _ => None,
    }
}

/// Gives the field at a path this type. A column on the way that is no struct keeps its type.
fn put(fields: &mut Vec<FieldRef>, path: &[String], data_type: DataType) {
    let Some((name, rest)) = path.split_first() else { return };
    let index = fields.iter().position(|field| field.name() == name);
    let mut members = match index.map(|index| fields[index].data_type()) {
        Some(DataType::Struct(members)) => members.to_vec(),
        Some(_) if !rest.is_empty() => return,
        _ => Vec::new(),
    };
    put(&mut members, rest, data_type.clone());
    let field = column(name, if rest.is_empty() { data_type } else { DataType::Struct(members.into()) });
    match index {
        Some(index) => fields[index] = field,
        None => fields.push(field),
    }
}

/// The type of a field after a mask. `redact` turns each JSON string into its word, and other values into null.
fn masked(of: &DataType, method: &MaskMethod) -> DataType {
    match (of, method) {
        (_, MaskMethod::Nullify) | (DataType::Struct(_) | DataType::Map(..), _) => of.clone(),
        (DataType::List(item), _) => DataType::List(column(item.name(), masked(item.data_type(), method))),
        (_, MaskMethod::Redact { .. }) if of.is_numeric() || *of == DataType::Boolean => of.clone(),
        _ => DataType::Utf8View,
    }
}
