//! Counts a pipeline's steps after Transform expansion, without expanding any.

use std::collections::BTreeMap;

use super::{MAX_NESTING, Resolver};
use crate::codes;
use crate::manifest::defs::{PipelineDef, StepDef};
use crate::steps::Link;

/// Maximum steps after expansion: Transforms that use others twice grow exponentially.
const MAX_STEPS: u64 = 10_000;

impl Resolver<'_> {
    /// Checks, before expanding Transforms, that the result stays within the step limit.
    pub(super) fn fits(&mut self, def: &PipelineDef) -> bool {
        let mut known = BTreeMap::new();
        let mut total = 0u64;
        for step in &def.steps {
            total = total.saturating_add(self.count(step, &mut known, 0));
            if total > MAX_STEPS {
                let message = format!("the pipeline has more than {MAX_STEPS} steps");
                let help = "the count grows quickly when Transforms use other Transforms more than once";
                self.diags.error_help(codes::TOO_MANY_STEPS, &step.at, message, help.to_owned());
                return false;
            }
        }
        true
    }

    fn count(&self, step: &StepDef, known: &mut BTreeMap<String, u64>, depth: usize) -> u64 {
        let Link::Transform(name) = step.body.link() else { return 1 };
        if let Some(count) = known.get(&name.value) {
            return *count;
        }
        let transform = self.objects.transforms.get(&(self.namespace.to_owned(), name.value.clone()));
        // A missing, recursive or too deeply nested Transform is reported during expansion.
        let Some(transform) = transform.filter(|_| depth <= MAX_NESTING) else { return 1 };
        known.insert(name.value.clone(), 1);
        let add = |sum: u64, step| sum.saturating_add(self.count(step, known, depth + 1));
        let count = transform.steps.iter().fold(0, add);
        known.insert(name.value.clone(), count);
        count
    }
}
