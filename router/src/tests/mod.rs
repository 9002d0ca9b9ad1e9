//! Real routers with fake sidecars, over loopback connections.

mod connectors;
mod edits;
mod facade;
mod failures;
mod leaders;
mod lives;
mod many;
mod mixed;
mod objects;
#[path = "../../../tests/src/ports.rs"]
#[expect(unreachable_pub, reason = "the whole-system tests export it")]
mod ports;
mod rest;
mod restores;
mod schemas;
mod secure;
mod world;
