//! Columns that describe the file from which a row was read.

use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use arrow::temporal_conversions::timestamp_us_to_datetime;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::{Error, Result};

use super::store::unescape;
use crate::codes;

/// The names of those columns.
#[derive(Debug, Clone, Settings)]
pub(crate) struct FileColumns {
    /// Adds this column, with the file's name.
    name_column: Option<String>,
    /// Adds this column, with the file's absolute path or URL.
    path_column: Option<String>,
    /// Adds this column, with the file's modification time.
    pub(crate) modified_column: Option<String>,
}

impl FileColumns {
    /// The columns to add to those of the data.
    /// Fails with `BadInput` if a name is empty or taken.
    pub(crate) fn fields(&self, data: &Schema) -> Result<Vec<Field>> {
        let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let mut fields: Vec<Field> = Vec::new();
        for (setting, name, kind) in [
            ("nameColumn", &self.name_column, DataType::Utf8View),
            ("pathColumn", &self.path_column, DataType::Utf8View),
            ("modifiedColumn", &self.modified_column, time),
        ] {
            let Some(name) = name else { continue };
            let mut others = data.fields().iter().map(|field| &**field).chain(&fields);
            if name.is_empty() || others.any(|other| other.name().eq_ignore_ascii_case(name)) {
                let why = format!("`{setting}` must name a new column, and `{name}` is not one");
                return Err(Error::bad_input(codes::SETTING_VALUE, why)
                    .help(format!("choose a name that no other column has: `{setting}: source_{name}`")));
            }
            fields.push(Field::new(name, kind, true));
        }
        Ok(fields)
    }

    /// Each column with its value as text, for the file at `url`.
    pub(crate) fn values(&self, url: &str, modified_us: Option<i64>) -> Vec<(String, Option<String>)> {
        let all = [
            (&self.name_column, url.rsplit('/').next().map(unescape)),
            (&self.path_column, Some(unescape(url.strip_prefix("file://").unwrap_or(url)))),
            (&self.modified_column, modified_us.and_then(time_text)),
        ];
        all.into_iter().filter_map(|(column, value)| Some((column.clone()?, value))).collect()
    }
}

/// A modification time in RFC 3339.
pub(crate) fn time_text(modified_us: i64) -> Option<String> {
    timestamp_us_to_datetime(modified_us).map(|time| format!("{time:?}Z"))
}
