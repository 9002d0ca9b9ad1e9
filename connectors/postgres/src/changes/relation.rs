//! A table's columns at one LSN, compared with the plan's.

use arrow::datatypes::DataType;
use conveyor_model::dead_letter::RowError;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Result};

use super::pgoutput::Attribute;
use super::{Copied, Followed, SchemaChanges, Session, snapshot};
use crate::catalog::Table;
use crate::codes;
use crate::sql::list;
use crate::types::Type;

/// How a table's changes map to rows. Column indices are relative to a change.
pub(super) struct Relation<'a> {
    pub(super) table: &'a Table,
    pub(super) name: String,
    pub(super) columns: Vec<Attribute>,
    /// The columns that identify a row; empty if only the whole row does.
    pub(super) key: Vec<usize>,
    /// For each column of the plan, the one that has its value.
    pub(super) planned: Vec<Option<usize>>,
    /// The columns that the plan does not have.
    pub(super) extra: Vec<usize>,
    /// The columns whose values are delivered.
    pub(super) needed: Vec<usize>,
    /// Matches the rows whose changes are skipped because a snapshot has yet to deliver them.
    pub(super) remaining: Option<String>,
    /// Why all its changes are dead letters.
    pub(super) error: Option<RowError>,
}

impl<'a> Relation<'a> {
    /// Applies `schemaChanges`, and records the accepted columns in `followed`.
    pub(super) fn new(
        session: &Session<'_>,
        context: &SourceContext,
        table: &'a Table,
        followed: &mut Followed,
        (mut columns, key): (Vec<Attribute>, Option<Vec<usize>>),
    ) -> Result<Self> {
        let name = table.name.to_string();
        followed.number(table);
        // Changes from before a column was renamed, under a plan from after it.
        for column in columns.iter_mut().filter(|column| !session.columns.contains(&column.name)) {
            let now = table.replicated().find(|now| followed.numbers.get(&column.name) == Some(&now.number));
            if let Some(now) = now.filter(|now| session.columns.contains(&now.name)) {
                column.name.clone_from(&now.name);
            }
        }
        let differences = list(differences(context, table, followed, &columns));
        let message = format!("the columns of `{name}` have changed: {differences}");
        let error = match (!differences.is_empty()).then_some(session.settings.schema_changes) {
            Some(SchemaChanges::Halt) => return Err(Error::bad_input(codes::POSTGRES_SCHEMA_CHANGED, message).help(
                "run or apply the manifest again, which adds new columns to the plan; declare a new type in `schema`; \
                 `schemaChanges: evolve` accepts all changes",
            )),
            Some(SchemaChanges::Dlq) => Some(RowError::new(codes::POSTGRES_SCHEMA_CHANGED, message)),
            Some(SchemaChanges::Evolve) => {
                tracing::warn!("{message}; new ones are in `_extra` until the manifest is run or applied again");
                None
            }
            None => None,
        };
        if error.is_none() {
            followed.columns = columns.iter().map(|column| (column.name.clone(), column.kind)).collect();
        }
        let number = |name: &String| columns.iter().position(|column| column.name == *name);
        let numbers = |test: &dyn Fn(&String) -> bool| {
            (0..columns.len()).filter(|at| test(&columns[*at].name)).collect()
        };
        let is_extra = |name: &String| !session.columns.contains(name);
        Ok(Self {
            key: key.or_else(|| table.key().iter().map(number).collect()).unwrap_or_default(),
            planned: session.columns.iter().map(number).collect(),
            extra: numbers(&is_extra),
            needed: numbers(&|name| is_extra(name) || context.projection.contains(name)),
            remaining: (followed.copied != Copied::All)
                .then(|| snapshot::remaining(table, &followed.copied))
                .transpose()?,
            table,
            name,
            columns,
            error,
        })
    }
}

/// Schema changes that affect the plan. A planned column that an old change predates is null.
fn differences(
    context: &SourceContext,
    table: &Table,
    followed: &Followed,
    columns: &[Attribute],
) -> Vec<String> {
    let mut found = Vec::new();
    for Attribute { name, kind } in columns {
        let retyped = followed.columns.get(name).is_some_and(|before| before != kind)
            && context.projection.contains(name);
        let base: Type = table.column(name).filter(|now| now.declared == *kind).map_or(*kind, |now| now.base);
        match context.full_schema.field_with_name(name).map(|field| field.data_type()) {
            Err(_) if followed.columns.contains_key(name) && table.column(name).is_none() => {}
            Err(_) => found.push(format!("`{name}` is new")),
            Ok(planned) if retyped && ![base.arrow(), DataType::Utf8View].contains(planned) => {
                found.push(format!("`{name}` is {} now", conveyor_model::types::type_name(&base.arrow())));
            }
            Ok(_) => {}
        }
    }
    let is_gone = |name: &&String| {
        context.projection.contains(name) && columns.iter().all(|column| column.name != **name)
    };
    found.extend(followed.columns.keys().filter(is_gone).map(|name| format!("`{name}` is gone")));
    found
}
