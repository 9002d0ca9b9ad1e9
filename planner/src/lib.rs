//! The planner: turns YAML manifests into located diagnostics, plans, diffs, diagrams and a JSON Schema.
//!
//! Everything here is pure: nothing does I/O or runs a pipeline. The sequence is [`parse`] ->
//! [`Objects::discoveries`] (the caller queries the connectors) -> [`compile`] -> [`diff`], [`explain`],
//! [`graph`](fn@graph). A pipeline with users' services needs [`questions`] and [`compile_with`] instead of [`compile`].

// Unit tests share their support with the integration tests.
#[cfg(test)]
extern crate self as conveyor_planner;

mod access_check;
mod codes;
mod compile;
mod diagnostic;
mod diff;
mod documents;
mod edits;
mod explain;
mod frames;
mod graph;
pub mod import;
mod json_schema;
mod kubectl;
mod later_runs;
pub mod lineage;
mod literals;
mod manifest;
mod names;
mod new_settings;
mod objects;
mod outline;
mod parameters;
mod picture;
mod pinned_types;
pub mod pipeline_tests;
mod place;
mod readded_sources;
mod rebuild;
mod reference;
pub mod schemas;
mod script_manifest;
mod settings;
mod sql_tokens;
mod state_loss;
mod steps;
mod text;
pub mod types;
mod yaml;

#[doc(hidden)]
pub use codes::OTHER_COLLATION;
pub use compile::services::{Answers, Question, input_plan, questions};
pub use compile::{Catalog, Compiled, Options, compile, compile_with};
pub use conveyor_query::read_options::for_script;
pub use diagnostic::{Diagnostic, Document, Severity, masked as mask_urls};
pub use diff::align::align;
pub use diff::{Action, FieldChange, ObjectChange, ObjectKind, PlanDiff, StateChange, StateVerdict, diff};
pub use documents::ManifestText;
pub use edits::edits;
pub use explain::{explain, summarize};
pub use json_schema::json_schema;
pub use manifest::accesses::Access;
pub use names::is_name;
pub use new_settings::{NewSetting, new_settings};
pub use objects::earlier_defaults::{ChangedSettings, GivenCall};
pub use objects::result_query::ResultQuery;
pub use objects::{Discoveries, ObjectId, Objects, Parsed, parse, parse_partial};
pub use outline::Outline;
pub use picture::{GraphFormat, graph};
pub use pinned_types::{keep, keep_order, without_input};
pub use place::{Allowed, Placement, Site, Unplaced, place, place_among, place_grouped, window_bytes};
pub use reference::{Page, reference};
pub use settings::{Setting, settings};
pub use yaml::script::ignores_errors;

/// Parameters: `spec.params` declares them, `${params.NAME}` uses them, and `spec.values` or a document of the kind Values gives their values.
pub mod params {
    pub use crate::objects::params::parse_tests;
    pub use crate::parameters::{Instance, bind, values_document};
}
