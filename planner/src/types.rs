//! Type names: parsed here and nowhere else; [`type_name`] prints them.
//!
//! `bool`, `int8`..`int64`, `uint8`..`uint64`, `float32`, `float64`, `string`, `binary`, `date`, `timestamp`
//! (microseconds, UTC), `timestamp_local` (microseconds, no zone), `time`, `decimal(p, s)`, `list<T>`,
//! `map<K, T>`, `struct<a: T, b: U>`. `(ns)` after a timestamp or time gives nanoseconds. `duration`, `interval`,
//! `binary(n)`, `union<T, U>` and `null` are types that columnar sources have.

use std::sync::Arc;

use arrow_schema::{
    DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Field, Fields, IntervalUnit, Schema,
    TimeUnit, UnionMode,
};
pub use conveyor_model::types::type_name;

/// Deepest nesting of lists and structs in a type name.
const MAX_DEPTH: usize = 64;

/// Words that name a type without parameters, for help texts and the JSON Schema.
pub const SIMPLE_TYPES: &[&str] = &[
    "bool",
    "int8",
    "int16",
    "int32",
    "int64",
    "uint8",
    "uint16",
    "uint32",
    "uint64",
    "float32",
    "float64",
    "string",
    "binary",
    "date",
    "timestamp",
    "timestamp_local",
    "time",
];

/// The Arrow type of a type name.
///
/// # Errors
/// A sentence that says what is wrong with the name.
pub fn parse_type(text: &str) -> Result<DataType, String> {
    let mut reader = Reader { rest: text.trim() };
    let parsed = reader.any(0)?;
    if reader.rest.is_empty() {
        Ok(parsed)
    } else {
        Err(format!("unexpected `{}` after the type", reader.rest))
    }
}

/// A schema on one line: `a: int64, b: string`.
pub fn schema_names(schema: &Schema) -> String {
    let columns: Vec<_> =
        schema.fields().iter().map(|f| format!("{}: {}", f.name(), type_name(f.data_type()))).collect();
    columns.join(", ")
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn any(&mut self, depth: usize) -> Result<DataType, String> {
        if depth > MAX_DEPTH {
            return Err(format!("a type may be nested at most {MAX_DEPTH} deep"));
        }
        let word = self.word();
        let simple = match word {
            "bool" => DataType::Boolean,
            "int8" => DataType::Int8,
            "int16" => DataType::Int16,
            "int32" => DataType::Int32,
            "int64" => DataType::Int64,
            "uint8" => DataType::UInt8,
            "uint16" => DataType::UInt16,
            "uint32" => DataType::UInt32,
            "uint64" => DataType::UInt64,
            "float32" => DataType::Float32,
            "float64" => DataType::Float64,
            "string" => DataType::Utf8View,
            "binary" if self.take('(') => self.fixed_binary()?,
            "binary" => DataType::BinaryView,
            "date" => DataType::Date32,
            "timestamp" => DataType::Timestamp(self.unit()?, Some("UTC".into())),
            "timestamp_local" => DataType::Timestamp(self.unit()?, None),
            "time" => DataType::Time64(self.unit()?),
            "duration" => DataType::Duration(TimeUnit::Nanosecond),
            "interval" => DataType::Interval(IntervalUnit::MonthDayNano),
            "null" => DataType::Null,
            "union" => return self.union(depth),
            "decimal" => return self.decimal(),
            "list" => {
                self.expect('<')?;
                let item = self.any(depth + 1)?;
                self.expect('>')?;
                return Ok(DataType::List(Arc::new(Field::new("item", item, true))));
            }
            "map" => return self.map(depth),
            "struct" => return self.structure(depth),
            _ => return Err(unknown(word)),
        };
        Ok(simple)
    }

    fn unit(&mut self) -> Result<TimeUnit, String> {
        if !self.take('(') {
            return Ok(TimeUnit::Microsecond);
        }
        if self.word() != "ns" {
            return Err(
                "the only unit is `(ns)`, for nanoseconds; without it, a time has microseconds".into()
            );
        }
        self.expect(')').map(|()| TimeUnit::Nanosecond)
    }

    fn fixed_binary(&mut self) -> Result<DataType, String> {
        let bytes = self.number()?;
        self.expect(')')?;
        let bytes = u16::try_from(bytes).ok().filter(|bytes| *bytes > 0);
        Ok(DataType::FixedSizeBinary(bytes.ok_or("binary(n) takes a length of 1 to 65535 bytes")?.into()))
    }

    fn union(&mut self, depth: usize) -> Result<DataType, String> {
        self.expect('<')?;
        let mut members = Vec::new();
        for id in 0..=i8::MAX {
            let member = self.any(depth + 1)?;
            members.push((id, Arc::new(Field::new(type_name(&member), member, true))));
            if !self.take(',') {
                break;
            }
        }
        self.expect('>')?;
        Ok(DataType::Union(members.into_iter().collect(), UnionMode::Dense))
    }

    fn decimal(&mut self) -> Result<DataType, String> {
        self.expect('(')?;
        let precision = self.number()?;
        self.expect(',')?;
        let scale = self.number()?;
        self.expect(')')?;
        match (u8::try_from(precision), i8::try_from(scale)) {
            (Ok(p @ 1..=DECIMAL128_MAX_PRECISION), Ok(s)) if scale <= precision => {
                Ok(DataType::Decimal128(p, s))
            }
            (Ok(p @ 1..=DECIMAL256_MAX_PRECISION), Ok(s)) if scale <= precision => {
                Ok(DataType::Decimal256(p, s))
            }
            _ => Err(format!(
                "decimal(p, s) takes a precision of 1 to {DECIMAL256_MAX_PRECISION} and a scale of 0 to the \
                 precision"
            )),
        }
    }

    fn map(&mut self, depth: usize) -> Result<DataType, String> {
        self.expect('<')?;
        let keys = self.any(depth + 1)?;
        self.expect(',')?;
        let values = self.any(depth + 1)?;
        self.expect('>')?;
        let pair = vec![Field::new("key", keys, false), Field::new("value", values, true)];
        Ok(DataType::Map(Arc::new(Field::new_struct("entries", pair, false)), false))
    }

    fn structure(&mut self, depth: usize) -> Result<DataType, String> {
        self.expect('<')?;
        if self.take('>') {
            return Ok(DataType::Struct(Fields::empty()));
        }
        let mut fields: Vec<Field> = Vec::new();
        loop {
            let name = self.name()?;
            if fields.iter().any(|f| f.name() == &name) {
                return Err(format!("the field `{name}` is given twice"));
            }
            self.expect(':')?;
            fields.push(Field::new(name, self.any(depth + 1)?, true));
            if self.take(',') {
                continue;
            }
            self.expect('>')?;
            return Ok(DataType::Struct(Fields::from(fields)));
        }
    }

    fn word(&mut self) -> &'a str {
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        word
    }

    fn name(&mut self) -> Result<String, String> {
        let end = self.rest.find([':', ',', '<', '>']).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        self.rest = rest;
        match name.trim() {
            "" => Err("a field of a struct needs a name".into()),
            name => Ok(name.to_owned()),
        }
    }

    fn number(&mut self) -> Result<u32, String> {
        let word = self.word();
        word.parse().map_err(|_| format!("expected a number, found `{word}`"))
    }

    fn take(&mut self, wanted: char) -> bool {
        match self.rest.strip_prefix(wanted) {
            Some(rest) => {
                self.rest = rest.trim_start();
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, wanted: char) -> Result<(), String> {
        if self.take(wanted) {
            return Ok(());
        }
        match self.rest.chars().next() {
            Some(found) => Err(format!("expected `{wanted}`, found `{found}`")),
            None => Err(format!("expected `{wanted}` at the end")),
        }
    }
}

fn unknown(word: &str) -> String {
    let known = SIMPLE_TYPES.iter().copied().chain(["decimal", "list", "map", "struct"]);
    let meant = match word.to_ascii_lowercase().as_str() {
        "int" | "integer" | "bigint" | "long" => "int64",
        "smallint" | "short" => "int16",
        "number" | "double" | "float" | "real" => "float64",
        "numeric" | "money" => "decimal(12, 2)",
        "text" | "varchar" | "char" | "str" | "uuid" => "string",
        "datetime" | "timestamptz" => "timestamp",
        "boolean" => "bool",
        "array" => "list<string>",
        _ => "",
    };
    if !meant.is_empty() {
        return format!("there is no type `{word}`; write `{meant}`");
    }
    match conveyor_expr::nearest(word, known) {
        Some(near) => format!("there is no type `{word}`; did you mean `{near}`?"),
        None => {
            format!(
                "there is no type `{word}`; types: {}, decimal(p, s), list<T>, map<string, T>, struct<a: T>",
                SIMPLE_TYPES.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_round_trip() {
        let nested = [
            "decimal(10, 2)",
            "decimal(50, 2)",
            "timestamp(ns)",
            "timestamp_local(ns)",
            "list<time(ns)>",
            "binary(16)",
            "union<null, duration, interval>",
            "map<int32, struct<>>",
            "list<string>",
            "map<string, list<date>>",
            "struct<a: int64, b: list<struct<c: date>>>",
        ];
        for name in SIMPLE_TYPES.iter().chain(&nested) {
            let parsed = parse_type(name).expect(name);
            assert_eq!(type_name(&parsed), *name);
        }
        assert_eq!(parse_type("map<string, bool>"), Ok(conveyor_model::types::map_of(DataType::Boolean)));
    }

    #[test]
    fn wrong_names_are_explained() {
        assert_eq!(parse_type("strnig"), Err("there is no type `strnig`; did you mean `string`?".into()));
        assert_eq!(parse_type("list<int64"), Err("expected `>` at the end".into()));
        assert!(parse_type("decimal(99, 1)").is_err_and(|e| e.contains("precision")));
        assert!(parse_type("struct<a: int8, a: int8>").is_err_and(|e| e.contains("twice")));
        assert!(parse_type(&"list<".repeat(1000)).is_err_and(|e| e.contains("nested")));
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,40}|[a-z<>:,() 0-9]{0,60}") {
            let _ = parse_type(&text);
        }
    }
}
