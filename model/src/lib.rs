//! Conveyor's core types and the traits between its components.
//!
//! Nothing here does I/O, spawns a task, reads a clock or knows a wire format. Other crates build on its
//! types: a [`Batch`] of rows with their [`Origin`], [`Frame`]s sent on edges under [`credit`]-based
//! backpressure, [`Position`]s in source splits, [`Epoch`]s committed in the [`log`], and the [`plan::Plan`]
//! to run.

// Derived code names this crate, also where it is used in it.
extern crate self as conveyor_model;

pub mod advice;
pub mod batch;
pub mod cause;
pub mod changes;
pub mod clock;
pub mod codes;
#[doc(hidden)]
pub mod cold_sort;
pub mod columns;
pub mod connector;
pub mod counters;
pub mod credit;
pub mod dataset;
pub mod dead_letter;
#[doc(hidden)]
pub mod distinct;
pub mod dropped;
pub mod edge;
pub mod epoch;
pub mod error;
pub mod facts;
pub mod floats;
pub mod frame;
#[doc(hidden)]
pub mod functions;
#[doc(hidden)]
pub mod gather;
pub mod hash;
pub mod ids;
mod input_files;
pub mod instance;
#[doc(hidden)]
pub mod key_filter;
pub mod level;
pub mod life;
pub mod listen;
pub mod log;
pub mod lookup;
pub mod manifest;
pub mod mask;
pub mod memory;
pub mod message;
pub mod nested;
pub mod origin;
pub mod plan;
pub mod planted;
pub mod position;
pub mod predicate;
pub mod progress;
pub mod rebuild;
pub mod redact;
pub mod relational;
pub mod replica;
pub mod reset;
pub mod results;
pub mod retry;
pub mod runs;
pub mod secret;
pub mod service;
pub mod settings;
#[doc(hidden)]
pub mod simd;
pub mod simulation;
pub mod sink;
pub mod source;
pub mod state;
#[doc(hidden)]
pub mod statistics;
pub mod step;
pub mod step_status;
pub mod stored;
pub mod telemetry;
pub mod text;
pub mod transform;
pub mod trash;
pub mod typed;
pub mod types;
pub mod units;
#[doc(hidden)]
pub mod views;
pub mod waits;
pub mod windows;

pub use batch::Batch;
pub use clock::Clock;
pub use columns::Columns;
pub use counters::RowCounters;
pub use error::{Error, Kind, Place, Result};
pub use frame::{Frame, Watermark};
pub use ids::{Epoch, Incarnation, NodeId, PipelineId, TaskId};
pub use life::Life;
pub use origin::{Origin, RowRef, Segment};
pub use planted::planted;
pub use position::{Position, Positions, SplitState};
