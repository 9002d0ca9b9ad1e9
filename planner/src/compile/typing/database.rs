//! Adds the steps for a table of a database that a query names: one takes its rows and columns from the source, and `table` keeps them.

use conveyor_model::changes::{CHANGE, MISSING, TABLE};
use conveyor_model::facts::SchemaFact;
use conveyor_model::predicate::Literal;
use conveyor_model::results::SourceTable;
use conveyor_model::step::Op;

use super::{Typed, Typing};
use crate::codes;
use crate::compile::flow::{Kind, Port};
use crate::diagnostic::At;
use crate::graph::From;
use crate::steps::context::output::output;
use crate::steps::context::rows::Rows;
use crate::steps::table::newest;

impl Typing<'_> {
    /// The tables that queries can name, each with the index of its source.
    pub(super) fn offered_tables(&self) -> Vec<(usize, SourceTable)> {
        let sources = self.graph.sources.iter().enumerate().filter(|(_, source)| !source.queried.is_empty());
        let found =
            sources.filter_map(|(at, source)| Some((at, self.catalog.sources.get(&source.name.value)?)));
        found
            .flat_map(|(at, found)| SourceTable::all(&found.schema).into_iter().map(move |table| (at, table)))
            .collect()
    }

    /// The current rows of the table with this name. All queries share its steps.
    pub(super) fn database_table(&mut self, name: &String, at: &At) -> Option<Typed> {
        let mut found =
            self.offered_tables().into_iter().filter(|(_, table)| table.queried_as.contains(name));
        let (source, table) = found.next()?;
        let from = self.at[&From::Source(source)].vertex;
        let id = format!("{}.{}", self.graph.sources[source].name.value, plain_name(&table.name));
        if self.ids.insert(id.clone()) {
            if let Some((other, _)) = found.next() {
                let [one, other] = [source, other].map(|at| &self.graph.sources[at].name.value);
                let message = format!("the sources `{one}` and `{other}` both have a table `{name}`");
                self.diags.error_help(
                    codes::DUPLICATE_NAME,
                    at,
                    message,
                    "leave it out of the `tables` of one of them".to_owned(),
                );
            }
            if table.key.is_empty() {
                let message = format!(
                    "the table `{}` has no key, so its updates and deletes identify no row",
                    table.name
                );
                let help =
                    "give the table a primary key, or a unique index as its replica identity".to_owned();
                self.diags.error_help(codes::KEY_NOT_UNIQUE, at, message, help);
            }
            let catalog = SchemaFact::DATABASE_CATALOG
                .get(&self.catalog.sources[&self.graph.sources[source].name.value].schema);
            let unique_keys =
                catalog.and_then(|mut of| of.unique_keys.remove(&table.name)).unwrap_or_default();
            let kept = self.keep_table(id.clone(), from, table, at);
            self.flow[kept].unique_keys = unique_keys;
        }
        let vertex = self.flow.iter().position(|vertex| vertex.id == id)?;
        let rows = Rows::of(self.flow[vertex].schema.clone());
        Some(Typed { vertex, rows, event_times: vec![None], time: super::changes::no_time(), ordered: false })
    }

    /// Returns the vertex of the `table` step.
    fn keep_table(&mut self, id: String, from: usize, table: SourceTable, at: &At) -> usize {
        let own = self.flow[from].schema.fields().iter().filter_map(|field| {
            let name =
                field.name().strip_prefix(&table.prefix).filter(|name| table.columns.contains_key(*name))?;
            Some((name.to_owned(), field.name().clone()))
        });
        let columns = own.chain([CHANGE, MISSING].map(|name| (name.to_owned(), name.to_owned()))).collect();
        let mut port =
            Port { when: Some(format!("{TABLE} = {}", Literal::Text(table.name))), ..Port::of(from) };
        for (id, op) in [(format!("{id}.columns"), Op::Project { columns }), (id, newest(table.key))] {
            let schema = output(&op, &self.flow[port.from].schema, &self.catalog.lookups)
                .expect("the source has these columns");
            port = Port::of(self.push(id, at, Kind::Op(op), vec![port], schema, 1));
        }
        self.follow_changes(port.from);
        port.from
    }
}

/// A table's name as part of an id.
fn plain_name(table: &str) -> String {
    let plain = table.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._".contains(letter), "_");
    match plain == table && !table.ends_with(".columns") {
        true => plain,
        false => format!("{plain}-{}", crate::names::short_hash(&[table])),
    }
}
