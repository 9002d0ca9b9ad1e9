//! The names of URLs in lineage.

use conveyor_model::dataset::Dataset;
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// The URL of these settings without its user, password and query, or the index of a bulk sink. There is none if it is a secret.
pub fn datasets(config: &Value) -> Vec<Dataset> {
    let Some(Ok(url)) = config["url"].as_str().map(reqwest::Url::parse) else { return Vec::new() };
    let path = percent_decode_str(url.path()).decode_utf8_lossy();
    let in_url = path
        .strip_suffix("/_bulk")
        .and_then(|path| path.rsplit('/').next())
        .filter(|index| !index.is_empty());
    let name = config["bulk"]["index"].as_str().or(in_url).unwrap_or(&path).to_owned();
    vec![Dataset { namespace: url.origin().ascii_serialization(), name }]
}
