//! Files, local and in object stores: source, sink and lookup.
//!
//! Modules are grouped by job, and a group imports only from those before it: `base`, `read`, then `watch` for the
//! source, `write` and `commit` for the sink. The modules beside the groups implement the connector traits.

mod base;
mod by_path;
mod codes;
mod commit;
mod datasets;
mod edit;
mod lookup;
mod probe;
mod read;
mod sink;
mod source;
mod watch;
mod write;

use conveyor_model::connector::Registry;

pub use conveyor_formats::guard::decoder_running;
#[cfg(any(test, feature = "simulation"))]
pub use conveyor_objects::simulation;
pub use datasets::datasets;
pub use lookup::FileLookup;
pub use read::replay::record_decoder;
pub use sink::{FAILPOINTS, FileSinkConnector, LEDGER_FAILPOINTS, REMOTE_FAILPOINTS};
pub use source::FileSourceConnector;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(FileSourceConnector::default());
    registry.add_sink(FileSinkConnector::default());
    registry.add_lookup(FileLookup::default());
}

#[cfg(test)]
mod tests;
