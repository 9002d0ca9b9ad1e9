//! The names of topics in lineage.

use conveyor_model::dataset::Dataset;
use serde_json::Value;

/// The topics that these settings name, under the first of their brokers. Patterns and templates are not topics.
pub fn datasets(config: &Value) -> Vec<Dataset> {
    let broker = config["brokers"][0].as_str().and_then(|broker| broker.rsplit(['@', '/']).next());
    let topics = [&config["topic"]].into_iter().chain(config["topics"].as_array().into_iter().flatten());
    let dataset = |topic: &Value| {
        Some(Dataset {
            namespace: format!("kafka://{}", broker?),
            name: topic.as_str().filter(|name| !name.contains(['*', '{']))?.to_owned(),
        })
    };
    topics.filter_map(dataset).collect()
}
