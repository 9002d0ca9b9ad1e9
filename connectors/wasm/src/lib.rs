//! The `wasm` step: a function of a WebAssembly module over Arrow batches.
