//! A table's columns at one LSN, compared with the plan's.

use std::sync::LazyLock;

use arrow::datatypes::DataType;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::SchemaFact;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Result};

use super::many::{Described, Many};
use super::pgoutput::Attribute;
use super::{COPY_AGAIN, Copied, Followed, SchemaChanges, Session, snapshot};
use crate::catalog::{Column, PartitionKeys, Table};
use crate::codes;
use crate::layout::Phase;
use crate::sql::{TableName, list};
use crate::types::Type;

/// How a table's changes map to rows. Column indices are relative to a change.
#[derive(Clone)]
pub(super) struct Relation<'a> {
    pub(super) table: &'a Table,
    pub(super) name: String,
    pub(super) columns: Vec<Attribute>,
    /// The columns that identify a row; empty if only the whole row does.
    pub(super) key: Vec<usize>,
    /// The columns by which a row can be found in the table; empty if it cannot.
    pub(super) lookup: Vec<usize>,
    /// The columns whose values are read from the table, because the change may have them under an earlier name.
    pub(super) reread: Vec<usize>,
    /// For each column of the plan, or of a separate table, the one that has its value.
    pub(super) planned: Vec<Option<usize>>,
    /// The columns that the plan does not have.
    pub(super) extra: Vec<usize>,
    /// The columns whose values are delivered.
    pub(super) needed: Vec<usize>,
    /// Matches the rows whose changes are skipped because a snapshot has yet to deliver them.
    pub(super) remaining: Option<String>,
    /// Why all its changes are dead letters.
    pub(super) error: Option<RowError>,
    pub(super) phase: Option<Phase>,
    /// The definition of changes that the catalog no longer describes. Their `table` is empty.
    pub(super) former: Option<Described>,
}

impl<'a> Relation<'a> {
    /// Delivers the changes of a separate table with the columns that it had then. `now` is that table, if it is still read.
    pub(super) fn former(
        many: &Many,
        name: &TableName,
        now: Option<&Table>,
        (columns, key): (Vec<Attribute>, Option<Vec<usize>>),
    ) -> Self {
        static NO_TABLE: LazyLock<Table> = LazyLock::new(Table::default);
        let number = |name: &String| columns.iter().position(|column| column.name == *name);
        let key = key.or_else(|| snapshot::key_of(now?).iter().map(number).collect()).unwrap_or_default();
        let is_generated =
            |at: &usize| now.and_then(|now| now.column(&columns[*at].name)).is_some_and(|of| of.generated);
        let needed: Vec<_> = (0..columns.len()).filter(|at| !is_generated(at)).collect();
        let named = |all: &[usize]| Vec::from_iter(all.iter().map(|at| &columns[*at]));
        let described = many.describe_former(name, now, &named(&needed), &named(&key));
        Self {
            table: &NO_TABLE,
            name: described.name.clone(),
            planned: needed.iter().copied().map(Some).collect(),
            lookup: Vec::new(),
            reread: Vec::new(),
            extra: Vec::new(),
            remaining: None,
            error: None,
            phase: Some(Phase::Outdated),
            former: Some(described),
            columns,
            key,
            needed,
        }
    }

    pub(super) fn described<'m>(&'m self, many: &'m Many) -> &'m Described {
        self.former.as_ref().unwrap_or_else(|| &many.described[&self.table.oid])
    }

    /// Maps the changes of a separate table to its current columns. Those that they predate have their initial value.
    pub(super) fn separate(
        table: &'a Table,
        name: String,
        Followed { copied, again, outdated, upserts, .. }: &Followed,
        columns: Vec<Attribute>,
    ) -> Result<Self> {
        let number = |name: &String| columns.iter().position(|column| column.name == *name);
        let key = snapshot::key_of(table).iter().map(number).collect::<Option<Vec<_>>>().unwrap_or_default();
        let planned: Vec<_> = table.replicated().map(|column| number(&column.name)).collect();
        Ok(Self {
            lookup: lookup(table, &columns, &key).unwrap_or_default(),
            needed: planned.iter().flatten().copied().collect(),
            remaining: (*copied != Copied::All && !upserts)
                .then(|| snapshot::remaining(table, copied))
                .transpose()?,
            reread: Vec::new(),
            extra: Vec::new(),
            error: None,
            former: None,
            phase: again.then_some(Phase::Rebuild).or(outdated.then_some(Phase::Outdated)),
            table,
            name,
            columns,
            key,
            planned,
        })
    }

    /// Maps changes to the planned columns of a table, whose names in the rows start with `prefix`.
    pub(super) fn planned(
        session: &Session<'_>,
        table: &'a Table,
        prefix: &str,
        followed: &Followed,
        columns: Vec<Attribute>,
    ) -> Result<Self> {
        let relation = Self::separate(table, table.name.to_string(), followed, columns)?;
        let number = |name: &String| {
            let name = &table.column(name.strip_prefix(prefix)?)?.name;
            relation.columns.iter().position(|column| column.name == *name)
        };
        Ok(Self { planned: session.columns.iter().map(number).collect(), ..relation })
    }

    /// Applies `schemaChanges`, and records the accepted columns in `followed`. `is_past` says that the
    /// changes are older than `table`.
    pub(super) fn new(
        session: &Session<'_>,
        context: &SourceContext,
        table: &'a Table,
        followed: &mut Followed,
        (mut columns, key): (Vec<Attribute>, Option<Vec<usize>>),
        is_past: bool,
    ) -> Result<Self> {
        let name = table.name.to_string();
        rename(&mut columns, session, table, followed);
        let comparison = Comparison { session, context, table, followed, is_past };
        let error = apply_policy(session, &name, &comparison.differences(&columns))?;
        let obsolete: Vec<bool> = columns.iter().map(|column| comparison.is_obsolete(&column.name)).collect();
        let successors = comparison.successors(&columns);
        let sent = || (0..obsolete.len()).filter(|at| !columns[*at].name.is_empty());
        if error.is_none() {
            let known =
                sent().filter(|at| !obsolete[*at] || followed.columns.contains_key(&columns[*at].name));
            followed.columns = known.map(|at| (columns[at].name.clone(), columns[at].kind)).collect();
        }
        let is_extra = |at: &usize| !session.columns.contains(&columns[*at].name);
        let is_needed = |at: &usize| is_extra(at) || context.projection.contains(&columns[*at].name);
        let extra = sent().filter(is_extra).collect();
        let needed = sent().filter(|at| !obsolete[*at] && is_needed(at)).collect();
        for Column { name, declared, .. } in &successors {
            if columns.iter().all(|column| column.name != *name) {
                columns.push(Attribute { name: name.clone(), kind: *declared });
            }
        }
        let number = |name: &String| columns.iter().position(|column| column.name == *name);
        let key: Vec<usize> = key.or_else(|| table.key().iter().map(number).collect()).unwrap_or_default();
        let lookup = lookup(table, &columns, &key).unwrap_or_default();
        if !successors.is_empty() {
            let names = list(successors.iter().map(|column| format!("`{}`", column.name)));
            let result = match lookup.is_empty() {
                true => {
                    format!("Without a key, their values cannot be read from the table: if so, {COPY_AGAIN}")
                }
                false => "For those changes, their current values are read from the table".to_owned(),
            };
            tracing::warn!(
                "changes of `{name}` have columns that may since have been renamed to {names}. {result}"
            );
        }
        Ok(Self {
            reread: successors
                .iter()
                .filter(|_| !lookup.is_empty())
                .filter_map(|c| number(&c.name))
                .collect(),
            planned: session.columns.iter().map(number).collect(),
            // While rows are sent again, the targets have all of them.
            remaining: (followed.copied != Copied::All && !followed.again)
                .then(|| snapshot::remaining(table, &followed.copied))
                .transpose()?,
            key,
            lookup,
            extra,
            needed,
            table,
            name,
            columns,
            error,
            phase: None,
            former: None,
        })
    }
}

/// Gives columns the names that they have in the plan. Generated ones, which version 18 sends, get none.
fn rename(columns: &mut [Attribute], session: &Session<'_>, table: &Table, followed: &Followed) {
    let taken: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
    for Attribute { name, .. } in columns {
        let now = table.replicated().find(|now| followed.numbers.get(name) == Some(&now.number));
        let is_free = |now: &&Column| session.columns.contains(&now.name) && !taken.contains(&now.name);
        match now.filter(is_free) {
            Some(now) if !session.columns.contains(name) => name.clone_from(&now.name),
            _ if table.column(name).is_some_and(|now| now.generated) => name.clear(),
            _ => {}
        }
    }
}

/// The columns by which the row of a change can be found in the table as it is now.
fn lookup(table: &Table, columns: &[Attribute], key: &[usize]) -> Option<Vec<usize>> {
    let number = |name: &String| columns.iter().position(|column| column.name == *name);
    let PartitionKeys { common, bounds, .. } = &table.partition_keys;
    let found: Vec<usize> = match (table.key(), common.as_slice()) {
        ([], []) => return None,
        ([], _) => common.iter().chain(bounds).map(number).collect::<Option<_>>()?,
        _ => key.to_vec(),
    };
    found.iter().all(|at| table.column(&columns[*at].name).is_some()).then_some(found)
}

/// Returns the error of all changes, if they are dead letters.
fn apply_policy(session: &Session<'_>, table: &str, differences: &[String]) -> Result<Option<RowError>> {
    if differences.is_empty() {
        return Ok(None);
    }
    let message = format!("the columns of `{table}` have changed: {}", list(differences));
    match session.settings.schema_changes {
        SchemaChanges::Halt => Err(Error::bad_input(codes::POSTGRES_SCHEMA_CHANGED, message).help(
            "run or apply the manifest again, which adds new columns to the plan; declare a new type in `schema`; \
             `schemaChanges: evolve` accepts all changes",
        )),
        SchemaChanges::Dlq => Ok(Some(RowError::new(codes::POSTGRES_SCHEMA_CHANGED, message))),
        SchemaChanges::Evolve => {
            tracing::warn!("{message}; new ones are in `_extra` until the manifest is run or applied again");
            Ok(None)
        }
    }
}

/// Compares the columns of changes with the plan. What a later schema change has undone is no difference,
/// because no new plan could accept it.
struct Comparison<'a> {
    session: &'a Session<'a>,
    context: &'a SourceContext,
    table: &'a Table,
    followed: &'a Followed,
    is_past: bool,
}

impl Comparison<'_> {
    /// Whether a column that the plan lacks has since been dropped or renamed.
    fn is_obsolete(&self, name: &String) -> bool {
        !name.is_empty()
            && !self.session.columns.contains(name)
            && self.table.column(name).is_none()
            && (self.is_past || self.followed.columns.contains_key(name))
    }

    /// The delivered columns that an obsolete one may have been renamed to. The stream has no column numbers.
    fn successors(&self, columns: &[Attribute]) -> Vec<Column> {
        let Followed { numbers, columns: accepted, .. } = self.followed;
        let is_dropped = |name: &String| {
            accepted.contains_key(name)
                && numbers
                    .get(name)
                    .is_some_and(|number| self.table.columns.iter().all(|c| c.number != *number))
        };
        let Some(last) = columns.iter().rposition(|c| self.is_obsolete(&c.name) && !is_dropped(&c.name))
        else {
            return Vec::new();
        };
        // A column is sent under its own name if that name is known to mean it, or if it is newer than the others.
        let is_sent = |now: &Column| {
            let at = columns.iter().position(|column| column.name == now.name);
            at.is_some_and(|at| at > last || numbers.get(&now.name) == Some(&now.number))
        };
        self.table
            .replicated()
            .filter(|now| self.context.projection.contains(&now.name) && !is_sent(now))
            .cloned()
            .collect()
    }

    /// Schema changes that affect the plan. A planned column that an old change predates is null.
    fn differences(&self, columns: &[Attribute]) -> Vec<String> {
        let Self { session, context, table, followed, is_past } = *self;
        let mut found = Vec::new();
        for Attribute { name, kind } in columns.iter().filter(|column| !column.name.is_empty()) {
            let current = table.column(name).filter(|now| now.declared == *kind);
            let retyped = followed.columns.get(name).is_some_and(|before| before != kind)
                && context.projection.contains(name)
                && (current.is_some() || !is_past);
            let base: Type = current.map_or(*kind, |now| now.base);
            match context.full_schema.field_with_name(name).map(|field| field.data_type()) {
                // Only `table` steps get such rows, and they keep no other columns than the planned ones.
                Err(_)
                    if self.is_obsolete(name)
                        || SchemaFact::KEEPS_REJECTED.is_set(&context.full_schema)
                            && context.config["schemaChanges"].is_null() => {}
                Err(_) => found.push(format!("`{name}` is new")),
                Ok(planned) if retyped && ![base.arrow(), DataType::Utf8View].contains(planned) => {
                    found
                        .push(format!("`{name}` is {} now", conveyor_model::types::type_name(&base.arrow())));
                }
                Ok(_) => {}
            }
        }
        let is_current =
            |name: &str| session.tables.iter().flat_map(Table::replicated).any(|now| now.name == name);
        let is_gone = |name: &&String| {
            context.projection.contains(name)
                && columns.iter().all(|column| column.name != **name)
                && !(is_past && is_current(name))
        };
        found.extend(followed.columns.keys().filter(is_gone).map(|name| format!("`{name}` is gone")));
        found
    }
}
