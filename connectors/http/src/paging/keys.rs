//! Recognizes a page by the fields that could identify its records, because other fields may change with each request.

use std::collections::BTreeSet;

use conveyor_model::hash::fnv1a;

use crate::json;

/// How many of a page's first records are compared.
const SAMPLE: usize = 8;
/// Maximum fields. A hash of each is stored in each checkpoint.
const MOST: usize = 256;

/// The fields in which the first records of a page all differ, each with a hash of its values.
#[derive(Default)]
pub(super) struct Keys(Vec<(String, u64)>);

impl Keys {
    /// Considers only `id`, if it is set. `largest` is the record count of the largest earlier page.
    pub(super) fn of(lines: &[u8], id: Option<&str>, largest: usize) -> Self {
        let sample: Vec<&[u8]> = json::records(lines).take(SAMPLE).collect();
        let Some(first) = sample.first() else { return Self::default() };
        if let Some(id) = id {
            let hash = distinct(sample.iter().map(|record| json::find(record, id)));
            return Self(Vec::from_iter(hash.map(|hash| (id.to_owned(), hash))));
        }
        // Where each page has one record, a constant field would look like a key.
        let is_single = sample.len().max(largest) == 1;
        let records: Vec<_> = sample.iter().map(|record| json::members(record).unwrap_or_default()).collect();
        let names = json::members(first).unwrap_or_default().into_keys();
        let keys = names.filter(|name| !is_single || name == "id").filter_map(|name| {
            let values = records.iter().map(|record| record.get(&name).map(|value| value.get().as_bytes()));
            let hash = distinct(values)?;
            Some((name, hash))
        });
        Self(keys.take(MOST).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn hashes(&self) -> Vec<u64> {
        self.0.iter().map(|(_, hash)| *hash).collect()
    }

    /// A field whose values another page had, too: `id` if that is one.
    pub(super) fn shared_with(&self, hashes: &[u64]) -> Option<&str> {
        let shared = self.0.iter().filter(|(_, hash)| hashes.contains(hash));
        shared.map(|(name, _)| name.as_str()).min_by_key(|name| *name != "id")
    }
}

/// A hash of the values, unless one is missing, null or repeated.
fn distinct<'a>(values: impl Iterator<Item = Option<&'a [u8]>>) -> Option<u64> {
    let values = values.map(|value| value.filter(|value| *value != b"null")).collect::<Option<Vec<_>>>()?;
    (BTreeSet::from_iter(&values).len() == values.len()).then(|| fnv1a(values.join(&b'\n')))
}
