//! A `table` keeps its rows when its source starts to deliver tombstones, as it does after an upgrade.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::{ConnectorSpec, Descriptor};
use conveyor_model::message::{TOMBSTONE, Tombstones};
use conveyor_model::plan::Plan;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, SavedRecords, Source, SourceConnector, SourceContext,
};
use conveyor_planner::{Catalog, Document, Options};

use crate::support::{catalog, not_here, show};

static TOPIC: ConnectorSpec = ConnectorSpec { name: "topic", doc: "Keyed records.", fields: &[] };

struct Topic {
    has_tombstones: bool,
}

#[async_trait]
impl SourceConnector for Topic {
    fn spec(&self) -> &'static ConnectorSpec {
        &TOPIC
    }
    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_spec(&TOPIC);
        if self.has_tombstones {
            descriptor.abilities.reads_records = |_| Some(Tombstones::Filtered);
        }
        descriptor
    }
    async fn discover(&self, _: &DiscoverRequest) -> Result<Discovered> {
        not_here()
    }
    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        not_here()
    }
}

fn plan(steps: &str, has_tombstones: bool) -> (Plan, Catalog) {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  source: {{name: flights, topic: {{}}}}\n  \
         steps: [{steps} {{table: {{key: [carrier]}}}}]\n  sinks: [{{name: out, console: {{}}}}, {{name: all, from: flights, console: {{}}}}]\n"
    );
    let mut catalog = catalog(Pushdown::Exact);
    catalog.registry.sources.insert("topic", Arc::new(Topic { has_tombstones }));
    catalog.settings.insert("flights".to_owned(), serde_json::json!({}));
    let parsed = conveyor_planner::parse(&[Document { name: "p.yaml".into(), text }], &catalog.registry);
    assert!(!parsed.has_errors(), "{}", show(&parsed.diagnostics));
    let id = parsed.objects.pipelines().remove(0);
    let compiled = conveyor_planner::compile(&parsed.objects, &id, &catalog, &Options::default());
    (compiled.unwrap_or_else(|found| panic!("{}", show(&found))).plan, catalog)
}

fn losses(old: &Plan, (new, catalog): &(Plan, Catalog)) -> Vec<String> {
    conveyor_planner::diff(Some(old), new, &catalog.registry).loses_state()
}

#[test]
fn an_unchanged_manifest_loses_no_state() {
    let steps = [
        "",
        "{filter: distance > 100},",
        "{rename: {distance: miles}}, {filter: miles > 1}, {compute: {one: '1'}},",
    ];
    for steps in steps {
        let new = plan(steps, true);
        assert!(new.0.sources().all(|(_, source)| source.projection.iter().any(|name| name == TOMBSTONE)));
        assert_eq!(losses(&plan(steps, false).0, &new), [""; 0], "{steps}");
    }
}

#[test]
fn an_edit_before_the_table_is_still_a_loss() {
    let (old, _) = plan("{compute: {one: '1'}},", false);
    assert!(!losses(&old, &plan("{compute: {one: '2'}},", true)).is_empty());
    let (old, _) = plan("{filter: distance > 100},", true);
    assert!(!losses(&old, &plan("{filter: distance > 200},", true)).is_empty());
}
