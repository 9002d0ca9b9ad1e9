//! Edges and the public Flight service, on loopback.

#![allow(clippy::unwrap_used, reason = "a test")]

mod content;
mod credits;
mod faults;
mod feeding;
mod fencing;
mod hostile;
mod hostile_receiver;
mod public;
mod support;
