//! Adds the steps of a query. Each is read and typed as if the manifest had it.

use arrow_schema::SchemaRef;
use conveyor_expr::dialect::{Dialect, Translator};
use conveyor_model::facts::{DatabaseCatalog, SchemaFact, SqlDialect};
use conveyor_model::plan::Mode;
use conveyor_model::relational::TABLE;
use conveyor_model::statistics::Statistics;
use conveyor_model::windows::TimeColumn;
use conveyor_query::{Step, Steps, Table, TableName};
use std::ops::ControlFlow;

use super::hidden::is_of_message;
use super::steps::Part;
use super::{Typed, Typing, Union};
use crate::compile::flow::{Kind, Port, Size};
use crate::compile::shared_scans;
use crate::diagnostic::{At, Located};
use crate::graph::tables::is_input;
use crate::graph::{From, GraphStep, Input};
use crate::manifest::check::Checker;
use crate::manifest::defs::SourceDef;
use crate::names::{name_of_path, short_hash};
use crate::steps::sql::{Query, SELECT, compiles};
use crate::steps::{KINDS, head};
use crate::yaml::Node;

struct Planning<'t, 'a> {
    typing: &'t mut Typing<'a>,
    step: &'t GraphStep,
    query: &'t Query,
    id: String,
    /// The table `input`, if its inputs are united already.
    input: Option<&'t Union>,
    /// Those of the sources whose tables it can name.
    databases: Vec<DatabaseCatalog>,
    /// The last step could not be added, and reports its own mistake.
    has_refused_step: bool,
}

impl Typing<'_> {
    /// Translates a single SELECT, which stays one step and so keeps its id. One that needs more, such as ROLLUP or the time of reading,
    /// is planned as any query. With `had_hidden`, `input` lacks hidden columns that such a query may use.
    pub(super) fn single_select(
        &mut self,
        step: &GraphStep,
        sql: &Located<String>,
        input: &Union,
        had_hidden: bool,
    ) -> ControlFlow<Typed, Located<String>> {
        let (schema, errors) = (&input.rows.schema, self.diags.errors());
        let mut translator = Translator::new(&self.dialect, schema);
        if let Some(value) = translator
            .select(&sql.value)
            .ok()
            .flatten()
            .filter(|text| self.dialect.sql() != SqlDialect::Postgres && compiles(text, schema))
        {
            return ControlFlow::Continue(Located { value, at: sql.at.clone() });
        }
        let before = self.diags.clone();
        if let Some(typed) = self.query(step, &Query::of_select(sql), (!had_hidden).then_some(input)) {
            return ControlFlow::Break(typed);
        }
        // If the text is wrong either way, the step explains it with more specific advice.
        if self.diags.errors() > errors && !compiles(&sql.value, schema) {
            *self.diags = before;
        }
        ControlFlow::Continue(sql.clone())
    }

    /// `None` after a mistake in the query or before it.
    pub(super) fn query(&mut self, step: &GraphStep, query: &Query, input: Option<&Union>) -> Option<Typed> {
        let is_known = step
            .all_inputs()
            .all(|input| self.at.get(&input.from).is_some_and(|typed| typed.rows.is_complete()));
        let is_undiscovered =
            |of: &SourceDef| !of.queried.is_empty() && !self.catalog.sources.contains_key(&of.name.value);
        if !is_known
            || self.graph.sources.iter().any(is_undiscovered)
            || step.tables.lookups.iter().any(|(_, name)| !self.catalog.lookups.contains_key(name))
        {
            return None;
        }
        // The text is not part of the ids, so that state can outlast an edit.
        let id = step.name.as_ref().map_or_else(
            || self.unique(format!("{}sql", step.scope)),
            |name| format!("{}{name}", step.scope),
        );
        let sources = self.catalog.sources.values();
        let databases = sources.filter_map(|found| SchemaFact::DATABASE_CATALOG.get(&found.schema)).collect();
        let mut planning =
            Planning { typing: self, step, query, id, input, databases, has_refused_step: false };
        match conveyor_query::plan(&query.sql.value, &mut planning) {
            Ok(last) => return Some(planning.typed(last).clone()),
            Err(_) if planning.has_refused_step && planning.typing.diags.errors() > 0 => {}
            Err(error) => {
                let at = planning.at(error.offset);
                self.diags.error_help(error.code, &at, error.message, error.help);
            }
        }
        None
    }
}

impl Planning<'_, '_> {
    fn at(&self, offset: Option<usize>) -> At {
        let sql = &self.query.sql;
        offset.map_or_else(
            || sql.at.clone(),
            |offset| self.typing.diags.files().within(&sql.at, &sql.value, offset),
        )
    }

    fn typed(&self, step: usize) -> &Typed {
        &self.typing.at[&From::Step(step)]
    }

    /// Reads and types a step, and returns its number. `None` after a mistake.
    fn typed_step(
        &mut self,
        Step { scope, keyword, settings, inputs, right, offset }: Step,
    ) -> Option<usize> {
        let at = self.at(offset);
        let errors = self.typing.diags.errors();
        let own = [SELECT, head::KIND];
        let kind =
            own.iter().chain(KINDS).find(|kind| kind.key.name == keyword).expect("a query adds known steps");
        let node = Node::of(&settings, &at);
        let mut checker = Checker {
            registry: &self.typing.catalog.registry,
            diags: self.typing.diags,
            accesses: &mut Default::default(),
        };
        checker.check(&node, &kind.key.shape);
        let body = (kind.read)(&mut checker, &node)?;
        let scope = scope.map(|scope| name_of_path(&scope) + ".").unwrap_or_default();
        let id = self.typing.unique(format!("{}.{scope}{keyword}-{}", self.id, short_hash(&body.identity())));
        let mut unite = |steps: Vec<usize>| {
            self.typing.unite(
                &Vec::from_iter(steps.into_iter().map(|step| Input { from: From::Step(step), when: None })),
                &at,
                &id,
            )
        };
        let input = unite(inputs);
        let right = right.map(|right| unite(vec![right]));
        let table = settings["table"].as_str().filter(|_| keyword == "lookup");
        let output = self.typing.part(
            id,
            Part { step: self.step, body: &*body, at: &at, table, is_query: true },
            input,
            right.as_ref(),
        );
        (self.typing.diags.errors() == errors && output.rows.is_complete())
            .then(|| self.number(output.typed()))
    }

    /// Numbers it after the steps of the manifest.
    fn number(&mut self, typed: Typed) -> usize {
        let number = self.typing.graph.steps.len() + typed.vertex;
        self.typing.at.insert(From::Step(number), typed);
        number
    }
}

impl Steps for Planning<'_, '_> {
    fn table(&mut self, name: &TableName) -> Result<Table, Vec<String>> {
        let GraphStep { tables, inputs, at, .. } = self.step;
        if let Some((_, lookup)) = tables.lookups.iter().find(|(known, _)| known == name) {
            return Ok(Table::Lookup(lookup.clone(), self.typing.catalog.lookups[lookup].clone()));
        }
        let found = tables
            .rows
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, inputs)| inputs)
            .or(is_input(name).then_some(inputs));
        let Some(found) = found.filter(|inputs| !inputs.is_empty()) else {
            if let TableName::Name(name) = name
                && let Some(typed) = self.typing.database_table(name, at)
            {
                return Ok(Table::Rows(self.number(typed)));
            }
            let offered = self
                .typing
                .offered_tables()
                .into_iter()
                .map(|(_, table)| table.prefix.trim_end_matches('.').to_owned());
            return Err(offered.chain(tables.known.clone()).collect());
        };
        let mut rows = self.input.cloned().unwrap_or_else(|| self.typing.unite(found, at, &self.id));
        if !self.typing.queries_keep_message {
            self.typing.remove_hidden(&mut rows, at, is_of_message);
        }
        if !matches!(rows.ports[..], [Port { when: None, .. }]) {
            let id = self.typing.unique(format!("{}.from", self.id));
            rows.ports = vec![Port::of(self.typing.push(
                id,
                at,
                Kind::Pass,
                rows.ports,
                rows.rows.schema.clone(),
                self.typing.parallelism,
            ))];
        }
        Ok(Table::Rows(self.number(rows.typed())))
    }

    fn view(&self, name: &str) -> Option<&str> {
        self.databases.iter().find_map(|of| of.views.get(name)).map(String::as_str)
    }

    fn is_own_function(&self, name: &str) -> bool {
        self.databases.iter().any(|of| of.own_functions.contains(name))
    }

    fn add(&mut self, step: Step) -> Option<usize> {
        let added = self.typed_step(step);
        self.has_refused_step = added.is_none();
        added
    }

    fn schema(&self, step: usize) -> SchemaRef {
        self.typed(step).rows.schema.clone()
    }

    fn event_times(&self, step: usize) -> &[TimeColumn] {
        if self.has_changes(step) { &[] } else { self.typed(step).time.all() }
    }

    fn key(&self, step: usize) -> Vec<String> {
        let vertex = &self.typing.flow[self.typed(step).vertex];
        vertex
            .windowed()
            .filter(|_| vertex.is(TABLE))
            .and_then(|table| Some(table.grouping()?.key.clone()))
            .unwrap_or_default()
    }

    fn has_changes(&self, step: usize) -> bool {
        self.typing.has_changes(&[Port::of(self.typed(step).vertex)])
    }

    fn statistics(&self, step: usize) -> Option<Statistics> {
        let Typing { graph, catalog, flow, .. } = &*self.typing;
        let found = shared_scans::statistics(&flow[self.typed(step).vertex], catalog)?;
        crate::rebuild::is_wanted(graph, &catalog.registry).then_some(found)
    }

    fn set_first_input(&mut self, step: usize, port: conveyor_model::plan::Port) {
        let vertex = self.typed(step).vertex;
        if let Kind::Op(op) = &mut self.typing.flow[vertex].kind {
            op.set_first_input(port);
        }
    }

    fn set_small(&mut self, step: usize, has_small_result: bool) {
        let vertex = self.typed(step).vertex;
        self.typing.flow[vertex].size = if has_small_result { Size::Small } else { Size::Medium };
    }

    fn set_first_only(&mut self, step: usize) {
        let vertex = self.typed(step).vertex;
        if let Kind::Op(op) = &mut self.typing.flow[vertex].kind {
            op.set("firstOnly", true);
        }
    }

    fn returns_frame(&self) -> bool {
        !self.typing.graph.frame_sinks.is_empty()
    }

    fn is_script(&self) -> bool {
        self.query.is_script
    }

    fn dialect(&self) -> &Dialect {
        &self.typing.dialect
    }

    fn is_stream(&self) -> bool {
        self.typing.graph.mode == Mode::Streaming
    }
}
