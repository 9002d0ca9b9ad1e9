//! Alters a destination table as the source's was altered since the last time.
//!
//! What decides the values of rows must succeed: columns, types and the key. What only matters to other writers, such
//! as a default, is a warning if the server refuses it.

use std::collections::BTreeSet;

use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Error, Result};

use super::create::{self, checked_types, is_contained, optional, required};
use super::destination::is_longer;
use super::piece::Original;
use super::record::Record;
use super::{dependents, naming, partitions};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::layout::{Attribute, ConstraintKind, DefaultValue, Layout, Phase};
use crate::sink::Settings;
use crate::sink::target::same;
use crate::sql::{TableName, list, literal, names, quoted};

/// The statements that add the foreign keys which had to be dropped meanwhile, each with the altered table.
pub(super) type ForeignKeys = Vec<(TableName, String)>;

/// Adapts a table to the source's, and updates its record.
pub(super) async fn follow(
    connection: &Connection,
    settings: &Settings,
    now: &Original,
    name: &TableName,
    record: &mut Record,
) -> Result<ForeignKeys> {
    let before = record.original();
    let mut alteration = Alteration::new(connection, settings, (now, name), before.as_ref()).await?;
    alteration.run(record).await.map_err(|error| stop(name, error))?;
    Ok(alteration.foreign_keys)
}

/// Gives a new table its defaults and `NOT NULL`.
pub(super) async fn complete(
    connection: &Connection,
    settings: &Settings,
    table: (&Original, &TableName),
) -> Result<()> {
    let alteration = Alteration::new(connection, settings, table, None).await?;
    alteration.nullability(&mut BTreeSet::new()).await?;
    alteration.defaults().await
}

/// Adds foreign keys again, once all rows of the transaction are written.
pub(super) async fn restore(connection: &Connection, foreign_keys: &ForeignKeys) -> Result<()> {
    for (table, add) in foreign_keys {
        // The other table may still be behind.
        if !optional(connection, "", add).await? {
            required(connection, "", &format!("{add} NOT VALID"))
                .await
                .map_err(|error| stop(table, error))?;
        }
    }
    Ok(())
}

/// Makes an error about one table stop the sink.
pub(super) fn stop(table: &TableName, error: Error) -> Error {
    if ![codes::POSTGRES_TABLE_MISFIT, codes::POSTGRES_NO_TABLE].contains(&error.code()) {
        return error;
    }
    let message =
        format!("`{table}` cannot follow the source's definition, and keeps its rows: {}", error.message());
    Error::bad_input(codes::POSTGRES_REBUILD, message).help(
        "in the destination, drop what is in the way, such as a view or a foreign key, or create what is missing. \
         If the table is being copied again, you can also drop it. Then run the pipeline again: it continues here",
    )
}

struct Alteration<'a> {
    connection: &'a Connection,
    settings: &'a Settings,
    name: &'a TableName,
    before: Option<&'a Original>,
    now: &'a Original,
    /// The destination.
    ours: Layout,
    /// The sink has created it.
    is_ours: bool,
    is_empty: bool,
    /// It also gets what the source has not changed.
    is_complete: bool,
    /// The columns that were added or converted.
    renewed: BTreeSet<&'a str>,
    foreign_keys: ForeignKeys,
}

impl<'a> Alteration<'a> {
    async fn new(
        connection: &'a Connection,
        settings: &'a Settings,
        (now, name): (&'a Original, &'a TableName),
        before: Option<&'a Original>,
    ) -> Result<Self> {
        let table = Table::get(connection, name).await?;
        let is_ours = connection.is(&naming::was_created(settings, name)).await?;
        Ok(Self {
            is_empty: connection.is(&format!("NOT EXISTS (SELECT FROM {})", table.only())).await?,
            is_complete: now.phase == Some(Phase::Begin) || is_ours && before.is_none(),
            ours: Layout::of(connection, table.oid).await?,
            renewed: BTreeSet::new(),
            foreign_keys: Vec::new(),
            connection,
            settings,
            name,
            before,
            now,
            is_ours,
        })
    }

    async fn run(&mut self, record: &mut Record) -> Result<()> {
        create::alter_types(self.connection, self.before, self.now).await?;
        if let Some(before) = self.before {
            self.drop_constraints(before).await?;
            dependents::drop_domain_checks(self.connection, &before.layout, &self.now.layout, &self.ours)
                .await?;
            self.drop_and_rename(before).await?;
            self.refresh().await?;
        }
        self.drop_generation().await?;
        self.convert().await?;
        self.add().await?;
        self.key().await?;
        if !self.now.has_layout() {
            return Ok(());
        }
        self.refresh().await?;
        self.nullability(&mut record.nullable).await?;
        self.defaults().await?;
        partitions::follow(self.connection, self.settings, self.now, &self.ours, &record.partitions).await
    }

    async fn refresh(&mut self) -> Result<()> {
        self.ours = Layout::of(self.connection, self.ours.oid).await?;
        Ok(())
    }

    fn statement(&self, action: &str) -> String {
        format!("ALTER TABLE {} {action}", self.name.sql())
    }

    async fn must(&self, action: &str) -> Result<()> {
        required(self.connection, "", &self.statement(action)).await
    }

    async fn may(&self, action: &str) -> Result<bool> {
        optional(self.connection, "", &self.statement(action)).await
    }

    fn is_same_table(&self) -> bool {
        self.before.is_some_and(|before| before.layout.oid == self.now.layout.oid)
    }

    /// The column with the same number or, failing that, a dropped one with the same name.
    fn predecessor(&self, column: &Attribute) -> Option<&'a Attribute> {
        let (before, is_same) = (&self.before?.layout, self.is_same_table());
        let is_dropped =
            |old: &&Attribute| !is_same || self.now.layout.columns.iter().all(|c| c.number != old.number);
        let numbered = before.columns.iter().find(|old| is_same && old.number == column.number);
        numbered.or_else(|| before.column(&column.name).filter(is_dropped))
    }

    /// Whether the source has changed a property of a column.
    fn has_changed<T: PartialEq>(&self, column: &Attribute, property: fn(&Attribute) -> &T) -> bool {
        self.before.is_some() && self.predecessor(column).is_none_or(|old| property(old) != property(column))
    }

    /// Whether the destination gets that property.
    fn takes<T: PartialEq>(&self, column: &Attribute, property: fn(&Attribute) -> &T) -> bool {
        self.is_complete || self.renewed.contains(column.name.as_str()) || self.has_changed(column, property)
    }

    /// The source's columns that the destination has, each with its counterpart.
    fn pairs(&self) -> Vec<(&'a Attribute, Attribute)> {
        let columns = self.now.layout.columns.iter();
        columns.filter_map(|column| Some((column, self.ours.column(&column.name)?.clone()))).collect()
    }

    fn has_new_types(&self) -> bool {
        self.pairs().iter().any(|(column, ours)| column.sql != ours.sql && self.takes(column, |c| &c.sql))
    }

    /// A constraint that the source no longer has would reject its rows.
    async fn drop_constraints(&self, before: &Original) -> Result<()> {
        for old in &before.layout.constraints {
            let remains =
                self.now.layout.constraints.iter().any(|now| now.oid == old.oid || now.digest == old.digest);
            let ours = self.ours.constraints.iter().find(|ours| ours.digest == old.digest);
            let Some(ours) = ours.filter(|ours| !remains && ours.kind != ConstraintKind::Primary) else {
                continue;
            };
            let statement = match ours.kind {
                ConstraintKind::Index => {
                    format!("DROP INDEX IF EXISTS {}", self.name.sibling(&ours.name).sql())
                }
                _ => self.statement(&format!("DROP CONSTRAINT IF EXISTS {}", quoted(&ours.name))),
            };
            if optional(self.connection, "", &statement).await? {
                tracing::warn!(
                    "`{}` of {} is dropped, because the source has dropped or replaced it",
                    ours.name,
                    self.name
                );
            }
        }
        Ok(())
    }

    async fn drop_and_rename(&mut self, before: &Original) -> Result<()> {
        let (mut dropped, mut renamed) = (Vec::new(), Vec::new());
        for old in before.layout.columns.iter().filter(|old| self.ours.column(&old.name).is_some()) {
            let is_successor = |now: &&Attribute| self.predecessor(now).is_some_and(|of| of.name == old.name);
            match self.now.layout.columns.iter().find(is_successor) {
                Some(now) if now.name != old.name => renamed.push((quoted(&old.name), quoted(&now.name))),
                // A definition that was overtaken in a topic lacks the newer columns.
                None if !self.is_same_table() || old.number <= self.now.layout.width => dropped.push(old),
                _ => {}
            }
        }
        // Generated columns depend on the others. So does one whose name another column has taken.
        for column in &self.now.layout.columns {
            let Some(old) = self.predecessor(column).filter(|old| old.expression.is_some()) else { continue };
            let has_ended =
                column.expression.is_none() || !self.is_same_table() || old.number != column.number;
            if has_ended && (!dropped.is_empty() || old.expression != column.expression) {
                self.may(&format!("ALTER {} DROP EXPRESSION IF EXISTS", quoted(&old.name))).await?;
                self.renewed.insert(&column.name);
            }
        }
        dropped.cold_sort_by_key(|old| old.expression.is_none());
        for old in dropped {
            dependents::drop_references(self.connection, &self.ours, &old.name).await?;
            self.may(&format!("DROP IF EXISTS {}", quoted(&old.name))).await?;
        }
        // Columns may have swapped their names.
        if renamed.len() > 1 {
            for (at, (old, _)) in renamed.iter_mut().enumerate() {
                self.must(&format!("RENAME {old} TO conveyor_renamed_{at}")).await?;
                *old = format!("conveyor_renamed_{at}");
            }
        }
        for (old, new) in renamed {
            self.must(&format!("RENAME {old} TO {new}")).await?;
        }
        Ok(())
    }

    /// Removes identities and expressions that the source no longer has. Generated columns are added again later.
    async fn drop_generation(&mut self) -> Result<()> {
        let has_new_types = self.has_new_types();
        let is_identity = |column: &Attribute| matches!(column.default, Some(DefaultValue::Identity { .. }));
        for (column, ours) in self.pairs() {
            let name = quoted(&column.name);
            if is_identity(&ours)
                && !is_identity(column)
                && self.now.has_layout()
                && self.takes(column, |c| &c.default)
            {
                self.may(&format!("ALTER {name} DROP IDENTITY")).await?;
            }
            let differs = column.expression != ours.expression && self.takes(column, |c| &c.expression);
            // The type of its input can have changed only while it was gone.
            let is_in_the_way =
                has_new_types && (!self.is_same_table() || self.has_changed(column, |c| &c.number));
            if column.expression.is_some() && (differs || is_in_the_way) {
                self.must(&format!("DROP {name}")).await?;
                self.ours.columns.retain(|other| other.name != column.name);
                self.renewed.insert(&column.name);
            } else if differs {
                self.must(&format!("ALTER {name} DROP EXPRESSION")).await?;
            }
        }
        Ok(())
    }

    /// Changes types. The source copies a table again if that can change a value, so the table is then empty.
    async fn convert(&mut self) -> Result<()> {
        for (column, ours) in self.pairs() {
            let (name, kind) = (quoted(&column.name), &column.sql);
            let keeps_values = self.is_empty
                || is_longer(kind, &ours.sql)
                || self.has_changed(column, |c| &c.sql) && !is_longer(&ours.sql, kind);
            if *kind == ours.sql || !self.takes(column, |c| &c.sql) || !keeps_values {
                continue;
            }
            let mut action = format!("ALTER {name} TYPE {kind}");
            if self.is_empty {
                self.drop_foreign_keys(&format!(
                    "conrelid = {0} AND {1} = ANY (conkey) OR confrelid = {0} AND {1} = ANY (confkey)",
                    self.ours.oid, ours.number
                ))
                .await?;
            }
            if !is_longer(kind, &ours.sql) && column.expression.is_none() {
                action += &format!(" USING {name}::text::{kind}");
                if matches!(ours.default, Some(DefaultValue::Sql(_) | DefaultValue::Sequence { .. })) {
                    action = format!("ALTER {name} DROP DEFAULT, {action}");
                }
            }
            let (types, mut statement) = (checked_types([kind]), self.statement(&action));
            if is_longer(kind, &ours.sql) {
                statement =
                    dependents::without_views(self.connection, self.ours.oid, ours.number, statement).await?;
            }
            if self.before.is_none() || self.has_changed(column, |c| &c.sql) {
                required(self.connection, &types, &statement).await?;
            } else {
                optional(self.connection, &types, &statement).await?;
            }
            self.renewed.insert(&column.name);
        }
        Ok(())
    }

    /// A column that was dropped only here is not added to a table with rows, which would lack its values.
    async fn add(&mut self) -> Result<()> {
        for (column, _) in self.pairs() {
            if let Some(value) = self.initial(column) {
                let name = quoted(&column.name);
                required(self.connection, "", &format!("UPDATE {} SET {name} = {value}", self.name.sql()))
                    .await?;
            }
        }
        let mut columns: Vec<_> =
            self.now.layout.columns.iter().filter(|c| self.ours.column(&c.name).is_none()).collect();
        columns.retain(|column| match column.expression {
            Some(_) => self.takes(column, |c| &c.expression),
            None => self.is_empty || self.predecessor(column).is_none(),
        });
        for column in columns {
            let mut statement = self.statement(&format!("ADD {}", create::declaration(column)));
            if let Some(value) = self.initial(column) {
                statement += &format!(
                    " DEFAULT {value}; {}",
                    self.statement(&format!("ALTER {} DROP DEFAULT", quoted(&column.name)))
                );
            }
            required(self.connection, &checked_types([&column.sql]), &statement).await?;
            self.renewed.insert(&column.name);
        }
        Ok(())
    }

    /// The value that existing rows get in a column that the source has just added, in SQL.
    fn initial(&self, column: &Attribute) -> Option<String> {
        let is_new = self.is_same_table() && self.before?.layout.width < column.number;
        column.initial.as_deref().filter(|_| is_new && !self.is_empty).map(literal)
    }

    async fn key(&mut self) -> Result<()> {
        let key = &self.now.definition.key;
        let constraints = |of: &Original| (of.definition.key.clone(), of.layout.constraints.clone());
        if !self.is_complete && self.before.is_none_or(|before| constraints(before) == constraints(self.now))
        {
            return Ok(());
        }
        self.refresh().await?;
        let mut indexes = Table::get(self.connection, self.name).await?.indexes;
        indexes.retain(|index| index.key.as_ref().is_some_and(|of| same(of, key)));
        let mut primary = self.ours.constraints.iter().find(|of| of.kind == ConstraintKind::Primary).cloned();
        let fits = indexes.iter().any(|index| index.primary);
        // One that the source never had is the user's own.
        let is_inherited = self.is_ours
            || self.before.is_none_or(|before| {
                !before.definition.key.is_empty() && before.definition.key != *key
                    || primary.as_ref().is_some_and(|of| before.layout.enforces(of))
            });
        if let Some(old) = primary.take_if(|of| !fits && is_inherited && !self.now.layout.enforces(of)) {
            self.drop_foreign_keys(&format!("conindid = {}", old.oid)).await?;
            self.must(&format!("DROP CONSTRAINT {}", quoted(&old.name))).await?;
        }
        if indexes.is_empty() && !key.is_empty() {
            // Changes can be applied without it, only more slowly.
            self.may(&format!(
                "ADD {} ({})",
                if primary.is_some() { "UNIQUE" } else { "PRIMARY KEY" },
                names(key)
            ))
            .await?;
        }
        Ok(())
    }

    /// The server would check them against the emptied table.
    async fn drop_foreign_keys(&mut self, condition: &str) -> Result<()> {
        let query = format!(
            "SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname),
                format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))
            FROM pg_constraint WHERE contype = 'f' AND conparentid = 0 AND ({condition})"
        );
        for row in self.connection.rows(&query).await? {
            required(self.connection, "", row.get(0).unwrap_or_default()).await?;
            self.foreign_keys.push((self.name.clone(), row.get(1).unwrap_or_default().to_owned()));
        }
        Ok(())
    }

    async fn nullability(&self, nullable: &mut BTreeSet<String>) -> Result<()> {
        let waiting = std::mem::take(nullable);
        for ours in self.ours.columns.iter().filter(|ours| ours.expression.is_none()) {
            let not_null = match self.now.layout.column(&ours.name) {
                Some(column) if self.takes(column, |c| &c.not_null) || waiting.contains(&ours.name) => {
                    column.not_null
                }
                None if ours.default.is_none() && self.was_the_sources(&ours.name) => false,
                _ => continue,
            };
            if not_null && !ours.not_null {
                nullable.insert(ours.name.clone());
            } else if !not_null && ours.not_null && !self.now.definition.key.contains(&ours.name) {
                self.may(&format!("ALTER {} DROP NOT NULL", quoted(&ours.name))).await?;
            }
        }
        if !nullable.is_empty() && (self.is_empty || self.now.phase == Some(Phase::Settled)) {
            let actions = list(
                std::mem::take(nullable).iter().map(|name| format!("ALTER {} SET NOT NULL", quoted(name))),
            );
            self.may(&actions).await?;
        }
        Ok(())
    }

    /// Whether a column that only the destination has may have come from the source.
    fn was_the_sources(&self, name: &str) -> bool {
        self.before
            .map_or(self.now.phase != Some(Phase::First), |before| before.layout.column(name).is_some())
    }

    async fn defaults(&self) -> Result<()> {
        use DefaultValue::{Identity, Sequence, Sql};
        for (column, ours) in self.pairs() {
            if !self.takes(column, |c| &c.default) || column.default == ours.default {
                continue;
            }
            let (name, table) = (quoted(&column.name), self.name.sql());
            let alter = self.statement(&format!("ALTER {name}"));
            let when = |always: &bool| if *always { "ALWAYS" } else { "BY DEFAULT" };
            let statements = match (&column.default, &ours.default) {
                (Some(Sequence { .. }), Some(Sequence { .. })) => continue,
                (Some(Sql(sql)), _) if is_contained(sql) => format!("{alter} SET DEFAULT ({sql})"),
                (None | Some(Sql(_)), _) => format!("{alter} DROP DEFAULT"),
                (Some(Identity { always, step }), Some(Identity { .. })) => {
                    format!("{alter} SET GENERATED {} SET INCREMENT {step}", when(always))
                }
                (Some(Identity { always, step }), _) => format!(
                    "{alter} DROP DEFAULT; {alter} SET NOT NULL; {alter} ADD GENERATED {} AS IDENTITY (INCREMENT {step})",
                    when(always)
                ),
                (Some(Sequence { schema, name: sequence, step, owned }), _) => {
                    let theirs = TableName { schema: schema.clone(), name: sequence.clone() };
                    let Ok(sequence) = naming::destination(self.settings, &theirs).map(|name| name.sql())
                    else {
                        continue;
                    };
                    let owner = if *owned { format!("{table}.{name}") } else { "NONE".to_owned() };
                    format!(
                        "CREATE SEQUENCE IF NOT EXISTS {sequence} INCREMENT {step} OWNED BY {owner}; {alter} SET DEFAULT nextval({})",
                        literal(&sequence)
                    )
                }
            };
            optional(self.connection, "", &statements).await?;
        }
        Ok(())
    }
}
