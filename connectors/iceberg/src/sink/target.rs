//! The sink's table: creates it for the rows, or checks it against them, and converts the rows to its types.

use conveyor_connector_sdk::rounding;
use std::collections::BTreeMap;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{FieldRef, SchemaRef};
use arrow::util::display::array_value_to_string;
use conveyor_connector_sdk::settings::invalid;
use conveyor_model::changes::{CHANGE, LSN, MISSING, SEQ, TABLE, TIME};
use conveyor_model::dead_letter::RowError;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use super::config::{Config, SchemaChanges, WriteMode};
use super::evolve::{self, Evolution, target_of};
use super::{own_columns, renames};
use crate::catalog::Catalog;
use crate::codes;
use crate::conform::{By, conform, same_name};
use crate::errors::{broken, unfit};
use crate::rest::TableName;
use crate::spec::metadata::Snapshot;
use crate::spec::partition::Transform;
use crate::spec::types::{Field, Schema, Type, arrow_schema};
use crate::table::Table;

/// The columns that describe a change. With `mode: changes`, a table gets only those that it has or that are in its key.
pub(super) const ABOUT_CHANGES: [&str; 6] = [CHANGE, TABLE, SEQ, LSN, TIME, MISSING];

pub(super) struct Target {
    pub(super) config: Config,
    pub(super) catalog: Catalog,
    /// Of the sink's rows.
    pub(super) schema: SchemaRef,
}

/// The fields that would hold these columns.
pub(super) fn fields_for<'a>(
    columns: impl Iterator<Item = &'a FieldRef>,
    has_nanos: bool,
) -> Result<Vec<Field>> {
    let field = |column: &FieldRef| {
        let kind = Type::of(column, has_nanos).ok_or_else(|| {
            let why = format!(
                "Iceberg has no type for `{}`, which is {}",
                column.name(),
                type_name(column.data_type())
            );
            Error::bad_input(codes::TYPE_UNSUPPORTED, why)
                .help("`cast` it to `string` or a number, or drop it")
        })?;
        Ok(Field::new(column.name(), kind))
    };
    columns.map(field).collect()
}

/// The fields of a table that new files have.
pub(super) fn written_fields(table: &Table) -> Vec<Field> {
    let fields = table.metadata.schema().fields.iter();
    fields.filter(|field| field.kind.is_supported() && field.kind != Type::Unknown).cloned().collect()
}

pub(super) fn check_version(table: &Table) -> Result<()> {
    (table.metadata.format_version >= 2).then_some(()).ok_or_else(|| {
        unfit(&table.name, "it has format version 1").help("set its property `format-version` to 2")
    })
}

impl Target {
    pub(super) fn new(config: Config, schema: SchemaRef) -> Result<Self> {
        Ok(Self { catalog: Catalog::new(&config.connection)?, config, schema })
    }

    pub(super) fn alters(&self) -> bool {
        self.config.schema_changes == SchemaChanges::Evolve
    }

    /// The columns of the rows that the single table gets.
    pub(super) fn own_fields(&self, table: Option<&Table>) -> Result<Vec<Field>> {
        let is_written = |name: &String| {
            self.config.mode != WriteMode::Changes
                || !ABOUT_CHANGES.contains(&name.as_str())
                || self.config.key.contains(name)
                || table.is_some_and(|of| of.metadata.schema().fields.iter().any(|field| field.name == *name))
        };
        let version = table.map_or(self.config.format_version, |table| table.metadata.format_version.into());
        let schema = table.map_or_else(|| self.schema.clone(), |table| renames::schema(table, &self.schema));
        fields_for(schema.fields().iter().filter(|column| is_written(column.name())), version >= 3)
    }

    /// The request that creates a table. With `{_table}`, it has the partitions that fit its columns.
    pub(super) fn creation(&self, name: &TableName, own: &[Field], key: &[String]) -> Result<Value> {
        let mut schema = Schema { schema_id: 0, identifier_field_ids: Vec::new(), fields: Vec::new() };
        Evolution { table: name, alters: true, replaces: false, last_id: 0 }.members(
            &mut schema.fields,
            own,
            "",
        )?;
        if !is_keyed_result(&self.schema) {
            evolve::identify(&mut schema, key);
        }
        let mut partitions = Vec::new();
        for (transform, column) in self.config.partitions()? {
            let source = schema.fields.iter().find(|field| field.name == column);
            let Some(source) = source.filter(|field| transform.result(&field.kind).is_some()) else {
                if self.config.has_many() {
                    continue;
                }
                let why = source
                    .map_or("the rows have no such column".to_owned(), |of| format!("it is {}", of.kind));
                return Err(invalid(format!("`{column}` cannot be partitioned by {transform}: {why}"))
                    .help("change `partitionBy`, or compute or `cast` the column in a step"));
            };
            let suffix = format!("_{transform}").replace('[', "_").replace(']', "");
            let name = if transform == Transform::Identity {
                column.to_owned()
            } else {
                format!("{column}{suffix}")
            };
            partitions.push(json!({"source-id": source.id, "field-id": 1000 + partitions.len(), "name": name, "transform": transform}));
        }
        let mut properties = BTreeMap::from([
            ("format-version".to_owned(), self.config.format_version.to_string()),
            ("write.metadata.delete-after-commit.enabled".to_owned(), "true".to_owned()),
        ]);
        if self.config.expires(true) {
            properties.extend(super::expire::properties(self.config.maintenance.keep_snapshots));
        }
        properties.extend(self.config.properties.clone());
        let mut request = json!({
            "name": name.name, "schema": schema, "partition-spec": {"spec-id": 0, "fields": partitions},
            "properties": properties, "stage-create": false,
        });
        if let Some(folder) = &self.config.location {
            request["location"] = format!("{}/{}", folder.trim_end_matches('/'), uuid::Uuid::new_v4()).into();
        }
        Ok(request)
    }

    /// The request that creates the single table.
    pub(super) fn own_creation(&self) -> Result<Value> {
        let name = self.config.name()?;
        if self.config.mode != WriteMode::Append && self.config.key.is_empty() {
            return Err(invalid(format!("`{name}` does not exist yet, so it needs `key`"))
                .help("name the columns that identify a row, such as the source's primary key"));
        }
        self.creation(&name, &self.own_fields(None)?, &self.config.key)
    }

    /// The indices of those among a table's fields that the rows fill.
    pub(super) fn filled(&self, table: &Table, fields: &[Field]) -> Vec<usize> {
        let schema = renames::schema(table, &self.schema);
        let names = || schema.fields().iter().map(|column| column.name());
        names().filter_map(|name| same_name(name, fields.iter().map(|field| &field.name), names())).collect()
    }

    /// Whether another writer has altered a column that the rows fill, since the single table had these fields.
    pub(super) fn has_changed(&self, table: &Table, before: &[Field]) -> bool {
        let now = written_fields(table);
        let is_required = |field: &&Field| field.required;
        self.filled(table, before).into_iter().any(|at| !now.contains(&before[at]))
            || now.iter().filter(is_required).any(|field| !before.contains(field))
    }

    /// Refuses a table whose rows cannot be found by the key.
    fn check_key_columns(&self, table: &Table) -> Result<()> {
        let (own, fields) = (self.own_fields(Some(table))?, &table.metadata.schema().fields);
        let has_rows = |of: &Snapshot| of.summary.get("total-records").is_none_or(|count| count != "0");
        if let Some(name) = self
            .config
            .key
            .iter()
            .find(|name| target_of(&renames::name(table, &self.schema, name), fields, &own).is_none())
            && table.metadata.current().is_some_and(has_rows)
        {
            return Err(unfit(
                &table.name,
                format!("it has rows, but no column `{name}` of the key to find them by"),
            )
            .help("give the column that name, or change `key`"));
        }
        Ok(())
    }

    /// The single table with the columns that the rows need.
    pub(super) fn with_columns(&self, table: &Table) -> Result<Table> {
        self.check_key_columns(table).and_then(|()| self.with_added_columns(table))
    }

    fn with_added_columns(&self, table: &Table) -> Result<Table> {
        let own = self.own_fields(Some(table))?;
        let (mut schema, last_id) = (table.metadata.schema().clone(), table.metadata.last_column_id);
        let mut evolution = Evolution { table: &table.name, alters: self.alters(), replaces: false, last_id };
        evolution.members(&mut schema.fields, &own, "")?;
        let mut evolved = table.clone();
        evolve::set_schema(&mut evolved, schema, evolution.last_id);
        Ok(evolved)
    }

    /// The single table as it would take the rows.
    pub(super) fn fitted(&self, table: &Table) -> Result<Table> {
        check_version(table)?;
        self.check_key_columns(table).and_then(|()| self.fitted_if_empty(table))
    }

    /// The same, for a commit that removes its earlier rows.
    pub(super) fn fitted_if_empty(&self, table: &Table) -> Result<Table> {
        check_version(table)?;
        let evolved = self.with_added_columns(table)?;
        let shown = |transform: &Transform, column: &str| format!("{transform}({column})").to_lowercase();
        let fields =
            table.metadata.default_spec().fields.iter().filter(|field| field.transform != Transform::Void);
        let present = Vec::from_iter(fields.map(|field| {
            let steps = table.metadata.field(field.source_id).unwrap_or_default();
            shown(&field.transform, &Vec::from_iter(steps.iter().map(|step| step.name.as_str())).join("."))
        }));
        let wanted = Vec::from_iter(
            self.config
                .partitions()?
                .iter()
                .map(|(transform, column)| shown(transform, &renames::name(table, &self.schema, column))),
        );
        if !wanted.is_empty() && wanted != present {
            return Err(unfit(
                &table.name,
                format!("its partitions are [{}], unlike `partitionBy`", present.join(", ")),
            )
            .help("remove `partitionBy` to use the table's, or change the table's partition spec"));
        }
        self.key(&evolved).map(|_| evolved)
    }

    /// The names of the single table's key, as the table spells them.
    pub(super) fn key(&self, table: &Table) -> Result<Vec<String>> {
        let (schema, own) = (table.metadata.schema(), self.own_fields(Some(table))?);
        let of = |name: &String| target_of(name, &schema.fields, &own).map(|at| &schema.fields[at]);
        let filled =
            |id: &i32| own.iter().filter_map(|column| of(&column.name)).find(|field| field.id == *id);
        let key: Option<Vec<_>> = match &self.config.key[..] {
            _ if self.config.mode == WriteMode::Append => return Ok(Vec::new()),
            [] => schema.identifier_field_ids.iter().map(filled).collect(),
            names => names.iter().map(|name| of(&renames::name(table, &self.schema, name))).collect(),
        };
        let key = key.filter(|key| !key.is_empty()).ok_or_else(|| {
            unfit(&table.name, "it has no identifier fields that the rows have").help("set `key`")
        })?;
        Ok(key.into_iter().map(|field| field.name.clone()).collect())
    }

    /// The single table, after creating it if it is missing.
    pub(super) async fn created(&self) -> Result<Table> {
        let name = self.config.name()?;
        match self.catalog.find(&name).await? {
            Some(table) => check_version(&table).map(|()| table),
            None if is_keyed_result(&self.schema) => {
                self.catalog.create(&name, &own_columns::marked_creation(self)?).await
            }
            None => self.catalog.create(&name, &self.own_creation()?).await,
        }
    }

    /// The single table, after creating or altering it. Several processes may do this at once.
    /// The sink's own table of a result is only altered together with its rows, so it is returned as it will be then.
    pub(super) async fn open(&self) -> Result<Table> {
        let mut retry = self.config.connection.catalog.retry();
        let attempt = async || {
            let table = self.created().await?;
            if own_columns::is_own_result(self, &table) {
                return own_columns::evolved(self, &table);
            }
            match evolve::updates(&table, &mut self.fitted(&table)?) {
                updates if updates.is_empty() => Ok(table),
                updates => self.catalog.commit(&table, updates).await,
            }
        };
        loop {
            match attempt().await {
                Err(error) if error.code() == codes::ICEBERG_CONFLICT => retry.pause(error).await?,
                other => return other,
            }
        }
    }
}

/// The help for committed rows that a table no longer takes.
pub(super) const COMMITTED: &str = "make the table accept the committed rows, and start again: none is lost";

/// Rows in the types of `fields`, and why some do not fit. `counts` says which values matter, by row and field.
pub(super) fn convert(
    rows: &RecordBatch,
    fields: &[Field],
    table: &TableName,
    counts: impl Fn(usize, &Field) -> bool,
) -> Result<(RecordBatch, BTreeMap<usize, RowError>)> {
    let (mut columns, mut refused) = (Vec::new(), BTreeMap::new());
    for field in fields {
        let found =
            By::Name.find(field, fields, rows.schema_ref().fields()).map(|at| Ok(rows.column(at).clone()));
        let found = found.unwrap_or_else(|| By::Name.absent(field, rows.num_rows()))?;
        let (column, lost) = conform(&found, field, By::Name)?;
        for row in lost.into_iter().filter(|row| counts(*row, field)) {
            let (name, kind) = (&field.name, &field.kind);
            let why = match found.logical_nulls().is_some_and(|nulls| nulls.is_null(row)) {
                true => format!("column `{name}` of `{table}` is required, but the value is null"),
                false => {
                    let value = array_value_to_string(&found, row).unwrap_or_default();
                    let advice = rounding::advice(name, found.data_type(), &kind.arrow())
                        .map_or(String::new(), |text| format!("; {text}"));
                    format!("column `{name}` of `{table}`: {kind} cannot hold `{value:.60}` exactly{advice}")
                }
            };
            refused.entry(row).or_insert(RowError::new(codes::ICEBERG_VALUE, why).column(name));
        }
        columns.push(column);
    }
    Ok((RecordBatch::try_new(arrow_schema(fields), columns).map_err(broken)?, refused))
}

pub(super) fn retain(rows: &RecordBatch, is_kept: impl Fn(usize) -> bool) -> Result<RecordBatch> {
    let kept = BooleanArray::from_iter((0..rows.num_rows()).map(|row| Some(is_kept(row))));
    filter_record_batch(rows, &kept).map_err(broken)
}
