//! Stages outside the flow of rows: side effects, and the sink for dead letters.

use super::{GraphSink, Ref, Resolver};
use crate::codes;
use crate::manifest::defs::{PipelineDef, SourceDef};

impl Resolver<'_> {
    /// The side effects whose names are free. Nothing can read from them.
    pub(super) fn effects(&mut self, def: &PipelineDef) -> Vec<SourceDef> {
        let names = self.names.clone();
        let all =
            def.effects.iter().filter(|effect| self.define("", &effect.name, Vec::new())).cloned().collect();
        self.names = names;
        all
    }

    /// Appends the sink of `dlq.sink`, and returns its index.
    pub(super) fn dlq_sink(
        &mut self,
        def: &PipelineDef,
        sinks: &mut Vec<(GraphSink, Vec<Ref>)>,
    ) -> Option<usize> {
        let name = def.dlq_sink.as_ref()?;
        let mut sink = self.sink_object(name).filter(|_| def.dlq.enabled)?;
        let problem = if sinks.iter().any(|(other, _)| other.def.name.value == name.value) {
            Some("already gets the pipeline's rows")
        } else if sink.when.is_some() || sink.otherwise.is_some() {
            Some("has a condition")
        } else {
            None
        };
        if let Some(problem) = problem {
            let message = format!("the sink `{}` {problem}, so it cannot take the dead letters", name.value);
            let help = "give them a Sink of their own, without `when` or `otherwise`".to_owned();
            self.diags.error_help(codes::CONFLICTING_KEYS, &name.at, message, help);
            return None;
        }
        sink.name = name.clone();
        sink.parallelism = sink.parallelism.or(Some(1));
        sinks.push((GraphSink { def: sink, inputs: Vec::new() }, Vec::new()));
        Some(sinks.len() - 1)
    }
}
