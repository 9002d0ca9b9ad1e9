//! Carries the [hidden columns](conveyor_model::message) of messages and of `now()` from a source through the steps that keep its rows.

mod sink;

use conveyor_model::facts::SchemaFact;
use conveyor_model::message::{self, ENVELOPE, Edits, MESSAGE, READ_TIME, READ_TIME_STEP, is_hidden};
use conveyor_model::relational::{OVER, SORT, TABLE};
use conveyor_model::step::{NamedExpr, Op, Properties};
use conveyor_model::windows::Top;

use super::{Typed, Typing, Union};
use crate::codes;
use crate::compile::flow::{Kind, Port, Vertex};
use crate::diagnostic::At;
use crate::graph::{From, GraphStep};
use crate::manifest::defs::SourceDef;
use crate::steps::context::output::output;
use crate::steps::context::rows::Rows;
use crate::steps::message::{MessageState, removals};
use crate::steps::{Link, operation};

/// Whether a column is the message, or belongs to it.
pub(super) fn is_of_message(name: &str) -> bool {
    name == MESSAGE || ENVELOPE.contains(&name)
}

/// Whether a step ends the message and `now()`, because its rows are not those that were read, or a service gets them.
pub(super) fn ends_rows(step: &GraphStep) -> bool {
    step.body.remote().is_some() || ["aggregate", "join", TABLE].contains(&step.kind)
}

impl Typing<'_> {
    /// Whether the rows have this hidden column. Without the setting that adds it, it is an ordinary one.
    pub(super) fn carries(&self, rows: &Rows, column: &str) -> bool {
        self.hidden.contains(column) && rows.schema.index_of(column).is_ok()
    }

    /// Adds the hidden columns that a source with `otherFields: keep` delivers.
    pub(super) fn with_message(&mut self, def: &SourceDef, mut rows: Rows) -> Rows {
        let (Some(at), Some(connector)) = (&def.keeps_other_fields, &def.connector) else { return rows };
        let name = &def.name.value;
        self.hidden.extend([MESSAGE].into_iter().chain(ENVELOPE).map(str::to_owned));
        // In a test the rows are given, and no connector has examined the source.
        let Some(found) = self.catalog.sources.get(name).filter(|_| self.catalog.settings.contains_key(name))
        else {
            return rows;
        };
        if !SchemaFact::HAS_MESSAGES.is_set(&found.schema) {
            let message = format!(
                "`otherFields: keep` needs plain JSON objects, which the source `{name}` does not read"
            );
            self.diags.error_help(codes::CONFLICTING_KEYS, at, message, "remove it, or read JSON".to_owned());
            return rows;
        }
        let abilities =
            self.catalog.registry.sources.get(connector.name.as_str()).map(|of| of.descriptor().abilities);
        let has_envelope =
            abilities.is_some_and(|abilities| (abilities.reads_records)(&connector.config).is_some());
        let added =
            [MESSAGE].into_iter().chain(ENVELOPE.into_iter().filter(|_| has_envelope)).map(message::field);
        let own = rows.schema.fields().iter().filter(|field| !is_hidden(field.name())).cloned();
        rows.schema = arrow_schema::Schema::new(Vec::from_iter(own.chain(added))).into();
        rows
    }

    /// Adds the steps that follow a source for its message and for `now()`.
    pub(super) fn after_source(
        &mut self,
        def: &SourceDef,
        mut vertex: usize,
        mut rows: Rows,
    ) -> (usize, Rows) {
        let (name, at) = (&def.name.value, &def.name.at);
        // A side effect has no rows, and a database's rows go to `table` steps.
        let Some(found) = self.catalog.sources.get(name).filter(|_| !rows.schema.fields().is_empty()) else {
            return (vertex, rows);
        };
        if def.keeps_other_fields.is_some() {
            let mut outside = SchemaFact::HAS_MESSAGES.get(&found.schema).unwrap_or_default();
            if !self.carries(&rows, MESSAGE) {
                outside = rows.schema.fields().iter().map(|field| field.name().clone()).collect();
                let op = Op::Compute {
                    columns: vec![NamedExpr { name: MESSAGE.to_owned(), expr: "'{}'".to_owned() }],
                };
                (vertex, rows) = self.append(format!("{name}.message"), at, op, vec![Port::of(vertex)], rows);
            }
            let unwritten = outside.into_iter().map(|column| (column, message::When::Always)).collect();
            self.messages.insert(vertex, MessageState { unwritten, hides_values: false });
        }
        if self.hidden.contains(READ_TIME) && def.queried.is_empty() {
            let properties = Properties { shareable: false, ..Properties::STATELESS };
            let op = Op::extension(READ_TIME_STEP, &serde_json::json!({}), properties);
            (vertex, rows) = self.append(format!("{name}.now"), at, op, vec![Port::of(vertex)], rows);
        }
        (vertex, rows)
    }

    /// The state of the message that these inputs carry. They have the same unwritten columns.
    pub(super) fn message_state(&self, ports: &[Port]) -> MessageState {
        let mut all = ports.iter().filter_map(|port| self.messages.get(&port.from));
        let mut state = all.next().cloned().unwrap_or_default();
        state.hides_values |= all.any(|other| other.hides_values);
        state
    }

    /// Adds a step that the manifest does not name, in the task of its input.
    pub(super) fn append(
        &mut self,
        id: String,
        at: &At,
        op: Op,
        ports: Vec<Port>,
        rows: Rows,
    ) -> (usize, Rows) {
        // Such a step fits its input, unless a mistake was reported before it.
        let schema = output(&op, &rows.schema, &self.catalog.lookups).unwrap_or_else(|_| rows.schema.clone());
        let state = Edits::of(&op).map(|_| self.message_state(&ports).after(&op, &rows.schema, &schema));
        let (id, parallelism) = (self.unique(id), self.flow[ports[0].from].parallelism);
        let vertex = self.push(id, at, Kind::Op(op), ports, schema.clone(), parallelism);
        self.messages.extend(state.map(|state| (vertex, state)));
        (vertex, rows.with(schema))
    }

    fn extend(&mut self, input: &mut Union, id: String, at: &At, op: Op) {
        let (vertex, rows) = self.append(id, at, op, std::mem::take(&mut input.ports), input.rows.clone());
        (input.ports, input.rows) = (vec![Port::of(vertex)], rows);
    }

    /// The step that leaves out the chosen ones of the hidden columns, if the rows have any.
    fn projection_without(&self, rows: &Rows, is_chosen: impl Fn(&str) -> bool) -> Option<Op> {
        let is_gone = |name: &str| is_hidden(name) && self.hidden.contains(name) && is_chosen(name);
        let kept = rows.schema.fields().iter().map(|field| field.name()).filter(|name| !is_gone(name));
        let columns = Vec::from_iter(kept.map(|name| (name.clone(), name.clone())));
        (columns.len() < rows.schema.fields().len()).then_some(Op::Project { columns })
    }

    /// Removes the chosen ones of the hidden columns from the input of a step. Returns whether it had any.
    pub(super) fn remove_hidden(
        &mut self,
        input: &mut Union,
        at: &At,
        is_chosen: impl Fn(&str) -> bool,
    ) -> bool {
        let Some(op) = self.projection_without(&input.rows, is_chosen).filter(|_| !input.ports.is_empty())
        else {
            return false;
        };
        if matches!(&op, Op::Project { columns } if columns.is_empty()) {
            self.report_no_fields(at);
            input.rows = Rows::unknown();
        } else {
            self.extend(input, format!("{}.fields", self.flow[input.ports[0].from].id), at, op);
        }
        true
    }

    fn report_no_fields(&mut self, at: &At) {
        let help = "declare the fields under the source's `schema`".to_owned();
        self.diags.error_help(
            codes::NO_COLUMNS,
            at,
            "this needs columns, and no field of the messages is known",
            help,
        );
    }

    /// Prepares several inputs for their union. They keep a hidden column only if all have it, and their messages get the columns
    /// that are unwritten in only some of them.
    pub(super) fn align(&mut self, inputs: &mut [Typed], at: &At) {
        let lacking = |column| inputs.iter().any(|input| !self.carries(&input.rows, column));
        let (ends_message, ends_time) = (lacking(MESSAGE), lacking(READ_TIME));
        let unwritten = |input: &Typed| self.messages.get(&input.vertex).map(|state| &state.unwritten);
        let differ = !ends_message && inputs.iter().any(|input| unwritten(input) != unwritten(&inputs[0]));
        for input in inputs {
            let ports = [Port::of(input.vertex)];
            let writes = if differ {
                self.message_state(&ports).writes(&input.rows.schema, |_| true)
            } else {
                Vec::new()
            };
            if !writes.is_empty() {
                let id = format!("{}.message", self.flow[input.vertex].id);
                (input.vertex, input.rows) =
                    self.append(id, at, Edits::new(writes).to_op(), ports.into(), input.rows.clone());
            }
            let is_ended = |name: &str| if name == READ_TIME { ends_time } else { ends_message };
            if let Some(op) = self.projection_without(&input.rows, is_ended) {
                let id = format!("{}.fields", self.flow[input.vertex].id);
                (input.vertex, input.rows) =
                    self.append(id, at, op, vec![Port::of(input.vertex)], input.rows.clone());
            }
        }
    }

    /// Completes a step of the manifest that has passed the message on: it gets nested values, and loses the fields of removed columns.
    pub(super) fn update_message(&mut self, before: &Rows, after: &mut Union) {
        let Vertex { id, at, kind, .. } = self.flow[after.ports[0].from].clone();
        let op = match &kind {
            Kind::Op(Op::Compute { columns }) => {
                self.message_state(&after.ports).nested_writes(columns, &before.schema, &after.rows.schema)
            }
            Kind::Op(op) if Edits::of(op).is_none() => removals(&before.schema, &after.rows.schema),
            _ => None,
        };
        if let Some(op) = op {
            self.extend(after, format!("{id}.message"), &at, op);
        }
    }

    /// Types an `sql` step so that `SELECT *` keeps the message. Returns false, and changes nothing, unless the query takes single rows
    /// of one table and passes their message on.
    pub(super) fn query_with_message(&mut self, step: &GraphStep, index: usize) -> bool {
        let mut tables = step.all_inputs().filter_map(|input| self.at.get(&input.from));
        if !tables.any(|typed| self.carries(&typed.rows, MESSAGE)) {
            return false;
        }
        let of_select;
        let query = match step.body.link() {
            Link::Query(query) => query,
            Link::Select(sql) => {
                of_select = crate::steps::sql::Query::of_select(sql);
                &of_select
            }
            _ => return false,
        };
        let (count, ids, at, diags) =
            (self.flow.len(), self.ids.clone(), self.at.clone(), self.diags.clone());
        let (notes, errors) = (self.notes.len(), self.diags.errors());
        self.queries_keep_message = true;
        let typed = self.query(step, query, None).filter(|typed| self.carries(&typed.rows, MESSAGE));
        self.queries_keep_message = false;
        if let Some(mut typed) = typed.filter(|_| self.diags.errors() == errors)
            && let Some(table) = self.only_table(typed.vertex, count)
        {
            if let Some(op) = removals(&self.flow[table].schema, &typed.rows.schema) {
                let id = format!("{}.message", self.flow[typed.vertex].id);
                (typed.vertex, typed.rows) =
                    self.append(id, &step.at, op, vec![Port::of(typed.vertex)], typed.rows);
            }
            self.at.insert(From::Step(index), typed);
            return true;
        }
        self.flow.truncate(count);
        self.messages.retain(|vertex, _| *vertex < count);
        self.notes.truncate(notes);
        (self.ids, self.at, *self.diags) = (ids, at, diags);
        false
    }

    /// The table of a query whose steps, from the vertex `first` to `last`, all pass on single rows of it.
    fn only_table(&self, last: usize, first: usize) -> Option<usize> {
        let mut vertex = last;
        while let Some(op) = self.flow[vertex].op().filter(|_| vertex >= first) {
            let [input] = &self.flow[vertex].inputs[..] else { return None };
            let keeps_rows = !op.is_stateful() || [OVER, SORT, Top::KEYWORD].contains(&op.keyword());
            let mut used = Default::default();
            operation(op).needs(&mut used, &self.flow[input.from].schema);
            if !keeps_rows || used.contains(MESSAGE) && !matches!(op, Op::Sql { .. }) {
                return None;
            }
            vertex = input.from;
        }
        Some(vertex)
    }
}
