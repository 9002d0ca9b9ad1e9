//! Finds connector settings that were added after a release, by comparing with a frozen list of that release's.

use arrow_schema::Schema;
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec};
use serde_json::Value;

/// A line per connector: its role, its name, and the forms that its settings could have. `a/b` is a nested
/// setting, `a/*` any entry of a map, `a{}` a mapping or secret, and `a=word` one of several words.
pub(super) const SECOND: &str = include_str!("second-release.txt");
/// The same for cluster version 3.
pub(super) const THIRD: &str = include_str!("third-release.txt");

/// The same for the sources that have got settings since cluster version 4.
pub(super) const FOURTH: &str = include_str!("fourth-release.txt");

/// The settings in `config` that the release with this list would ignore or reject.
pub(super) fn added(release: &str, role: &str, spec: &ConnectorSpec, config: &Value) -> Vec<String> {
    let head = format!("{role} {} ", spec.name);
    // A connector that the release lacks is checked separately, by name.
    let Some(known) = release.lines().find_map(|line| line.strip_prefix(&head)) else { return Vec::new() };
    let mut used = Vec::new();
    fields("", spec.fields, config, &mut used);
    used.retain(|form| known.split(' ').all(|known| known != form));
    // 0.2.0 takes the placeholder literally.
    let has_table = |name: &&str| {
        release == SECOND
            && role == "sink"
            && config[name].as_str().is_some_and(|text| text.contains("{_table}"))
    };
    used.extend(
        spec.fields.iter().map(|field| field.name).filter(has_table).map(|name| format!("{name}={{_table}}")),
    );
    used.dedup();
    used.iter().map(|form| form.replace("{}", "").replace('/', ".").replace('=', ": ")).collect()
}

/// The settings of a sink that have a `{column}`, which 0.2.0 would send as it is written.
pub(super) fn filled(templates: &[&str], config: &Value, rows: &Schema) -> Vec<String> {
    let named = |setting: &str| {
        let text = config[setting].to_string().replace("${", "");
        let mut all = rows.fields().iter().map(|field| format!("{{{}}}", field.name()));
        all.find(|column| text.contains(column)).map(|column| format!("{setting}: {column}"))
    };
    templates.iter().copied().filter_map(named).collect()
}

fn fields(prefix: &str, specs: &[FieldSpec], config: &Value, used: &mut Vec<String>) {
    for spec in specs {
        let value = &config[spec.name];
        if !value.is_null() && value.is_object() == spec.kind.is_mapping() {
            forms(&format!("{prefix}{}", spec.name), &spec.kind, value, used);
        }
    }
}

fn forms(path: &str, kind: &FieldKind, value: &Value, used: &mut Vec<String>) {
    match kind {
        FieldKind::List(item) => {
            return value.as_array().into_iter().flatten().for_each(|one| forms(path, item, one, used));
        }
        FieldKind::OneOf(_) => used.push(format!("{path}={}", value.as_str().unwrap_or_default())),
        _ if kind.is_mapping() => used.push(format!("{path}{{}}")),
        _ => used.push(path.to_owned()),
    }
    match (kind, value) {
        (FieldKind::Object(specs), _) => fields(&format!("{path}/"), specs, value, used),
        (FieldKind::Map(item), Value::Object(entries)) => {
            entries.values().for_each(|one| forms(&format!("{path}/*"), item, one, used));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const fn field(name: &'static str, kind: FieldKind) -> FieldSpec {
        FieldSpec { name, kind, required: false, default: None, doc: "" }
    }

    const REGISTRY: &[FieldSpec] =
        &[field("url", FieldKind::Text), field("url", FieldKind::Secret), field("later", FieldKind::Bool)];
    const FIELDS: &[FieldSpec] = &[
        field("topics", FieldKind::List(&FieldKind::Text)),
        field("format", FieldKind::OneOf(&["avro", "xml"])),
        field("headerColumns", FieldKind::Map(&FieldKind::Text)),
        field("registry", FieldKind::Object(REGISTRY)),
    ];

    #[test]
    fn new_settings_words_and_forms_are_named() {
        let spec = ConnectorSpec { name: "kafka", doc: "", fields: FIELDS };
        let old =
            json!({"topics": ["a"], "format": "avro", "headerColumns": {"a": "b"}, "registry": {"url": "u"}});
        assert_eq!(added(SECOND, "source", &spec, &old), [""; 0]);
        let new = json!({"format": "xml", "registry": {"url": {"secret": {"env": "U"}}, "later": false}});
        assert_eq!(added(SECOND, "source", &spec, &new), ["format: xml", "registry.url", "registry.later"]);
        assert_eq!(added(SECOND, "source", &ConnectorSpec { name: "own", ..spec }, &new), [""; 0]);
    }
}
