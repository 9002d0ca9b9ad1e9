//! Reads a copy for `verify`. Rows are transferred, and hashed here in PostgreSQL's text form.

use std::collections::BTreeMap;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Float32Type, Float64Type};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::replica::{Checksum, Selection, Table, TableReader};
use conveyor_model::text::hex;
use sha2::{Digest as _, Sha256};

use crate::client::{Client, broken};
use crate::relation::Relation;
use crate::result::Batches;
use crate::sql::TableName;
use crate::types::Type;
use crate::{codes, table};

pub(crate) struct Reader {
    relation: Relation,
    definition: Table,
}

impl Reader {
    pub(crate) async fn open(
        client: &Client,
        name: TableName,
        original: &Table,
    ) -> Result<Option<Box<dyn TableReader>>> {
        let relation = match Relation::of_table(client.clone(), &name).await {
            Err(error) if error.code() == codes::CLICKHOUSE_NO_TABLE => return Ok(None),
            other => other?,
        };
        // Values are written as their original type would, and defaults and constraints have no counterpart.
        let mut definition = original.clone();
        let shown = |(name, kind): &(String, String)| {
            let own = match Type::parse(kind).readable().1 {
                DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale) => {
                    format!("numeric({digits},{scale})")
                }
                _ => original.columns.get(name).unwrap_or(kind).clone(),
            };
            (name.clone(), own)
        };
        definition.columns =
            relation.columns.iter().filter(|(name, _)| name != table::VERSION).map(shown).collect();
        (definition.schema, definition.name) =
            (name.database.unwrap_or_else(|| "default".to_owned()), name.name);
        (definition.key, definition.converted) = (relation.order.clone(), true);
        Ok(Some(Box::new(Self { relation, definition })))
    }

    /// Checksums by what `group` makes of a key's text and hash.
    async fn checksums<K: Ord>(
        &self,
        selection: &Selection,
        group: impl Fn(String, &[u8]) -> Option<K>,
    ) -> Result<BTreeMap<K, Checksum>> {
        let mut batches =
            Batches::of(&self.relation.client, self.relation.select(selection.columns.iter())?).await?;
        let mut all = BTreeMap::<K, Checksum>::new();
        while let Some(rows) = batches.next().await? {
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
        }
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
    let plain = ArrayFormatter::try_new(column, &options).map_err(broken)?;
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
