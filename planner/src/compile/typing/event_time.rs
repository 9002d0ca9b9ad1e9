//! Types the event time of a source: its own column, an expression, or a column that its first steps compute.

use arrow_schema::DataType;
use conveyor_expr::Expr;
use conveyor_model::advice::{identifier, yaml};
use conveyor_model::plan::Mode;
use conveyor_model::step::{NamedExpr, Op};

use super::Typing;
use crate::codes;
use crate::compile::flow::{Kind, Port};
use crate::compile::needs::computing;
use crate::diagnostic::Located;
use crate::graph::From;
use crate::manifest::defs::SourceDef;
use crate::steps::context::output::output;
use crate::steps::context::rows::Rows;
use crate::steps::context::timeline::{COMPUTE_FIRST, Timeline, has_time, is_constant};
use crate::types::type_name;

impl Typing<'_> {
    /// The vertex, rows and event time that follow a source. An expression gets a step, and a column named by its text.
    pub(super) fn event_time(
        &mut self,
        def: &SourceDef,
        vertex: usize,
        rows: Rows,
    ) -> (usize, Rows, Timeline) {
        let mode = self.graph.mode;
        let known = Timeline::of_source(def, mode, false);
        let Some(Located { value: time, at }) = &def.event_time else { return (vertex, rows, known) };
        if time.max_lag_ms.is_some() && mode == Mode::Job {
            let message = "`maxLag` is for streams: the results of a job must not depend on the clock";
            let help = "remove it; the end of the input closes all windows".to_owned();
            self.diags.error_help(codes::CONFLICTING_KEYS, at, message, help);
        }
        let column = &time.column;
        if !rows.known || has_time(&rows.schema, column) {
            return (vertex, rows, known);
        }
        let sql =
            rows.translated(&Located { value: column.clone(), at: at.clone() }, &self.dialect, self.diags);
        let op = Op::Compute { columns: vec![NamedExpr { name: column.clone(), expr: sql.value.clone() }] };
        let after = output(&op, &rows.schema, &self.catalog.lookups).ok();
        let Some(schema) =
            after.filter(|after| has_time(after, column) && rows.schema.index_of(column).is_err())
        else {
            return (vertex, rows, Timeline::of_source(def, mode, true));
        };
        rows.report_lints(Expr::compile(&sql.value, &rows.schema), Expr::lint, &sql, self.diags);
        self.hidden.insert(column.clone());
        let (id, parallelism) =
            (self.unique(format!("{}.event-time", def.name.value)), self.flow[vertex].parallelism);
        let vertex = self.push(id, at, Kind::Op(op), vec![Port::of(vertex)], schema.clone(), parallelism);
        (vertex, Rows::of(schema), known)
    }

    /// Removes the columns of event-time expressions from the inputs of a sink.
    pub(super) fn without_hidden(&mut self, rows: Rows, ports: &mut [Port], sink: &Located<String>) -> Rows {
        let names =
            rows.schema.fields().iter().map(|field| field.name()).filter(|name| !self.hidden.contains(*name));
        let columns: Vec<_> = names.map(|name| (name.clone(), name.clone())).collect();
        if columns.len() == rows.schema.fields().len() {
            return rows;
        }
        let op = Op::Project { columns };
        let Ok(schema) = output(&op, &rows.schema, &self.catalog.lookups) else { return rows };
        for port in ports {
            let (id, parallelism) =
                (self.unique(format!("{}.columns", sink.value)), self.flow[port.from].parallelism);
            let from = vec![port.clone()];
            *port =
                Port::of(self.push(id, &sink.at, Kind::Op(op.clone()), from, schema.clone(), parallelism));
        }
        rows.with(schema)
    }

    /// Reports the event times that their source lacks, unless exactly one step computes them.
    pub(super) fn check_event_times(&mut self) {
        for v in 0..self.flow.len() {
            let Kind::Source(source) = self.flow[v].kind else { continue };
            let Some(time) = &self.graph.sources[source].event_time else { continue };
            let column = Located { value: time.value.column.clone(), at: time.at.clone() };
            let (name, rows) = (&column.value, Rows::of(self.flow[v].schema.clone()));
            let has_failed = self.at.values().any(|typed| typed.rows.untyped.contains(name));
            if has_failed || !self.at[&From::Source(source)].rows.known || has_time(&rows.schema, name) {
                continue;
            }
            let makes_it = |v: usize| matches!(&self.flow[v].kind, Kind::Op(op) if !is_constant(op, name));
            let steps = computing(&self.flow, v, name);
            if !steps.iter().any(|&step| makes_it(step)) {
                self.report_missing(&column, &rows);
            } else if steps.len() > 1 {
                let message = format!("the event time `{name}` is computed on more than one branch");
                let help = "compute it once, before the branches".to_owned();
                self.diags.error_help(codes::MISSING_EVENT_TIME, &column.at, message, help);
            }
        }
    }

    fn report_missing(&mut self, column: &Located<String>, rows: &Rows) {
        let Located { value: name, at } = column;
        let is_column = rows.schema.index_of(name).is_ok();
        let is_made_later = self.flow.iter().any(|vertex| {
            let lacks = |port: &Port| !has_time(&self.flow[port.from].schema, name);
            matches!(&vertex.kind, Kind::Op(op) if !is_constant(op, name))
                && has_time(&vertex.schema, name)
                && vertex.inputs.iter().all(lacks)
        });
        if is_made_later && !is_column {
            let message = format!("neither the source nor its first steps have the event time `{name}`");
            return self.diags.error_help(codes::MISSING_EVENT_TIME, at, message, COMPUTE_FIRST.to_owned());
        }
        let of = match is_column || !name.contains(['.', '(', '[']) {
            true => rows.column(column, self.diags),
            false => rows
                .report(Expr::compile(name, &rows.schema), column, self.diags)
                .map(|expr| expr.data_type().clone()),
        };
        let Some(of) = of else { return };
        let sql = if is_column { identifier(name) } else { name.clone() };
        let instead = |sql: String| format!("write `column: {}`", yaml(&sql));
        let message = format!("the event time `{name}` is {}, not timestamp or date", type_name(&of));
        let (message, help) = match of {
            DataType::Timestamp(..) | DataType::Date32 => {
                (format!("the event time `{name}` is the same for all rows"), "name a column".to_owned())
            }
            _ if of.is_numeric() => {
                let millis = instead(format!("to_timestamp_millis({sql})"));
                (message, format!("for Unix milliseconds {millis}; for seconds, use `to_timestamp_seconds`"))
            }
            _ if is_column => (message, format!("declare it: `schema: {{{name}: timestamp}}`")),
            _ => (message, instead(format!("CAST({sql} AS TIMESTAMPTZ)"))),
        };
        self.diags.error_help(codes::TYPE_MISMATCH, at, message, help);
    }
}
