//! The object-safe traits answer from what a typed connector declares.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;

use super::{TargetInfo, TypedSink};
use crate::Result;
use crate::plan::{Delivery, Mode};
use crate::settings::Settings;
use crate::sink::{Committer, Held, Sink, SinkConnector, SinkContext, Staging};

/// A table.
#[derive(Settings)]
#[setting(connector = "table")]
struct Config {
    /// Its name.
    #[setting(operational)]
    name: String,
    /// Its key.
    #[setting(default = "[id]")]
    key: Vec<String>,
}

struct Table;

#[async_trait]
impl TypedSink for Table {
    type Settings = Config;

    async fn open(&self, _: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        unreachable!("the test only plans")
    }

    async fn committer(&self, _: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        unreachable!("the test only plans")
    }

    fn target_info(&self, config: Config) -> TargetInfo {
        TargetInfo {
            description: Some(config.name),
            key_columns: config.key,
            memory_estimate: Held { bytes: 7, setting: None },
            replay_overrides: vec![("key", json!([]))],
            parts_location: Some("in parts"),
            ..TargetInfo::default()
        }
    }
}

#[test]
fn a_typed_sink_answers_the_planner() {
    let (sink, config): (&dyn SinkConnector, _) = (&Table, json!({"name": "t"}));
    assert_eq!((sink.spec().name, sink.delivery(&config)), ("table", Delivery::AtLeastOnce));
    assert_eq!((sink.alters_rows("name"), sink.alters_rows("key")), (false, true));
    assert_eq!(sink.target_info(&config).key_columns, ["id"]);
    assert_eq!(
        (sink.target(&config), sink.target_info(&config).description),
        (config.clone(), Some("t".to_owned()))
    );
    assert_eq!(sink.for_replay(config.clone()), json!({"name": "t", "key": []}));
    let parts = [Mode::Job, Mode::Streaming].map(|mode| sink.unfinished_place(&config, mode));
    assert_eq!(parts, [Some("in parts"), None]);
    assert_eq!(sink.target_info(&config).memory_estimate.bytes, 7);
    let schema = Arc::new(arrow_schema::Schema::empty());
    assert_eq!(sink.check_schema(&json!({}), &schema, Mode::Job).unwrap_err().code(), "settings-invalid");
}
