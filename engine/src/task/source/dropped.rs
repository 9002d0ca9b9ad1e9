//! Counts the values that a source's schema has no place for, and stops a job whose output would lack them.

use conveyor_model::dropped::{Omitted, Unplanned};
use conveyor_model::plan::{Mode, Plan, SourcePlan};
use conveyor_model::step::{Op, Step};
use conveyor_model::{Error, Result};

use crate::codes;
use crate::publish::sinks;

pub(crate) struct DroppedValues {
    omitted: Omitted,
    /// The values that need not reach a sink; `None` in a stream, which only counts.
    unused: Option<Omitted>,
}

impl DroppedValues {
    pub(crate) fn new(plan: &Plan, source: &SourcePlan) -> Self {
        let mut unused = source.omitted.clone();
        unused.columns |= plan.nodes.iter().flat_map(|node| &node.steps).any(may_select);
        for field in source.full_schema.fields().iter().filter(|field| field.data_type().is_nested()) {
            let mut written = sinks(plan).flat_map(|(node, _)| node.schema.fields());
            if written.all(|column| column.data_type() != field.data_type()) {
                unused.members_of.insert(field.name().clone());
            }
        }
        Self { omitted: source.omitted.clone(), unused: (plan.mode == Mode::Job).then_some(unused) }
    }

    /// The number of values that a read has lost. Fails instead if the source has a `setting` to accept that.
    pub(super) fn count(&self, values: &Unplanned, setting: Option<&str>) -> Result<u64> {
        let is_missed = self.unused.as_ref().is_some_and(|unused| values.dropped(unused) > 0);
        let Some(setting) = setting.filter(|_| is_missed) else { return Ok(values.dropped(&self.omitted)) };
        let message =
            "records have keys or columns that the inferred schema lacks, so their values would be lost";
        Err(Error::bad_input(codes::VALUES_DROPPED, message).help(format!(
            "the warnings in the log name them: add them with their types to the source's `schema`, and run the job \
             again; or set `{setting}: true` in its connector to continue without them"
        )))
    }
}

/// Whether a step may pass only the columns that it names, although [`Omitted`] does not say so.
fn may_select(step: &Step) -> bool {
    match &step.op {
        Op::Sql { query } => {
            let text: String = query.to_lowercase().split_whitespace().collect();
            !["select*", ",*"].iter().any(|wildcard| text.contains(wildcard))
                || text.matches("select").count() > 1
        }
        Op::Extension(_) => step.grouping().is_none(),
        _ => false,
    }
}
