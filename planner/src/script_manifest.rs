//! Prints the manifest that does what a script does, as the start for settings that scripts lack.

use conveyor_model::advice::{identifier, yaml};
use conveyor_model::plan::Plan;
use conveyor_query::{Outline, TableName};

use crate::Objects;
use crate::manifest::read::word;
use crate::names::source_name;
use crate::parameters::id_of;
use crate::yaml::{Entry, Node, Value};

impl Objects {
    /// The manifest of a plan that was made of a script.
    pub fn manifest_of_script(&self, plan: &Plan) -> Option<String> {
        let spec = self.scripts.iter().find(|root| id_of(root) == plan.pipeline)?.get("spec")?;
        let mut text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {}}}\nspec:\n",
            yaml(&plan.pipeline.name)
        );
        for Entry { key, node, .. } in spec.entries() {
            text += &if let Value::List(_) = node.value {
                format!("  {key}:\n")
            } else {
                format!("  {key}: {}\n", inline(node))
            };
            for item in node.items() {
                text += &match item.get("sql").and_then(Node::text) {
                    Some(sql) => format!(
                        "    - name: {}\n      sql: |\n        {}\n",
                        yaml(word(item, "name")),
                        query(sql, plan)?.trim().replace('\n', "\n        ")
                    ),
                    None => format!("    - {}\n", inline(item)),
                };
            }
        }
        Some(text)
    }
}

pub(crate) fn inline(node: &Node) -> String {
    match &node.value {
        Value::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        Value::Map(all) => format!(
            "{{{}}}",
            Vec::from_iter(all.iter().map(|one| format!("{}: {}", yaml(&one.key), inline(&one.node))))
                .join(", ")
        ),
        Value::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
        _ => node.scalar().unwrap_or_default().to_owned(),
    }
}

/// The SQL of one result, with sources in place of files, and without `COPY` and `SET`.
fn query(sql: &str, plan: &Plan) -> Option<String> {
    let (outline, mut edits, mut views) = (Outline::of(sql).ok()?, Vec::new(), String::new());
    for (table, _) in &outline.tables {
        let TableName::Files(paths, settings) = table else { continue };
        let (_, source) = plan.sources().find(|(_, source)| source.name == source_name(paths, settings))?;
        let stored = Vec::from_iter(source.full_schema.fields().iter().map(|field| field.name().clone()));
        let (own, columns) = (identifier(&source.name.replace('-', "_")), table.columns(&stored));
        // The query may call the table by the name of its file.
        let is_free = outline
            .tables
            .iter()
            .all(|(other, _)| other == table || !other.stem().eq_ignore_ascii_case(table.stem()));
        let is_qualifier = sql
            .replace(&paths[0], "")
            .to_lowercase()
            .replace('"', "")
            .contains(&format!("{}.", table.stem().to_lowercase()));
        let view = if is_qualifier && is_free && crate::literals::is_identifier(table.stem()) {
            format!("\"{}\"", table.stem())
        } else {
            own.clone()
        };
        let renamed = if columns == stored {
            String::new()
        } else {
            format!(" ({})", Vec::from_iter(columns.iter().map(|name| identifier(name))).join(", "))
        };
        if view != own || columns != stored {
            views += &format!("CREATE VIEW {view}{renamed} AS FROM {own};\n");
        }
        for (_, bytes) in outline.files.iter().filter(|(used, _)| used == table) {
            // Such as `tumble('events.csv', …)`, which stays.
            let window = sql[bytes.clone()]
                .find('\'')
                .filter(|at| *at > 0 && settings.is_null())
                .map(|at| bytes.start + at);
            edits.push((
                window.map_or(bytes.clone(), |start| start..start + paths[0].len() + 2),
                view.clone(),
            ));
        }
    }
    if outline.files.is_empty() {
        views += "CREATE VIEW one_row AS FROM one_row;\n";
    }
    edits.extend(outline.time_zone.map(|(_, bytes)| (bytes, String::new())));
    let output = outline.outputs.first()?;
    if let Some((_, Some(path))) = output.path {
        let (start, to) = (output.statement.start, sql[..path].to_ascii_uppercase().rfind("TO")?);
        let from = if sql[start + "COPY".len()..].trim_start().starts_with('(') { "" } else { "FROM" };
        edits.extend([(start..start + "COPY".len(), from.to_owned()), (to..sql.len(), String::new())]);
    }
    edits.sort_by_key(|(bytes, _)| std::cmp::Reverse(bytes.start));
    let mut sql = sql.to_owned();
    edits.into_iter().for_each(|(bytes, new)| sql.replace_range(bytes, &new));
    Some(views + sql.trim_start_matches([' ', '\n', ';']))
}
