//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const WASM_ANSWER: &str = "wasm-answer";
pub(crate) const WASM_COLUMNS: &str = "wasm-columns";
pub(crate) const WASM_FUEL: &str = "wasm-fuel";
pub(crate) const WASM_MEMORY: &str = "wasm-memory";
pub(crate) const WASM_MODULE: &str = "wasm-module";
pub(crate) const WASM_MODULE_CHANGED: &str = "wasm-module-changed";
pub(crate) const WASM_PANICKED: &str = "wasm-panicked";
pub(crate) const WASM_ROW_FAILED: &str = "wasm-row-failed";
pub(crate) const WASM_TRAP: &str = "wasm-trap";
