//! The settings for scripts, frames and exports, in which a user gives a path and no connector.

mod copy;
#[cfg(test)]
mod tests;

use conveyor_model::connector::files::{Files, RefusedOption};
use conveyor_read_options::{IGNORE_ERRORS, NAMES, TYPES, UNION_BY_NAME};
use serde_json::{Value, json};

#[derive(Debug)]
pub(crate) struct ByPath;

impl Files for ByPath {
    fn read(&self, paths: &[String], options: &Value) -> Value {
        let mut settings = options.as_object().cloned().unwrap_or_default();
        let has_several = paths.len() > 1;
        settings.insert("path".to_owned(), json!(paths[0]));
        settings.insert("paths".to_owned(), json!(has_several.then_some(&paths[1..])));
        settings.insert("requireEachPath".to_owned(), json!(has_several.then_some(true)));
        settings.insert("requireColumns".to_owned(), options[UNION_BY_NAME].is_null().into());
        let is_setting = |key: &str| ![IGNORE_ERRORS, NAMES, TYPES, UNION_BY_NAME].contains(&key);
        settings.retain(|key, value| is_setting(key) && !value.is_null());
        settings.into()
    }

    fn copy_to(
        &self,
        path: &str,
        options: &[(&str, &[String])],
        other_paths: &[&str],
        refused: &mut Vec<RefusedOption>,
    ) -> Value {
        copy::settings(path, options, other_paths, refused)
    }

    fn path<'a>(&self, config: &'a Value) -> Option<&'a str> {
        config["path"].as_str()
    }

    fn frame(&self, path: &str) -> Value {
        json!({"path": path, "format": "ipc"})
    }

    fn is_frame(&self, config: &Value) -> bool {
        config["format"] == "ipc"
    }

    fn export(&self, path: &str, format: &str) -> Value {
        match format {
            "csv" => json!({"path": path, "format": format, "header": true, "nullValues": [""]}),
            _ => json!({"path": path, "format": format}),
        }
    }
}
