//! A connector's settings, declared once with `#[derive(Settings)]`. [`conveyor_model::settings`] lists the attributes.

mod newer;

pub use conveyor_model::settings::{ConnectorSettings, Setting, Settings, names};
pub use newer::newer;
