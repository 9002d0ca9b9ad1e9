//! The leader's view of sidecars: liveness, capabilities and streams.

pub(crate) mod fleet;
pub(crate) mod levels;
pub(crate) mod outbox;
mod running;
pub(crate) mod service;
mod startup_grace;

pub(crate) use fleet::{Fleet, Sidecar};
pub(crate) use levels::SidecarLevels;
pub(crate) use outbox::{Outbox, Outboxes};
pub(crate) use startup_grace::StartupGrace;
