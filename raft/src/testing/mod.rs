//! Test and benchmark support for the replicated log: an in-process network with seeded partitions, delays
//! and message loss.

#[cfg(feature = "simulation")]
pub mod disks;
mod network;

pub use network::{Faults, LocalNetwork};
