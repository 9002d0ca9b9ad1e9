//! Turns the pipeline files of Conduit and flow-pipe into manifests, and says what has become of each key.

mod conduit;
mod flow_pipe;
mod keys;

use conveyor_model::advice::yaml;
use conveyor_model::connector::Registry;
use serde_json::{Value as Json, json};

use self::keys::Keys;
pub use self::keys::{Key, Verdict};
use crate::codes;
use crate::diagnostic::{Diagnostic, Document};
use crate::yaml::{Node, read_roots};

/// The manifests for one file.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Imported {
    /// YAML documents.
    pub manifests: String,
    /// Each key of the file, or the mapping that holds it.
    pub keys: Vec<Key>,
    /// How the new pipelines behave differently.
    pub differences: Vec<&'static str>,
}

/// The tool whose file has this document.
pub(crate) fn tool(root: &Node) -> Option<&'static str> {
    let has = |key| root.get(key).is_some() && root.get("spec").is_none();
    has("pipelines").then_some("Conduit").or(has("stages").then_some("flow-pipe"))
}

/// Imports a file.
///
/// # Errors
/// If it is malformed. The diagnostics do not quote it, because it may have passwords.
pub fn import(file: &Document) -> Result<Imported, Vec<Diagnostic>> {
    let (roots, diags) = read_roots(std::slice::from_ref(file), &Registry::default());
    let is_yaml = diags.errors() == 0;
    let (mut keys, mut imported, mut texts) = (Keys::new(diags), Imported::default(), Vec::new());
    for root in roots.iter().filter(|root| is_yaml && root.kind() != "nothing") {
        let objects = match tool(root) {
            Some("Conduit") => conduit::objects(root, &mut keys),
            Some(_) => vec![flow_pipe::pipeline(root, &file.name, &mut keys)],
            None => {
                keys.malformed(&root.at, "it has neither Conduit's `pipelines` nor flow-pipe's `stages`");
                continue;
            }
        };
        let found = keys.list(root);
        let open = found.iter().filter(|key| key.verdict == Verdict::Open);
        let todo = Vec::from_iter(open.map(|key| format!("{}: {}", key.path, key.note)));
        for mut object in objects {
            if object["kind"] == "Pipeline" && !todo.is_empty() {
                object["spec"][crate::manifest::check::OPEN_KEYS] = json!(todo);
            }
            texts.push(lines(&object).join("\n") + "\n");
        }
        imported.keys.extend(found);
    }
    if texts.is_empty() && keys.diags.errors() == 0 {
        keys.malformed(
            &crate::diagnostic::At { line: 1, column: 1, length: 1, ..Default::default() },
            "it has no pipeline",
        );
    }
    if keys.diags.errors() > 0 {
        return Err(keys.diags.finish().into_iter().map(without_text).collect());
    }
    Ok(Imported { manifests: texts.join("---\n"), differences: keys.differences, ..imported })
}

fn without_text(found: Diagnostic) -> Diagnostic {
    let found = Diagnostic { snippet: None, ..found };
    match found.code {
        codes::IMPORT_MALFORMED | codes::DUPLICATE_KEY | codes::YAML_ALIAS | codes::YAML_ANCHOR => found,
        _ => Diagnostic {
            message: "this is not valid YAML".to_owned(),
            path: String::new(),
            help: Some("check the indentation and the quotes at this place and before it".to_owned()),
            ..found
        },
    }
}

fn object(kind: &str, metadata: &Json, spec: &Json) -> Json {
    json!({"apiVersion": "etl.router/v1", "kind": kind, "metadata": metadata, "spec": spec})
}

/// A value as lines of YAML, without its nulls and empty lists.
fn lines(value: &Json) -> Vec<String> {
    let indented = |value| lines(value).into_iter().map(|line| format!("  {line}"));
    match value {
        Json::Object(all) => {
            let given = all.iter().filter(|(_, one)| !one.is_null() && **one != json!([]));
            let all = Vec::from_iter(given.flat_map(|(key, one)| match &lines(one)[..] {
                [only] if only == "{}" || !one.is_object() && !only.starts_with("- ") => {
                    vec![format!("{}: {only}", yaml(key))]
                }
                _ => [format!("{}:", yaml(key))].into_iter().chain(indented(one)).collect(),
            }));
            if all.is_empty() { vec!["{}".to_owned()] } else { all }
        }
        Json::Array(all) if all.iter().all(|one| one.as_str().is_some_and(|text| text.len() < 40)) => {
            vec![format!("[{}]", Vec::from_iter(all.iter().flat_map(lines)).join(", "))]
        }
        Json::Array(all) => all
            .iter()
            .flat_map(|one| {
                indented(one)
                    .enumerate()
                    .map(|(at, line)| if at == 0 { line.replacen(' ', "-", 1) } else { line })
            })
            .collect(),
        Json::String(text)
            if text.starts_with(char::is_alphabetic)
                && text.contains(['-', '.', '/'])
                && text.chars().all(|c| c.is_alphanumeric() || "-./_".contains(c)) =>
        {
            vec![text.clone()]
        }
        Json::String(text) => vec![yaml(text)],
        other => vec![other.to_string()],
    }
}
