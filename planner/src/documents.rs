//! Splits manifests into YAML documents, so that a pipeline can be sent with only those that it needs.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::PipelineId;

use crate::diagnostic::At;
use crate::graph::schemas::references;
use crate::objects::{ObjectId, Objects};

/// A YAML document of a manifest file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManifestText {
    /// The file, as [`crate::Document::name`].
    pub name: String,
    /// The line of the file that it begins at, from 1; 0 for the document around an SQL script.
    pub line: usize,
    /// The YAML.
    pub text: String,
}

impl Objects {
    /// The objects that a pipeline names, directly or through Transforms, whether or not they exist.
    pub fn used(&self, pipeline: &PipelineId) -> Vec<ObjectId> {
        self.graphs.get(pipeline).into_iter().flat_map(|graph| &graph.used).cloned().collect()
    }

    /// The objects that a pipeline names and the manifests do not define.
    pub fn missing(&self, pipeline: &PipelineId) -> Vec<ObjectId> {
        self.used(pipeline).into_iter().filter(|id| self.place(id).is_none()).collect()
    }

    /// The connector of a Source, Lookup or Sink. For a Transform, the keyword of its service, or `steps`.
    pub fn type_of(&self, id: &ObjectId) -> Option<String> {
        let key = (id.namespace.clone(), id.name.clone());
        let connector = match id.kind {
            "Source" => &self.shared.sources.get(&key)?.connector,
            "Lookup" => &self.shared.lookups.get(&key)?.connector,
            "Sink" => &self.shared.sinks.get(&key)?.connector,
            _ => {
                let transform = self.shared.transforms.get(&key)?;
                let remote = transform.steps.first().filter(|_| transform.is_remote);
                return Some(remote.map_or("steps", |step| step.kind).to_owned());
            }
        };
        Some(connector.as_ref()?.name.clone())
    }

    /// The document that defines each object, including Schemas.
    pub fn texts(&self) -> BTreeMap<ObjectId, ManifestText> {
        let files: Vec<_> = self.files.0.iter().map(documents).collect();
        let text = |(id, at): (ObjectId, &At)| {
            let (line, text) = files[at.file].iter().rfind(|(line, _)| *line <= at.line)?.clone();
            Some((id, ManifestText { name: self.files.0[at.file].name.clone(), line, text }))
        };
        let objects = self.all().into_iter().filter_map(|id| Some((id.clone(), self.place(&id)?)));
        let schema =
            |name: &String| ObjectId { kind: "Schema", namespace: "default".to_owned(), name: name.clone() };
        let schemas = self.shared.drafts.iter().map(|(name, draft)| (schema(name), &draft.at));
        objects.chain(schemas).filter_map(text).collect()
    }

    /// For each pipeline, the documents that define it and all objects it references, in manifest order.
    pub fn parts(&self) -> BTreeMap<PipelineId, Vec<ManifestText>> {
        let files: Vec<_> = self.files.0.iter().map(documents).collect();
        let place = |at: &At| {
            let nth = files[at.file].iter().rposition(|(line, _)| *line <= at.line)?;
            Some((at.file, nth))
        };
        let part = |(file, nth): (usize, usize)| {
            let (line, text) = files[file][nth].clone();
            ManifestText { name: self.files.0[file].name.clone(), line, text }
        };
        let of = |(id, graph): (&PipelineId, &crate::graph::Graph)| {
            let own = ObjectId { kind: "Pipeline", namespace: id.namespace.clone(), name: id.name.clone() };
            let objects = graph.used.iter().chain([&own]).filter_map(|id| self.place(id));
            let schemas =
                references(graph).filter_map(|schema| Some(&self.shared.drafts.get(&schema.name)?.at));
            let places: BTreeSet<_> =
                objects.chain(schemas).chain(self.values_place(id)).filter_map(place).collect();
            (id.clone(), places.into_iter().map(part).collect())
        };
        self.graphs.iter().map(of).collect()
    }
}

fn documents(file: &crate::diagnostic::Document) -> Vec<(usize, String)> {
    if file.is_script() {
        return vec![(0, crate::yaml::script::wrapped(file))];
    }
    cut(&file.text).into_iter().map(|(line, text)| (line, text.to_owned())).collect()
}

/// Splits a text into documents, without separators, each with its first line number. A line starting with
/// `---` or `...` always ends a document, even inside a block scalar.
fn cut(text: &str) -> Vec<(usize, &str)> {
    let is_mark = |line: &str| {
        let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
    };
    let (mut all, mut first, mut start, mut end) = (Vec::new(), 1, 0, 0);
    for (nth, line) in text.split_inclusive('\n').enumerate() {
        if is_mark(line) {
            all.push((first, &text[start..end]));
            // Text after the marker belongs to the next document.
            (first, start) = (nth + 1, end + 3);
        }
        end += line.len();
    }
    all.push((first, &text[start..]));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_where_yaml_says() {
        let text = "a: 1\n---\nb: |\n  x\n  ---\n--- {c: 3}\n----\n...\n";
        let found = cut(text);
        assert_eq!(found, [(1, "a: 1\n"), (2, "\nb: |\n  x\n  ---\n"), (6, " {c: 3}\n----\n"), (8, "\n")]);
        assert_eq!(cut(""), [(1, "")]);
    }

    #[test]
    fn a_pipeline_comes_with_what_it_names_and_nothing_else() {
        let head = "apiVersion: etl.router/v1\nkind: ";
        let object = |kind: &str, name: &str, spec: &str| {
            format!("{head}{kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
        };
        let pipeline = |name: &str, step: &str| {
            object("Pipeline", name, &format!("source: rows, steps: [{step}], sink: {{out: {{}}}}"))
        };
        let first = [object("Source", "rows", "in: {}"), pipeline("a", "outer")].join("---\n");
        let second = [
            object("Transform", "inner", "steps: [{filter: x}]"),
            object("Transform", "outer", "steps: [inner]"),
            pipeline("b", "{filter: y}"),
        ]
        .join("---\n");
        let document =
            |name: &str, text: &str| crate::Document { name: name.to_owned(), text: text.to_owned() };
        let documents = [document("1.yaml", &first), document("2.yaml", &second)];
        let parts = crate::parse(&documents, &Default::default()).objects.parts();
        let places = |name: &str| -> Vec<_> {
            parts[&PipelineId::new("default", name)].iter().map(|p| (p.name.as_str(), p.line)).collect()
        };
        assert_eq!(places("a"), [("1.yaml", 1), ("1.yaml", 5), ("2.yaml", 1), ("2.yaml", 5)]);
        assert_eq!(places("b"), [("1.yaml", 1), ("2.yaml", 10)]);
        let text: String = parts[&PipelineId::new("default", "b")].iter().map(|p| p.text.as_str()).collect();
        assert!(text.contains("name: rows") && text.contains("name: b") && !text.contains("inner"), "{text}");
    }
}
