//! The file source's settings as options of `read_csv` and its relatives. An option that DuckDB has keeps its name and
//! meaning. Any other setting is written in snake case: `footer_lines = 1`.
//!
//! This part of the file connector is a crate of its own, because the released `Outline::of` and `for_script` of
//! `conveyor-query` need it and get no registry.

mod spelling;

use serde_json::{Map, Value, json};

pub use self::spelling::{call_with, option_name};

/// Among the settings: the result may lack rows of these files that fail.
pub const IGNORE_ERRORS: &str = "ignore_errors";
/// A CSV file may lack columns.
pub const UNION_BY_NAME: &str = "union_by_name";
/// The source's `schema`.
pub const TYPES: &str = "types";
/// The names of the first columns.
pub const NAMES: &str = "names";

/// The error is advice for an option that is refused.
type Checked<T> = Result<T, &'static str>;

/// Collects the options of one call.
///
/// A source is named by a hash of the result, so its keys, their order and its null entries must not change.
#[derive(Debug)]
pub struct ReadOptions {
    settings: Value,
    manifest_type: fn(&str) -> Option<String>,
}

impl ReadOptions {
    /// Starts a call that reads this format. `manifest_type` turns a type of SQL into that of a manifest.
    pub fn new(format: &str, manifest_type: fn(&str) -> Option<String>) -> Self {
        Self { settings: json!({"format": format}), manifest_type }
    }

    /// Adds an option, whose name is in lower case.
    ///
    /// # Errors
    /// Advice, if the source cannot do what DuckDB would.
    pub fn set(&mut self, option: &str, value: Value) -> Checked<()> {
        let flag = value.as_bool().or(value.as_u64().map(|number| number > 0));
        let is_csv = self.settings["format"] == "csv";
        let setting = spelling::setting_name(option);
        let setting = setting.as_str();
        let (key, value) = match (option, flag, value.as_str()) {
            // These options ask for what the source does anyway.
            ("auto_detect" | "hive_partitioning" | "parallel" | "strict_mode", Some(true), _)
            | (IGNORE_ERRORS | "filename" | "all_varchar", Some(false), _)
            | ("format", _, Some("auto")) => return Ok(()),
            (UNION_BY_NAME, Some(is_on), _) if is_on != is_csv => return Ok(()),
            (IGNORE_ERRORS | UNION_BY_NAME, Some(true), _) => (option, true.into()),
            ("header", Some(flag), _) => (setting, flag.into()),
            ("filename", Some(true), _) => (setting, option.into()),
            ("delim" | "sep" | "delimiter", _, Some(text)) => (setting, text.replace("\\t", "\t").into()),
            ("nullstr", _, Some(text)) => (setting, json!([text])),
            ("encoding", _, Some(text)) => (setting, text.replace("latin-1", "latin1").into()),
            ("new_line", _, Some("\\r")) => ("lineEnds", "cr".into()),
            ("new_line", _, Some(_)) => ("lineEnds", "lf".into()),
            ("format", _, Some("array" | "unstructured")) => ("multiline", true.into()),
            ("format", _, Some("newline_delimited")) => ("multiline", false.into()),
            ("dateformat" | "date_format" | "timestampformat" | "timestamp_format", _, Some(format)) => {
                ("dateOrder", date_order(format)?)
            }
            (NAMES | "column_names", ..) if is_csv && value.is_array() => (NAMES, value),
            (TYPES | "dtypes" | "column_types", ..) => (TYPES, self.types(&value)?),
            ("columns", ..) if is_csv => {
                self.settings[NAMES] = value.as_object().into_iter().flat_map(Map::keys).cloned().collect();
                (TYPES, self.types(&value)?)
            }
            ("all_varchar", Some(true), _) if is_csv => (setting, true.into()),
            ("all_varchar" | "sample_size" | "auto_detect" | "columns", ..) => {
                return Err("give the types that matter, as in types = {'zip': 'VARCHAR'}");
            }
            ("path" | "paths" | NAMES, ..) => return Err("remove it"),
            _ => (setting, value),
        };
        self.settings[key] = value;
        Ok(())
    }

    fn types(&self, given: &Value) -> Checked<Value> {
        let advice = "give each column a type of SQL, as in {'zip': 'VARCHAR', 'price': 'DECIMAL(9, 2)'}";
        let mut types = Map::new();
        for (column, sql_type) in given.as_object().ok_or(advice)? {
            let converted = sql_type.as_str().and_then(self.manifest_type).ok_or(advice)?;
            types.insert(column.clone(), converted.into());
        }
        Ok(types.into())
    }

    /// The settings, together with [`IGNORE_ERRORS`], [`UNION_BY_NAME`], [`TYPES`] and [`NAMES`].
    ///
    /// # Errors
    /// Advice, if the options do not fit together.
    pub fn finish(self) -> Checked<Value> {
        let mut settings = self.settings;
        // A source cannot rename columns. So it skips a header that `names` replaces, and gets the types by position.
        match (settings.get(NAMES), settings["header"].as_bool()) {
            (None, None | Some(true)) => return Ok(settings),
            (Some(_), None) => {
                return Err("say whether the file has a header too: add header = true or header = false");
            }
            (Some(_), Some(true)) => {
                let skipped = settings["skipLines"].as_u64().unwrap_or(0);
                settings["skipLines"] = (skipped + 1).into();
                settings["header"] = false.into();
            }
            (_, Some(false)) => {}
        }
        settings[TYPES] = types_by_position(&settings)?;
        Ok(settings)
    }
}

/// The order of day and month in a format of `strptime`. The source finds the separators and the time of day by itself.
fn date_order(format: &str) -> Checked<Value> {
    let padded = format.replace("%-", "%");
    let date = padded.trim_end_matches(":%S").trim_end_matches("%H:%M").trim_end_matches([' ', 'T']);
    match date.replace(['/', '.'], "-").as_str() {
        "%d-%m-%Y" => Ok("dmy".into()),
        "%m-%d-%Y" => Ok("mdy".into()),
        "%Y-%m-%d" => Ok(Value::Null),
        _ => Err("read the column with types = {'day': 'VARCHAR'}, and convert it with strptime(day, '…')"),
    }
}

fn types_by_position(settings: &Value) -> Checked<Value> {
    let Some(types) = settings[TYPES].as_object() else { return Ok(Value::Null) };
    let mut by_position = Map::new();
    for (column, data_type) in types {
        let position = settings[NAMES]
            .as_array()
            .and_then(|names| names.iter().position(|name| name == column))
            .or_else(|| column_number(column))
            .ok_or("without a header, the columns are those of `names`, or column0, column1 and so on")?;
        by_position.insert(format!("column{}", position + 1), data_type.clone());
    }
    Ok(by_position.into())
}

fn column_number(column: &str) -> Option<usize> {
    column.strip_prefix("column")?.parse().ok()
}

/// The names that a query has for the source's columns. The source counts unnamed columns from 1. DuckDB counts them
/// from 0, with equally many digits.
pub fn columns(settings: &Value, stored: &[String]) -> Vec<String> {
    if settings["header"] != false {
        return stored.to_vec();
    }
    let position = |column: &String| column_number(column)?.checked_sub(1);
    let digits = stored.iter().filter_map(position).max().unwrap_or(0).to_string().len();
    let name_at = |position: usize| match settings[NAMES][position].as_str() {
        Some(name) => name.to_owned(),
        None => format!("column{position:0digits$}"),
    };
    stored.iter().map(|column| position(column).map_or_else(|| column.clone(), name_at)).collect()
}
