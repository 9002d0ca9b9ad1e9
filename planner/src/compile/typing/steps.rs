//! Types one step of a manifest, which may become several steps of the plan.

use conveyor_expr::dialect::Dialect;
use conveyor_model::message::MESSAGE;
use conveyor_model::nested;
use conveyor_model::relational::{OVER, SORT, TABLE};
use std::ops::ControlFlow;

use super::hidden::ends_rows;
use super::{Typing, Union};
use crate::compile::flow::{Kind, OnEvents, Port};
use crate::diagnostic::At;
use crate::graph::{From, GraphStep};
use crate::names::short_hash;
use crate::steps::context::lower::{Context, lower};
use crate::steps::windowed::Windowed;
use crate::steps::{Definition, Link, sql};

/// One step of the plan, and the step of the manifest that it comes from.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) step: &'a GraphStep,
    pub(super) body: &'a dyn Definition,
    pub(super) at: &'a At,
    /// The lookup that it reads.
    pub(super) table: Option<&'a str>,
    pub(super) is_query: bool,
}

impl Typing<'_> {
    pub(super) fn step(&mut self, i: usize, step: &GraphStep) {
        if self.query_with_message(step, i) {
            return;
        }
        if let Link::Query(query) = step.body.link()
            && let Some(typed) = self.query(step, query, None)
        {
            self.at.insert(From::Step(i), typed);
            return;
        }
        let kind = step.kind.replace('_', "-");
        let user = step.name.as_ref().unwrap_or(&kind);
        let mut input = self.unite(&step.inputs, &step.at, user);
        let mut right = (!step.right.is_empty()).then(|| self.unite(&step.right, &step.at, user));
        let mut had_hidden = false;
        if ends_rows(step) || step.kind == "sql" {
            for rows in [&mut input].into_iter().chain(&mut right) {
                had_hidden |= self.remove_hidden(rows, &step.at, |_| true);
            }
        }
        let select = match step.body.link() {
            Link::Select(sql) if input.rows.is_complete() => {
                match self.single_select(step, sql, &input, had_hidden) {
                    ControlFlow::Continue(translated) => Some(sql::Written(translated)),
                    ControlFlow::Break(typed) => return drop(self.at.insert(From::Step(i), typed)),
                }
            }
            _ => None,
        };
        let body = select.as_ref().map_or(&*step.body, |select| select);
        let parts = if input.rows.is_complete() { body.parts(&input.rows.schema) } else { Vec::new() };
        let collector = body.remote().and_then(|remote| self.collector(remote, &input));
        let mut parts: Vec<_> = parts.iter().map(|(suffix, body)| (*suffix, &**body)).collect();
        if parts.is_empty() {
            parts.extend(collector.iter().map(|(suffix, sort)| (*suffix, &**sort)));
            parts.push((None, body));
        }
        let id = match (&step.name, &step.object) {
            (Some(name), _) => format!("{}{name}", step.scope),
            (None, Some(object)) => self.unique(format!("{}{object}", step.scope)),
            (None, None) if let Some(function) = body.remote().and_then(|remote| remote.suggested_name()) => {
                self.unique(format!("{}{function}", step.scope))
            }
            (None, None) => {
                let main =
                    parts.iter().filter(|(suffix, _)| suffix.is_none()).flat_map(|(_, body)| body.identity());
                let identity: Vec<&str> = step.table.as_deref().into_iter().chain(main).collect();
                self.unique(format!("{}{kind}-{}", step.scope, short_hash(&identity)))
            }
        };
        for (suffix, body) in parts {
            let id = suffix.map_or(id.clone(), |suffix| self.unique(format!("{id}.{suffix}")));
            let before = input.rows.clone();
            input = self.part(
                id,
                Part { step, body, at: &step.at, table: step.table.as_deref(), is_query: false },
                input,
                right.as_ref(),
            );
            if self.carries(&input.rows, MESSAGE) && input.rows.is_complete() {
                self.update_message(&before, &mut input);
            }
        }
        self.at.insert(From::Step(i), input.typed());
    }

    /// Adds a vertex, and returns its output.
    pub(super) fn part(
        &mut self,
        id: String,
        Part { step, body, at, table, is_query }: Part<'_>,
        input: Union,
        right: Option<&Union>,
    ) -> Union {
        let Union { mut ports, rows, mut event_times, time, ordered } = input;
        ports.extend(
            right.iter().flat_map(|right| &right.ports).map(|port| Port { right: true, ..port.clone() }),
        );
        let follows_changes = self.has_changes(&ports);
        let may_emit_changes = step.kind == "sql" && self.has_keyed_sink();
        let described = body.remote().and_then(|remote| self.remote(&id, remote, &rows, &ports));
        let message = self.carries(&rows, MESSAGE).then(|| self.message_state(&ports));
        let mut cx = Context {
            described,
            message: message.as_ref(),
            dialect: if step.kind == "sql" { &Dialect::default() } else { &self.dialect },
            zone: &self.dialect.zone,
            diags: self.diags,
            notes: self.notes,
            at,
            follows_changes,
            may_emit_changes,
            is_query,
            aligns_lists: self.dialect.sql().has_duckdb_rules()
                || crate::rebuild::is_wanted(self.graph, &self.catalog.registry),
            mode: self.graph.mode,
            tables: &self.catalog.lookups,
            table,
            event_times: &event_times,
            time: if follows_changes { super::changes::no_time() } else { time },
            time_after: None,
            keeps_dead_letters: self.graph.dlq.enabled,
            rows: &rows,
            right: right.map(|right| (&right.rows, &right.time)),
            after: rows.clone(),
            ordered,
        };
        let op = lower(body, &mut cx);
        let Context { after, mut ordered, time, time_after, follows_changes, .. } = cx;
        if nested::too_deep(&rows.schema).is_none() {
            self.check_depth(&after.schema, &step.at);
        }
        let passed = || op.as_ref().map(|op| time.through(&id, op, &rows.schema, &after.schema));
        let time = time_after.or_else(passed).unwrap_or(time);
        let windowed = op.as_ref().and_then(Windowed::of);
        let (keyword, is_incremental) =
            (op.as_ref().map_or("", |op| op.keyword()), follows_changes && windowed.is_some());
        let on_events = on_events(step, keyword, is_query || follows_changes);
        if windowed.is_some() {
            (ordered, event_times) =
                (keyword == SORT, vec![time.all().first().map(|time| time.column.clone())]);
        }
        let wanted = step.parallelism.as_ref().map_or(self.parallelism, |own| own.value);
        let parallelism = if ordered || keyword == TABLE || windowed.is_some_and(|step| step.is_one_group()) {
            1
        } else {
            wanted
        };
        let message =
            message.zip(op.as_ref()).map(|(state, op)| state.after(op, &rows.schema, &after.schema));
        let kind = op.map_or(Kind::Pass, Kind::Op);
        let vertex = self.push(id, &step.at, kind, ports, after.schema.clone(), parallelism);
        self.messages.extend(message.map(|state| (vertex, state)));
        self.flow[vertex].asked = step.parallelism.clone();
        self.flow[vertex].capacity = step.capacity;
        self.flow[vertex].on_events = on_events;
        if is_incremental {
            self.follow_changes(vertex);
        }
        Union { ports: vec![Port::of(vertex)], rows: after, event_times, time, ordered }
    }
}

fn on_events(step: &GraphStep, keyword: &str, needs_tables: bool) -> OnEvents {
    match keyword {
        _ if step.changes_are_rows => OnEvents::Count,
        SORT | OVER => OnEvents::Refuse,
        _ if needs_tables => OnEvents::Refuse,
        _ => OnEvents::Guard,
    }
}
