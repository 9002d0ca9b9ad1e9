//! Reads a copy for `verify` in a system that cannot compute its checksums. Rows are hashed here, in PostgreSQL's text form.

use std::collections::BTreeMap;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Float32Type, Float64Type};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use async_trait::async_trait;
use conveyor_model::replica::{Checksum, Selection, Table, TableReader};
use conveyor_model::text::hex;
use conveyor_model::{Error, Result};
use sha2::{Digest as _, Sha256};

use crate::codes;

/// Takes the batches of a scan.
pub type Visit<'a> = &'a mut (dyn FnMut(RecordBatch) -> Result<()> + Send);

/// The rows of a copy.
#[async_trait]
pub trait Copy: Send + Sync {
    /// Visits all rows, with these columns in this order.
    ///
    /// # Errors
    /// If not all rows can be read.
    async fn scan(&self, columns: &[String], visit: Visit<'_>) -> Result<()>;
}

/// The definition of a copy with these columns, each with its name, its type in Arrow, and its type in the copy. The caller sets its
/// name and key. Values are written as their original type would, and defaults and constraints have no counterpart.
pub fn definition(original: &Table, columns: impl Iterator<Item = (String, DataType, String)>) -> Table {
    let shown = |(name, kind, own): (String, DataType, String)| match kind {
        DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale) => {
            (name, format!("numeric({digits},{scale})"))
        }
        _ => (name.clone(), original.columns.get(&name).cloned().unwrap_or(own)),
    };
    let mut definition = original.clone();
    (definition.columns, definition.converted) = (columns.map(shown).collect(), true);
    definition
}

/// The reader of a copy with that definition.
pub fn reader(definition: Table, copy: impl Copy + 'static) -> Box<dyn TableReader> {
    Box::new(Reader { definition, copy: Box::new(copy) })
}

struct Reader {
    definition: Table,
    copy: Box<dyn Copy>,
}

impl Reader {
    /// Checksums by what `group` makes of a key's text and hash.
    async fn checksums<K: Ord + Send>(
        &self,
        selection: &Selection,
        group: impl Fn(String, &[u8]) -> Option<K> + Sync,
    ) -> Result<BTreeMap<K, Checksum>> {
        let mut all = BTreeMap::<K, Checksum>::new();
        let mut add = |rows: RecordBatch| {
            let mut columns = BTreeMap::new();
            for (name, column) in selection.columns.iter().zip(rows.columns()) {
                columns.insert(
                    name,
                    texts(column, &self.definition.columns[name], selection.normalized.contains(name))?,
                );
            }
            let value = |name: &String, row: usize| member(columns[name][row].as_deref());
            for row in 0..rows.num_rows() {
                let text = |names: &[String]| {
                    format!("({})", Vec::from_iter(names.iter().map(|name| value(name, row))).join(","))
                };
                let key = text(&selection.key);
                let Some(group) = group(key.clone(), &Sha256::digest(key)) else { continue };
                let (checksum, hash) =
                    (all.entry(group).or_default(), Sha256::digest(text(&selection.columns)));
                checksum.rows += 1;
                checksum.sum +=
                    i128::from(i64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes")));
            }
            Ok(())
        };
        self.copy.scan(&selection.columns, &mut add).await?;
        Ok(all)
    }
}

fn range(hash: &[u8]) -> u16 {
    u16::from_be_bytes([hash[0], hash[1]])
}

#[async_trait]
impl TableReader for Reader {
    fn table(&self) -> &Table {
        &self.definition
    }

    async fn ranges(&self, selection: &Selection) -> Result<BTreeMap<u16, Checksum>> {
        self.checksums(selection, |_, hash| Some(range(hash))).await
    }

    async fn keys(&self, selection: &Selection, ranges: &[u16]) -> Result<BTreeMap<String, Checksum>> {
        let shown = |key: String, hash: &[u8]| {
            if key.chars().count() > 200 { format!("{key:.200}...{}", hex(hash)) } else { key }
        };
        self.checksums(selection, |key, hash| ranges.contains(&range(hash)).then(|| shown(key, hash))).await
    }
}

fn needs_quotes(text: &str, brackets: &str) -> bool {
    text.is_empty() || text.contains(|c| brackets.contains(c) || "\",\\ \t\n\r\x0B\x0C".contains(c))
}

/// A value inside a record.
fn member(value: Option<&str>) -> String {
    match value {
        Some(text) if needs_quotes(text, "()") => {
            format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\"\""))
        }
        other => other.unwrap_or_default().to_owned(),
    }
}

/// A value inside an array.
fn element(value: Option<String>) -> String {
    match value {
        Some(text) if needs_quotes(&text, "{}") || text.eq_ignore_ascii_case("null") => {
            format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
        }
        other => other.unwrap_or_else(|| "NULL".to_owned()),
    }
}

/// The values as PostgreSQL writes those of the type `original`.
fn texts(column: &ArrayRef, original: &str, is_normalized: bool) -> Result<Vec<Option<String>>> {
    let options = FormatOptions::new().with_timestamp_tz_format(Some("%F %T%.6f"));
    let options = options.with_timestamp_format(Some("%F %T%.6f"));
    let plain = ArrayFormatter::try_new(column, &options).map_err(|error| {
        Error::runtime(codes::COLUMN_TYPE, "the values of a column cannot be compared").because(error)
    })?;
    let text = |row: usize| {
        Ok(match column.data_type() {
            DataType::Boolean => if column.as_boolean().value(row) { "t" } else { "f" }.to_owned(),
            DataType::UInt8 if original == "boolean" => {
                plain.value(row).to_string().replace('0', "f").replace('1', "t")
            }
            DataType::Float32 => float(column.as_primitive::<Float32Type>().value(row), 6),
            DataType::Float64 => float(column.as_primitive::<Float64Type>().value(row), 15),
            DataType::Binary => match column.as_binary::<i32>().value(row) {
                bytes if original == "bytea" => format!(r"\x{}", hex(bytes)),
                bytes if original.ends_with("without time zone") => trimmed(&String::from_utf8_lossy(bytes)),
                bytes => String::from_utf8_lossy(bytes).into_owned(),
            },
            DataType::Timestamp(..) => {
                trimmed(&plain.value(row).to_string())
                    + if original.contains("without time zone") { "" } else { "+00" }
            }
            DataType::Time64(_) => trimmed(&plain.value(row).to_string()),
            DataType::List(_) => {
                let items =
                    texts(&column.as_list::<i32>().value(row), original.trim_end_matches("[]"), false)?;
                format!("{{{}}}", Vec::from_iter(items.into_iter().map(element)).join(","))
            }
            _ if is_normalized => trimmed(&plain.value(row).to_string()),
            _ => plain.value(row).to_string(),
        })
    };
    (0..column.len()).map(|row| column.is_valid(row).then(|| text(row)).transpose()).collect()
}

fn trimmed(text: &str) -> String {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
}

fn float(value: impl std::fmt::Display + std::fmt::LowerExp, digits: i32) -> String {
    match format!("{value:e}").split_once('e').map(|(mantissa, exponent)| (mantissa, exponent.parse::<i32>()))
    {
        Some((mantissa, Ok(exponent))) if !(-4..digits).contains(&exponent) => {
            format!("{mantissa}e{exponent:+03}")
        }
        _ => value.to_string().replace("inf", "Infinity"),
    }
}
