//! A connector's settings, declared once with `#[derive(Settings)]`. [`conveyor_model::settings`] lists the attributes.

mod config;

pub use config::{ConfigValue, invalid, secret_text};
pub use conveyor_model::settings::{ConnectorSettings, Setting, Settings, names};

/// Returns nothing, as it always did for a connector that is not built in. Those that are built in no longer call it.
#[deprecated(note = "use `#[setting(since = …)]`, and ask a connector with `settings_needing_upgrade`")]
pub fn newer(_of: &str, _config: &serde_json::Value) -> Vec<String> {
    Vec::new()
}
