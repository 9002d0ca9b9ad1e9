//! Decides whether a sink gets messages or columns, and what it inherits of their records.

use conveyor_model::message::{Edits, HEADERS, KEY, MESSAGE, MessageSink, Tombstones};

use crate::codes;
use crate::compile::flow::{Kind, Port, upstream};
use crate::compile::typing::Typing;
use crate::manifest::defs::{ConnectorDef, SinkDef, SourceDef};
use crate::steps::context::rows::Rows;

impl Typing<'_> {
    /// The rows that a sink gets. A sink of messages gets them with all changes, and only the columns that it uses.
    pub(in crate::compile::typing) fn sink_rows(
        &mut self,
        def: &SinkDef,
        rows: Rows,
        ports: &mut Vec<Port>,
    ) -> Rows {
        let name = &def.name.value;
        let sources = self.sources_with_messages(ports);
        let Some(connector) = def.connector.as_ref().filter(|_| !sources.is_empty() && rows.is_complete())
        else {
            return self.without_hidden(rows, ports, &def.name);
        };
        // A test compares columns.
        let is_real = sources.iter().all(|source| self.catalog.settings.contains_key(&source.name.value));
        let how = (self.sink_abilities(connector).writes_messages)(&connector.config);
        let has_message =
            self.carries(&rows, MESSAGE) && !ports.iter().any(|port| self.flow[port.from].has_changes);
        let why = match how {
            Some(how) if has_message && is_real => {
                return self.messages_for(def, connector, &how, rows, ports);
            }
            Some(_) => "a step before it lists or combines columns",
            None => "it does not write plain JSON",
        };
        self.notes.push(format!("the sink `{name}` gets only known columns, and no other fields: {why}"));
        if rows.schema.fields().iter().all(|field| self.hidden.contains(field.name())) {
            self.report_no_fields(&def.name.at);
            return Rows::unknown();
        }
        self.without_hidden(rows, ports, &def.name)
    }

    fn sources_with_messages(&self, ports: &[Port]) -> Vec<SourceDef> {
        let sources = upstream(&self.flow, ports, |_| true).into_iter().filter_map(|vertex| {
            match self.flow[vertex].kind {
                Kind::Source(index) => Some(&self.graph.sources[index]),
                _ => None,
            }
        });
        sources.filter(|source| source.keeps_other_fields.is_some()).cloned().collect()
    }

    fn messages_for(
        &mut self,
        def: &SinkDef,
        connector: &ConnectorDef,
        how: &MessageSink,
        rows: Rows,
        ports: &mut Vec<Port>,
    ) -> Rows {
        let (name, state) = (&def.name.value, self.message_state(ports));
        let is_there = |column: &&&str| rows.schema.index_of(column).is_ok();
        let by_default = Vec::from_iter(how.inherits_by_default.iter().filter(is_there));
        if state.hides_values && !by_default.is_empty() && !how.has_chosen_key {
            let message = format!(
                "the sink `{name}` would copy each record's key and headers, which may hold a dropped or masked value"
            );
            let help =
                "give the sink `inherit: [key, headers]` to copy them, or `inherit: []` to leave them out";
            self.diags.error_help(codes::MISSING_KEY, &connector.at, message, help.to_owned());
        }
        let mut inherited = Vec::from_iter(how.inherits.iter().filter(is_there));
        inherited.extend(by_default.into_iter().filter(|_| !state.hides_values));
        self.note_messages(name, &inherited, how, ports);

        let settings = connector.config.to_string();
        // The engine merges the partitions of a topic by this column.
        let is_in_order = self.sink_abilities(connector).is_read_in_order;
        let times = self.sources_with_messages(ports).into_iter().filter_map(|source| source.event_time);
        let times = Vec::from_iter(times.filter(|_| is_in_order).map(|time| time.value.column));
        let is_used = |column: &String| {
            how.uses.contains(column)
                || times.contains(column)
                || inherited.contains(&&column.as_str())
                || settings.contains(&format!("{{{column}}}"))
        };
        let columns = rows.schema.fields().iter().map(|field| field.name());
        let mut edits = Edits::new(state.writes(&rows.schema, |column| !how.omits.contains(column)));
        edits.for_sink = Some(columns.filter(|column| is_used(column)).cloned().collect());
        let (vertex, rows) =
            self.append(format!("{name}.message"), &def.name.at, edits.to_op(), std::mem::take(ports), rows);
        ports.push(Port::of(vertex));
        rows
    }

    fn note_messages(&mut self, sink: &str, inherited: &[&&str], how: &MessageSink, ports: &[Port]) {
        let mut note = format!("the sink `{sink}` gets each message with its other fields");
        if !inherited.is_empty() {
            let word = |column: &&&str| match **column {
                KEY => "key",
                HEADERS => "headers",
                _ => "timestamp",
            };
            note +=
                &format!(", and the {} of its record", Vec::from_iter(inherited.iter().map(word)).join(", "));
        }
        let tombstones = Vec::from_iter(self.sources_with_messages(ports).iter().filter_map(|source| {
            let connector = source.connector.as_ref()?;
            let abilities =
                self.catalog.registry.sources.get(connector.name.as_str())?.descriptor().abilities;
            (abilities.reads_records)(&connector.config)
        }));
        note += match tombstones.contains(&Tombstones::Kept) {
            _ if tombstones.is_empty() => "",
            true if how.writes_tombstones => "; tombstones pass, unless a filter drops their rows",
            true => "; tombstones are written as messages",
            false => "; tombstones do not pass without `tombstoneColumn` in the source and in a Kafka sink",
        };
        self.notes.push(note);
    }
}
