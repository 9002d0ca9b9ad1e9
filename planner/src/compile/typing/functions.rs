//! Plans what a Python step is called on (ADR 51).

use conveyor_expr::dialect::Zone;
use conveyor_model::connector::Surroundings;
use conveyor_model::functions::{self, SORTED};
use conveyor_model::plan::Mode;
use conveyor_model::relational::{SORT, TABLE};
use serde_json::Value as Json;

use super::{Typing, Union};
use crate::codes;
use crate::compile::flow::{Kind, Port};
use crate::diagnostic::Located;
use crate::steps::remote::Remote;
use crate::steps::{Part, ordered};

/// The end of the id of the `sort` that collects the rows of a function.
const COLLECT: &str = "collect";

impl Typing<'_> {
    /// The step that holds the rows until the input ends, for a function that needs whole groups.
    pub(super) fn collector(&mut self, step: &Remote, input: &Union) -> Option<Part> {
        let key = functions::group_key(&step.connector.config)?;
        let at = &step.connector.at;
        if self.graph.mode != Mode::Job {
            let why = "a stream does not end, so a function cannot get a whole group or all its rows";
            let help = "set `mode: job`, or collect each window's values with `aggregate` and use `per: row`";
            self.diags.error_help(codes::NEVER_COMPLETE, at, why, help.to_owned());
            return None;
        }
        for name in &key {
            input.rows.column(&Located { value: (*name).to_owned(), at: at.clone() }, self.diags)?;
        }
        // An earlier `sort` holds them already, and another one would undo its order.
        (!input.ordered || !self.follows_sort(&input.ports))
            .then(|| (Some(COLLECT), ordered::by_columns(&key, at)))
    }

    fn follows_sort(&self, ports: &[Port]) -> bool {
        matches!(ports, [only] if self.flow[only.from].is(SORT) || self.follows_sort(&self.flow[only.from].inputs))
    }

    /// The step's settings, with what the function has to know of its pipeline.
    pub(super) fn function_settings(&self, id: &str, step: &Remote, ports: &[Port]) -> Json {
        let mut config = step.connector.config.clone();
        step.descriptor.add_planned_defaults(self.graph.mode, &mut config);
        let collector = ports
            .first()
            .map(|port| &self.flow[port.from])
            .filter(|before| before.id == format!("{id}.{COLLECT}"));
        if collector.is_some() {
            config[SORTED] = true.into();
        }
        let mut surroundings = Surroundings::default();
        surroundings.frame = self.frame_at(collector.map_or(ports, |sort| &sort.inputs));
        surroundings.needs_origins = self.needs_origins();
        if let Zone::Named(name) = &self.dialect.zone {
            surroundings.time_zone = Some(name.to_string());
        }
        (step.descriptor.abilities.adapt_step)(&mut config, &surroundings);
        config
    }

    /// The name of the frame whose rows these ports carry unchanged.
    fn frame_at(&self, ports: &[Port]) -> Option<String> {
        let [Port { from, when: None, .. }] = ports else { return None };
        let Kind::Source(index) = self.flow[*from].kind else { return None };
        let source = &self.graph.sources[index];
        let connector = source.connector.as_ref()?;
        let files =
            self.catalog.registry.sources.get(connector.name.as_str())?.descriptor().abilities.files?;
        files.is_frame(&connector.config).then(|| source.name.value.clone())
    }

    fn needs_origins(&self) -> bool {
        let has_event_time = self.graph.sources.iter().any(|source| source.event_time.is_some());
        let mut sinks = self.graph.sinks.iter().filter_map(|sink| sink.def.connector.as_ref());
        has_event_time
            || sinks.any(|sink| (self.sink_abilities(sink).sends_identities)(&sink.config))
            || self.applies_tombstones()
    }

    /// Whether a `table` may get tombstones, which must keep their place among a function's results.
    fn applies_tombstones(&self) -> bool {
        let mut sources = self.graph.sources.iter().filter_map(|source| source.connector.as_ref());
        self.graph.steps.iter().any(|step| step.kind == TABLE)
            && sources.any(|source| {
                let connector = self.catalog.registry.sources.get(source.name.as_str());
                connector.and_then(|of| (of.descriptor().abilities.reads_records)(&source.config)).is_some()
            })
    }
}
