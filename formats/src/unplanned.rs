//! Warns once about fields that the plan lacks because they first appear after the sample. Their values are
//! not read.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use arrow::datatypes::Schema;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Required;
use conveyor_model::facts::SchemaFact;
use parking_lot::Mutex;

/// Maximum names reported per schema. If keys are data, each record has new ones.
pub(crate) const MOST: usize = 20;
/// Number of schemas for which a process remembers the reported names.
const SCHEMAS: usize = 4096;
/// Maximum characters reported of a name.
const LONGEST: usize = 128;

/// Global, because readers live only as long as their files.
static TOLD: Mutex<BTreeMap<u64, Vec<String>>> = Mutex::new(BTreeMap::new());

/// Warns of names that a planned schema lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnplannedWarner {
    /// A hash of the planned names. `None` if the values stay in their message, so that nothing is reported.
    schema: Option<u64>,
}

impl UnplannedWarner {
    pub(crate) fn of(planned: &Schema) -> Self {
        let mut hasher = DefaultHasher::new();
        names(planned).for_each(|name| name.hash(&mut hasher));
        let are_kept = SchemaFact::KEEPS_MESSAGE.is_set(planned)
            && Required::attached_to(planned).is_none_or(|required| required.except.columns);
        Self { schema: (!are_kept).then(|| hasher.finish()) }
    }

    /// Warns about an unplanned column.
    pub(crate) fn column(self, name: &str) {
        self.warn_once(name, "give a source of JSON `otherFields: keep` if its sinks write JSON, or else name it with its type under the `schema` of the source or step. For Kafka, queues and HTTP, list all other fields there too");
    }

    /// Warns about an unplanned member of a nested column.
    pub(crate) fn member(self, path: &str) {
        self.warn_once(path, "give a source of JSON `otherFields: keep` if its sinks write JSON, or else give its column's whole type under the `schema` of the source or step");
    }

    fn warn_once(self, name: &str, cure: &str) {
        let Some(schema) = self.schema else { return };
        let name: String = name.chars().take(LONGEST).collect();
        let mut all = TOLD.lock();
        if all.len() > SCHEMAS {
            all.clear();
        }
        let told = all.entry(schema).or_default();
        if told.len() < MOST && !told.contains(&name) {
            let more = if told.len() + 1 == MOST { ". Further names are not reported" } else { "" };
            let shown = name.escape_debug();
            tracing::warn!(
                "`{shown}` is in the data but not in the plan, so its values are ignored; to keep them, {cure}{more}"
            );
            told.push(name);
        }
    }
}

/// The dead letter of a record whose unplanned values are required.
pub(crate) fn rejection(what: &str) -> RowError {
    let message = format!(
        "the inferred schema lacks {what}: for sinks of JSON, give the source `otherFields: keep`; or give its column with the whole type in the source's `schema` (for Kafka and HTTP, with all other columns), or set `dropUnknown: true`, and replay the record"
    );
    RowError::new(crate::codes::VALUES_DROPPED, message)
}

/// All planned columns.
pub(crate) fn names(planned: &Schema) -> impl Iterator<Item = &str> {
    planned.fields().iter().map(|field| field.name().as_str()).chain(elsewhere(planned))
}

/// The planned columns whose values do not come from the records.
pub(crate) fn elsewhere(planned: &Schema) -> impl Iterator<Item = &str> {
    SchemaFact::OUTSIDE_COLUMNS.names(planned)
}
