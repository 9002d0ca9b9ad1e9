//! Protobuf wire formats of the log's data, and the only conversions between them and `model`.
//!
//! Decoding is strict. An unknown command, enum value or field is an error rather than skipped, since an old
//! process that misread a newer log would diverge from the agreed history. The messages of `control.proto`
//! last only as long as a connection and are read leniently where that is harmless.

mod codes;
mod control;
mod convert;
mod history;
pub mod inquiry;
mod stored;
mod wire;

/// Generated from `proto/conveyor/v1/*.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/conveyor.v1.rs"));
}

/// The public control API.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod api {
    include!(concat!(env!("OUT_DIR"), "/conveyor.api.v1.rs"));

    /// For server reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/api.descriptors"));
}

pub use control::{committed_from_wire, object_from_wire, pipeline_from_wire, task_from_wire};
pub use wire::{
    Snapshot, decode, decode_command, decode_known, decode_outcome, decode_snapshot, encode, encode_command,
    encode_outcome, encode_snapshot, malformed, unknown,
};
