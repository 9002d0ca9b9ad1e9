//! Dead letters corrected by a user: edited lines of `dlq show -o ndjson`, passed to a replay.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, RecordBatch, StringViewArray};
use arrow::datatypes::DataType;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::types::type_name;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_store::dlq::schema::{
    ATTEMPTS, CODE, EPOCH, INCARNATION, OPERATOR_ID, PIPELINE_ID, POSITION, RAW, ROW_INDEX, ROW_JSON, SOURCE,
    SPLIT,
};
use conveyor_store::dlq::{Era, LetterId, LetterKey, Replayed, inexact_column, quote_long_numbers, retype};
use serde_json::Value;

use super::edited_fields::Exported;
use crate::codes;
use crate::letters::fields::FieldDecoder;
use crate::letters::readable::edited;

/// The dead letters in a corrections file. Only these are replayed, as edited.
#[derive(Debug)]
pub struct Corrections {
    /// The file or field that they come from.
    place: String,
    /// Those of one identity are ordered by attempts: the newest dead letter takes precedence.
    by: HashMap<LetterKey, Vec<Correction>>,
}

/// One corrected dead letter.
#[derive(Debug, Clone)]
struct Correction {
    /// Its number in the file, from 1.
    number: usize,
    /// How many times it had been tried.
    attempts: i64,
    /// The name of the pipeline or replay, the epoch and the incarnation in which it failed.
    failed_in: Option<(String, u64, u64)>,
    /// The raw record, if it never became a row.
    raw: Option<String>,
    /// The row as a JSON object.
    row: Option<String>,
    /// If it is from `dlq export`, whose fields may be edited too.
    exported: Option<Exported>,
}

impl Corrections {
    /// Reads a file with one object per line, or one array of them.
    ///
    /// # Errors
    /// `corrections` if it cannot be read, or contains anything but dead letters.
    pub fn read(path: &Path) -> Result<Self> {
        let wrong = |why: String| {
            Error::bad_input(codes::CORRECTIONS, why).in_split(path.display()).help(
                "`dlq show -o ndjson` writes dead letters in the expected format; edit `raw` or `row_json`",
            )
        };
        let text = std::fs::read_to_string(path)
            .map_err(|e| wrong("the corrected dead letters cannot be read".to_owned()).because(e))?;
        let letters: Vec<Value> =
            serde_json::Deserializer::from_str(&quote_long_numbers(text.trim_start_matches('\u{feff}')))
                .into_iter::<Value>()
                .collect::<Result<Vec<_>, _>>()
                .map_err(|e| {
                    wrong(format!("line {}, column {}: this is not valid JSON", e.line(), e.column()))
                        .because(e)
                })?;
        let letters = letters.into_iter().flat_map(|value| match value {
            Value::Array(all) => all,
            one => vec![one],
        });
        Self::new(letters, path.display().to_string(), "the file", wrong)
    }

    /// The rows of an export in CSV or Parquet, from the file `place`.
    ///
    /// # Errors
    /// `corrections` if they are not dead letters.
    pub fn of_export(batches: &[RecordBatch], place: &str) -> Result<Self> {
        let wrong = |why: String| {
            Error::bad_input(codes::CORRECTIONS, why)
                .in_split(place)
                .help("edit the fields in a file of `dlq export`, and keep its other columns")
        };
        let mut letters = Vec::new();
        for rows in batches {
            for object in
                conveyor_store::dlq::json_rows(&crate::letters::with_raw_as_text(rows)?)?.iter().flatten()
            {
                letters.push(
                    serde_json::from_str(&quote_long_numbers(object)).map_err(|e| wrong(e.to_string()))?,
                );
            }
        }
        Self::new(letters.into_iter(), place.to_owned(), "the file", wrong)
    }

    /// Whether some of these dead letters come from an export.
    pub(super) fn has_fields(&self, letters: &RecordBatch) -> Result<bool> {
        Ok(LetterKey::of(letters)?
            .iter()
            .filter_map(|key| self.by.get(key)?.last())
            .any(|one| one.exported.is_some()))
    }

    /// The assignments for the edited fields of one dead letter. `edited` has the file's `raw` and `row_json`.
    pub(super) fn edited_fields(
        &self,
        stored: &RecordBatch,
        edited: &RecordBatch,
        decoder: &FieldDecoder,
    ) -> Result<BTreeMap<String, String>> {
        let found = self.by.get(&LetterKey::of(stored)?[0]).and_then(|all| all.last());
        let Some(Correction { exported: Some(exported), attempts, number, .. }) = found else {
            return Ok(BTreeMap::new());
        };
        if stored[ATTEMPTS].as_primitive::<arrow::datatypes::Int64Type>().value(0) == *attempts {
            return exported.edits(stored, decoder);
        }
        // What was exported is not at hand, so either the fields or the record may be the edit.
        if exported.edits(edited, decoder)?.is_empty() {
            return Ok(BTreeMap::new());
        }
        Err(Error::bad_input(
            codes::CORRECTIONS,
            format!("dead letter {number} has been replayed since this export, and has failed again"),
        )
        .in_split(&self.place)
        .help("export the dead letters again, and edit the new file"))
    }

    /// The corrections in a request.
    pub(crate) fn of_request(letters: Vec<Value>) -> Result<Self> {
        let wrong = |why: String| {
            Error::bad_input(codes::CORRECTIONS, why).help(
                "give each as an object with the columns of a listed dead letter; edit `raw` or `row_json`",
            )
        };
        Self::new(letters.into_iter(), "`corrections`".to_owned(), "`corrections`", wrong)
    }

    fn new(
        letters: impl Iterator<Item = Value>,
        place: String,
        what: &str,
        wrong: impl Fn(String) -> Error,
    ) -> Result<Self> {
        let mut by = HashMap::<LetterKey, Vec<Correction>>::new();
        for (number, letter) in (1..).zip(letters) {
            let id = id_of(&letter)
                .ok_or_else(|| wrong(format!("dead letter {number} lacks the fields that identify it")))?;
            let text = |name: &str| match &letter[name] {
                Value::Null => None,
                Value::String(text) => Some(text.clone()),
                // A row may also be given as a JSON object rather than a string.
                value => Some(value.to_string()),
            };
            let attempts = integer(&letter[ATTEMPTS]).unwrap_or(0);
            let (same, failed_in) = (by.entry(id.key()).or_default(), failed_in(&letter));
            if let Some(first) =
                same.iter().find(|other| other.attempts == attempts && other.failed_in == failed_in)
            {
                return Err(wrong(repeated(first.number, number)));
            }
            same.push(Correction {
                number,
                attempts,
                failed_in,
                raw: text(RAW),
                row: text(ROW_JSON),
                exported: letter
                    .get("replay_status")
                    .map(|_| Exported { columns: letter.clone(), is_csv: letter[ROW_INDEX].is_string() }),
            });
            same.cold_sort_by_key(|one| one.attempts);
        }
        if by.is_empty() {
            return Err(wrong(format!("{what} contains no dead letters")));
        }
        Ok(Self { place, by })
    }

    /// Those for the dead letters of one era. If `era` is given, there are several, in which one identity names different rows.
    pub(super) fn within(&self, pipeline: &PipelineId, era: Option<(&Era, &Replayed)>) -> Result<Self> {
        let wrong = |why: String| Error::bad_input(codes::CORRECTIONS, why).in_split(&self.place);
        let mut by = HashMap::<LetterKey, Vec<Correction>>::new();
        for (key, one) in self.by.iter().flat_map(|(key, all)| all.iter().map(move |one| (key, one))) {
            let belongs = match (era, &one.failed_in) {
                (None, _) => true,
                (Some((era, _)), Some((name, epoch, incarnation))) if *name == pipeline.name => {
                    *epoch > era.since.0 && *incarnation < era.before.0
                }
                (Some((_, replayed)), Some((name, ..))) => replayed.replays.contains(name),
                (Some(_), None) => {
                    return Err(wrong(format!(
                        "dead letter {} may be from before or after a reset",
                        one.number
                    ))
                    .help("give its `pipeline_id`, `epoch` and `incarnation` too"));
                }
            };
            if belongs {
                let same = by.entry(*key).or_default();
                if let Some(first) = same.iter().find(|other| other.attempts == one.attempts) {
                    return Err(wrong(repeated(first.number, one.number)));
                }
                same.push(one.clone());
            }
        }
        Ok(Self { place: self.place.clone(), by })
    }

    /// Whether the file has this dead letter.
    pub fn has(&self, letter: &LetterKey) -> bool {
        self.by.contains_key(letter)
    }

    /// Number of dead letters in the file.
    pub fn count(&self) -> usize {
        self.by.len()
    }

    /// Applies the corrections to a batch of dead letters, all of which must be in the file.
    ///
    /// # Errors
    /// `correction-unfit` if a corrected row does not match its columns, or a corrected record is empty.
    pub fn apply(&self, letters: &RecordBatch) -> Result<RecordBatch> {
        let ids = LetterKey::of(letters)?;
        let (raw, rows) = (letters[RAW].as_binary::<i32>(), letters[ROW_JSON].as_string_view());
        let corrected = |row: usize| self.by.get(&ids[row]).and_then(|all| all.last());
        let records: BinaryArray = (0..ids.len())
            .map(|row| {
                let before = raw.is_valid(row).then(|| raw.value(row))?;
                let now = corrected(row).and_then(|c| c.raw.as_deref());
                // An export for spreadsheets has an apostrophe before text that looks like a formula.
                let now = now.filter(|now| now.as_bytes().strip_prefix(b"'") != Some(before));
                Some(now.map_or(before.into(), |now| edited(before, now)))
            })
            .collect();
        let typed: StringViewArray = (0..ids.len())
            .map(|row| {
                let before = rows.is_valid(row).then(|| rows.value(row))?;
                Some(corrected(row).and_then(|c| c.row.as_deref()).unwrap_or(before))
            })
            .collect();
        let schema = letters.schema();
        let columns = schema.fields().iter().map(|field| -> ArrayRef {
            match field.name().as_str() {
                RAW => Arc::new(records.clone()),
                ROW_JSON => Arc::new(typed.clone()),
                other => letters[other].clone(),
            }
        });
        let fixed = RecordBatch::try_new(schema.clone(), columns.collect()).map_err(|e| {
            Error::runtime(codes::CORRECTION_UNFIT, "corrected dead letters cannot be stored").because(e)
        })?;
        // One by one, so that the error can name the row that does not fit.
        for row in 0..fixed.num_rows() {
            let before = raw.is_valid(row).then(|| raw.value(row));
            self.check(&fixed.slice(row, 1), before, corrected(row).map_or(0, |c| c.number))?;
        }
        Ok(fixed)
    }

    /// Checks that one corrected dead letter would be replayed as it is written. `before` is its original record.
    fn check(&self, letter: &RecordBatch, before: Option<&[u8]>, number: usize) -> Result<()> {
        let unfit = |what: String| Error::bad_input(codes::CORRECTION_UNFIT, what).in_split(&self.place);
        if let Some(before) = before {
            let record = letter[RAW].as_binary::<i32>().value(0);
            if record.trim_ascii().is_empty() && !before.trim_ascii().is_empty() {
                return Err(unfit(format!("the corrected record of dead letter {number} is empty"))
                    .help("to discard a dead letter, purge it"));
            }
            if record == before && letter[CODE].as_string_view().value(0) == codes::RECORD_TOO_LONG {
                return Err(unfit(format!("dead letter {number} has only the beginning of its record"))
                    .help("set `raw` to the whole record, or leave this dead letter out"));
            }
        }
        let read = retype(letter).map_err(|e| {
            unfit(format!("the row of dead letter {number} no longer matches the types of its columns"))
                .because(e.cause_text().unwrap_or_else(|| e.message().to_owned()))
                .help("give one JSON object; `row_schema` gives the type of each column")
        })?;
        let Some(read) = read else { return Ok(()) };
        let text = letter[ROW_JSON].as_string_view().value(0);
        let object = serde_json::from_str(text).unwrap_or_default();
        if let Some(name) = unknown_key(&object, &DataType::Struct(read.schema().fields().clone())) {
            return Err(unfit(format!(
                "the row of dead letter {number} has no column `{name}`, so that value would be lost"
            ))
            .help("`row_schema` lists its columns"));
        }
        let Some(name) = inexact_column(text, &read)? else { return Ok(()) };
        let kind = type_name(read[name.as_str()].data_type());
        Err(unfit(format!("the value of `{name}` in dead letter {number} does not fit its type, {kind}"))
            .help("give a value that the type holds exactly"))
    }
}

/// The path of a key that reading `value` as this type would ignore.
fn unknown_key(value: &Value, of: &DataType) -> Option<String> {
    match (value, of) {
        (Value::Object(members), DataType::Struct(fields)) => {
            members.iter().find_map(|(key, value)| match fields.find(key) {
                Some((_, field)) => {
                    unknown_key(value, field.data_type()).map(|inner| format!("{key}.{inner}"))
                }
                None => Some(key.clone()),
            })
        }
        (Value::Array(items), DataType::List(item) | DataType::LargeList(item)) => {
            items.iter().find_map(|value| unknown_key(value, item.data_type()))
        }
        _ => None,
    }
}

fn repeated(first: usize, second: usize) -> String {
    format!("dead letters {first} and {second} are the same one; keep one of them")
}

fn failed_in(letter: &Value) -> Option<(String, u64, u64)> {
    let (_, name) = letter[PIPELINE_ID].as_str()?.split_once('/')?;
    Some((name.to_owned(), integer(&letter[EPOCH])?, integer(&letter[INCARNATION])?))
}

fn id_of(letter: &Value) -> Option<LetterId> {
    let text = |name: &str| letter[name].as_str().map(str::to_owned);
    Some(LetterId {
        operator_id: text(OPERATOR_ID)?,
        source: text(SOURCE)?,
        split: text(SPLIT)?,
        position: integer(&letter[POSITION])?,
        row_index: integer(&letter[ROW_INDEX])?,
    })
}

/// The API lists large integers as text, and CSV has only text.
fn integer<T: std::str::FromStr>(value: &Value) -> Option<T> {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse().ok()
}
