//! The values that identify a job's instance, and the choice of those that are in its name.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::{PipelineId, instance};

use super::given::{earlier_values, values_text};
use crate::diagnostic::Document;
use crate::yaml::read_roots;

/// In a document of the kind Values: the parameters that name the instance, separated by spaces.
pub(super) const NAMED_BY: &str = "$namedBy";

/// Most names that are tried for one set of values: all of them for up to 12 parameters.
const NAMES: usize = 1 << 12;

/// A job with the values that identify an instance.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Instance {
    /// As in the manifest.
    pub job: PipelineId,
    /// Including defaults.
    pub values: BTreeMap<String, String>,
    /// The parameters whose values are not their defaults. They usually name the instance.
    pub given: BTreeSet<String>,
    /// Those that have no default.
    pub required: BTreeSet<String>,
    /// Those that name it in these manifests.
    pub named_by: BTreeSet<String>,
}

impl Instance {
    /// The pipeline that is named after these parameters.
    pub fn id(&self, named_by: &BTreeSet<String>) -> PipelineId {
        let values = self.values.iter().filter(|(name, _)| named_by.contains(*name));
        let values = values.map(|(name, value)| (name.as_str(), value.as_str())).collect();
        PipelineId::new(&self.job.namespace, instance::name(&self.job.name, &values))
    }

    /// The sets of parameters that can have named it, under any defaults.
    pub fn namings(&self) -> BTreeSet<BTreeSet<String>> {
        let mut all = BTreeSet::from([self.given.clone(), self.values.keys().cloned().collect()]);
        for name in self.values.keys() {
            let (one, room) = (BTreeSet::from([name.clone()]), NAMES.saturating_sub(all.len()));
            let others: Vec<_> = all.iter().take(room).map(|names| names ^ &one).collect();
            all.extend(others);
        }
        all
    }

    /// Adds a document with which the manifests name the instance after these parameters.
    pub fn rename(&self, named_by: &BTreeSet<String>, documents: &mut Vec<Document>) {
        let mut values = earlier_values(&read_roots(documents, &Registry::default()).0, &self.job);
        values.insert(NAMED_BY.to_owned(), Vec::from_iter(named_by.iter().cloned()).join(" ").into());
        documents
            .push(Document { name: "the instance's name".to_owned(), text: values_text(&self.job, &values) });
    }
}
