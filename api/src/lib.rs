//! The REST API of a cluster: its request and response types, and a typed [`Client`] that fails over between routers.
//!
//! The router serves the types of [`status`] and [`views`] and derives the OpenAPI document from them. A client may be older or newer
//! than the router, so:
//!
//! - A new field needs `#[serde(default)]`, because older routers do not send it. Unknown fields of a response are ignored.
//! - A field of a response that holds an enum is a type parameter. Its default is the enum itself, which the router uses; the client
//!   reads the aliases of [`open`], which also accept values that a newer router has added.

pub mod activity;
pub mod apply;
pub mod client;
mod codes;
pub mod graph;
pub mod identity;
pub mod managed;
pub mod metrics;
pub mod objects;
pub mod open;
pub mod removals;
pub mod repair;
pub mod row_request;
pub mod rows;
pub mod savepoints;
pub mod schemas;
pub mod session;
pub mod status;
pub mod timeline;
pub mod versions;
pub mod views;
pub mod windows;

pub use client::{Client, Target};
