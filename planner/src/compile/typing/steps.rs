//! Types one step of a manifest, which may become several steps of the plan.

use conveyor_model::nested;

use super::{Typed, Typing, Union};
use crate::compile::flow::{Kind, Port};
use crate::graph::{From, GraphStep};
use crate::names::short_hash;
use crate::steps::Definition;
use crate::steps::context::lower::{Context, lower};
use crate::steps::windowed::Windowed;

impl Typing<'_> {
    pub(super) fn step(&mut self, i: usize, step: &GraphStep) {
        let kind = step.kind.replace('_', "-");
        let user = step.name.as_ref().unwrap_or(&kind);
        let mut input = self.unite(&step.inputs, &step.at, user);
        let right = (!step.right.is_empty()).then(|| self.unite(&step.right, &step.at, user));
        input.ports.extend(
            right.iter().flat_map(|right| &right.ports).map(|port| Port { right: true, ..port.clone() }),
        );
        let parts = if input.rows.is_complete() { step.body.parts(&input.rows.schema) } else { Vec::new() };
        let mut parts: Vec<_> = parts.iter().map(|(suffix, body)| (*suffix, &**body)).collect();
        if parts.is_empty() {
            parts.push((None, &*step.body));
        }
        let id = match (&step.name, &step.object) {
            (Some(name), _) => format!("{}{name}", step.scope),
            (None, Some(object)) => self.unique(format!("{}{object}", step.scope)),
            (None, None) => {
                let main =
                    parts.iter().filter(|(suffix, _)| suffix.is_none()).flat_map(|(_, body)| body.identity());
                let identity: Vec<&str> = step.table.as_deref().into_iter().chain(main).collect();
                self.unique(format!("{}{kind}-{}", step.scope, short_hash(&identity)))
            }
        };
        for (suffix, body) in parts {
            let id = suffix.map_or(id.clone(), |suffix| self.unique(format!("{id}.{suffix}")));
            input = self.part(id, step, body, input, right.as_ref());
        }
        let Union { ports, rows, event_times, time, ordered } = input;
        self.at.insert(From::Step(i), Typed { vertex: ports[0].from, rows, event_times, time, ordered });
    }

    /// Adds a vertex, and returns its output.
    fn part(
        &mut self,
        id: String,
        step: &GraphStep,
        body: &dyn Definition,
        input: Union,
        right: Option<&Union>,
    ) -> Union {
        let Union { ports, rows, mut event_times, time, ordered } = input;
        let described = body.remote().and_then(|remote| self.remote(&id, remote, &rows));
        let mut cx = Context {
            described,
            diags: self.diags,
            notes: self.notes,
            at: &step.at,
            mode: self.graph.mode,
            tables: &self.catalog.lookups,
            table: step.table.as_deref(),
            event_times: &event_times,
            time,
            time_after: None,
            keeps_dead_letters: self.graph.dlq.enabled,
            rows: &rows,
            right: right.map(|right| (&right.rows, &right.time)),
            after: rows.clone(),
            ordered,
        };
        let op = lower(body, &mut cx);
        let Context { after, mut ordered, time, time_after, .. } = cx;
        if nested::too_deep(&rows.schema).is_none() {
            self.check_depth(&after.schema, &step.at);
        }
        let passed = || op.as_ref().map(|op| time.through(&id, op, &rows.schema, &after.schema));
        let time = time_after.or_else(passed).unwrap_or(time);
        let windowed = op.as_ref().and_then(Windowed::of);
        if windowed.is_some() {
            (ordered, event_times) = (false, vec![time.all().first().map(|time| time.column.clone())]);
        }
        let wanted = step.parallelism.as_ref().map_or(self.parallelism, |own| own.value);
        let parallelism =
            if ordered || windowed.is_some_and(|step| step.is_one_group()) { 1 } else { wanted };
        let kind = op.map_or(Kind::Pass, Kind::Op);
        let vertex = self.push((id, &step.at), kind, ports, after.schema.clone(), parallelism);
        self.flow[vertex].asked = step.parallelism.clone();
        self.flow[vertex].capacity = step.capacity;
        Union { ports: vec![Port::of(vertex)], rows: after, event_times, time, ordered }
    }
}
