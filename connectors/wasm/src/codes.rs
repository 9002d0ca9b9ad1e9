//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The WebAssembly function's answer is invalid. (row)
pub(crate) const WASM_ANSWER: &str = "wasm-answer";
/// The function omits a declared column, or fails for the empty batch used in planning. (input)
pub(crate) const WASM_COLUMNS: &str = "wasm-columns";
/// The module used up its fuel. Raise `fuel`, unless it loops forever. (row)
pub(crate) const WASM_FUEL: &str = "wasm-fuel";
/// The module needs more memory. Raise `maxMemory`. (row)
pub(crate) const WASM_MEMORY: &str = "wasm-memory";
/// The module is too large, lacks an export, or cannot be read, compiled or started. (input)
pub(crate) const WASM_MODULE: &str = "wasm-module";
/// The module's hash is not the expected one. Restore the file, or update any `moduleSha256` and apply again. (input)
pub(crate) const WASM_MODULE_CHANGED: &str = "wasm-module-changed";
/// The WebAssembly runtime panicked. Report this bug. (failed)
pub(crate) const WASM_PANICKED: &str = "wasm-panicked";
/// The WebAssembly function rejected the row. (row)
pub(crate) const WASM_ROW_FAILED: &str = "wasm-row-failed";
/// The WebAssembly module failed while processing the row. (row)
pub(crate) const WASM_TRAP: &str = "wasm-trap";
