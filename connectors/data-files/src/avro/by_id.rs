//! Avro container files whose record fields are known by their `field-id`, as in the manifests of Iceberg.

use std::collections::HashMap;
use std::io::Write as _;

use conveyor_formats::varint::{put_signed, signed};
use serde_json::{Value as Json, json};

use super::container::{Container, MAGIC};

/// A block ends at this size.
const BLOCK_BYTES: usize = 1 << 20;

/// A value of any type.
#[derive(Debug, Clone, PartialEq)]
pub enum Datum {
    /// Null.
    Null,
    /// A boolean.
    Bool(bool),
    /// Also an `int` and an enum.
    Long(i64),
    /// Also a `double`.
    Float(f64),
    /// Also a string and a `fixed`.
    Bytes(Vec<u8>),
    /// Also a map, as records of key and value.
    Array(Vec<Datum>),
    /// Fields with their ids.
    Record(Vec<(i32, Datum)>),
}

impl Datum {
    /// A record's field; null if it has none of this id.
    pub fn get(&self, id: i32) -> &Self {
        let Self::Record(fields) = self else { return &Self::Null };
        fields.iter().find(|(own, _)| *own == id).map_or(&Self::Null, |(_, value)| value)
    }

    /// The value of an integer.
    pub fn long(&self) -> Option<i64> {
        if let Self::Long(number) = self { Some(*number) } else { None }
    }

    /// The value of bytes or a string.
    pub fn bytes(&self) -> Option<&[u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// The value of a string.
    pub fn text(&self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    /// The items of an array; none for other values.
    pub fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }
}

impl From<i64> for Datum {
    fn from(number: i64) -> Self {
        Self::Long(number)
    }
}

impl From<&str> for Datum {
    fn from(text: &str) -> Self {
        Self::Bytes(text.into())
    }
}

impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// The schema of a field.
pub fn required(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

/// The schema of a field that may be null.
pub fn optional(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

/// The schema of a record.
pub fn record(name: &str, fields: Vec<Json>) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

/// The schema of an array.
pub fn list(id: i32, items: impl Into<Json>) -> Json {
    json!({"type": "array", "items": items.into(), "element-id": id})
}

/// How a value is encoded.
#[derive(Clone)]
enum Shape {
    Null,
    Bool,
    Long,
    Float,
    Double,
    Bytes,
    Fixed(usize),
    Array(Box<Shape>),
    Union(Vec<Shape>),
    Record(Vec<(i32, Shape)>),
}

impl Shape {
    fn parse(schema: &Json, named: &mut HashMap<String, Self>) -> Option<Self> {
        if let Json::Array(members) = schema {
            return members
                .iter()
                .map(|member| Self::parse(member, named))
                .collect::<Option<_>>()
                .map(Self::Union);
        }
        let shape = match schema.as_str().or(schema["type"].as_str())? {
            "null" => Self::Null,
            "boolean" => Self::Bool,
            "int" | "long" | "enum" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" | "string" => Self::Bytes,
            "fixed" => Self::Fixed(schema["size"].as_u64()? as usize),
            "array" => Self::Array(Self::parse(&schema["items"], named)?.into()),
            "map" => Self::map(Self::parse(&schema["values"], named)?),
            "record" => {
                let field = |field: &Json| {
                    Some((
                        field["field-id"].as_i64().unwrap_or(-1) as i32,
                        Self::parse(&field["type"], named)?,
                    ))
                };
                Self::Record(schema["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
            }
            name => named.get(name.rsplit('.').next()?)?.clone(),
        };
        if let Some(name) = schema["name"].as_str() {
            named.insert(name.rsplit('.').next()?.to_owned(), shape.clone());
        }
        Some(shape)
    }

    /// A map is encoded as an array of pairs.
    fn map(values: Self) -> Self {
        Self::Array(Self::Record(vec![(0, Self::Bytes), (1, values)]).into())
    }

    fn decode(&self, input: &mut &[u8]) -> Option<Datum> {
        Some(match self {
            Self::Null => Datum::Null,
            Self::Bool => Datum::Bool(*input.split_off_first()? != 0),
            Self::Long => Datum::Long(signed(input)?),
            Self::Float => Datum::Float(f32::from_le_bytes(input.split_off(..4)?.try_into().ok()?).into()),
            Self::Double => Datum::Float(f64::from_le_bytes(input.split_off(..8)?.try_into().ok()?)),
            Self::Bytes => Datum::Bytes(bytes(input)?.to_vec()),
            Self::Fixed(size) => Datum::Bytes(input.split_off(..*size)?.to_vec()),
            Self::Array(item) => Datum::Array(item.decode_blocks(input)?),
            Self::Union(members) => members.get(usize::try_from(signed(input)?).ok()?)?.decode(input)?,
            Self::Record(fields) => Datum::Record(
                fields.iter().map(|(id, shape)| Some((*id, shape.decode(input)?))).collect::<Option<_>>()?,
            ),
        })
    }

    fn decode_blocks(&self, input: &mut &[u8]) -> Option<Vec<Datum>> {
        let mut items = Vec::new();
        loop {
            let count = signed(input)?;
            // A negative count is followed by the block's size.
            if count < 0 {
                signed(input)?;
            }
            if count == 0 || count.unsigned_abs() > input.len() as u64 {
                return (count == 0).then_some(items);
            }
            for _ in 0..count.unsigned_abs() {
                items.push(self.decode(input)?);
            }
        }
    }

    /// Unions must be of null and one other type, in this order.
    fn encode(&self, value: &Datum, out: &mut Vec<u8>) -> Option<()> {
        match (self, value) {
            (Self::Union(_), Datum::Null) => put_signed(out, 0),
            (Self::Union(members), _) => {
                put_signed(out, 1);
                members.get(1)?.encode(value, out)?;
            }
            (Self::Bool, Datum::Bool(value)) => out.push(u8::from(*value)),
            (Self::Long, Datum::Long(number)) => put_signed(out, *number),
            (Self::Float, Datum::Float(number)) => out.extend((*number as f32).to_le_bytes()),
            (Self::Double, Datum::Float(number)) => out.extend(number.to_le_bytes()),
            (Self::Bytes, Datum::Bytes(bytes)) => put_bytes(bytes, out),
            (Self::Fixed(size), Datum::Bytes(bytes)) if bytes.len() == *size => out.extend(bytes),
            (Self::Array(item), Datum::Array(items)) => {
                if !items.is_empty() {
                    put_signed(out, items.len() as i64);
                    items.iter().try_for_each(|value| item.encode(value, out))?;
                }
                put_signed(out, 0);
            }
            (Self::Record(fields), Datum::Record(_)) => {
                fields.iter().try_for_each(|(id, shape)| shape.encode(value.get(*id), out))?;
            }
            _ => return None,
        }
        Some(())
    }
}

fn bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(signed(input)?).ok()?;
    input.split_off(..length)
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_signed(out, bytes.len() as i64);
    out.extend(bytes);
}

/// What `parse` makes of each record; `None` if the file is malformed.
pub fn read<T>(file: &[u8], mut parse: impl FnMut(&Datum) -> Option<T>) -> Option<Vec<T>> {
    let (mut file, mut all) = (Container::open(file, &"".into()).ok()?, Vec::new());
    let shape = Shape::parse(&serde_json::from_slice(&file.schema).ok()?, &mut HashMap::new())?;
    while let Some(block) = file.block().ok()? {
        let (count, block) = (block.records, file.records(block).ok()?);
        let records = &mut &block[..];
        for _ in 0..count {
            all.push(parse(&shape.decode(records)?)?);
        }
        records.is_empty().then_some(())?;
    }
    Some(all)
}

/// `None` if a record does not have this schema.
pub fn write(
    schema: &Json,
    metadata: &[(&str, String)],
    records: impl Iterator<Item = Datum>,
) -> Option<Vec<u8>> {
    let (shape, sync) = (Shape::parse(schema, &mut HashMap::new())?, uuid::Uuid::new_v4().into_bytes());
    let own = [("avro.schema", schema.to_string()), ("avro.codec", "deflate".to_owned())];
    let pair =
        |(key, value): &(&str, String)| Datum::Record(vec![(0, (*key).into()), (1, value.as_str().into())]);
    let mut out = MAGIC.to_vec();
    Shape::map(Shape::Bytes)
        .encode(&Datum::Array(own.iter().chain(metadata).map(pair).collect()), &mut out)?;
    out.extend(sync);
    let mut records = records.peekable();
    while records.peek().is_some() {
        let (mut block, mut count) = (Vec::new(), 0);
        while let Some(record) = records.next_if(|_| block.len() < BLOCK_BYTES) {
            shape.encode(&record, &mut block)?;
            count += 1;
        }
        let mut deflated = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
        deflated.write_all(&block).ok()?;
        put_signed(&mut out, count);
        put_bytes(&deflated.finish().ok()?, &mut out);
        out.extend(sync);
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_return_and_no_damage_panics() {
        let schema = record("r", vec![required(1, "n", "long"), optional(2, "all", list(3, "string"))]);
        let one = |n: i64, all| Datum::Record(vec![(1, n.into()), (2, all)]);
        let records = [one(i64::MIN, Datum::Null), one(-1, Datum::Array(vec!["é".into(), "".into()]))];
        let file = write(&schema, &[], records.iter().cloned()).unwrap();
        assert_eq!(read(&file, |record| Some(record.clone())).unwrap(), records);
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0xa5;
            read(&damaged, |_| Some(()));
            assert!(read(&file[..at], |_| Some(())).is_none_or(|records| records.is_empty()));
        }
    }
}
