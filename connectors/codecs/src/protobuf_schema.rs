//! Protobuf schemas of a registry, and the columns of their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit};
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::protobuf_imports::{UNSCALED, built_in};
use crate::registry::Registered;
use crate::varint::signed;

const ROOT: &str = "registered-schema.proto";
/// Messages nested deeper than this stay bytes, as do recursive ones.
const MAX_DEPTH: usize = 12;
/// Maximum fields in a message, including nested messages.
const MAX_FIELDS: usize = 16_384;

pub struct ProtoSchema(FileDescriptor);

/// A message type.
pub(super) struct Message {
    /// With its package.
    pub(super) name: String,
    pub(super) members: Vec<MessageField>,
}

/// A field of a message, with the column that it becomes.
pub(super) struct MessageField {
    pub(super) descriptor: FieldDescriptor,
    pub(super) field: Field,
    /// The type of a single value.
    pub(super) kind: DataType,
    /// The fields of its nested message.
    pub(super) members: Vec<MessageField>,
}

/// Imports come from the registry or are built in, never from files.
struct Imports(BTreeMap<String, String>);

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.get(name).cloned().or_else(|| built_in(name)) {
            Some(text) => File::from_source(name, &text),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

impl ProtoSchema {
    pub(super) fn parse(found: &Registered) -> Result<Self, String> {
        let mut files = found.imports.clone();
        files.insert(ROOT.to_owned(), found.schema.clone());
        let mut compiler = protox::Compiler::with_file_resolver(Imports(files));
        compiler.open_file(ROOT).map_err(|e| format!("it is not Protobuf: {e}"))?;
        Ok(Self(compiler.descriptor_pool().get_file_by_name(ROOT).expect("it was just compiled")))
    }

    /// The message with this name, with or without its package. Defaults to the first.
    pub(super) fn named(&self, name: Option<&str>) -> Result<Vec<MessageField>, String> {
        members(&self.find(name)?, &Fields::empty(), &mut Vec::new(), &mut 0)
    }

    fn find(&self, name: Option<&str>) -> Result<MessageDescriptor, String> {
        let Some(name) = name else {
            return self.0.messages().next().ok_or_else(|| "it has no message".to_owned());
        };
        let names = [name.to_owned(), format!("{}.{name}", self.0.package_name())];
        let message = names.iter().find_map(|name| self.0.parent_pool().get_message_by_name(name));
        message.ok_or_else(|| format!("it has no message `{name}`"))
    }

    /// The message to write. A value cannot name an imported one.
    pub(super) fn message(&self, name: Option<&str>) -> Result<MessageDescriptor, String> {
        Some(self.find(name)?)
            .filter(|found| found.parent_file() == self.0)
            .ok_or_else(|| "it only imports that message".to_owned())
    }

    /// The message that the path of [`split_path`] leads to. Timestamps have the unit of their `planned` columns.
    pub(super) fn at(&self, mut path: &[u8], planned: &Fields) -> Result<Message, String> {
        let mut message = self.0.messages().nth(signed(&mut path).unwrap_or(0) as usize);
        while let Some(index) = signed(&mut path) {
            message = message.and_then(|outer| outer.child_messages().nth(index as usize));
        }
        let message = message.ok_or("it does not have the message of the value")?;
        let members = members(&message, planned, &mut Vec::new(), &mut 0)?;
        Ok(Message { name: message.full_name().to_owned(), members })
    }

    /// The number of its top-level messages.
    pub(super) fn messages(&self) -> usize {
        self.0.messages().len()
    }
}

/// Reports where two schemas' first messages renumber a field, or reuse a field number.
pub(crate) fn renumbered(before: &Registered, now: &Registered) -> Option<String> {
    fn among(before: &[MessageField], now: &[MessageField]) -> Option<String> {
        let by_name: BTreeMap<_, _> = before.iter().map(|old| (old.descriptor.name(), old)).collect();
        let by_number: BTreeMap<_, _> = before.iter().map(|old| (old.descriptor.number(), old)).collect();
        now.iter().find_map(|new| {
            let (name, is) = (new.descriptor.name(), new.descriptor.number());
            let Some(old) = by_name.get(name) else {
                let other = by_number.get(&is)?.descriptor.name();
                return Some(format!("field {is} is `{other}` there, and would become `{name}`"));
            };
            match old.descriptor.number() {
                was if was == is => among(&old.members, &new.members),
                was => Some(format!("`{name}` is field {was} there, and would become field {is}")),
            }
        })
    }
    let fields = |schema| ProtoSchema::parse(schema).ok()?.named(None).ok();
    among(&fields(before)?, &fields(now)?)
}

/// Splits what follows a schema id into the message's index path within its schema, and the message.
pub(super) fn split_path(mut value: &[u8]) -> Option<(&[u8], &[u8])> {
    let count = usize::try_from(signed(&mut value)?).ok()?;
    let mut rest = value;
    for _ in 0..count {
        signed(&mut rest)?;
    }
    Some(value.split_at(value.len() - rest.len()))
}

pub(super) fn columns(members: &[MessageField]) -> SchemaRef {
    Arc::new(Schema::new(fields(members)))
}

fn fields(members: &[MessageField]) -> Fields {
    members.iter().map(|member| member.field.clone()).collect()
}

/// `open` lists the enclosing messages.
fn members(
    message: &MessageDescriptor,
    planned: &Fields,
    open: &mut Vec<MessageDescriptor>,
    count: &mut usize,
) -> Result<Vec<MessageField>, String> {
    *count += message.fields().len();
    if *count > MAX_FIELDS {
        return Err(format!("it has more than {MAX_FIELDS} fields"));
    }
    open.push(message.clone());
    let mut all = Vec::new();
    for descriptor in message.fields() {
        let planned = planned.find(descriptor.name()).map(|(_, field)| match field.data_type() {
            DataType::List(item) | DataType::Map(item, _) => item.data_type(),
            single => single,
        });
        let members = match descriptor.kind() {
            Kind::Message(inner)
                if inner.is_map_entry() || (open.len() < MAX_DEPTH && !open.contains(&inner)) =>
            {
                let within =
                    if let Some(DataType::Struct(within)) = planned { within } else { &Fields::empty() };
                members(&inner, within, open, count)?
            }
            _ => Vec::new(),
        };
        let kind = match (data_type(&descriptor.kind(), &members), planned) {
            (DataType::Timestamp(_, zone), Some(DataType::Timestamp(TimeUnit::Microsecond, _))) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone)
            }
            (kind, _) => kind,
        };
        let whole = match () {
            () if descriptor.is_map() => {
                DataType::Map(Arc::new(Field::new("entries", kind.clone(), false)), false)
            }
            () if descriptor.is_list() => DataType::new_list(kind.clone(), true),
            () => kind.clone(),
        };
        let field =
            Field::new(descriptor.name(), whole, !(message.is_map_entry() && descriptor.number() == 1));
        all.push(MessageField { descriptor, field, kind, members });
    }
    open.pop();
    Ok(all)
}

fn data_type(kind: &Kind, members: &[MessageField]) -> DataType {
    match kind {
        Kind::Double => DataType::Float64,
        Kind::Float => DataType::Float32,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => DataType::Int32,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => DataType::Int64,
        Kind::Uint32 | Kind::Fixed32 => DataType::UInt32,
        Kind::Uint64 | Kind::Fixed64 => DataType::UInt64,
        Kind::Bool => DataType::Boolean,
        Kind::String | Kind::Enum(_) => DataType::Utf8View,
        Kind::Bytes => DataType::Binary,
        Kind::Message(_) if members.is_empty() => DataType::Binary,
        Kind::Message(message) if message.full_name() == "google.protobuf.Timestamp" => {
            DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))
        }
        // Each value has its own scale, so only text holds them all.
        Kind::Message(_) if members[0].descriptor.full_name() == UNSCALED => DataType::Utf8View,
        Kind::Message(_) => DataType::Struct(fields(members)),
    }
}
