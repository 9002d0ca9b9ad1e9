//! Each setting of a connector knows the release that added it, and a plan that uses it is kept from older processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_model::connector::{ConnectorSpec, FieldKind, SettingInfo};
use conveyor_model::level;
use conveyor_model::plan::{Delivery, Mode, Plan};
use conveyor_model::sink::SinkConnector;
use conveyor_model::source::{Discovered, Pushdown};
use conveyor_planner::{Catalog, Document, Options};
use conveyor_tests::workspace::root;
use lzma_rust2::XzReader;
use serde_json::{Value, json};

/// The listing that each release's own program printed, oldest first.
fn listings() -> Vec<String> {
    let folder = root().join("tests/released");
    let mut listings = vec![fs::read_to_string(folder.join("surface.txt")).expect("the first listing")];
    for level in level::SECOND..=level::NEWEST {
        let release = if level == level::SECOND { "0.2.0".to_owned() } else { format!("level-{level}") };
        let path = folder.join(release).join("surface.txt.xz");
        let is_unreleased = level == level::NEWEST && !path.exists();
        if !is_unreleased {
            let file = BufReader::new(File::open(path).expect("a release's listing"));
            listings.push(io::read_to_string(XzReader::new(file, true)).expect("compressed text"));
        }
    }
    listings
}

/// Levels by form: `PATH is object` for a mapping, `PATH` for any other value, and `PATH = "word"`.
type Levels = BTreeMap<String, u32>;

fn released_levels(listings: &[String]) -> Levels {
    let mut levels = Levels::new();
    for (level, listing) in (level::FIRST..).zip(listings) {
        for form in listing.lines().filter_map(|line| line.strip_prefix("manifest ")) {
            levels.entry(form.to_owned()).or_insert(level);
            if let Some((path, kind)) = form.split_once(' ')
                && kind != "is object"
            {
                levels.entry(path.to_owned()).or_insert(level);
            }
        }
    }
    levels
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
fn since_is_the_first_release_that_had_the_setting() {
    let listings = listings();
    let released = released_levels(&listings);
    let unreleased = listings.len() as u32 + 1;
    let declared = declared_levels();
    assert_eq!(declared["Sink.spec.iceberg.catalog.path"], level::FIFTH);
    let mut wrong = Vec::new();
    for (form, since) in declared {
        let expected = released.get(&form).copied().unwrap_or(unreleased);
        if since != expected {
            wrong.push(format!("{form} needs `#[setting(since = {expected})]`, but has level {since}"));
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

#[test]
fn a_plan_has_the_level_of_its_newest_setting() {
    let rabbitmq = |more: &str| format!("rabbitmq: {{url: 'amqp://localhost', queue: q{more}}}");
    let iceberg = |catalog: &str| format!("iceberg: {{table: a.b, catalog: {{{catalog}}}}}");
    let file = |settings: &str| format!("file: {{{settings}}}");
    let sources = [
        (rabbitmq(""), 1, ""),
        (rabbitmq(", declare: quorum"), 5, "declare"),
        (rabbitmq(", bindings: [{exchange: e, routingKey: k}]"), 5, "bindings"),
        (iceberg("path: lake"), 5, "catalog.path"),
        (file("path: a.csv, multiline: true"), 1, ""),
        (file("path: a.json, multiline: true"), 2, "multiline"),
        (file("path: a.csv, encoding: utf-16le"), 2, "encoding"),
        (file("path: a.csv, encoding: utf-16le, dropUnknown: true"), 4, "dropUnknown"),
    ];
    let sinks = [
        (rabbitmq(", mandatory: true"), 5, "mandatory"),
        (iceberg("url: 'http://localhost'"), 1, ""),
        (iceberg("url: 'http://localhost', headers: {a: b}"), 5, "catalog.headers"),
        ("http: {url: 'http://localhost/{id}', format: object}".to_owned(), 3, "url: {id}"),
    ];
    let check = |plan: Plan, format: u32, setting: &str| {
        let registry = conveyor_connectors::registry();
        let refused = conveyor_planner::unsupported(&plan, &registry, format - 1);
        let refused: Vec<_> = refused.into_iter().map(|newer| newer.setting).collect();
        assert_eq!(refused.join(", "), setting);
        assert_eq!(plan.format, format, "{setting}");
        assert!(conveyor_planner::unsupported(&plan, &registry, format).is_empty());
    };
    for (source, format, setting) in sources {
        check(plan(&source, "blackhole: {}"), format, setting);
    }
    for (sink, format, setting) in sinks {
        check(plan("generator: {}", &sink), format, setting);
    }
}

/// A wrapper from before `descriptor` existed.
struct Wrapper(Arc<dyn SinkConnector>);

impl SinkConnector for Wrapper {
    fn spec(&self) -> &'static ConnectorSpec {
        self.0.spec()
    }

    fn delivery(&self, config: &Value) -> Delivery {
        self.0.delivery(config)
    }

    fn check_schema(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> conveyor_model::Result<()> {
        self.0.check_schema(config, schema, mode)
    }
}

#[test]
fn a_released_wrapper_keeps_the_descriptor_of_a_built_in_connector() {
    let registry = conveyor_connectors::registry();
    for (name, sink) in &registry.sinks {
        assert_eq!(Wrapper(sink.clone()).descriptor().since, sink.descriptor().since, "{name}");
    }
    let descriptor = Wrapper(registry.sinks["file"].clone()).descriptor();
    assert!(descriptor.abilities.files.is_some());
    let mut config = json!({"path": "out", "rollTime": 1000});
    descriptor.apply_edition(2, Mode::Streaming, &mut config);
    assert_eq!(config["publish"], "roll");
    assert_eq!(descriptor.added_settings(&config), [("publish".to_owned(), level::FIFTH)]);
}
