//! References to sources and steps, looked up once all names are known.

use super::{GraphSink, GraphStep, Input, MAX_NESTING, Ref, Resolver, implicit_union};
use crate::codes;
use crate::diagnostic::did_you_mean;
use crate::steps::Link;

impl Resolver<'_> {
    /// Looks up all references by name.
    pub(super) fn finish(mut self, sinks: Vec<(GraphSink, Vec<Ref>)>) -> (Vec<GraphStep>, Vec<GraphSink>) {
        let pending = std::mem::take(&mut self.pending);
        // Only a step that has no `from` and follows no other has several resolved inputs.
        let union = pending.iter().position(|p| matches!(p.refs[..], [Ref::To(_), Ref::To(_), ..]));
        let mut steps: Vec<GraphStep> = pending
            .into_iter()
            .map(|p| GraphStep { inputs: self.inputs(p.refs, 0), right: self.right(&p.step), ..p.step })
            .collect();
        if let Some(first) = union {
            implicit_union::narrow(&mut steps, first, self.diags);
        }
        let sinks =
            sinks.into_iter().map(|(s, refs)| GraphSink { inputs: self.inputs(refs, 0), ..s }).collect();
        (steps, sinks)
    }

    /// The right input of a join. A Transform has only one input, so a join in it may also name what is around it.
    fn right(&mut self, step: &GraphStep) -> Vec<Input> {
        let Link::Right(name) = step.body.link() else { return Vec::new() };
        let mut scopes = step.scope.rmatch_indices('.').map(|(dot, _)| &step.scope[..=dot]);
        let scope = scopes.find(|scope| self.names.contains_key(&format!("{scope}{}", name.value)));
        self.inputs(vec![Ref::Name(name.clone(), scope.unwrap_or_default().to_owned())], 0)
    }

    pub(super) fn inputs(&mut self, refs: Vec<Ref>, depth: usize) -> Vec<Input> {
        let mut inputs: Vec<Input> = Vec::new();
        for r in refs {
            let found = match r {
                Ref::To(input) => vec![input],
                Ref::Name(name, scope) => match self.names.get(&format!("{scope}{}", name.value)).cloned() {
                    Some((refs, _)) if depth < MAX_NESTING => self.inputs(refs, depth + 1),
                    Some(_) => {
                        self.diags.error(
                            codes::STEP_CYCLE,
                            &name.at,
                            format!("`{}` reads from itself", name.value),
                        );
                        Vec::new()
                    }
                    None => {
                        let local = self
                            .names
                            .keys()
                            .filter_map(|n| n.strip_prefix(&*scope))
                            .filter(|n| !n.contains('.'));
                        let help = did_you_mean(&name.value, local);
                        let message = format!("no source or step is called `{}`", name.value);
                        self.diags.error_help(codes::UNKNOWN_STEP, &name.at, message, help);
                        Vec::new()
                    }
                },
            };
            inputs.extend(found);
        }
        inputs
    }
}
