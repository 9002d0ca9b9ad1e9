//! A pipeline over the tables of `tests/cases/tables.json` that records the steps of a query.
//!
//! It stands in for the planner, which is a higher layer. Both get the types of expressions from `conveyor_expr`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use conveyor_expr::dialect::{Dialect, Zone};
use conveyor_expr::over::Over;
use conveyor_expr::{Aggregates, Expr, ExprError, Select};
use conveyor_model::facts::SqlDialect;
use conveyor_model::plan::Port;
use conveyor_model::statistics::Statistics;
use conveyor_model::step::NamedExpr;
use conveyor_model::windows::{TimeColumn, WINDOW_END, WINDOW_START};
use conveyor_sql::error::unknown_column;
use serde::Deserialize;
use serde_json::Value;

use crate::trees::Result;
use crate::{Step, Steps, Table, TableName};

static TABLES: LazyLock<BTreeMap<String, Definition>> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases/tables.json");
    serde_json::from_slice(&std::fs::read(path).expect("the tables")).expect("definitions of tables")
});

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Definition {
    /// Each name with its Arrow type.
    columns: Value,
    rows: Option<f64>,
    distinct: BTreeMap<String, f64>,
    event_time: Option<String>,
    /// A table with a key has changes.
    key: Vec<String>,
    is_lookup: bool,
}

impl Definition {
    fn schema(&self) -> SchemaRef {
        let fields = pairs(&self.columns)
            .into_iter()
            .map(|(name, data_type)| Field::new(name, data_type.parse().expect("an Arrow type"), true));
        Arc::new(Schema::new(Vec::from_iter(fields)))
    }
}

pub(super) enum Origin {
    Source(String),
    Step(Step),
}

pub(super) struct Node {
    pub(super) origin: Origin,
    pub(super) first_input: Option<Port>,
    schema: SchemaRef,
    event_times: Vec<TimeColumn>,
    has_changes: bool,
}

#[derive(Default, PartialEq)]
enum Kind {
    #[default]
    Job,
    Stream,
    Script,
    /// A script whose result is a data frame.
    Frame,
}

#[derive(Default)]
pub(super) struct Pipeline {
    pub(super) nodes: Vec<Node>,
    /// Why a step could not be added.
    pub(super) rejection: Option<ExprError>,
    kind: Kind,
    dialect: Dialect,
}

impl Pipeline {
    /// Without options, it is a job in DuckDB's dialect and in UTC.
    pub(super) fn new(options: &[&str]) -> Self {
        let mut pipeline = Self::default();
        let sql = options.iter().rev().find_map(|option| SqlDialect::named(option));
        pipeline.dialect = Dialect::from(sql.unwrap_or(SqlDialect::DuckDb));
        for option in options {
            match *option {
                "stream" => pipeline.kind = Kind::Stream,
                "script" => pipeline.kind = Kind::Script,
                "frame" => pipeline.kind = Kind::Frame,
                dialect if SqlDialect::named(dialect).is_some() => {}
                zone if zone.contains('/') => pipeline.dialect.zone = Zone::named(zone),
                other => panic!("there is no option `{other}`"),
            }
        }
        pipeline.dialect.has_clock = !pipeline.is_stream();
        pipeline
    }

    fn definition(&self, step: usize) -> Option<&Definition> {
        match &self.nodes[step].origin {
            Origin::Source(name) => TABLES.get(name),
            Origin::Step(_) => None,
        }
    }

    /// The columns that a step gives.
    fn output(&self, step: &Step) -> Result<Vec<Field>> {
        let settings = &step.settings;
        let sql = settings.as_str().unwrap_or_default();
        let input = self.schema(step.inputs[0]);
        let mut fields =
            if step.keyword == "aggregate" { selected(&settings["key"], &input)? } else { fields_of(&input) };
        if !settings["window"].is_null() {
            let instant = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
            fields.extend([WINDOW_START, WINDOW_END].map(|name| Field::new(name, instant.clone(), true)));
        }
        match step.keyword {
            "head" | "sort" | "validate" => {}
            "filter" => drop(Expr::compile_boolean(sql, &input)?),
            "select" => fields = selected(settings, &input)?,
            "sql" => fields = fields_of(&Select::compile(sql, &input)?.schema()),
            "compute" => {
                for (name, sql) in pairs(settings) {
                    fields.push(computed(name, &Expr::compile(sql, &input)?));
                }
            }
            "aggregate" => {
                let calls = calls(settings);
                let typed = Aggregates::compile(&calls, &input, &[]).map_err(|(_, error)| error)?;
                fields.extend(
                    calls.iter().zip(typed.results()).map(|(call, value)| computed(&call.name, value)),
                );
            }
            "over" => {
                let calls = calls(settings);
                let order = Vec::<String>::deserialize(&settings["orderBy"]).expect("terms");
                let typed = Over::compile(&order, &calls, &input)?;
                fields.extend(
                    calls.iter().zip(&typed.results).map(|(call, value)| computed(&call.name, value)),
                );
            }
            "top" => fields.push(Field::new(settings["as"].as_str().expect("a name"), DataType::Int64, true)),
            "join" if settings["type"] == "semi" || settings["type"] == "anti" => {}
            "join" | "lookup" => {
                let right = match step.right {
                    Some(right) => self.schema(right),
                    None => TABLES[settings["table"].as_str().expect("a name")].schema(),
                };
                for (old, new) in pairs(&settings["select"]) {
                    fields.push(field(&right, old)?.with_name(new));
                }
            }
            other => panic!("the tests cannot type a step `{other}`"),
        }
        Ok(fields)
    }
}

impl Steps for Pipeline {
    fn table(&mut self, name: &TableName) -> std::result::Result<Table, Vec<String>> {
        // A manifest names its tables. A script reads files, and has an input of one row.
        let is_of_script = matches!(name, TableName::Files(..)) || name.stem() == "input";
        let Some(table) = TABLES.get(name.stem()).filter(|_| is_of_script == self.is_script()) else {
            return Err(if self.is_script() { Vec::new() } else { TABLES.keys().cloned().collect() });
        };
        if table.is_lookup {
            return Ok(Table::Lookup(name.stem().to_owned(), table.schema()));
        }
        let event_time = table.event_time.clone().map(|column| TimeColumn { column, is_window_end: false });
        self.nodes.push(Node {
            origin: Origin::Source(name.stem().to_owned()),
            first_input: None,
            schema: table.schema(),
            event_times: Vec::from_iter(event_time),
            has_changes: !table.key.is_empty(),
        });
        Ok(Table::Rows(self.nodes.len() - 1))
    }

    fn add(&mut self, step: Step) -> Option<usize> {
        let schema = match self.output(&step) {
            Ok(fields) => Arc::new(Schema::new(fields)),
            Err(error) => {
                self.rejection = Some(error.at(step.offset));
                return None;
            }
        };
        let mut event_times = self.event_times(step.inputs[0]).to_vec();
        if !step.settings["window"].is_null() {
            event_times = vec![TimeColumn { column: WINDOW_END.to_owned(), is_window_end: true }];
        }
        event_times.retain(|time| schema.index_of(&time.column).is_ok());
        let updates_groups = self.is_stream()
            && matches!(step.keyword, "aggregate" | "top")
            && !event_times.iter().any(|time| time.is_window_end);
        let has_changes =
            updates_groups || step.inputs.iter().chain(&step.right).any(|input| self.has_changes(*input));
        self.nodes.push(Node {
            origin: Origin::Step(step),
            first_input: None,
            schema,
            event_times,
            has_changes,
        });
        Some(self.nodes.len() - 1)
    }

    fn schema(&self, step: usize) -> SchemaRef {
        self.nodes[step].schema.clone()
    }

    fn event_times(&self, step: usize) -> &[TimeColumn] {
        if self.has_changes(step) { &[] } else { &self.nodes[step].event_times }
    }

    fn statistics(&self, step: usize) -> Option<Statistics> {
        let table = self.definition(step).filter(|_| !self.is_stream())?;
        let mut statistics = Statistics::default();
        statistics.rows = table.rows?;
        statistics.distinct = table.distinct.clone();
        Some(statistics)
    }

    fn set_first_input(&mut self, step: usize, port: Port) {
        self.nodes[step].first_input = Some(port);
    }

    fn key(&self, step: usize) -> Vec<String> {
        self.definition(step).map(|table| table.key.clone()).unwrap_or_default()
    }

    fn has_changes(&self, step: usize) -> bool {
        self.nodes[step].has_changes
    }

    fn is_stream(&self) -> bool {
        self.kind == Kind::Stream
    }

    fn returns_frame(&self) -> bool {
        self.kind == Kind::Frame
    }

    fn is_script(&self) -> bool {
        matches!(self.kind, Kind::Script | Kind::Frame)
    }

    fn dialect(&self) -> &Dialect {
        &self.dialect
    }
}

/// The entries of a mapping or of a list of mappings. A name alone maps to itself.
fn pairs(value: &Value) -> Vec<(&str, &str)> {
    match value {
        Value::Null => Vec::new(),
        Value::String(name) => vec![(name.as_str(), name.as_str())],
        Value::Array(items) => items.iter().flat_map(pairs).collect(),
        Value::Object(entries) => {
            entries.iter().map(|(key, text)| (key.as_str(), text.as_str().expect("text"))).collect()
        }
        other => panic!("{other} has no names"),
    }
}

fn calls(settings: &Value) -> Vec<NamedExpr> {
    let entries = pairs(&settings["compute"]).into_iter();
    entries.map(|(name, sql)| NamedExpr { name: name.to_owned(), expr: sql.to_owned() }).collect()
}

fn field(schema: &Schema, name: &str) -> Result<Field> {
    schema.field_with_name(name).cloned().map_err(|_| unknown_column(name, name, schema))
}

fn fields_of(schema: &Schema) -> Vec<Field> {
    schema.fields().iter().map(|field| Field::clone(field)).collect()
}

fn selected(columns: &Value, input: &Schema) -> Result<Vec<Field>> {
    pairs(columns).into_iter().map(|(new, old)| Ok(field(input, old)?.with_name(new))).collect()
}

fn computed(name: &str, value: &Expr) -> Field {
    Field::new(name, value.data_type().clone(), true)
}
