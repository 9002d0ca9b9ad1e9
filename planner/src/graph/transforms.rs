//! Replaces each use of a Transform by its steps.

use super::{MAX_NESTING, Pending, Ref, Resolver};
use crate::codes;
use crate::diagnostic::Located;
use crate::manifest::defs::StepDef;
use crate::steps::Link;

impl Resolver<'_> {
    /// Expands a Transform, and returns the input for a following step.
    pub(super) fn transform(
        &mut self,
        def: &StepDef,
        name: &Located<String>,
        scope: &str,
        refs: Vec<Ref>,
    ) -> Vec<Ref> {
        let (known, key) = (&self.objects.transforms, (self.namespace.to_owned(), name.value.clone()));
        let lookup = self.objects.lookups.get(&key).and_then(|lookup| lookup.as_step.as_ref());
        self.uses(if lookup.is_some() && !known.contains_key(&key) { "Lookup" } else { "Transform" }, name);
        let Some(transform) = known.get(&key).or(lookup) else {
            self.unknown("Transform", name, known.keys());
            return Vec::new();
        };
        if self.using.contains(&name.value) || self.using.len() >= MAX_NESTING {
            let way = self.using.join(" -> ");
            let (code, message) = match self.using.contains(&name.value) {
                true => (
                    codes::TRANSFORM_CYCLE,
                    format!("Transforms use each other in a cycle: {way} -> {}", name.value),
                ),
                false => (
                    codes::TOO_DEEP,
                    format!(
                        "Transforms use each other more than {MAX_NESTING} deep: {way} -> {}",
                        name.value
                    ),
                ),
            };
            self.diags.error(code, &name.at, message);
            return Vec::new();
        }
        let label = def.name.as_ref().map_or(&name.value, |n| &n.value);
        // The `parallelism` at the use replaces that of the Transform, but not that of a step inside it.
        let parallelism = def.parallelism.as_ref().or(transform.parallelism.as_ref());
        let mut steps = transform.steps.clone();
        for step in steps.iter_mut().filter(|step| !matches!(step.body.link(), Link::Branches(_))) {
            step.parallelism = step.parallelism.take().or_else(|| parallelism.cloned());
            step.changes_are_rows |= def.changes_are_rows;
            step.capacity = step.capacity.or(def.capacity);
        }
        let out = if transform.is_remote {
            let out = self.steps(&steps, scope, refs);
            if let Some(Pending { step, .. }) = self.pending.last_mut() {
                step.name = def.name.as_ref().map(|given| given.value.clone());
                step.object = Some(name.value.clone());
            }
            out
        } else {
            let inner = self.new_scope(&format!("{scope}{label}"));
            self.using.push(name.value.clone());
            let out = self.steps(&steps, &inner, refs);
            self.using.pop();
            out
        };
        let full = format!("{scope}{label}");
        match &def.name {
            Some(given) => {
                self.define(scope, given, out.clone());
            }
            // `from: geo` finds the Transform's rows under its own name, unless something else has that name.
            None => {
                self.names.entry(full).or_insert_with(|| (out.clone(), name.at.clone()));
            }
        }
        out
    }

    /// A prefix for names that no other use of a Transform has.
    fn new_scope(&mut self, label: &str) -> String {
        let mut scope = format!("{label}.");
        let mut count = 1;
        while !self.scopes.insert(scope.clone()) {
            count += 1;
            scope = format!("{label}-{count}.");
        }
        scope
    }
}
