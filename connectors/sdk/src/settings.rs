//! A connector's settings, declared once with `#[derive(Settings)]`. [`conveyor_model::settings`] lists the attributes.

mod config;

pub use config::{ConfigValue, invalid, secret_text};
pub use conveyor_model::settings::{ConnectorSettings, Setting, Settings, names};
