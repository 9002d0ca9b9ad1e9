//! The traits that a connector implements: [`TypedSource`], [`TypedSink`] and [`TypedLookup`].
//!
//! Each asks for a [settings struct](crate::settings) and two methods. Everything else has a default. A blanket implementation turns
//! them into the object-safe traits that the planner and the engine call, such as [`SourceConnector`](crate::source::SourceConnector).

mod lookup;
mod sink;
mod source;
#[cfg(test)]
mod tests;

pub use self::lookup::TypedLookup;
pub use self::sink::{SinkCapabilities, TypedSink};
pub use self::source::TypedSource;
pub use crate::sink::{OutputInfo, TargetInfo};
pub use crate::source::{InputInfo, SourceCapabilities};
