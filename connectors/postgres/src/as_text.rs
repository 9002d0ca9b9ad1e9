//! Tells the planner which columns are read as text, but do not compare as text does.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use conveyor_model::Result;
use conveyor_model::relational::TextOf;

use crate::catalog::Table;
use crate::connection::Connection;
use crate::server::Server;
use crate::types::{Builtin, Type};

/// The columns that are read as text, but compare otherwise. A declared one is what its declaration says.
pub(super) async fn fact(
    server: &Arc<Server>,
    columns: &[(String, Type)],
    declared: &[FieldRef],
) -> Result<BTreeMap<String, TextOf>> {
    let mut enums = Vec::new();
    if columns.iter().any(|(_, kind)| kind.builtin() == Builtin::UNKNOWN) {
        let connection = Connection::open_with(server, &[]).await?;
        let rows = connection.rows("SELECT oid FROM pg_type WHERE typtype = 'e'").await?;
        enums.extend(rows.iter().filter_map(|row| row.get(0)?.parse::<u32>().ok()));
    }
    let mut all = BTreeMap::new();
    for (name, kind) in columns.iter().filter(|(name, _)| declared.iter().all(|field| field.name() != name)) {
        let own = text_of(*kind, &enums);
        // Several tables have a column of this name.
        let known = all.entry(name).or_insert(own);
        if *known != own {
            *known = Some(TextOf::Other);
        }
    }
    Ok(all.into_iter().filter_map(|(name, kind)| Some((name.clone(), kind?))).collect())
}

/// The columns of these tables, but an array of a user's type does not count as an array of text.
pub(super) fn with_own_arrays(columns: &[(String, Type)], tables: &[Table]) -> Vec<(String, Type)> {
    let arrays =
        tables.iter().flat_map(Table::replicated).filter(|of| of.base.builtin() == Builtin::TEXT_ARRAY);
    columns.iter().cloned().chain(arrays.map(|of| (of.name.clone(), of.declared))).collect()
}

fn text_of(kind: Type, enums: &[u32]) -> Option<TextOf> {
    if let Some(element) = kind.element() {
        return text_of(element, enums).map(|_| TextOf::Other);
    }
    match kind.builtin() {
        Builtin::TEXT | Builtin::VARCHAR | Builtin::NAME | Builtin::CHAR => None,
        Builtin::BPCHAR => Some(TextOf::Padded(kind.length().map(|length| length as usize))),
        Builtin::UUID => Some(TextOf::Uuid),
        Builtin::NUMERIC if kind.arrow().is_string() => Some(TextOf::Number),
        _ if enums.contains(&kind.oid) => Some(TextOf::Label),
        _ => kind.arrow().is_string().then_some(TextOf::Other),
    }
}
