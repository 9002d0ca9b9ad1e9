//! The sink's table, created for the rows or checked against them.

use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::relational::is_keyed_result;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};
use serde::Deserialize;

use super::{Settings, WriteMode, own_table};
use crate::catalog::{Column, Index, Table};
use crate::changes::MISSING;
use crate::codes;
use crate::connection::Connection;
use crate::sql::{TableName, list, literal, names, quoted};
use crate::types::declaration;

/// A table that takes rows of one schema.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) table: Table,
    pub(super) mode: WriteMode,
    /// The columns that are written, each with the index of its field.
    pub(super) columns: Vec<(usize, Column)>,
    /// Empty for `append`, and for the copy of a table without a key.
    pub(super) key: Vec<String>,
    /// With `mode: changes`, the fields that name the change and the values that it lacks.
    pub(super) change: Option<usize>,
    pub(super) missing: Option<usize>,
    /// The rows are a query's result, so only all changes of an epoch together have to satisfy the unique indexes.
    pub(super) is_result: bool,
    /// The rows are a query's result, and the index of the key takes null for a value.
    pub(super) has_null_keys: bool,
    pub(super) rules: Rules,
    /// Whether the table already existed when it was opened.
    pub(super) existed: bool,
    /// Whether it is reached through a pooler, so that temporary tables end with their transaction.
    pub(super) pooled: bool,
    /// In a rebuild: the statements that create `table`, an empty temporary copy that exists only during a dry run.
    pub(super) empty_copy: Option<String>,
}

/// What can make the table reject a row, apart from its column types and unique indexes.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub(super) struct Rules {
    /// Foreign keys, triggers, partitions, indexes of expressions, or an encoding that lacks characters.
    pub(super) needs_trial: bool,
    /// All `CHECK` constraints as one, and the numbers of the columns that they use.
    pub(super) condition: Option<String>,
    pub(super) checked: Vec<i16>,
    /// Rules or policies, which `COPY` does not apply.
    pub(super) rewrites: bool,
    pub(super) exclusion: bool,
    /// A foreign key to the table itself.
    pub(super) references_itself: bool,
    /// A delete changes other rows, by a foreign key to the table or to one of its partitions.
    pub(super) cascades: bool,
    /// The sink may look at the rows, which `append` does not need.
    pub(super) readable: bool,
    /// Someone has set the order of day and month for the database or the role. That of the server only follows its locale.
    pub(super) has_date_order: bool,
}

const RULES: &str = "
    SELECT relhastriggers OR relkind = 'p' OR relispartition OR current_setting('server_encoding') <> 'UTF8'
            OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indexprs IS NOT NULL OR indpred IS NOT NULL)) AS needs_trial,
        (SELECT string_agg('(' || pg_get_expr(conbin, conrelid) || ') IS NOT FALSE', ' AND ' ORDER BY conname)
            FROM pg_constraint WHERE conrelid = c.oid AND contype = 'c') AS condition,
        ARRAY(SELECT DISTINCT unnest(coalesce(conkey, '{0}')) FROM pg_constraint WHERE conrelid = c.oid AND contype = 'c' ORDER BY 1) AS checked,
        relhasrules OR relrowsecurity AS rewrites,
        EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisexclusion) AS exclusion,
        EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND confrelid = c.oid) AS references_itself,
        EXISTS (SELECT FROM pg_constraint WHERE confdeltype IN ('c', 'n', 'd')
            AND confrelid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)))) AS cascades,
        has_table_privilege(c.oid, 'SELECT') AS readable,
        EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) setting WHERE setting ~* '^datestyle=.*(dmy|mdy|ymd)'
            AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
            AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user))) AS has_date_order
    FROM pg_class c";

impl Target {
    /// The table's current definition, which stays valid until the caller's transaction ends.
    pub(super) async fn open(connection: &Connection, settings: &Settings, schema: &Schema) -> Result<Self> {
        let existed = connection.is(&settings.table.exists()).await?;
        if existed {
            connection.run(&format!("LOCK ONLY {} IN ROW EXCLUSIVE MODE", settings.table.sql())).await?;
        } else if settings.create {
            check_capitals(connection, settings).await?;
            if is_keyed_result(schema) {
                connection
                    .run(&create(&Settings { key: Vec::new(), ..settings.clone() }, schema, "")?)
                    .await?;
                super::result::complete(connection, settings).await?;
            } else {
                connection.run(&create(settings, schema, "PRIMARY KEY")?).await?;
                own_table::mark_created(connection, settings).await?;
            }
        }
        let mut table = Table::get(connection, &settings.table).await?;
        if own_table::add_columns(connection, settings, schema, &table).await? {
            table = Table::get(connection, &settings.table).await?;
        }
        let rules = rules(connection, &table).await?;
        let here = |error: Error| error.in_split(&settings.server.place);
        let field = |name: &str| schema.index_of(name).ok().filter(|_| settings.mode == WriteMode::Changes);
        Ok(Self {
            columns: columns(settings, schema, &table).map_err(here)?,
            key: key(settings, schema, &table).map_err(here)?,
            change: field(&settings.change_column),
            missing: field(MISSING),
            is_result: is_keyed_result(schema),
            has_null_keys: is_keyed_result(schema)
                && connection.is(&takes_null_keys(&table, &settings.key)).await?,
            mode: settings.mode,
            table,
            rules,
            existed,
            pooled: connection.pooled,
            empty_copy: None,
        })
    }

    /// Whether the table's definition is still the same.
    pub(super) async fn is_current(&self, connection: &Connection) -> Result<bool> {
        if self.empty_copy.is_some() {
            return Ok(true);
        }
        let table = Table::find(connection, &self.table.name).await?;
        Ok(table.as_ref() == Some(&self.table) && rules(connection, &self.table).await? == self.rules)
    }

    /// The written columns in SQL.
    pub(super) fn names(&self) -> String {
        names(self.columns.iter().map(|(_, column)| &column.name))
    }

    /// The unique indexes that rows can violate: not the key's, nor those that the server fills itself.
    pub(super) fn unique(&self) -> impl Iterator<Item = &Index> {
        let is_ours = |name: &String| self.columns.iter().any(|(_, column)| column.name == *name);
        let counts = move |key: &Vec<String>| !same(key, &self.key) && key.iter().any(is_ours);
        self.table.indexes.iter().filter(move |index| index.key.as_ref().is_none_or(counts))
    }

    /// Whether its `CHECK` constraints use only columns whose values come from the rows.
    pub(super) fn rows_decide_checks(&self) -> bool {
        let is_ours =
            |number: &i16| self.columns.iter().any(|(_, c)| c.number == *number && !c.always_identity);
        self.rules.checked.iter().all(is_ours)
    }

    /// Whether accepting a row depends on other rows in the table.
    pub(super) fn rows_interact(&self) -> bool {
        !self.is_result && self.unique().next().is_some()
            || self.rules.exclusion
            || self.rules.references_itself
    }
}

/// The number of a table's rows; 0 if it does not exist.
pub(super) async fn count(connection: &Connection, name: &TableName) -> Result<u64> {
    let Some(table) = Table::find(connection, name).await? else { return Ok(0) };
    let count = connection.value(&format!("SELECT count(*) FROM {}", table.only())).await?;
    Ok(count.and_then(|count| count.parse().ok()).expect("a count is a number"))
}

async fn rules(connection: &Connection, table: &Table) -> Result<Rules> {
    Ok(connection.records(&format!("{RULES} WHERE oid = {}", table.oid)).await?.pop().unwrap_or_default())
}

/// Refuses to create `user` for `table: User` if the table `"User"` exists.
pub(super) async fn check_capitals(connection: &Connection, settings: &Settings) -> Result<()> {
    let (table, written) = (&settings.table, literal(&settings.written));
    let (schema, name) = (literal(&table.schema), literal(&table.name));
    let meant = format!(
        "SELECT format('%I.%I', nspname, relname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND lower(relname) = lower({name}) AND strpos({written}, relname) > 0
            AND (nspname = {schema} OR lower(nspname) = {schema} AND strpos({written}, nspname) > 0)"
    );
    let Some(meant) = connection.value(&meant).await? else { return Ok(()) };
    let message = format!("`{}` means `{table}`, which does not exist, but `{meant}` does", settings.written);
    Err(Error::bad_input(codes::POSTGRES_NO_TABLE, message)
        .in_split(&settings.server.place)
        .help(format!("write `table: '{meant}'`, or `table: {table}` to create another table")))
}

/// Whether two keys have the same columns, in any order.
pub(super) fn same(one: &[String], other: &[String]) -> bool {
    one.len() == other.len() && one.iter().all(|name| other.contains(name))
}

/// The condition that the key has an index with `NULLS NOT DISTINCT`, which servers before 15 have no column for.
fn takes_null_keys(table: &Table, key: &[String]) -> String {
    let numbers = list(key.iter().filter_map(|name| Some(table.column(name)?.number.to_string())));
    format!(
        "EXISTS (SELECT FROM pg_index i WHERE indrelid = {} AND to_jsonb(i) ->> 'indnullsnotdistinct' = 'true' AND indpred IS NULL
            AND indkey::int2[] @> '{{{numbers}}}' AND indkey::int2[] <@ '{{{numbers}}}')",
        table.oid
    )
}

pub(super) fn create(settings: &Settings, schema: &Schema, constraint: &str) -> Result<String> {
    if settings.mode != WriteMode::Append && settings.key.is_empty() && !is_keyed_result(schema) {
        return Err(Error::bad_input(
            codes::POSTGRES_SETTINGS,
            format!("the table `{}` cannot be created without a key", settings.table),
        )
        .help("name its columns in `key`"));
    }
    let fields = schema.fields().iter().filter(|field| !settings.is_optional(field.name()));
    let columns =
        fields.filter_map(|field| Some(format!("{} {}", quoted(field.name()), declaration(field)?)));
    let key = settings.key.first().map(|_| format!("{constraint} ({})", names(&settings.key)));
    Ok(format!("CREATE TABLE {} ({})", settings.table.sql(), list(columns.chain(key))))
}

fn columns(settings: &Settings, schema: &Schema, table: &Table) -> Result<Vec<(usize, Column)>> {
    let (mut columns, of) = (Vec::new(), &table.name);
    for (number, field) in schema.fields().iter().enumerate() {
        let name = field.name();
        match table.column(name) {
            // The server would store the base64 text, not the bytes that it encodes.
            Some(column) if field.data_type().is_string() && column.base.arrow().is_binary() => {
                let message = format!("the column `{name}` of `{of}` is bytea, and the rows have text");
                return Err(Error::bad_input(codes::POSTGRES_TABLE_MISFIT, message).help(format!(
                    "for base64, as in JSON, set `schema: {{{name}: binary}}` in the source; otherwise compute it \
                     with `decode({name}, 'hex')`, or `CAST({name} AS BYTEA)` for the text itself"
                )));
            }
            Some(column) if !column.generated && converts(field.data_type(), &column.base.arrow()) => {
                columns.push((number, column.clone()))
            }
            Some(column) => {
                let kind = if column.generated { "generated" } else { &column.sql };
                let message = format!(
                    "the column `{name}` of `{of}` is {kind}, and does not accept {}",
                    type_name(field.data_type())
                );
                return Err(Error::bad_input(codes::POSTGRES_TABLE_MISFIT, message)
                    .help("cast or drop it in a step, or alter the table"));
            }
            None if settings.is_optional(name) => {}
            None if *name == settings.change_column => {
                return Err(Error::bad_input(
                    codes::POSTGRES_TABLE_MISFIT,
                    format!("the rows are changes, and `{of}` has no column `{name}`"),
                )
                .help("`mode: changes` applies them to the table, deletes included"));
            }
            None => return Err(no_column(table, schema, field, settings.mode)),
        }
    }
    if let Some(column) =
        table.columns.iter().find(|c| c.not_null && !c.has_default && schema.index_of(&c.name).is_err())
    {
        return Err(Error::bad_input(
            codes::POSTGRES_TABLE_MISFIT,
            format!("the table `{of}` needs a value for `{}`, which the rows lack", column.name),
        )
        .help("compute it in a step, or give the column a default"));
    }
    Ok(columns)
}

fn no_column(table: &Table, schema: &Schema, field: &Field, mode: WriteMode) -> Error {
    let (name, of) = (field.name(), &table.name);
    let is_meant =
        |other: &&String| other.to_lowercase() == name.to_lowercase() && schema.index_of(other).is_err();
    let help = match table.columns.iter().map(|column| &column.name).find(is_meant) {
        Some(meant) => format!("it has `{meant}`: add the step `rename: {{{name}: {meant}}}`"),
        None => format!(
            "drop or rename it in a step, or run `ALTER TABLE {} ADD {} {}`{}",
            of.sql(),
            quoted(name),
            declaration(field).unwrap_or_default(),
            if mode == WriteMode::Changes {
                ", with the `DEFAULT` that the source's column was added with; if that was renamed, rename it here instead"
            } else {
                ""
            }
        ),
    };
    Error::bad_input(codes::POSTGRES_TABLE_MISFIT, format!("the table `{of}` has no column `{name}`"))
        .help(help)
}

/// Whether some values of one type are values of the other. Text can be anything.
fn converts(from: &DataType, to: &DataType) -> bool {
    let family = |kind: &DataType| match kind {
        DataType::Dictionary(..) => None,
        DataType::Boolean => Some("bool"),
        _ if kind.is_numeric() => Some("number"),
        _ if kind.is_temporal() => Some("time"),
        _ if kind.is_nested() => Some("nested"),
        _ if kind.is_binary() => Some("binary"),
        _ => None,
    };
    family(from).zip(family(to)).is_none_or(|(from, to)| from == to)
}

fn key(settings: &Settings, schema: &Schema, table: &Table) -> Result<Vec<String>> {
    if settings.mode == WriteMode::Append || settings.key.is_empty() && is_keyed_result(schema) {
        return Ok(Vec::new());
    }
    let key = if settings.key.is_empty() { table.key() } else { &settings.key };
    let unique = table.indexes.iter().filter_map(|index| index.key.as_ref()).any(|of| same(of, key));
    if !unique || key.iter().any(|name| schema.index_of(name).is_err()) {
        return Err(Error::bad_input(
            codes::POSTGRES_TABLE_MISFIT,
            format!(
                "the table `{}` has no unique index on the rows' key ({})",
                table.name,
                list(&settings.key)
            ),
        )
        .help("name the columns of its primary key or of a unique index in `key`, or create such an index"));
    }
    Ok(key.to_vec())
}
