//! The pipelines of a Conduit file. Records pass the processors of their source, of the pipeline, and of each destination.

mod connectors;
mod processors;
mod template;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value as Json, json};

use super::keys::Keys;
use super::object;
use crate::yaml::{Node, Value};

/// Conduit replaces these with environment variables.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)\$\{(\w+)\}|\$([a-zA-Z_]\w*)").expect("a pattern that is written here")
});

struct Pipeline<'k> {
    keys: &'k mut Keys,
    name: String,
    params: BTreeSet<String>,
    sources: Vec<Json>,
    steps: Vec<Json>,
}

pub(super) fn objects(root: &Node, keys: &mut Keys) -> Vec<Json> {
    keys.text(root, "version", "apiVersion");
    keys.differs("Conduit writes each record in an OpenCDC envelope. These pipelines write plain rows, so check what reads their output.");
    keys.differs("Conduit's positions are not taken over, except those of a Kafka group. Other sources are read from the start.");
    let mut all = Vec::new();
    for (id, node) in parts(root, "pipelines", keys) {
        let name = keys.name("", id, &node.at);
        all.extend(
            Pipeline { keys, name, params: BTreeSet::new(), sources: Vec::new(), steps: Vec::new() }
                .objects(node),
        );
    }
    all
}

/// Version 2 has lists, and version 1 has mappings by id.
fn parts<'n>(of: &'n Node, key: &str, keys: &mut Keys) -> Vec<(&'n str, &'n Node)> {
    let Some(all) = of.get(key) else { return Vec::new() };
    if all.scalar().is_some() {
        keys.malformed(&all.at, &format!("`{key}` is no list"));
    }
    let listed = all.items().iter().map(|item| (keys.required(item, "id", "name"), item));
    listed.chain(all.entries().iter().map(|entry| (entry.key.as_str(), &entry.node))).collect()
}

/// The name of a plugin without `builtin:` and its version, and its settings.
fn plugin<'n>(given: &'n str, of: &Node) -> (&'n str, Node) {
    let name = given.trim_start_matches("builtin:").split('@').next().unwrap_or_default();
    (name, of.get("settings").cloned().unwrap_or_else(|| Node { at: of.at.clone(), value: Value::Null }))
}

/// The variable that is all of this text.
fn variable(text: &str) -> Option<&str> {
    VARIABLE
        .captures(text)
        .map(|found| found.extract())
        .and_then(|(whole, [name])| (whole == text).then_some(name))
}

impl Pipeline<'_> {
    fn objects(mut self, node: &Node) -> Vec<Json> {
        let notes =
            ["name", "description"].map(|key| (key, self.keys.text(node, key, "metadata.annotations")));
        let metadata = json!({"name": self.name, "annotations": notes.iter().any(|(_, text)| text.is_some()).then(|| Json::from_iter(notes))});
        let status = self.keys.text(node, "status", "enabled");
        if !matches!(status, None | Some("running" | "stopped")) {
            self.keys.open(node, "status", "set `enabled`");
        }
        let (mut ends, mut destinations) = (Vec::new(), Vec::new());
        for (id, connector) in parts(node, "connectors", self.keys) {
            let name = self.keys.name(&self.name, id, &connector.at);
            self.keys.ignore(connector, &["name"], "the id is its name");
            match self.keys.required(connector, "type", "sources or sinks") {
                "source" => {
                    let source = self.source(&name, connector);
                    self.sources.push(source);
                    ends.extend(self.processors(
                        connector,
                        &name,
                        vec![name.clone()],
                        self.sources.len() - 1,
                    ));
                }
                "destination" => destinations.push((name, connector)),
                _ => self.keys.malformed(&connector.at, "`type` is neither `source` nor `destination`"),
            }
        }
        if ends.is_empty() || destinations.is_empty() {
            self.keys.malformed(&node.at, "the pipeline needs a source and a destination");
        }
        let ends = self.processors(node, "", ends, 0);
        let inputs =
            Vec::from_iter(destinations.iter().map(|(name, of)| self.processors(of, name, ends.clone(), 0)));
        let mut sinks = Vec::new();
        for ((name, connector), from) in destinations.iter().zip(inputs) {
            let (kind, settings) = self.sink(name, connector);
            sinks.push(json!({"name": name, "from": from, kind: settings}));
        }
        self.match_formats(&mut sinks);
        let (dlq, letters) = self.dead_letters(node.get("dead-letter-queue"));
        let params = (!self.params.is_empty())
            .then(|| Json::from_iter(self.params.iter().map(|name| (name, json!({})))));
        let spec = json!({
            "mode": "streaming", "enabled": (status == Some("stopped")).then_some(false), "params": params,
            "sources": self.sources, "steps": self.steps, "sinks": sinks, "dlq": dlq,
        });
        [object("Pipeline", &metadata, &spec)].into_iter().chain(letters).collect()
    }

    /// `dlq`, and its Sink. Without a threshold, the first failure stops a pipeline of Conduit.
    fn dead_letters(&mut self, given: Option<&Node>) -> (Json, Option<Json>) {
        let Some(node) = given else { return (json!({"enabled": false}), None) };
        let size =
            node.get("window-size").map_or(Some(1), |_| self.keys.count(node, "window-size", "dlq.maxRatio"));
        let ratio = match (self.keys.count(node, "window-nack-threshold", "dlq.maxRatio"), size) {
            (_, None) => 1.0,
            (Some(most), Some(size)) => (f64::from(most) / f64::from(size)).min(1.0),
            (None, _) => {
                self.keys.ignore(node, &["plugin", "settings"], "the first failure stops the pipeline");
                return self.dead_letters(None);
            }
        };
        self.keys.differs("`dlq.maxRatio` only approximates the threshold of Conduit's window.");
        let name = node.get("plugin").map(|_| format!("{}-dead-letters", self.name));
        let sink = name.as_ref().map(|name| {
            let sources = std::mem::take(&mut self.sources);
            let (kind, settings) = self.sink(name, node);
            self.sources = sources;
            if settings.to_string().contains("${params.") {
                self.keys.open(node, "settings", "a Sink object takes no parameters: write out its values");
            }
            object("Sink", &json!({"name": name}), &json!({kind: settings}))
        });
        (json!({"maxRatio": ratio, "sink": name}), sink)
    }

    /// A text with parameters in place of its variables.
    fn filled(&mut self, text: &str) -> String {
        let filled = VARIABLE.replace_all(text, |found: &Captures<'_>| {
            let (_, [name]) = found.extract();
            self.keys.differs(
                "Variables other than passwords have become parameters: give each with `--set NAME=VALUE`.",
            );
            self.params.insert(name.to_owned());
            format!("${{params.{name}}}")
        });
        filled.into_owned()
    }

    /// Whether all sources from this one on have this connector.
    fn reads_only(&self, connector: &str, first: usize) -> bool {
        first < self.sources.len() && self.sources[first..].iter().all(|source| source[connector].is_object())
    }
}
