//! The table or query that a source or lookup reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_formats::columnar::Columns;
use conveyor_formats::read::{Piece, ReadRequest};
use conveyor_model::facts::SchemaFact;
use conveyor_model::origin::RowIds;
use conveyor_model::{Error, Result};

use crate::client::{Client, Server, broken};
use crate::codes;
use crate::sql::{TableName, list, literal, quoted};
use crate::table::{DELETED, Table, VERSION};
use crate::types::Type;

#[derive(Settings)]
pub(crate) struct Selected {
    #[setting(flatten)]
    pub(crate) server: Server,
    /// A `SELECT`, without `FORMAT`.
    #[setting(syntax = ClickHouseQuery)]
    pub(crate) query: Option<String>,
    /// A table, instead of `query`. A `ReplacingMergeTree` is read with `FINAL`.
    pub(crate) table: Option<String>,
}

impl Selected {
    pub(crate) async fn open(&self) -> Result<Relation> {
        let client = self.server.client()?;
        match (&self.query, &self.table) {
            (Some(query), None) => Relation::new(client, query.trim_end().trim_end_matches(';')).await,
            (None, Some(table)) => Relation::of_table(client, &TableName::parse(table)?).await,
            _ => Err(invalid("exactly one of `query` and `table` is required").help("set one of them")),
        }
    }

    pub(crate) async fn warnings(&self, client: &Client) -> Result<Vec<String>> {
        let words: Vec<_> = self
            .query
            .iter()
            .flat_map(|query| query.split(|c: char| !c.is_alphanumeric() && c != '_'))
            .collect();
        if words.is_empty() || words.iter().any(|word| word.eq_ignore_ascii_case("final")) {
            return Ok(Vec::new());
        }
        let names = list(words.into_iter().filter(|word| !word.is_empty()).map(literal));
        let found = client.rows::<(String,)>(&format!("SELECT DISTINCT name FROM system.tables WHERE engine LIKE '%ReplacingMergeTree' AND name IN ({names}) AND (database = currentDatabase() OR database IN ({names}))")).await?;
        Ok(found.iter().map(|(name,)| format!("`{name}` keeps replaced and deleted rows until they are merged: write `FINAL` after its name")).collect())
    }
}

pub(crate) struct Relation {
    pub(crate) client: Client,
    query: String,
    /// For use after `FROM`. Its columns are named with [`column()`].
    pub(crate) from: String,
    /// Names and types.
    pub(crate) columns: Vec<(String, String)>,
    /// The sorting key of a table, as far as it consists of columns.
    pub(crate) order: Vec<String>,
}

pub(crate) fn column(name: impl AsRef<str>) -> String {
    format!("q.{}", quoted(name))
}

impl Relation {
    async fn new(client: Client, query: &str) -> Result<Self> {
        let described = client.rows::<Vec<String>>(&format!("DESCRIBE ({query}\n)")).await?;
        let columns =
            described.iter().filter_map(|row| Some((row.first()?.clone(), row.get(1)?.clone()))).collect();
        Ok(Self {
            client,
            query: query.to_owned(),
            from: format!("({query}\n) AS q"),
            columns,
            order: Vec::new(),
        })
    }

    pub(crate) async fn of_table(client: Client, name: &TableName) -> Result<Self> {
        let table = Table::describe(&client, name).await?;
        let query = match &table {
            Some(table) => {
                let target = match table.target(name)? {
                    Some(target) => Table::describe(&client, &target).await?,
                    None => None,
                };
                let stored = target.as_ref().unwrap_or(table);
                let is_internal = |name: &str| {
                    name == crate::table::INSERT && table.marks_inserts()
                        || stored.replaces()
                            && [VERSION, DELETED].contains(&name)
                            && stored.engine().1.contains(&name)
                };
                let columns =
                    table.columns.iter().filter(|column| column.is_readable && !is_internal(&column.name));
                format!(
                    "SELECT {} FROM {name}{}",
                    list(columns.map(|column| quoted(&column.name))),
                    if stored.replaces() { " FINAL" } else { "" }
                )
            }
            None => format!("SELECT * FROM {name}"),
        };
        let relation = Self::new(client, &query).await?;
        let order =
            table.iter().flat_map(Table::key).take_while(|name| relation.type_of(name).is_ok()).collect();
        Ok(Self { order, ..relation })
    }

    /// Fails if a column has another type now, since its casts would then alter values. Call it once a query has begun.
    pub(crate) async fn check_types(&self) -> Result<()> {
        let now = Self::new(self.client.clone(), &self.query).await?;
        for (name, kind) in &self.columns {
            if Type::parse(now.type_of(name)?).readable() != Type::parse(kind).readable() {
                return Err(Error::bad_input(
                    codes::COLUMN_TYPE,
                    format!("`{name}` was {kind}, and is now {}", now.type_of(name)?),
                )
                .help("run or apply the manifest again"));
            }
        }
        Ok(())
    }

    pub(crate) fn type_of(&self, name: &str) -> Result<&str> {
        self.columns.iter().find(|(known, _)| known == name).map(|(_, kind)| kind.as_str()).ok_or_else(|| {
            let names = list(self.columns.iter().map(|(name, _)| name.clone()));
            Error::bad_input(codes::UNKNOWN_COLUMN, format!("the result has no column `{name}`"))
                .help(format!("name one of {names}"))
        })
    }

    pub(crate) fn schema(&self, declared: &[FieldRef]) -> Result<SchemaRef> {
        declared.iter().try_for_each(|field| self.type_of(field.name()).map(drop))?;
        let fields = self.columns.iter().map(|(name, kind)| {
            let declared = declared.iter().find(|field| field.name() == name).cloned();
            declared.unwrap_or_else(|| Field::new(name, Type::parse(kind).readable().1, true).into())
        });
        Ok(Arc::new(Schema::new(Vec::from_iter(fields))))
    }

    /// The schema with [`SchemaFact::TEXT_COLUMNS`], for the planner.
    pub(crate) fn discovered(&self, declared: &[FieldRef]) -> Result<SchemaRef> {
        let inferred =
            self.columns.iter().filter(|(name, _)| declared.iter().all(|field| field.name() != name));
        let texts = inferred.filter_map(|(name, kind)| Some((name.clone(), Type::parse(kind).text_of()?)));
        let mut schema = Schema::new(self.schema(declared)?.fields().clone());
        SchemaFact::TEXT_COLUMNS.set(&mut schema, &BTreeMap::from_iter(texts));
        Ok(Arc::new(schema))
    }

    /// A query for these columns, to which clauses can be added. It has no aliases, since those would hide the columns from them.
    pub(crate) fn select<'a>(&self, names: impl Iterator<Item = &'a String>) -> Result<String> {
        let casts = names.map(|name| {
            Ok(format!("CAST({}, {})", column(name), literal(&Type::parse(self.type_of(name)?).readable().0)))
        });
        Ok(format!("SELECT {} FROM {}", casts.collect::<Result<Vec<_>>>()?.join(", "), self.from))
    }
}

/// Gives the results of [`Relation::select`] their names and planned types.
pub(crate) struct Converter {
    pub(crate) selected: SchemaRef,
    pub(crate) projected: SchemaRef,
    columns: Columns,
}

impl Converter {
    pub(crate) fn new(selected: SchemaRef, projection: &[String]) -> Result<Self> {
        let fields: Result<Vec<_>, _> =
            projection.iter().map(|name| selected.field_with_name(name).cloned()).collect();
        let schema = Arc::new(Schema::new(fields.map_err(broken)?));
        let read = ReadRequest {
            full_schema: selected,
            projection: projection.to_vec(),
            schema,
            predicate: Default::default(),
            batch_rows: 0,
            grows: false,
        };
        Ok(Self {
            columns: Columns::new(&read, Default::default()),
            selected: read.full_schema,
            projected: read.schema,
        })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.selected.fields().iter().map(|field| field.name())
    }

    pub(crate) fn piece(&self, rows: &RecordBatch, start: u64) -> Result<Piece> {
        let prepared = |(field, column): (&FieldRef, &ArrayRef)| {
            let is_text = column.data_type().is_binary() && !field.data_type().is_binary();
            let text = is_text
                .then(|| cast(&cast(column, &DataType::Binary).ok()?, &DataType::Utf8).ok())
                .flatten()
                .filter(|text| text.null_count() == column.null_count());
            (field.name().clone(), text.unwrap_or_else(|| column.clone()))
        };
        let named = self.selected.fields().iter().zip(rows.columns()).map(prepared);
        let ids = RowIds::Range { start, len: rows.num_rows() };
        self.columns.piece(
            &RecordBatch::try_from_iter(named).map_err(broken)?,
            &ids,
            conveyor_model::credit::cost(rows),
        )
    }
}
