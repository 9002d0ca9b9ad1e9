//! Infers which rows can be retracted, and turns those into updates and deletes before each sink.

use conveyor_model::changes::CHANGE;
use conveyor_model::connector::Abilities;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::relational::Incremental;
use conveyor_model::runs::WriteMode;
use conveyor_model::step::{NamedExpr, Op};
use conveyor_model::windows::{Emit, Join};

use super::Typing;
use crate::codes;
use crate::compile::flow::{Kind, Port, upstream};
use crate::compile::{order, unique_key};
use crate::manifest::defs::ConnectorDef;
use crate::steps::context::output::output;
use crate::steps::context::rows::Rows;
use crate::steps::context::timeline::Timeline;
use crate::steps::table::consolidate;

pub(super) fn no_time() -> Timeline {
    Timeline::none("changes have none", "do this before the step that makes them")
}

impl Typing<'_> {
    /// The nearest stateful steps before these ports that update results without a window.
    fn updating(&self, ports: &[Port]) -> Vec<usize> {
        let mut found = upstream(&self.flow, ports, |vertex| !vertex.op().is_some_and(Op::is_stateful));
        found.retain(|v| {
            // The settings of a join hold a schema, which is slow to read.
            let vertex = Some(&self.flow[*v]).filter(|vertex| !vertex.is(Join::KEYWORD));
            vertex.and_then(|vertex| vertex.windowed()).is_some_and(|step| {
                step.grouping().is_some_and(|of| of.emit == Emit::Updates && of.window.is_none())
            })
        });
        found
    }

    /// Whether a stateful step would get retractions from these ports.
    pub(super) fn has_changes(&self, ports: &[Port]) -> bool {
        ports.iter().any(|port| self.flow[port.from].has_changes) || !self.updating(ports).is_empty()
    }

    pub(super) fn has_keyed_sink(&self) -> bool {
        !self.graph.broken
            && (0..self.graph.sinks.len()).any(|sink| {
                !order::partitioning(self.graph, self.catalog, sink, &arrow_schema::Schema::empty())
                    .is_empty()
            })
    }

    fn deletes_equal_rows(&self, sink: usize) -> bool {
        let Some(def) = &self.graph.sinks[sink].def.connector else { return false };
        self.catalog
            .registry
            .sinks
            .get(def.name.as_str())
            .and_then(|of| of.replica_support())
            .is_some_and(|of| of.deletes_equal_rows(&def.config))
    }

    /// Makes a stateful step follow changes, and the steps with `emit: updates` before it retract.
    pub(super) fn follow_changes(&mut self, vertex: usize) {
        for v in self.updating(&self.flow[vertex].inputs).into_iter().chain([vertex]) {
            if let Kind::Op(op) = &mut self.flow[v].kind {
                op.set(Incremental::SETTING, Incremental::default());
            }
            self.flow[v].has_changes = true;
        }
        for v in 0..vertex {
            self.flow[v].has_changes |=
                self.flow[v].inputs.iter().any(|port| self.flow[port.from].has_changes);
        }
    }

    /// Adds the steps that a sink needs if its `ports` have retractions, and returns its rows.
    pub(super) fn consolidate(&mut self, sink: usize, mut rows: Rows, ports: &mut Vec<Port>) -> Rows {
        let def = &self.graph.sinks[sink].def;
        let Some(connector) =
            def.connector.as_ref().filter(|_| ports.iter().any(|port| self.flow[port.from].has_changes))
        else {
            return rows;
        };
        if self.graph.broken || !rows.is_complete() {
            return Rows::unknown();
        }
        let (name, key) =
            (&def.name.value, order::partitioning(self.graph, self.catalog, sink, &rows.schema));
        let found = self.catalog.registry.sinks.get(connector.name.as_str());
        let by_whole_row = self.deletes_equal_rows(sink);
        if let Some((code, why, help)) =
            self.misfit(connector, (!by_whole_row).then_some(&key[..]), &rows, ports)
        {
            self.diags.error_help(
                code,
                &connector.at,
                format!("the sink `{name}` gets a result's changes, but {why}"),
                help,
            );
            return Rows::unknown();
        }

        if self.graph.mode == Mode::Job
            && found
                .is_some_and(|of| of.write_mode(&connector.config, self.graph.delivery) == WriteMode::Replace)
        {
            let message = format!(
                "the sink `{name}` replaces its output, but would get a log of changes instead of the whole result"
            );
            let help = "let it append; for a report, use `top` with `limit: 1` instead of `table`, and no `emit: updates`";
            self.diags.error_help(codes::NOT_ON_CHANGES, &connector.at, message, help.to_owned());
        }
        let delivery =
            found.map_or(self.graph.delivery, |of| of.delivery(&connector.config).min(self.graph.delivery));
        if (by_whole_row || !key.is_empty()) && delivery != Delivery::ExactlyOnce {
            let message = format!(
                "the sink `{name}` gets a result's changes at least once, so a key that it wrote just before a crash might never be deleted"
            );
            let help = "set `delivery: exactly_once`, and use a sink that supports it";
            self.diags.error_help(codes::NOT_ON_CHANGES, &connector.at, message, help.to_owned());
        }
        let flag = found.and_then(|found| found.replica_support()?.deletion_column(&connector.config));
        let flag = flag.map(|name| Op::Compute {
            columns: vec![NamedExpr { name, expr: format!("{CHANGE} = 'delete'") }],
        });
        for op in [consolidate(key, by_whole_row, &rows.schema)].into_iter().chain(flag) {
            rows.schema =
                output(&op, &rows.schema, &self.catalog.lookups).expect("the rows have no `_change`");
            let id = self.unique(format!("{name}.{}", op.keyword()));
            let vertex = self.push(
                id,
                &def.name.at,
                Kind::Op(op),
                std::mem::take(ports),
                rows.schema.clone(),
                self.parallelism,
            );
            self.flow[vertex].has_changes = false;
            ports.push(Port::of(vertex));
        }
        rows
    }

    pub(super) fn sink_abilities(&self, sink: &ConnectorDef) -> Abilities {
        let connector = self.catalog.registry.sinks.get(sink.name.as_str());
        connector.map(|connector| connector.descriptor().abilities).unwrap_or_default()
    }

    /// Why a sink cannot take changes: a code, the reason and help. `key` is `None` if the sink needs none.
    fn misfit(
        &self,
        sink: &ConnectorDef,
        key: Option<&[String]>,
        rows: &Rows,
        ports: &[Port],
    ) -> Option<(&'static str, String, String)> {
        if rows.schema.index_of(CHANGE).is_ok() {
            return Some((
                codes::DUPLICATE_COLUMN,
                format!("the result has a column `{CHANGE}` of its own"),
                "rename that column".into(),
            ));
        }
        let key = key?;
        if !(self.sink_abilities(sink).deletes_by_key)(&sink.config, key) {
            return Some((
                codes::NOT_ON_CHANGES,
                "it cannot delete rows by key".into(),
                "set `mode: changes` and `key`".into(),
            ));
        }
        if let Some(unknown) = key.iter().find(|column| rows.schema.index_of(column).is_err()) {
            return Some((
                codes::UNKNOWN_COLUMN,
                format!("the result has no column `{unknown}` for its key"),
                "select that column, or change `key`".into(),
            ));
        }
        let (column, step) = unique_key::missing(&self.flow, ports, &key.iter().cloned().collect(), None)
            .filter(|_| !key.is_empty())?;
        let why = format!("its key does not identify a row: it lacks `{column}` of the step `{step}`");
        Some((
            codes::KEY_NOT_UNIQUE,
            why,
            format!("keep `{column}` in the result, and add it to the sink's key"),
        ))
    }
}
