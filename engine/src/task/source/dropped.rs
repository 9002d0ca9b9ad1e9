//! Counts the values that a source's schema has no place for, and stops a pipeline whose output would lack them.

use arrow::datatypes::SchemaRef;
use conveyor_model::connector::Registry;
use conveyor_model::dropped::{Omitted, Required, Unplanned};
use conveyor_model::plan::{Plan, SourcePlan};
use conveyor_model::{Error, Result};

use crate::codes;

pub(crate) struct DroppedValues {
    omitted: Omitted,
    are_required: bool,
    /// The full schema to open the source with.
    pub(crate) schema: SchemaRef,
}

impl DroppedValues {
    pub(crate) fn new(plan: &Plan, source: &SourcePlan, registry: &Registry) -> Self {
        let (required, full) = (Required::of(source, plan.mode, registry), &source.full_schema);
        Self {
            omitted: source.omitted.clone(),
            are_required: required.is_some(),
            schema: required.map_or_else(|| full.clone(), |required| required.attach(full)),
        }
    }

    /// The number of values that a read has lost. Fails instead if they are required.
    pub(super) fn count(&self, values: &Unplanned) -> Result<u64> {
        let dropped = values.dropped(&self.omitted);
        if dropped == 0 || !self.are_required {
            return Ok(dropped);
        }
        let message =
            "records have keys or columns that the inferred schema lacks, so their values would be lost";
        Err(Error::bad_input(codes::VALUES_DROPPED, message).help(
            "for sinks of JSON, give the source `otherFields: keep`. Otherwise, the warnings in the log name them: add their columns with the whole types to the source's `schema` (for Kafka and HTTP, \
             with all other columns), and start again; or set `dropUnknown: true` in its connector to continue without them",
        ))
    }
}
