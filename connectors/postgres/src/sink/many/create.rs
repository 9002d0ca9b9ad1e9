//! Creates the schemas, types and tables that a definition needs. All of it runs within a transaction.

use std::collections::BTreeMap;

use conveyor_connector_sdk::tables::{Definition, TypeKind, UserType};
use conveyor_model::{Error, Kind, Result};
use serde::Deserialize;

use super::piece::Original;
use super::record::{Record, Records};
use super::{alter, misfit, naming, partitions, source};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::layout::Attribute;
use crate::sink::Settings;
use crate::sql::{list, literal, names, quoted};

/// Records which table copies this one and, with `create`, creates it and its types. Nothing that earlier rows need
/// is changed, so this may run ahead of their commit.
pub(super) async fn missing(connection: &Connection, settings: &Settings, original: &Original) -> Result<()> {
    let (definition, records) = (&original.definition, Records::new(connection, settings, original)?);
    check(definition)?;
    let name = &records.table;
    naming::record(connection, settings, &source(definition), name).await?;
    if !settings.create {
        return Ok(());
    }
    if original.starts_snapshot() && !original.layout.partition {
        partitions::free_name(connection, settings, name).await?;
    }
    let exists = connection.is(&name.exists()).await?;
    if !definition.types.is_empty() {
        types(connection, settings, original, &records).await?;
    }
    if exists {
        return Ok(());
    }
    schema(connection, &name.schema).await?;
    let columns = &original.layout.columns;
    let key = definition.key.first().map(|_| format!("PRIMARY KEY ({})", names(&definition.key)));
    let create =
        format!("CREATE TABLE {} ({})", name.sql(), list(columns.iter().map(declaration).chain(key)));
    let types = checked_types(columns.iter().map(|column| &column.sql));
    required(connection, &types, &create).await.map_err(|error| alter::stop(name, error))?;
    naming::record_creation(connection, settings, name).await?;
    if !original.has_layout() {
        return Ok(());
    }
    alter::complete(connection, settings, (original, name)).await?;
    records.write(&Record { definition: original.text.clone(), ..Record::default() }).await
}

/// Creates only the types of a table, with their new labels. A default can use such a label once that is committed.
pub(super) async fn only_types(
    connection: &Connection,
    settings: &Settings,
    original: &Original,
) -> Result<()> {
    check(&original.definition)?;
    types(connection, settings, original, &Records::new(connection, settings, original)?).await
}

/// A column in SQL, without its default and constraints.
pub(super) fn declaration(Attribute { name, sql, expression, .. }: &Attribute) -> String {
    let generated = expression.as_ref().map(|sql| format!(" GENERATED ALWAYS AS ({sql}) STORED"));
    format!("{} {sql}{}", quoted(name), generated.unwrap_or_default())
}

/// Creates the types that a table needs, and adds the labels that no rename will provide.
async fn types(
    connection: &Connection,
    settings: &Settings,
    now: &Original,
    records: &Records<'_>,
) -> Result<()> {
    let table = Table::find(connection, &records.table).await?;
    let before = records.read().await?.original().filter(|_| table.is_some());
    // A table of the user's may have other types than the source's.
    let is_needed = table
        .is_none_or(|table| now.layout.columns.iter().any(|of| table.column(&of.name).is_none()))
        || now.is_rebuilt()
        || before.as_ref().is_some_and(|before| before.definition.columns != now.definition.columns)
        || connection.is(&naming::was_created(settings, &records.table)).await?;
    for (at, of) in now.definition.types.iter().enumerate() {
        match (&of.kind, Found::read(connection, of).await?) {
            (TypeKind::Enum(labels), Some(found)) => {
                let (renames, mut place) = (found.renames(before.as_ref(), now, at), String::new());
                for label in labels.iter().rev() {
                    let present = renames.iter().find(|(_, new)| new == label).map_or(label, |(old, _)| old);
                    if !found.labels.contains_key(present) {
                        let add = format!("ALTER TYPE {} ADD VALUE {}{place}", type_name(of), literal(label));
                        required(connection, "", &add).await?;
                    }
                    place = format!(" BEFORE {}", literal(present));
                }
            }
            (_, None) if is_needed => user_type(connection, of).await?,
            _ => {}
        }
    }
    Ok(())
}

/// Renames labels, and adds and drops the attributes of composite types.
pub(super) async fn alter_types(
    connection: &Connection,
    before: Option<&Original>,
    now: &Original,
) -> Result<()> {
    for (at, of) in now.definition.types.iter().enumerate() {
        let Some(found) = Found::read(connection, of).await? else { continue };
        let alter = format!("ALTER TYPE {}", type_name(of));
        for (old, new) in found.renames(before, now, at) {
            required(connection, "", &format!("{alter} RENAME VALUE {} TO {}", literal(&old), literal(&new)))
                .await?;
        }
        let TypeKind::Composite(members) = &of.kind else { continue };
        let mut attributes = found.attributes;
        let old = before
            .and_then(|before| before.definition.types.iter().find(|old| type_name(old) == type_name(of)));
        // Values list attributes by position, so a renamed one still fits.
        if let Some(UserType { kind: TypeKind::Composite(old), .. }) = old
            && !old.iter().map(|(_, kind)| kind).eq(members.iter().map(|(_, kind)| kind))
        {
            for (name, _) in old {
                if attributes.contains(name) && members.iter().all(|(now, _)| now != name) {
                    required(connection, "", &format!("{alter} DROP ATTRIBUTE {}", quoted(name))).await?;
                    attributes.retain(|other| other != name);
                }
            }
        }
        for (name, kind) in members.iter().skip(attributes.len()) {
            required(
                connection,
                &checked_types([kind]),
                &format!("{alter} ADD ATTRIBUTE {} {kind}", quoted(name)),
            )
            .await?;
        }
    }
    Ok(())
}

fn type_name(of: &UserType) -> String {
    format!("{}.{}", quoted(&of.schema), quoted(&of.name))
}

/// A type of the destination.
#[derive(Deserialize)]
struct Found {
    /// With their object ids.
    labels: BTreeMap<String, u32>,
    attributes: Vec<String>,
}

impl Found {
    async fn read(connection: &Connection, of: &UserType) -> Result<Option<Self>> {
        let query = format!(
            "SELECT (SELECT coalesce(json_object_agg(enumlabel, oid::int8), '{{}}') FROM pg_enum WHERE enumtypid = t.oid) AS labels,
                ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped) AS attributes
            FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace WHERE nspname = {} AND typname = {}",
            literal(&of.schema),
            literal(&of.name)
        );
        Ok(connection.records(&query).await?.pop())
    }

    /// The old and the new text of the labels to rename, for the type with this index in `now`.
    fn renames(&self, before: Option<&Original>, now: &Original, index: usize) -> Vec<(String, String)> {
        let (before, mut now) = (before.map(Original::labels).unwrap_or_default(), now.labels());
        now.retain(|(_, at, _)| *at == index);
        let renames =
            now.iter().filter(|(.., new)| !self.labels.contains_key(*new)).filter_map(|(oid, _, new)| {
                let (.., old) = before.iter().find(|(other, ..)| other == oid)?;
                // Within one database, the type is the source's own.
                let is_free = self.labels.get(*old)? != oid && now.iter().all(|(.., text)| text != old);
                is_free.then(|| ((*old).clone(), (*new).clone()))
            });
        renames.collect()
    }
}

/// Creates a schema if it is missing. Only then is the permission required.
pub(in crate::sink) async fn schema(connection: &Connection, name: &str) -> Result<()> {
    if connection.is(&format!("EXISTS (SELECT FROM pg_namespace WHERE nspname = {})", literal(name))).await? {
        return Ok(());
    }
    required(connection, "", &format!("CREATE SCHEMA {}", quoted(name))).await
}

async fn user_type(connection: &Connection, of: &UserType) -> Result<()> {
    let name = type_name(of);
    let create = match &of.kind {
        TypeKind::Enum(labels) => {
            format!("TYPE {name} AS ENUM ({})", list(labels.iter().map(|label| literal(label))))
        }
        TypeKind::Domain(base) => format!("DOMAIN {name} AS {base}"),
        TypeKind::Range(base) => format!("TYPE {name} AS RANGE (subtype = {base})"),
        TypeKind::Composite(members) => {
            format!(
                "TYPE {name} AS ({})",
                list(members.iter().map(|(name, kind)| format!("{} {kind}", quoted(name))))
            )
        }
        TypeKind::Extension(extension) => {
            format!("EXTENSION {} SCHEMA {}", quoted(extension), quoted(&of.schema))
        }
    };
    schema(connection, &of.schema).await?;
    required(connection, &checked_types(members(of)), &format!("CREATE {create}")).await
}

/// The types that a type is made of, in SQL.
fn members(of: &UserType) -> Vec<&String> {
    match &of.kind {
        TypeKind::Domain(base) | TypeKind::Range(base) => vec![base],
        TypeKind::Composite(members) => members.iter().map(|(_, kind)| kind).collect(),
        TypeKind::Enum(_) | TypeKind::Extension(_) => Vec::new(),
    }
}

/// A definition is data, and may have come through a topic or a file.
fn check(definition: &Definition) -> Result<()> {
    let Definition { columns, key, types, generated, .. } = definition;
    let generated = generated.iter().flat_map(|column| [&column.sql, &column.expression]);
    let mut types =
        columns.iter().map(|column| &column.sql).chain(types.iter().flat_map(members)).chain(generated);
    let fault = if columns.is_empty() {
        "it has no columns".to_owned()
    } else if let Some(name) = key.iter().find(|name| columns.iter().all(|column| column.name != **name)) {
        format!("its rows lack the key column `{name}`")
    } else if let Some(kind) = types.find(|kind| !is_contained(kind)) {
        format!("`{kind}` is not a type or an expression")
    } else {
        return Ok(());
    };
    Err(misfit(format!(
        "`{}` cannot be copied, because {fault}: leave it out in the source",
        definition.qualified()
    )))
}

/// Whether a piece of SQL cannot affect the text around it: its quotes and parentheses are closed, and it has
/// no comment and no further statement.
pub(super) fn is_contained(sql: &str) -> bool {
    let (mut quote, mut depth, mut before) = (None, 0, ' ');
    for letter in sql.chars() {
        match (quote, before, letter) {
            (_, _, '\0') | (Some('\''), '\\', '\'') => return false,
            (Some(open), ..) => quote = quote.filter(|_| letter != open),
            (_, _, ';' | '$') | (_, '-', '-') | (_, '/', '*') => return false,
            (_, _, '\'' | '"') => quote = Some(letter),
            (_, _, '(') => depth += 1,
            (_, _, ')') if depth == 0 => return false,
            (_, _, ')') => depth -= 1,
            _ => {}
        }
        before = letter;
    }
    quote.is_none() && depth == 0
}

/// A statement that fails unless each text names a type and nothing else.
pub(super) fn checked_types<'a>(types: impl IntoIterator<Item = &'a String>) -> String {
    format!("SELECT {}", list(types.into_iter().map(|kind| format!("{}::regtype", literal(kind)))))
}

/// Runs a statement after the [`checked_types`]. If the server refuses it, the transaction stays usable.
pub(super) async fn required(connection: &Connection, types: &str, statement: &str) -> Result<()> {
    connection.run("SAVEPOINT define").await?;
    let Err(fault) = connection.run(&format!("{types}; {statement}; RELEASE define")).await else {
        return Ok(());
    };
    let error = Error::from(fault);
    if error.kind() == Kind::Unavailable {
        return Err(error);
    }
    connection.run("ROLLBACK TO define; RELEASE define").await?;
    if error.code() == codes::POSTGRES_RIGHTS {
        return Err(error.help(format!("grant it, or run this as a user who has it: `{statement}`")));
    }
    let why = error.cause_text().unwrap_or_default();
    Err(misfit(format!("PostgreSQL refuses `{statement:.1000}`: {why}")))
}

/// Like [`required`], but a refusal is a warning. Returns whether it succeeded.
pub(super) async fn optional(connection: &Connection, types: &str, statement: &str) -> Result<bool> {
    match required(connection, types, statement).await {
        Err(error) if error.kind() == Kind::BadInput => {
            tracing::warn!(%error, "a table's definition differs from the source's");
            Ok(false)
        }
        other => other.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_from_a_definition_stays_in_its_place() {
        for sql in ["numeric(5,-2)[]", r#"s."a;""b)""#, r"(a || '--;''\d'::text)"] {
            assert!(is_contained(sql), "{sql}");
        }
        for sql in ["int; SELECT 1", "int) (", "int --", "/*", "$$", "'open", "(", r"E'\'"] {
            assert!(!is_contained(sql), "{sql}");
        }
    }
}
