//! Each setting of a connector that the previous release lacks says so, and a plan that uses it is kept from that release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_model::connector::{ConnectorSpec, Descriptor, FieldKind, SettingInfo};
use conveyor_model::level;
use conveyor_model::plan::{Delivery, Mode, Plan};
use conveyor_model::sink::SinkConnector;
use conveyor_model::source::{Discovered, Pushdown};
use conveyor_planner::{Catalog, Document, Options};
use conveyor_tests::workspace::root;
use lzma_rust2::XzReader;
use serde_json::Value;

/// Levels by form: `PATH is object` for a mapping, `PATH` for any other value, and `PATH = "word"`.
type Levels = BTreeMap<String, u32>;

/// The forms in the listing that the previous release's own program printed.
fn released_forms() -> BTreeSet<String> {
    let path = root().join(format!("tests/released/level-{}/surface.txt.xz", level::PREVIOUS));
    let file = BufReader::new(File::open(path).expect("the previous release's listing"));
    let listing = io::read_to_string(XzReader::new(file, true)).expect("compressed text");
    let mut forms = BTreeSet::new();
    for form in listing.lines().filter_map(|line| line.strip_prefix("manifest ")) {
        forms.insert(form.to_owned());
        if let Some((path, kind)) = form.split_once(' ')
            && kind != "is object"
        {
            forms.insert(path.to_owned());
        }
    }
    forms
}

fn declared_levels() -> Levels {
    let registry = conveyor_connectors::registry();
    let sources = registry.sources.iter().map(|(name, source)| ("Source.spec", name, source.descriptor()));
    let sinks = registry.sinks.iter().map(|(name, sink)| ("Sink.spec", name, sink.descriptor()));
    let lookups = registry.lookups.iter().map(|(name, lookup)| {
        let place = if lookup.is_only_transform() { "Pipeline.spec.steps[]" } else { "Lookup.spec" };
        (place, name, lookup.descriptor())
    });
    let mut levels = Levels::new();
    for (place, name, descriptor) in sources.chain(sinks).chain(lookups) {
        let since = descriptor.since.unwrap_or_else(|| panic!("the connector `{name}` needs `since`"));
        levels.insert(format!("{place}.{name} is object"), since);
        add_declared(&format!("{place}.{name}"), since, &descriptor.settings, &mut levels);
    }
    levels
}

fn add_declared(parent: &str, outer: u32, settings: &[SettingInfo], levels: &mut Levels) {
    for setting in settings {
        let since = setting.since.max(outer);
        let mut path = format!("{parent}.{}", setting.spec.name);
        let mut kind = &setting.spec.kind;
        let mut own_levels = setting.added_words.iter().map(|(_, added)| *added).chain([setting.since]);
        assert!(own_levels.all(|own| own <= level::NEWEST), "{path}: raise `level::NEWEST`");
        levels.insert(if kind.is_mapping() { format!("{path} is object") } else { path.clone() }, since);
        while let FieldKind::List(item) | FieldKind::Map(item) = kind {
            path += if kind.is_mapping() { ".*" } else { "[]" };
            kind = item;
        }
        if let FieldKind::OneOf(words) = kind {
            for word in *words {
                let added = setting.added_words.iter().find(|(added, _)| added == word);
                levels.insert(
                    format!("{path} = \"{word}\""),
                    added.map_or(since, |(_, added)| since.max(*added)),
                );
            }
        }
        add_declared(&path, since, &setting.nested, levels);
    }
}

#[test]
fn since_marks_the_settings_that_the_previous_release_lacks() {
    let released = released_forms();
    let mut wrong = Vec::new();
    for (form, since) in declared_levels() {
        match (released.contains(&form), since == level::NEWEST) {
            (false, false) => wrong.push(format!("{form} needs `#[setting(since = {})]`", level::NEWEST)),
            (true, true) => wrong.push(format!("{form} is released: remove its `since`")),
            _ => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Plans a stream with one column, without connecting to anything.
fn plan(source: &str, sink: &str) -> Plan {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: levels}}\n\
         spec: {{mode: streaming, source: {{name: in, {source}}}, sink: {{name: out, {sink}}}}}\n"
    );
    let mut catalog = Catalog { registry: conveyor_connectors::registry(), ..Catalog::default() };
    let parsed = conveyor_planner::parse(&[Document { name: "levels.yaml".into(), text }], &catalog.registry);
    assert!(!parsed.has_errors(), "{:?}", parsed.diagnostics);
    let schema = Arc::new(Schema::new(vec![Field::new("id", DataType::Int64, true)]));
    let discovered = Discovered { schema, projection: true, predicate: Pushdown::No, notes: Vec::new() };
    catalog.sources.insert("in".to_owned(), discovered);
    let pipeline = &parsed.objects.pipelines()[0];
    conveyor_planner::compile(&parsed.objects, pipeline, &catalog, &Options::default()).expect("a plan").plan
}

/// A sink whose setting `format` has the given level.
struct WithFormatSince(u32, Arc<dyn SinkConnector>);

impl SinkConnector for WithFormatSince {
    fn spec(&self) -> &'static ConnectorSpec {
        self.1.spec()
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = self.1.descriptor();
        for setting in descriptor.settings.iter_mut().filter(|setting| setting.spec.name == "format") {
            setting.since = self.0;
        }
        descriptor
    }

    fn delivery(&self, config: &Value) -> Delivery {
        self.1.delivery(config)
    }

    fn check_schema(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> conveyor_model::Result<()> {
        self.1.check_schema(config, schema, mode)
    }
}

#[test]
fn only_the_settings_of_the_newest_level_are_new() {
    let plan = plan("generator: {}", "file: {path: out, format: ipc}");
    assert_eq!(plan.format, level::NEWEST);
    for (since, expected) in [(level::PREVIOUS, ""), (level::NEWEST, "`format` of the sink out")] {
        let mut registry = conveyor_connectors::registry();
        registry.sinks.insert("file", Arc::new(WithFormatSince(since, registry.sinks["file"].clone())));
        let found = conveyor_planner::new_settings(&plan, &registry);
        assert_eq!(found.iter().map(ToString::to_string).collect::<String>(), expected);
    }
}
