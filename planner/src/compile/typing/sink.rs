//! Types a sink: its rows and its condition, and the checks of its connector.

use std::sync::Arc;
use std::time::Duration;

use arrow_schema::Schema;
use conveyor_model::message::{MESSAGE, READ_TIME};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Product, SinkConnector};

use super::{Typing, Union};
use crate::codes;
use crate::compile::dlq_sink;
use crate::compile::flow::{Kind, Port, both};
use crate::diagnostic::{At, Diagnostics};
use crate::graph::GraphSink;
use crate::literals::check_placeholders;
use crate::manifest::defs::{ConnectorDef, SinkDef, SourceDef};
use crate::steps::context::rows::Rows;

impl Typing<'_> {
    fn warn_of_settings(&mut self, warnings: Vec<String>, sink: &str, at: &At) {
        for warning in warnings {
            self.diags.warning(codes::DATA_UNCLEAR, at, format!("{sink}: {warning}"), None);
        }
    }

    fn warn_of_interval(&mut self, least: Option<Duration>, sink: &str, at: &At) {
        let interval = Duration::from_millis(self.graph.checkpoint_ms);
        if let Some(least) = least.filter(|least| self.graph.mode == Mode::Streaming && interval < *least) {
            let message = format!("{sink}: a commit every {interval:?} makes many small files and snapshots");
            let help = format!(
                "set `checkpoint: {{interval: {least:?}}}` or more, unless readers need the rows sooner"
            );
            self.diags.warning(codes::SHORT_INTERVAL, at, message, help);
        }
    }

    pub(super) fn sink(&mut self, i: usize, sink: &GraphSink) {
        let def = &sink.def;
        self.otherwise(sink);
        let Union { mut ports, rows, ordered, time, .. } =
            self.unite(&sink.inputs, &def.name.at, &def.name.value);
        // The condition may use columns that the sink does not get.
        let is_filtered_first = self.carries(&rows, MESSAGE) || self.carries(&rows, READ_TIME);
        if is_filtered_first {
            self.sink_condition(def, &rows, &mut ports);
        }
        let visible = rows.schema.fields().iter().filter(|field| !self.hidden.contains(field.name()));
        let visible = Arc::new(Schema::new(Vec::from_iter(visible.cloned())));
        let rows = self.sink_rows(def, rows, &mut ports);
        let (rows, visible) = if self.graph.dlq_sink == Some(i) {
            (Rows::of(dlq_sink::schema()), dlq_sink::schema())
        } else {
            (rows, visible)
        };
        let reference = def.schema_ref.as_ref().filter(|_| rows.is_complete());
        self.graph.schemas.check(reference, "sink", &def.name.value, &visible, self.diags);
        if !is_filtered_first {
            self.sink_condition(def, &rows, &mut ports);
        }
        let rows = self.consolidate(i, rows, &mut ports);
        if let Some(connector) = &def.connector
            && let Some(found) = self.catalog.registry.sinks.get(connector.name.as_str())
        {
            let mut accepted = true;
            if rows.is_complete() {
                let keyed = self.with_primary_key(found.as_ref(), connector);
                match found.check_schema(
                    keyed.as_ref().unwrap_or(&connector.config),
                    &rows.schema,
                    self.graph.mode,
                ) {
                    Ok(()) => {
                        let product =
                            found.output_info(&connector.config, &rows.schema, self.graph.mode).product;
                        self.check_targets(product, &def.name.value, connector);
                        self.warn_of_settings(
                            found.likely_mistakes(&connector.config, &rows.schema),
                            &def.name.value,
                            &connector.at,
                        );
                        self.warn_of_interval(found.shortest_interval(), &def.name.value, &connector.at);
                        check_placeholders(connector, found.as_ref(), &rows.schema, self.diags);
                    }
                    Err(error) => {
                        accepted = false;
                        let help = error.help_text().map(str::to_owned);
                        self.diags.error_help(error.code(), &connector.at, error.message().to_owned(), help);
                    }
                }
            }
            if accepted
                && let Some(config) = self.sink_settings(&def.name.value, connector, &rows)
                && self.graph.delivery == Delivery::ExactlyOnce
                && found.delivery(&config) == Delivery::AtLeastOnce
            {
                let why = if self.catalog.is_service_sink(connector) {
                    ", since its service keeps no ledger"
                } else {
                    ""
                };
                self.notes.push(format!(
                    "the sink `{}` ({}) delivers at least once{why}: rows after the last commit may be written twice \
                     after a crash, or an edit or a move that cannot commit first",
                    def.name.value, connector.name
                ));
            }
        }
        let taken = self.ids.contains(&def.name.value);
        let id = if taken { format!("{}.sink", def.name.value) } else { def.name.value.clone() };
        let id = self.unique(id);
        let parallelism = match def.parallelism {
            _ if ordered => 1,
            Some(own) => own,
            None if !time.all().is_empty() && self.keeps_time_order(def) => 1,
            None => self.parallelism,
        };
        let vertex = self.push(id, &def.name.at, Kind::Sink(i), ports, rows.schema.clone(), parallelism);
        self.flow[vertex].capacity = def.capacity;
    }

    /// The settings of a sink that asks for the primary key of its source's table, with that key.
    fn with_primary_key(
        &mut self,
        sink: &dyn SinkConnector,
        connector: &ConnectorDef,
    ) -> Option<serde_json::Value> {
        let key = crate::compile::table_keys::primary_key(self.catalog);
        let config = (sink.descriptor().abilities.with_primary_key)(
            &connector.config,
            key.as_deref().unwrap_or_default(),
        )?;
        if key.is_none() && !self.catalog.sources.is_empty() {
            let message =
                "`primaryKey` needs the changes of tables that all have the same primary key".to_owned();
            let help = "name the key's columns in `keyColumns` instead, or remove `primaryKey`".to_owned();
            self.diags.error_help(codes::CONFLICTING_KEYS, &connector.at, message, help);
        }
        Some(config)
    }

    fn sink_condition(&mut self, def: &SinkDef, rows: &Rows, ports: &mut [Port]) {
        let Some(when) = &def.when else { return };
        let when = &rows.translated(when, &self.dialect, self.diags);
        rows.condition(when, self.diags);
        for port in ports {
            port.when = both(port.when.as_deref(), Some(&when.value));
        }
    }

    /// Whether a sink of rows with an event time needs a single subtask. A commit writes the rows of one subtask after those of another,
    /// so a reader would see the time go back by a whole checkpoint.
    fn keeps_time_order(&mut self, def: &SinkDef) -> bool {
        let is_needed = self.parallelism > 1
            && (self.graph.mode, self.graph.delivery) == (Mode::Streaming, Delivery::ExactlyOnce)
            && def
                .connector
                .as_ref()
                .is_some_and(|connector| self.sink_abilities(connector).is_read_in_order);
        if is_needed {
            self.notes.push(format!(
                "the sink `{}` has one subtask, so that rows are written in the order of their event time; \
                 its own `parallelism` trades that order for speed",
                def.name.value
            ));
        }
        is_needed
    }

    /// Type-checks the generated conditions of an `otherwise` sink against each input. Errors are reported at
    /// the conditions they came from.
    fn otherwise(&mut self, sink: &GraphSink) {
        if sink.def.otherwise.is_none() || self.diags.errors() > 0 {
            return;
        }
        for input in &sink.inputs {
            if let (Some(when), Some(typed)) = (&input.when, self.at.get(&input.from)) {
                typed.rows.condition(
                    &typed.rows.translated(when, &self.dialect, &mut Diagnostics::default()),
                    self.diags,
                );
            }
        }
    }

    /// Checks whether another sink writes this sink's output, or a source reads it.
    fn check_targets(&mut self, product: Option<Product>, sink: &str, connector: &ConnectorDef) {
        let Some(Product { name, only }) = product else { return };
        let kind = connector.name.as_str();
        let reads = |source: &&SourceDef| {
            let Some(own) = source.connector.as_ref().filter(|own| own.name == kind) else { return false };
            // Only the tables that queries name are read.
            let config = self.catalog.settings.get(&source.name.value).filter(|_| !source.queried.is_empty());
            self.catalog
                .registry
                .sources
                .get(kind)
                .is_some_and(|s| s.reads_product(config.unwrap_or(&own.config), &name))
        };
        if let Some(source) = self.graph.sources.iter().find(reads) {
            let source = &source.name.value;
            let again = match self.graph.mode {
                Mode::Streaming => "its rows would be read again and again",
                Mode::Job => "the next run would read its rows again",
            };
            let message = format!("the source `{source}` reads what the sink `{sink}` writes: {again}");
            let help = format!(
                "make `{sink}` write to a place that `{source}` does not read, or narrow what `{source}` reads: \
                 for files, with a glob such as `in/*.csv`. To update a file, write a new one and rename it afterwards"
            );
            self.diags.error_help(codes::READS_OWN_OUTPUT, &connector.at, message, help);
        }
        if only && let Some(other) = self.made.insert(name, sink.to_owned()) {
            let message = format!("the sinks `{other}` and `{sink}` write the same file");
            let help = "give one of them another path, or let one sink take the rows of both with `from`";
            self.diags.error_help(codes::TARGET_TWICE, &connector.at, message, help.to_owned());
        }
    }
}
