//! Names that the data has and the plan has not, because they first appear behind the sample: their values are not read, and a warning
//! says so once.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use arrow::datatypes::Schema;
use parking_lot::Mutex;

/// Names that are told for one schema. Where keys are data, each record has new ones.
pub(crate) const MOST: usize = 20;
/// Schemas for which a process remembers what it has told.
const SCHEMAS: usize = 4096;
/// Characters of a name that are told.
const LONGEST: usize = 128;
/// Metadata of a schema: names of further planned columns, a line each, whose values do not come from the records.
pub const ELSEWHERE: &str = "conveyor.elsewhere";

/// Readers come and go with their files.
static TOLD: Mutex<BTreeMap<u64, Vec<String>>> = Mutex::new(BTreeMap::new());

/// Warns of names that a planned schema lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnplannedWarner(u64);

impl UnplannedWarner {
    pub(crate) fn of(planned: &Schema) -> Self {
        let mut hasher = DefaultHasher::new();
        names(planned).for_each(|name| name.hash(&mut hasher));
        Self(hasher.finish())
    }

    /// A column is not planned.
    pub(crate) fn column(self, name: &str) {
        self.warn_once(name, "name it with its type under the source's `schema`");
    }

    /// A member of an object within a column is not planned.
    pub(crate) fn member(self, path: &str) {
        self.warn_once(path, "give its column's whole type under the source's `schema`");
    }

    fn warn_once(self, name: &str, cure: &str) {
        let name: String = name.chars().take(LONGEST).collect();
        let mut all = TOLD.lock();
        if all.len() > SCHEMAS {
            all.clear();
        }
        let told = all.entry(self.0).or_default();
        if told.len() < MOST && !told.contains(&name) {
            let more = if told.len() + 1 == MOST { ". Further names are not told" } else { "" };
            let shown = name.escape_debug();
            tracing::warn!(
                "`{shown}` is in the data but not in the plan, so its values are left out; to keep them, {cure}{more}"
            );
            told.push(name);
        }
    }
}

/// All planned columns.
pub(crate) fn names(planned: &Schema) -> impl Iterator<Item = &str> {
    planned.fields().iter().map(|field| field.name().as_str()).chain(elsewhere(planned))
}

/// Those whose values do not come from the records.
pub(crate) fn elsewhere(planned: &Schema) -> impl Iterator<Item = &str> {
    planned.metadata().get(ELSEWHERE).into_iter().flat_map(|names| names.lines())
}
