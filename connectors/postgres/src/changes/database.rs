//! Reads what a query depends on from the catalog, apart from columns: views, users' functions, collations and unique keys.

use std::collections::BTreeSet;

use conveyor_model::Result;
use conveyor_model::facts::DatabaseCatalog;
use serde::Deserialize;

use crate::catalog::Table;
use crate::connection::Connection;
use crate::sql::{TableName, literal};

/// A built-in function of the same name would probably be chosen, so those are left out. So are the functions of extensions.
const OWN_FUNCTIONS: &str = "
    SELECT DISTINCT proname FROM pg_proc WHERE oid >= 16384 AND pg_function_is_visible(oid)
        AND proname NOT IN (SELECT proname FROM pg_proc WHERE oid < 16384)
        AND oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e')";

/// The collations that order text by its bytes.
const BY_BYTES: [&str; 6] = ["c", "posix", "c.utf8", "c.utf-8", "ucs_basic", "pg_c_utf8"];

#[derive(Deserialize)]
struct View {
    query: String,
    /// The tables and views in the query, as it names them.
    reads: Vec<String>,
}

/// The views among these names in `FROM`, with those below them, and the users' functions. Also returns the names that those views read.
pub(super) async fn describe(
    connection: &Connection,
    names: &[String],
) -> Result<(DatabaseCatalog, Vec<String>)> {
    let mut catalog = DatabaseCatalog::default();
    let functions = connection.rows(OWN_FUNCTIONS).await?;
    catalog.own_functions = functions.iter().filter_map(|row| row.get(0)).map(str::to_owned).collect();
    let (mut open, mut below) = (names.to_vec(), BTreeSet::new());
    while let Some(name) = open.pop() {
        if let Some(View { query, reads }) = view(connection, &name).await? {
            catalog.views.insert(name, query);
            open.extend(reads.into_iter().filter(|name| below.insert(name.clone())));
        }
    }
    Ok((catalog, below.into_iter().collect()))
}

/// The planner has removed the quotes from a name without a schema.
async fn view(connection: &Connection, written: &str) -> Result<Option<View>> {
    let found = match TableName::parse(written) {
        Ok(name) if written.contains('.') => format!("SELECT oid {} AND relkind = 'v'", name.in_catalog()),
        _ => format!(
            "SELECT oid FROM pg_class WHERE relkind = 'v' AND relname IN ({0}, lower({0})) AND pg_table_is_visible(oid)
            ORDER BY relname = {0}",
            literal(written)
        ),
    };
    let Some(oid) = connection.value(&found).await? else { return Ok(None) };
    // Without a search path, each name is printed with its schema. So no source or step of the manifest hides it.
    let query = format!(
        "SET LOCAL search_path = ''; SET LOCAL IntervalStyle = postgres;
        SELECT json_build_object('query', pg_get_viewdef({oid}), 'reads', ARRAY(
            SELECT DISTINCT refobjid::regclass::text FROM pg_depend JOIN pg_rewrite r ON r.oid = objid
            WHERE classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass AND ev_class = {oid} AND refobjid <> {oid}))"
    );
    // A view that was dropped meanwhile has no query.
    Ok(connection.value(&query).await?.and_then(|text| serde_json::from_str(&text).ok()))
}

/// The name and the collation of each column whose text is not ordered by its bytes.
pub(super) async fn collations(connection: &Connection, table: &Table) -> Result<Vec<(String, String)>> {
    // The column of a database's locale depends on its provider, and on the server's version.
    let query = format!(
        "SELECT attname, CASE WHEN collname <> 'default' THEN collname::text
            ELSE coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datcollate::text) END
        FROM pg_attribute JOIN pg_collation c ON c.oid = attcollation, pg_database d
        WHERE attrelid = {} AND attnum > 0 AND NOT attisdropped AND datname = current_database()",
        table.oid
    );
    let rows = connection.rows(&query).await?;
    let all = rows.iter().filter_map(|row| Some((row.get(0)?.to_owned(), row.get(1)?.to_owned())));
    Ok(all.filter(|(_, collation)| !BY_BYTES.contains(&collation.to_lowercase().as_str())).collect())
}

/// A unique index admits several rows with null, so all its columns must have `NOT NULL`.
pub(super) fn unique_keys(table: &Table) -> Vec<Vec<String>> {
    let is_required = |name: &String| table.column(name).is_some_and(|column| column.not_null);
    table
        .indexes
        .iter()
        .filter_map(|index| index.key.clone())
        .filter(|key| key.iter().all(is_required))
        .collect()
}
