//! Stores facts about rows in the metadata of their schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{Field, Schema, SchemaRef};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::markers;
use crate::changes::CHANGE;
use crate::dropped::Required;
use crate::facts::PlanFacts;
use crate::facts::{DatabaseCatalog, RecordEdits, ResultKind, RowLineage, SourceTable, SqlDialect, TextOf};
use crate::predicate::OptionalConditions;
use crate::statistics::Statistics;

/// A fact of type `T` that a schema may have. Each is decoded separately, because some are large.
#[derive(Debug)]
pub struct SchemaFact<T> {
    key: &'static str,
    encode: fn(&T) -> String,
    decode: fn(&str) -> Option<T>,
}

impl<T> SchemaFact<T> {
    /// The fact's value in this schema.
    pub fn get(&self, schema: &Schema) -> Option<T> {
        (self.decode)(schema.metadata.get(self.key)?)
    }

    /// Adds the fact to a schema.
    pub fn set(&self, schema: &mut Schema, value: &T) {
        schema.metadata.insert(self.key.to_owned(), (self.encode)(value));
    }

    /// Removes the fact and returns its value.
    pub fn take(&self, schema: &mut Schema) -> Option<T> {
        (self.decode)(&schema.metadata.remove(self.key)?)
    }

    /// Whether a schema has the fact. Nothing is decoded.
    pub fn is_set(&self, schema: &Schema) -> bool {
        schema.metadata.contains_key(self.key)
    }
}

const fn flag(key: &'static str) -> SchemaFact<()> {
    SchemaFact { key, encode: |()| true.to_string(), decode: |_| Some(()) }
}

const fn text(key: &'static str) -> SchemaFact<String> {
    SchemaFact { key, encode: String::clone, decode: |text| Some(text.to_owned()) }
}

const fn json<T: Serialize + DeserializeOwned>(key: &'static str) -> SchemaFact<T> {
    SchemaFact {
        key,
        encode: |value| serde_json::json!(value).to_string(),
        decode: |text| serde_json::from_str(text).ok(),
    }
}

impl SchemaFact<()> {
    /// Of a planned source: only `table` steps get its changes, so an update may come as a delete and an insert.
    pub const FEEDS_ONLY_TABLES: Self = flag(markers::ONLY_TABLES);
    /// Of a planned source: a change that it rejects also stays in its batch, as [`REJECTED`](crate::relational::REJECTED).
    pub const KEEPS_REJECTED: Self = flag(markers::MARKS_REJECTED);
    /// Of a planned source: a decoder of JSON fills the column [`MESSAGE`](crate::message::MESSAGE).
    pub const KEEPS_MESSAGE: Self = flag(markers::KEEPS_MESSAGE);
    /// Of the input of an expression: `AT TIME ZONE` has the meaning that older stored plans rely on.
    pub const ZONE_LABELS: Self = Self { encode: |()| String::new(), ..flag(markers::ZONE_LABELS) };

    /// Adds this fact, which has no value, to a schema.
    pub fn declare(&self, schema: &mut Schema) {
        self.set(schema, &());
    }
}

impl SchemaFact<String> {
    /// Of a discovered schema: the time zone in which its database computes days.
    pub const DATABASE_ZONE: Self = text(markers::TIME_ZONE);
    /// Of a transform's output: a hash of its script. A plan has it only if the job keeps input.
    pub const CODE_HASH: Self = text(markers::CODE);
}

impl SchemaFact<BTreeMap<String, TextOf>> {
    /// Of a discovered schema: the columns that are read as text, but do not compare as text does.
    pub const TEXT_COLUMNS: Self = json(markers::AS_TEXT);
}

impl SchemaFact<DatabaseCatalog> {
    /// Of the discovered schema of a source whose tables a query names.
    pub const DATABASE_CATALOG: Self = json(markers::CATALOG);
}

impl SchemaFact<BTreeMap<String, RowLineage>> {
    /// Of the rows of dead letters: their way from each source whose records a replay can start from.
    pub const ROW_LINEAGE: Self = json(markers::ROW_LINEAGE);
}

impl SchemaFact<(SqlDialect, Option<String>)> {
    /// Of rows that users watch: the dialect and the time zone of their pipeline.
    pub const DIALECT: Self = json(markers::ROWS_DIALECT);
}

/// A schema of rows of a plan with [`SchemaFact::DIALECT`], so that conditions on them follow the plan's rules.
pub fn with_dialect(schema: &SchemaRef, facts: &PlanFacts) -> SchemaRef {
    let mut schema = schema.clone();
    SchemaFact::DIALECT.set(Arc::make_mut(&mut schema), &(facts.dialect, facts.zone.clone()));
    schema
}

impl SchemaFact<RecordEdits> {
    /// Of the source of a replay: its rows are records of the pipeline's source, and take the whole plan.
    pub const RECORD_EDITS: Self = json(markers::RECORD_EDITS);
}

impl SchemaFact<Vec<Vec<String>>> {
    /// Of a discovered schema of changes: each table's key, which is empty if it has none.
    pub const TABLE_KEYS: Self = json(markers::KEYS);
}

impl SchemaFact<Vec<String>> {
    /// Of a discovered schema: the columns that are text only because the sample has no value for them.
    pub const EMPTY_COLUMNS: Self = json(markers::EMPTY_COLUMNS);

    /// Of a discovered schema: the records are JSON objects. The value lists the columns that are not among their fields.
    pub const HAS_MESSAGES: Self = json(markers::HAS_MESSAGES);

    /// Of the schema that a decoder gets: further planned columns, whose values do not come from the records.
    pub const OUTSIDE_COLUMNS: Self = Self {
        key: markers::ELSEWHERE,
        encode: |names| names.join("\n"),
        decode: |text| Some(text.lines().map(str::to_owned).collect()),
    };

    /// The names, borrowed from the schema.
    pub fn names(self, schema: &Schema) -> impl Iterator<Item = &str> {
        schema.metadata.get(self.key).into_iter().flat_map(|text| text.lines())
    }
}

/// Marks a column of a sink's table whose type the sink changes if the rows have another one.
pub fn alterable(mut column: Field) -> Field {
    column.metadata_mut().insert(markers::ALTERABLE.to_owned(), String::new());
    column
}

/// Whether a column has the mark of [`alterable`].
pub fn is_alterable(column: &Field) -> bool {
    column.metadata().contains_key(markers::ALTERABLE)
}

impl SourceTable {
    /// The tables of a source with this schema.
    pub fn all(schema: &Schema) -> Vec<Self> {
        json(markers::TABLES).get(schema).unwrap_or_default()
    }

    /// Adds tables to a source's schema.
    pub fn store(all: &[Self], schema: &mut Schema) {
        json(markers::TABLES).set(schema, &all.to_vec());
    }
}

impl Statistics {
    /// The statistics that a discovered schema has.
    pub fn of(schema: &Schema) -> Option<Self> {
        json(markers::STATISTICS).get(schema)
    }

    /// Adds the statistics to a discovered schema.
    pub fn attach(&self, schema: &mut Schema) {
        json(markers::STATISTICS).set(schema, self);
    }
}

impl Required {
    /// The full schema to open the source with.
    pub fn attach(&self, schema: &Schema) -> SchemaRef {
        let mut schema = schema.clone();
        json(markers::REQUIRED).set(&mut schema, self);
        Arc::new(schema)
    }

    /// What [`Self::attach`] has added to a schema.
    pub fn attached_to(schema: &Schema) -> Option<Self> {
        json(markers::REQUIRED).get(schema)
    }
}

impl OptionalConditions {
    /// Records in a discovered schema that its source takes these conditions.
    pub fn declare(self, schema: &mut Schema) {
        self.fact().declare(schema);
    }

    /// Whether the source of a discovered schema takes these conditions.
    pub fn are_declared(self, schema: &Schema) -> bool {
        self.fact().is_set(schema)
    }

    fn fact(self) -> SchemaFact<()> {
        match self {
            Self::LocalTimes => flag(markers::LOCAL_TIMES),
        }
    }
}

impl ResultKind {
    /// `None` unless rows with this schema are the changes of a query's result.
    pub fn of(schema: &Schema) -> Option<Self> {
        let (_, change) = schema.column_with_name(CHANGE)?;
        let kind = change.metadata().get(markers::RESULT)?;
        Some(if kind == markers::BY_KEY { Self::ByKey } else { Self::Log })
    }

    /// Records the kind in the column `_change` of a result.
    pub fn attach(self, change: &mut Field) {
        let kind = match self {
            Self::ByKey => markers::BY_KEY,
            Self::Log => "log",
        };
        change.metadata_mut().insert(markers::RESULT.to_owned(), kind.to_owned());
    }
}
