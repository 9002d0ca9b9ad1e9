//! Schema inference from the first bytes of a file.
//!
//! Integers become `Int64` (or `UInt64` if needed), other numbers `Float64`, and RFC 3339 strings UTC
//! timestamps; CSV also infers `YYYY-MM-DD` dates and zoneless times. A column is text if it has no values,
//! has mixed values, or would lose a digit, leading zero or zone. The inferred type always accepts every
//! sampled value. Unreadable records are skipped and noted.

mod csv;
mod dates;
mod json;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use conveyor_model::facts::message::TextColumn;
use conveyor_model::types::{map_of, type_name};
use conveyor_model::{Error, Result, advice};

pub(crate) use csv::{Lines, csv, header_names, values};
pub(crate) use dates::ShortDate;
pub(crate) use json::ndjson;

use super::lines::COLUMN;
use super::text::column::Kind;
use super::text::number::number_end;
use super::text::time::{Instant, has_zone, in_unit, timestamp};
use super::text::write::shown;
use crate::codes;

/// Above this many keys, an object's keys are probably data.
const MANY_KEYS: usize = 1000;

/// The values that force a column to be text.
#[derive(Debug, Clone, Default)]
struct Outliers {
    /// What the other values have in common.
    others: Option<Common>,
    /// Number of other values.
    fits: usize,
    misfits: usize,
    /// The first outlier's record number (from 1) and value.
    first: Option<(usize, String)>,
    /// The values are not all the same.
    differ: bool,
    /// Words for non-finite floats, which mean "no end" if the other values are dates.
    endless: Vec<(usize, Vec<u8>)>,
}

/// Words commonly used for missing values.
const NOTHING: [&str; 14] = [
    "na",
    "n/a",
    "null",
    "none",
    "nil",
    "-",
    "--",
    ".",
    "?",
    "#n/a",
    "missing",
    "unknown",
    "infinity",
    "-infinity",
];

impl Outliers {
    fn add(&mut self, common: &Common, record: usize, value: &[u8]) {
        match common {
            Common::Nothing => {}
            Common::NotFinite => self.endless.push((record, value.to_vec())),
            Common::Text => {
                self.misfits += 1;
                let (_, first) = self.first.get_or_insert_with(|| (record, shown(value)));
                self.differ = self.differ || *first != shown(value);
            }
            common => {
                self.fits += 1;
                let others = self.others.take().unwrap_or(Common::Nothing);
                self.others = Some(others.and(common.clone()));
            }
        }
    }

    /// Explains why a column is text, if nearly all of its values have another type. Only CSV has `nullValues`.
    fn warning(&self, name: &str, is_csv: bool) -> Option<String> {
        if !self.endless.is_empty() && matches!(self.others, Some(Common::Date | Common::Time { .. })) {
            let mut dates = Self { endless: Vec::new(), ..self.clone() };
            self.endless.iter().for_each(|(record, value)| dates.add(&Common::Text, *record, value));
            return dates.warning(name, is_csv);
        }
        let (record, value) = self.first.as_ref()?;
        let word = value.trim_matches('`');
        let nothing = !self.differ && NOTHING.iter().any(|nothing| word.eq_ignore_ascii_case(nothing));
        let few = self.fits > 1 && (self.misfits == 1 || self.misfits * 20 <= self.fits) || nothing;
        // Digits with a leading zero or plus are codes, so text is the right type.
        let code = value.trim_matches('`').trim_start_matches('+').bytes().all(|b| b.is_ascii_digit());
        let others = self.others.clone().filter(|_| few && !code)?.data_type();
        if others == DataType::Utf8View {
            return None;
        }
        let wanted = type_name(&others);
        let declare = advice::schema(name, &wanted);
        let as_null = match is_csv {
            true => Some(format!("Set `nullValues: [\"{word}\"]`")),
            false => sql_type(&others).map(|to| {
                let sql =
                    format!("CAST(nullif({}, {}) AS {to})", advice::identifier(name), advice::literal(word));
                format!("Add the step `{}`", advice::compute(name, &sql))
            }),
        };
        let is_text = TextColumn::new(name);
        if let Some(as_null) = as_null.filter(|_| nothing) {
            return Some(format!(
                "{is_text} because record {record} has {value}; all others are {wanted}. {as_null} if that \
                 means null, or set `{declare}`, and such records become dead letters"
            ));
        }
        if number_end(word.as_bytes(), 0) == Some(word.len()) {
            return Some(format!(
                "{is_text} because record {record} has {value}, which {wanted} would round; set `{}` to keep \
                 all digits",
                advice::schema(name, &exact_type(word.as_bytes()))
            ));
        }
        Some(format!(
            "{is_text} because record {record} has {value}; the {} others are {wanted:.200}. {}, and records \
             such as this one become dead letters",
            self.fits,
            if wanted.len() > 200 {
                "Declare its type under `schema`".to_owned()
            } else {
                format!("Set `{declare}`")
            }
        ))
    }
}

/// The name in SQL of a type that is inferred from JSON, unless it is nested.
fn sql_type(kind: &DataType) -> Option<&'static str> {
    Some(match kind {
        DataType::Boolean => "BOOLEAN",
        DataType::Int64 => "BIGINT",
        DataType::UInt64 => "BIGINT UNSIGNED",
        DataType::Float64 => "DOUBLE",
        DataType::Timestamp(..) => "TIMESTAMP",
        _ => return None,
    })
}

/// The type that keeps every digit of a number: a decimal, or text where it has too many.
pub(crate) fn exact_type(number: &[u8]) -> String {
    let text = String::from_utf8_lossy(number);
    let (plain, exponent) = text.split_once(['e', 'E']).unwrap_or((&text, "0"));
    let (whole, fraction) = plain.trim_start_matches('-').split_once('.').unwrap_or((plain, ""));
    let shift = i64::from(exponent.parse().unwrap_or(i32::MAX));
    let whole = whole.bytes().filter(u8::is_ascii_digit).count() as i64;
    let (whole, fraction) = ((whole + shift).max(0), (fraction.len() as i64 - shift).max(0));
    match whole + fraction {
        all @ ..=38 => format!("decimal({all}, {fraction})"),
        _ => "string".to_owned(),
    }
}

/// What was found.
#[derive(Debug, Clone)]
pub struct Inferred {
    /// All columns: declared ones with their types, the others inferred, in file order.
    pub schema: SchemaRef,
    /// Notes for the user on how it was inferred.
    pub notes: Vec<String>,
    /// Probably unintended results, by column, each with a suggested fix.
    pub warnings: Vec<(String, String)>,
    /// Columns without a value.
    pub empty: Vec<String>,
    /// The evidence behind the types, if the sample is JSON.
    pub json: JsonTypes,
}

/// The types of the JSON values in one or more samples. Unlike a schema, it distinguishes text from members that
/// were only ever null or empty.
#[derive(Debug, Clone, Default)]
pub struct JsonTypes(Members);

impl JsonTypes {
    /// Adds the evidence of another sample.
    pub fn add(&mut self, other: JsonTypes) {
        other.0.types.into_iter().for_each(|(name, common)| self.0.add(&name, common));
    }

    /// The type that a column would have if all samples were one.
    pub fn column(&self, name: &str) -> Option<DataType> {
        self.0.names.get(name).map(|at| self.0.types[*at].1.clone().data_type())
    }
}

/// Infers a column's type from these values, by the CSV rules.
pub fn type_of<'a>(values: impl Iterator<Item = &'a [u8]>) -> DataType {
    let csv = super::CsvOptions::default();
    values.map(|value| csv::common(value, &csv)).fold(Common::Nothing, Common::and).data_type()
}

/// What the values of a column have in common so far.
#[derive(Debug, Clone, PartialEq)]
enum Common {
    Nothing,
    Bool,
    /// Integers; `exact` if a float represents each of them exactly.
    Int {
        least: i128,
        most: i128,
        exact: bool,
    },
    Float,
    /// Only `nan` and `inf`: text, unless the column also has numbers.
    NotFinite,
    /// Integers with thousands separators: text, unless the column also has fractions.
    Grouped,
    Date,
    /// Dates with a time of day.
    Time {
        zoned: bool,
        nanos: bool,
        /// Some value is outside the range of nanosecond timestamps.
        far: bool,
    },
    Text,
    List(Box<Common>),
    Struct(Members),
}

/// Members of an object in the order in which they were first seen.
#[derive(Debug, Clone, Default, PartialEq)]
struct Members {
    names: std::collections::HashMap<String, usize>,
    types: Vec<(String, Common)>,
    /// How many objects were merged into the first, and how many of their members were already known.
    merged: usize,
    repeats: usize,
}

impl Members {
    /// Merges the type of one member of one object.
    fn add(&mut self, name: &str, common: Common) {
        match self.names.get(name) {
            Some(&at) => {
                self.repeats += 1;
                let known = &mut self.types[at].1;
                *known = std::mem::replace(known, Common::Nothing).and(common);
            }
            None => {
                self.names.insert(name.to_string(), self.types.len());
                self.types.push((name.to_string(), common));
            }
        }
    }
}

impl Common {
    /// The type of a single integer.
    fn int(value: i128) -> Common {
        Common::Int { least: value, most: value, exact: (value as f64) as i128 == value }
    }

    /// A date with a time of day, as [`timestamp`](super::text::time::timestamp) takes it.
    fn time(text: &[u8]) -> Option<Common> {
        Some(Common::instant(timestamp(text)?, has_zone(text)))
    }

    fn instant(at: Instant, zoned: bool) -> Common {
        Common::Time {
            zoned,
            nanos: !at.1.is_multiple_of(1_000),
            far: in_unit(at, TimeUnit::Nanosecond).is_none(),
        }
    }

    /// What both have in common.
    fn and(self, other: Common) -> Common {
        match (self, other) {
            (Common::Nothing, x) | (x, Common::Nothing) => x,
            (
                Common::Int { least, most, exact },
                Common::Int { least: least_too, most: most_too, exact: exact_too },
            ) => Common::Int {
                least: least.min(least_too),
                most: most.max(most_too),
                exact: exact && exact_too,
            },
            (Common::Int { exact: true, .. }, Common::Float | Common::NotFinite)
            | (Common::Float | Common::NotFinite, Common::Int { exact: true, .. })
            | (Common::Float, Common::NotFinite | Common::Grouped)
            | (Common::NotFinite | Common::Grouped, Common::Float) => Common::Float,
            (Common::Int { .. }, Common::Grouped) | (Common::Grouped, Common::Int { .. }) => Common::Grouped,
            (Common::Date, time @ Common::Time { .. }) | (time @ Common::Time { .. }, Common::Date) => time,
            (
                Common::Time { zoned, nanos, far },
                Common::Time { zoned: zoned_too, nanos: nanos_too, far: far_too },
            ) if zoned == zoned_too => Common::Time { zoned, nanos: nanos || nanos_too, far: far || far_too },
            (Common::List(a), Common::List(b)) => Common::List(Box::new(a.and(*b))),
            (Common::Struct(mut a), Common::Struct(b)) => {
                (a.merged, a.repeats) = (a.merged + b.merged + 1, a.repeats + b.repeats);
                b.types.into_iter().for_each(|(name, common)| a.add(&name, common));
                Common::Struct(a)
            }
            (a, b) if a == b => a,
            _ => Common::Text,
        }
    }

    fn data_type(self) -> DataType {
        match self {
            Common::Nothing | Common::Text | Common::NotFinite | Common::Grouped => DataType::Utf8View,
            Common::Bool => DataType::Boolean,
            Common::Int { least, most, .. } => match (i64::try_from(least), i64::try_from(most)) {
                (Ok(_), Ok(_)) => DataType::Int64,
                _ if least >= 0 && u64::try_from(most).is_ok() => DataType::UInt64,
                _ => DataType::Utf8View,
            },
            Common::Float => DataType::Float64,
            Common::Date => DataType::Date32,
            Common::Time { nanos: true, far: true, .. } => DataType::Utf8View,
            Common::Time { zoned, nanos, .. } => {
                let unit = if nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
                DataType::Timestamp(unit, zoned.then(|| "UTC".into()))
            }
            Common::List(item) => DataType::List(Arc::new(Field::new("item", item.data_type(), true))),
            // Arrow files cannot hold a struct without members.
            Common::Struct(members) if members.types.is_empty() => DataType::Utf8View,
            Common::Struct(members) => match members.map_values() {
                Some(values) => map_of(values.data_type()),
                None => DataType::Struct(members.fields()),
            },
        }
    }
}

impl Members {
    /// The common value type if the keys are data: there are many, and most objects add new ones. A struct
    /// would lose all keys that appear after the sample.
    fn map_values(&self) -> Option<Common> {
        let keys = self.types.len();
        if keys <= MANY_KEYS || self.merged < 10 || self.repeats >= keys {
            return None;
        }
        Some(self.types.iter().map(|(_, common)| common.clone()).fold(Common::Nothing, Common::and))
    }

    /// Members without a value.
    fn empty(&self) -> Vec<String> {
        self.types
            .iter()
            .filter(|(_, common)| *common == Common::Nothing)
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn fields(self) -> Fields {
        self.types.into_iter().map(|(name, common)| Field::new(name, common.data_type(), true)).collect()
    }
}

/// The complete lines of a sample.
fn whole(sample: &[u8], complete: bool) -> &[u8] {
    let sample = sample.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(sample);
    match memchr::memrchr(b'\n', sample) {
        _ if complete => sample,
        Some(end) => &sample[..=end],
        None => &[],
    }
}

/// Replaces inferred columns with declared ones. If `add`, those not seen are appended.
fn declare(inferred: Fields, declared: &[FieldRef], add: bool) -> Result<SchemaRef> {
    let mut fields: Vec<FieldRef> = inferred.iter().cloned().collect();
    for field in declared {
        match fields.iter_mut().find(|f| f.name() == field.name()) {
            Some(known) => *known = field.clone(),
            None if add => fields.push(field.clone()),
            None => {
                let names: Vec<_> = inferred.iter().map(|f| f.name().as_str()).collect();
                let message = format!("there is no column `{}` among {}", field.name(), names.join(", "));
                return Err(Error::bad_input(codes::UNKNOWN_COLUMN, message)
                    .help("declare columns that the file has"));
            }
        }
    }
    Ok(Arc::new(Schema::new(fields)))
}

/// Notes on the sample behind the schema; `complete` means that there are no more records.
fn notes(records: usize, skipped: usize, complete: bool) -> Vec<String> {
    let which = if complete { "" } else { "the first " };
    let mut notes = vec![format!("schema inferred from {which}{records} records")];
    if skipped > 0 {
        notes.push(format!("{skipped} of the sampled records cannot be read and were skipped"));
    }
    notes
}

/// The schema of plain lines.
/// Fails if other columns are declared.
pub(crate) fn lines(declared: &[FieldRef]) -> Result<Inferred> {
    let line = Fields::from(vec![Field::new(COLUMN, DataType::Utf8View, true)]);
    let schema = declare(line, declared, false)?;
    if Kind::of(schema.field(0).data_type()) != Kind::Text {
        let message =
            format!("the column `{COLUMN}` of plain lines is text, not {}", schema.field(0).data_type());
        return Err(Error::bad_input(codes::LINES_SCHEMA, message).help("cast it in a step"));
    }
    Ok(Inferred {
        schema,
        notes: Vec::new(),
        warnings: Vec::new(),
        empty: Vec::new(),
        json: JsonTypes::default(),
    })
}
