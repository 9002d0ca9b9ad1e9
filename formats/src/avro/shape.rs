//! Validates encoded Avro records against the byte layout that their schema implies, without decoding them.
//!
//! The decoder trusts its input: it spins on a block whose records end before its bytes do, loops over as
//! many nulls as an array declares, and allocates a large `fixed` for each null. Validated records are
//! complete, end exactly with their block, and fit in memory.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;

use crate::varint;

/// Maximum types in a schema. Each use of a named type counts, because the decoder expands them.
const MAX_TYPES: u64 = 16_384;
/// Minimum bytes needed to spell out a type. A long schema may have as many types as its length allows, so
/// that any columns that can be written can also be read.
const TYPE_BYTES: u64 = 6;
/// Maximum nesting depth of types.
const MAX_DEPTH: u32 = 64;
/// Minimum cost of a zero-byte item, so that a few bytes cannot expand to billions of items.
const EMPTY_ITEM: u64 = 16;

/// Why bytes are not valid records.
pub type WalkError = &'static str;

enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Fixed(u64),
    Bytes,
    Enum(u64),
    Array(Arc<Shape>),
    Map(Arc<Shape>),
    Record(Vec<Arc<Shape>>),
    Union(Vec<Arc<Shape>>),
}

/// The byte layout of an Avro type.
pub struct Shape {
    kind: Kind,
    /// Types in it, itself included.
    types: u64,
    depth: u32,
    /// Bytes that the decoder allocates for a null value.
    null_bytes: u64,
    /// Whether its values take no bytes.
    empty: bool,
}

impl Shape {
    fn leaf(kind: Kind, null_bytes: u64) -> Arc<Self> {
        let empty = matches!(kind, Kind::Null | Kind::Fixed(0));
        Arc::new(Self { kind, types: 1, depth: 1, null_bytes, empty })
    }

    fn of(kind: Kind) -> Arc<Self> {
        let parts = match &kind {
            Kind::Array(item) | Kind::Map(item) => std::slice::from_ref(item),
            Kind::Record(parts) | Kind::Union(parts) => parts,
            _ => &[],
        };
        let types = parts.iter().fold(1, |sum: u64, p| sum.saturating_add(p.types));
        let depth = 1 + parts.iter().map(|p| p.depth).max().unwrap_or(0);
        let of_parts = parts.iter().fold(0, |sum: u64, p| sum.saturating_add(p.null_bytes));
        let (null_bytes, empty) = match kind {
            Kind::Record(_) => (of_parts, parts.iter().all(|p| p.empty)),
            Kind::Union(_) => (of_parts.saturating_add(5), false),
            _ => (8, false),
        };
        Arc::new(Self { kind, types, depth, null_bytes, empty })
    }

    /// The shape of a schema's records.
    ///
    /// # Errors
    /// The reason, worded to follow "the file's schema cannot be used: ".
    pub fn parse(schema: &[u8]) -> Result<Arc<Self>, String> {
        let value: Value =
            conveyor_model::nested::from_json(schema).map_err(|e| format!("it is not JSON: {e}"))?;
        let shape = Names::default().parse(&value, "", 0)?;
        let most = MAX_TYPES.max(schema.len() as u64 / TYPE_BYTES);
        match shape.kind {
            _ if shape.types > most => Err(format!("its schema has more than {most} types")),
            Kind::Record(_) => Ok(shape),
            _ => Err("it is not a record schema".to_owned()),
        }
    }

    /// Skips one value and returns its approximate decoded size. Stops once that exceeds `most`.
    pub fn walk(&self, bytes: &mut Bytes<'_>, most: u64) -> Result<u64, WalkError> {
        let cost = match &self.kind {
            Kind::Null => 1,
            Kind::Boolean => match bytes.take(1)? {
                [0 | 1] => 1,
                _ => return Err("a boolean is neither true nor false"),
            },
            Kind::Int => u32::try_from(bytes.varint()?).map(|_| 4).map_err(|_| "an int is too large")?,
            Kind::Long => bytes.varint().map(|_| 8)?,
            Kind::Fixed(length) => bytes.take(*length).map(|_| *length)?,
            Kind::Bytes => {
                let length = u64::try_from(bytes.long()?).map_err(|_| "a length is negative")?;
                bytes.take(length).map(|_| length + 16)?
            }
            Kind::Enum(symbols) => {
                let index = u64::try_from(bytes.long()?).ok().filter(|index| index < symbols);
                index.map(|_| 4).ok_or("an enum has a value that its schema does not have")?
            }
            Kind::Array(item) => items(bytes, most, |bytes, count, most| several(item, count, bytes, most))?,
            Kind::Map(value) => items(bytes, most, |bytes, count, most| {
                let mut cost = 0;
                for _ in 0..count {
                    let key = u64::try_from(bytes.long()?).map_err(|_| "a length is negative")?;
                    bytes.take(key)?;
                    cost += key + 8;
                    cost += value.walk(bytes, within(most, cost)?)?;
                }
                Ok(cost)
            })?,
            Kind::Record(fields) => {
                let mut cost = 0;
                for field in fields {
                    cost += field.walk(bytes, within(most, cost)?)?;
                }
                cost
            }
            Kind::Union(branches) => {
                let branch = usize::try_from(bytes.long()?).ok().and_then(|branch| branches.get(branch));
                let branch = branch.ok_or("a union has a branch that its schema does not have")?;
                match branch.kind {
                    Kind::Null => self.null_bytes,
                    _ => branch.walk(bytes, most)?.saturating_add(5),
                }
            }
        };
        within(most, cost)?;
        Ok(cost)
    }
}

/// The remainder of a limit after `cost`.
fn within(most: u64, cost: u64) -> Result<u64, WalkError> {
    most.checked_sub(cost).ok_or("one record would take too much memory")
}

fn several(item: &Shape, count: u64, bytes: &mut Bytes<'_>, most: u64) -> Result<u64, WalkError> {
    if item.empty {
        let cost = count.saturating_mul(item.types.max(EMPTY_ITEM));
        within(most, cost)?;
        return Ok(cost);
    }
    let mut cost = 0;
    for _ in 0..count {
        cost += item.walk(bytes, within(most, cost)?)?;
    }
    Ok(cost)
}

/// Walks the blocks of an array or map: each is a count and that many items; a zero count ends them.
fn items<'a>(
    bytes: &mut Bytes<'a>,
    most: u64,
    mut walk: impl FnMut(&mut Bytes<'a>, u64, u64) -> Result<u64, WalkError>,
) -> Result<u64, WalkError> {
    let mut cost: u64 = 8;
    loop {
        let count = bytes.long()?;
        if count == 0 {
            return Ok(cost);
        }
        if count < 0 {
            // The block's byte length, for readers that skip it.
            let length = u64::try_from(bytes.long()?).map_err(|_| "a length is negative")?;
            let left = bytes.left();
            cost = cost.saturating_add(walk(bytes, count.unsigned_abs(), within(most, cost)?)?);
            if left - bytes.left() != length {
                return Err("a block of items does not have its declared length");
            }
        } else {
            cost = cost.saturating_add(walk(bytes, count.unsigned_abs(), within(most, cost)?)?);
        }
    }
}

/// The bytes not yet validated.
pub struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    /// All of them.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// How many are left.
    pub fn left(&self) -> u64 {
        self.0.len() as u64
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], WalkError> {
        let taken = usize::try_from(count).ok().and_then(|count| self.0.split_at_checked(count));
        let (taken, rest) = taken.ok_or("a value runs past the end of its block")?;
        self.0 = rest;
        Ok(taken)
    }

    fn varint(&mut self) -> Result<u64, WalkError> {
        varint::unsigned(&mut self.0).ok_or("a number is too long or runs past the end of its block")
    }

    fn long(&mut self) -> Result<i64, WalkError> {
        self.varint().map(zigzag)
    }
}

/// Decodes a zigzag-encoded integer.
pub fn zigzag(value: u64) -> i64 {
    varint::unzigzag(value)
}

/// The named types defined so far. A self-referencing type is not among them yet and so is rejected: the
/// decoder does not support recursive types.
#[derive(Default)]
struct Names(HashMap<String, Arc<Shape>>);

impl Names {
    fn parse(&mut self, schema: &Value, namespace: &str, depth: u32) -> Result<Arc<Shape>, String> {
        if depth > MAX_DEPTH {
            return Err(format!("it is nested more than {MAX_DEPTH} levels deep"));
        }
        match schema {
            Value::String(name) => self.named(name, namespace),
            Value::Array(branches) => {
                let branches = branches.iter().map(|b| self.parse(b, namespace, depth + 1));
                Ok(Shape::of(Kind::Union(branches.collect::<Result<_, _>>()?)))
            }
            Value::Object(object) => {
                let kind = object.get("type").ok_or("a type is missing")?;
                match kind.as_str() {
                    Some(kind) => self.complex(kind, object, namespace, depth),
                    None => self.parse(kind, namespace, depth + 1),
                }
            }
            _ => Err("a type is neither a name nor a definition".to_owned()),
        }
    }

    fn named(&self, name: &str, namespace: &str) -> Result<Arc<Shape>, String> {
        Ok(match name {
            "null" => Shape::leaf(Kind::Null, 1),
            "boolean" => Shape::leaf(Kind::Boolean, 1),
            "int" => Shape::leaf(Kind::Int, 4),
            "long" => Shape::leaf(Kind::Long, 8),
            "float" => Shape::leaf(Kind::Fixed(4), 4),
            "double" => Shape::leaf(Kind::Fixed(8), 8),
            // A decimal takes up to 32 bytes in memory, however short its encoding.
            "bytes" | "string" => Shape::leaf(Kind::Bytes, 32),
            other => {
                let found = self.0.get(&full(other, namespace)).or_else(|| self.0.get(other));
                let found =
                    found.ok_or_else(|| format!("the type `{other}` is not defined where it is used"))?;
                if found.depth > MAX_DEPTH {
                    return Err(format!("it is nested more than {MAX_DEPTH} levels deep"));
                }
                found.clone()
            }
        })
    }

    fn complex(
        &mut self,
        kind: &str,
        object: &serde_json::Map<String, Value>,
        namespace: &str,
        depth: u32,
    ) -> Result<Arc<Shape>, String> {
        let part = |name| object.get(name).ok_or_else(|| format!("`{name}` is missing in a type `{kind}`"));
        let list = |name| part(name)?.as_array().ok_or_else(|| format!("`{name}` is not a list"));
        let own = object.get("namespace").and_then(Value::as_str).unwrap_or(namespace);
        let shape = match kind {
            "array" => {
                return Ok(Shape::of(Kind::Array(self.parse(part("items")?, namespace, depth + 1)?)));
            }
            "map" => return Ok(Shape::of(Kind::Map(self.parse(part("values")?, namespace, depth + 1)?))),
            "record" => {
                let mut fields = Vec::new();
                for field in list("fields")? {
                    let schema = field.get("type").ok_or("a field has no type")?;
                    fields.push(self.parse(schema, own, depth + 1)?);
                }
                Shape::of(Kind::Record(fields))
            }
            "enum" => Shape::leaf(Kind::Enum(list("symbols")?.len() as u64), 4),
            "fixed" => {
                let size = part("size")?.as_u64().filter(|size| i32::try_from(*size).is_ok());
                let size = size.ok_or("the size of a `fixed` is not a number of bytes")?;
                Shape::leaf(Kind::Fixed(size), size.max(32))
            }
            other => return self.named(other, namespace),
        };
        let name = part("name")?.as_str().ok_or("a type's name is not text")?;
        self.0.insert(full(name, own), shape.clone());
        Ok(shape)
    }
}

fn full(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}
