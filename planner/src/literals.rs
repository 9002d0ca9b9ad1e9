//! Warns about text that looks as if it were filled in, from the environment or from rows, but is taken literally.

use arrow_schema::Schema;
use conveyor_model::sink::SinkConnector;
use serde_json::Value as Json;

use crate::codes;
use crate::diagnostic::{At, Diagnostics};
use crate::manifest::defs::ConnectorDef;
use crate::yaml::{Node, shown};

/// Warns about variables and home folders in all keys and values.
pub(crate) fn check_variables(node: &Node, has_params: bool, diags: &mut Diagnostics) {
    if let Some(text) = node.text() {
        let rest = has_params.then(|| text.replace("$${", "{").replace("${params.", "{"));
        check_text(rest.as_deref().unwrap_or(text), &node.at, diags);
    }
    for item in node.items() {
        check_variables(item, has_params, diags);
    }
    for entry in node.entries().iter().filter(|e| !has_params || !["params", "values"].contains(&&*e.key)) {
        check_text(&entry.key, &entry.at, diags);
        check_variables(&entry.node, has_params, diags);
    }
}

fn check_text(text: &str, at: &At, diags: &mut Diagnostics) {
    if let Some(variable) = variable(text) {
        let message = format!("`{}` is taken literally: it is not a declared parameter", shown(&variable));
        let help = "declare it in the pipeline's `spec.params`, write `${params.NAME}`, and give `--set NAME=VALUE`; a secret is written \
                    `{secret: {env: NAME}}`";
        diags.warning(codes::TAKEN_LITERALLY, at, message, help.to_owned());
    }
    if text.starts_with("~/") {
        let message = "`~` is taken literally, as a folder of that name in the current directory";
        diags.warning(
            codes::TAKEN_LITERALLY,
            at,
            message,
            "write the full path of the home folder".to_owned(),
        );
    }
}

/// The first `${name…}`, or `$NAME` as a whole part of a path.
fn variable(text: &str) -> Option<String> {
    let braced = text.split("${").skip(1).find_map(|rest| {
        let (inner, _) = rest.split_once('}')?;
        // What follows the name may be a default, such as a password.
        let name = inner.trim_start().split(|c| !is_word(c)).next().filter(|name| is_identifier(name))?;
        // In the replacement of a regular expression, it is a named group.
        (!text.contains(&format!("<{name}>"))).then(|| format!("${{{name}}}"))
    });
    let is_variable = |name: &str| is_identifier(name) && name.len() > 1 && name == name.to_uppercase();
    let bare = || text.split('/').find(|part| part.strip_prefix('$').is_some_and(is_variable));
    braced.or_else(|| bare().map(str::to_owned))
}

/// Warns about each `{column}` in a sink's settings. The connector checks its `routing` setting and its templates itself.
pub(crate) fn check_placeholders(
    sink: &ConnectorDef,
    connector: &dyn SinkConnector,
    rows: &Schema,
    diags: &mut Diagnostics,
) {
    let routing = connector.routes_by();
    for (setting, value) in sink.config.as_object().into_iter().flatten() {
        if connector.template_settings().contains(&setting.as_str()) {
            continue;
        }
        let Some(name) = placeholder(value, rows).filter(|_| routing != Some(setting)) else { continue };
        // Sinks fill this in for rows of many tables, in addition to their routing setting.
        let has_tables = rows.field_with_name("_definition").is_ok();
        if has_tables && name == "_table" {
            continue;
        }
        let message = format!(
            "`{{{}}}` in `{setting}` is taken literally: the sink does not fill in values",
            shown(name)
        );
        let help = match routing {
            Some(routing) => format!("to choose the destination by a column, use `{routing}`"),
            None => "to send rows to several destinations, use one sink for each, with `when`".to_owned(),
        };
        diags.warning(codes::TAKEN_LITERALLY, &sink.at, message, help);
    }
}

/// The first column or other identifier in braces.
fn placeholder<'a>(value: &'a Json, rows: &Schema) -> Option<&'a str> {
    match value {
        Json::String(text) => text.match_indices('{').find_map(|(at, _)| {
            let name = text[at + 1..].split_once('}')?.0.trim();
            let is_name = is_identifier(name) || rows.field_with_name(name).is_ok();
            // `${name}` has its own warning.
            (is_name && !text[..at].ends_with('$')).then_some(name)
        }),
        Json::Array(items) => items.iter().find_map(|item| placeholder(item, rows)),
        Json::Object(entries) => entries.values().find_map(|item| placeholder(item, rows)),
        _ => None,
    }
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

pub(crate) fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(is_word)
}
