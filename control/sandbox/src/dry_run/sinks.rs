//! Sink connectors that check their settings and contact nothing.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use conveyor_model::Result;
use conveyor_model::connector::{ConnectorSpec, Descriptor, Registry};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::Support;
use conveyor_model::sink::{SinkConnector, TargetInfo};
use serde_json::Value;

/// The connectors to plan a dry run with. Planning would otherwise start or call the services of sinks.
pub fn with_offline_sinks(registry: &Registry) -> Registry {
    let mut offline = registry.clone();
    registry.sinks.values().for_each(|sink| offline.add_sink(Offline(sink.clone())));
    offline
}

struct Offline(Arc<dyn SinkConnector>);

impl SinkConnector for Offline {
    fn spec(&self) -> &'static ConnectorSpec {
        self.0.spec()
    }

    fn descriptor(&self) -> Descriptor {
        self.0.descriptor()
    }

    fn delivery(&self, _: &Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> Result<()> {
        self.0.check_schema(config, schema, mode)
    }

    fn rebuilds(&self, config: &Value) -> Support {
        self.0.rebuilds(config)
    }

    fn target_info(&self, config: &Value) -> TargetInfo {
        let TargetInfo { identity, key_columns, .. } = self.0.target_info(config);
        TargetInfo { identity, key_columns, ..TargetInfo::default() }
    }

    fn template_settings(&self) -> &'static [&'static str] {
        self.0.template_settings()
    }

    fn routes_by(&self) -> Option<&'static str> {
        self.0.routes_by()
    }

    fn likely_mistakes(&self, config: &Value, schema: &SchemaRef) -> Vec<String> {
        self.0.likely_mistakes(config, schema)
    }
}
