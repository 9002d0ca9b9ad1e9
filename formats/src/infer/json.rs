//! Inference from NDJSON.

use std::collections::{BTreeMap, HashMap};

use arrow::datatypes::FieldRef;
use conveyor_model::nested::{MAX_LEVELS, brackets};
use conveyor_model::{Error, Result};

use super::{Common, Inferred, JsonTypes, MANY_KEYS, Members, Outliers, declare, notes, whole};
use crate::codes;
use crate::ndjson::{Json, JsonField};
use crate::sniff::split_lines;
use crate::text::number::{NOT_FINITE, float, whole as whole_number};
use crate::text::write::shown;

/// The schema of NDJSON: the union of the keys, in the order in which they were first seen.
/// Fails if there is no record to learn from and nothing is declared.
pub(crate) fn ndjson(sample: &[u8], complete: bool, declared: &[FieldRef]) -> Result<Inferred> {
    let mut members = Members::default();
    let (mut records, mut skipped, mut deep) = (0, 0, None);
    let mut outliers = HashMap::<String, Outliers>::new();
    let mut broken = BTreeMap::<String, Broken>::new();
    for line in split_lines(whole(sample, complete)) {
        let line = line.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(line);
        if line.trim_ascii().is_empty() {
            continue;
        }
        // Such a record fails to decode whatever the schema. The record itself counts as a level.
        let levels = brackets(line).saturating_sub(1);
        if levels > MAX_LEVELS {
            skipped += 1;
            deep.get_or_insert((records + skipped, levels));
            continue;
        }
        let Some(object) = Json::members(line) else {
            skipped += 1;
            continue;
        };
        records += 1;
        for JsonField { name, value, raw } in object {
            let Some(value) = value else {
                // The column exists; if it is projected, these rows become dead letters.
                members.add(&name, Common::Nothing);
                let broken = broken.entry(name.into()).or_default();
                broken.count += 1;
                broken.first.get_or_insert_with(|| (records + skipped, shown(raw)));
                continue;
            };
            let common = common(&value);
            let text = if let Json::Text(text) = &value { text.as_bytes() } else { raw };
            outliers.entry(name.to_string()).or_default().add(&common, records + skipped, text);
            members.add(&name, common);
        }
    }
    if records == 0 && (skipped > 0 || declared.is_empty()) {
        return Err(no_records(skipped, deep));
    }
    let empty = members.empty();
    let texts = members.types.iter().filter(|(_, common)| *common == Common::Text);
    let warnings =
        texts.filter_map(|(name, _)| Some((name.clone(), outliers.get(name)?.warning(name, false)?)));
    let warnings = warnings.filter(|(name, _)| !declared.iter().any(|d| d.name() == name));
    let broken = broken.iter().filter_map(|(name, broken)| Some((name.clone(), broken.warning(name)?)));
    let maps = members
        .types
        .iter()
        .filter_map(keys_as_data)
        .filter(|(name, _)| !declared.iter().any(|d| d.name() == name));
    let warnings = warnings.chain(broken).chain(maps).chain(columns_as_records(records, &members)).collect();
    let schema = declare(members.clone().fields(), declared, true)?;
    Ok(Inferred {
        schema,
        notes: notes(records, skipped, complete),
        warnings,
        empty,
        json: JsonTypes(members),
    })
}

/// The error for a sample without a usable record. `deep` is the number and depth of the first that nests too deeply.
fn no_records(skipped: usize, deep: Option<(usize, usize)>) -> Error {
    let message = match (skipped, deep) {
        (_, Some((line, levels))) => {
            let why = format!(
                "record {line} nests lists and objects {levels} levels deep; the limit for a column is \
                     {MAX_LEVELS}"
            );
            return Error::bad_input(codes::JSON_DEPTH, why)
                .help("write what nests deeper as text within the record, or leave it out");
        }
        (0, None) => "there is no record to infer the columns from".to_string(),
        _ => format!("none of the first {skipped} lines is a JSON object"),
    };
    Error::bad_input(codes::SCHEMA_UNKNOWN, message)
        .help("check the format, or declare the columns under `schema`")
}

/// Warns that an object column has so many members that its keys are probably data.
fn keys_as_data((name, common): &(String, Common)) -> Option<(String, String)> {
    fn widest(common: &Common) -> usize {
        match common {
            Common::List(item) => widest(item),
            Common::Struct(members) if members.map_values().is_none() => {
                members.types.iter().map(|(_, one)| widest(one)).fold(members.types.len(), usize::max)
            }
            _ => 0,
        }
    }
    let keys = Some(widest(common)).filter(|keys| *keys > MANY_KEYS)?;
    let message = format!(
        "`{name}` has an object with {keys} different keys, and each row takes time and memory for all of them; if the keys are data, declare \
         it as a map, as in `schema: {{{}: 'map<string, string>'}}`",
        conveyor_model::advice::yaml(name)
    );
    Some((name.clone(), message))
}

/// Warns that a file's only record is a column-oriented table, as pandas writes by default.
fn columns_as_records(records: usize, members: &Members) -> Option<(String, String)> {
    let (name, _) = members.types.first().filter(|_| records == 1)?;
    let names: Vec<&str> = members.types.iter().map(|(name, _)| name.as_str()).collect();
    let numbered = |common: &Common| matches!(common, Common::Struct(rows) if rows.types.first().is_some_and(|(key, _)| key == "0"));
    let table =
        names == ["columns", "index", "data"] || members.types.iter().all(|(_, common)| numbered(common));
    let message = "the file is one record that holds a table by columns, as pandas' `to_json` writes it: write it with \
     `to_json(path, orient=\"records\", lines=True)`";
    table.then(|| (name.clone(), message.to_owned()))
}

/// A value's type.
fn common(value: &Json) -> Common {
    match value {
        Json::Null => Common::Nothing,
        Json::Bool(_) => Common::Bool,
        Json::Number(number) => of_number(number.as_bytes()),
        // Without a zone it is not RFC 3339, and may mean another hour.
        Json::Text(text) if text.as_bytes().get(10).is_some_and(|b| matches!(b, b'T' | b't')) => {
            match Common::time(text.as_bytes()) {
                Some(time @ Common::Time { zoned: true, .. }) => time,
                _ => Common::Text,
            }
        }
        Json::Text(_) => Common::Text,
        Json::List(items) => {
            Common::List(Box::new(items.iter().map(common).fold(Common::Nothing, Common::and)))
        }
        Json::Object(object) => {
            let mut members = Members::default();
            object.iter().for_each(|(name, value)| members.add(name, common(value)));
            Common::Struct(members)
        }
    }
}

/// A number's type, by the same rules that decoding uses: text if no other type holds it.
fn of_number(token: &[u8]) -> Common {
    if token.iter().all(|b| b.is_ascii_digit() || *b == b'-')
        && let Ok(number) = whole_number(token)
        && (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number)
    {
        return Common::int(number);
    }
    let number = float(token, 0).is_some() || NOT_FINITE.iter().any(|(word, _)| *word == token);
    if number { Common::Float } else { Common::Text }
}

/// One column's values that are not valid JSON.
#[derive(Default)]
struct Broken {
    count: usize,
    /// The first outlier's record number (from 1) and value.
    first: Option<(usize, String)>,
}

impl Broken {
    fn warning(&self, name: &str) -> Option<String> {
        let (record, value) = self.first.as_ref()?;
        let which = if self.count == 1 {
            "this record becomes a dead letter"
        } else {
            "such records become dead letters"
        };
        Some(format!(
            "`{name}` has {value} in record {record}, which is not JSON or repeats a key: {which}. Values other \
             than numbers, `true`, `false` and `null` need quotes"
        ))
    }
}
