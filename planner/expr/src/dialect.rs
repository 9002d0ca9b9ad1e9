//! Translates SQL as users write it into the SQL of stored plans, whose meaning never changes (ADR 47).
//!
//! Every expression of a step, a condition, a query or a correction passes through [`Translator`]. Its rules are in layers:
//!
//! | module | applies |
//! |---|---|
//! | `clock` | in jobs, and to rows that have their time of reading |
//! | `zone`, `frames` | with a time zone other than UTC |
//! | `duckdb`, `money`, `implicit` | under `dialect: duckdb` |
//! | `postgres` | under `dialect: postgres`, ahead of the first two |
//! | `standard`, `series` | in both, and under `dialect: datafusion` in queries other than a single `SELECT` |

mod casts;
pub mod clock;
mod duckdb;
mod frames;
mod implicit;
mod lambdas;
mod money;
mod postgres;
mod series;
mod standard;
mod types;
mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use arrow_schema::{DataType, SchemaRef};
use conveyor_model::facts::{SchemaFact, SqlDialect};
use conveyor_model::message::READ_TIME;
use conveyor_model::plan::Plan;
use conveyor_sql::ast::{
    Expr, GroupByExpr, Ident, OrderBy, OrderByKind, Query, SelectItem, SetExpr, TableFactor,
};
use conveyor_sql::parse;
use conveyor_sql::tree::{any, name_of, text};
use conveyor_sql::walk::{change_each, try_change};

pub use self::casts::{cast, common_type};
pub use self::types::sql_name;
pub use self::zone::Zone;
use crate::{ExprError, synonyms};

type Result<T> = std::result::Result<T, ExprError>;

/// What a pipeline's SQL means. By default, it means what it would in a stored plan.
///
/// The first two fields are the released form of one [`SqlDialect`]: set them with `From`, and read them with [`Dialect::sql`].
#[derive(Debug, Clone, Default)]
pub struct Dialect {
    /// DuckDB's rules apply where they differ from DataFusion's.
    pub is_duckdb: bool,
    /// PostgreSQL's rules apply where they differ from those in turn.
    pub is_postgres: bool,
    /// The zone in which instants have their days and hours.
    pub zone: Zone,
    /// `now()` is the start of the run.
    pub has_clock: bool,
}

impl From<SqlDialect> for Dialect {
    fn from(sql: SqlDialect) -> Self {
        Self {
            is_duckdb: sql.has_duckdb_rules(),
            is_postgres: sql == SqlDialect::Postgres,
            ..Self::default()
        }
    }
}

impl Dialect {
    /// The dialect of SQL that is given later for the rows of a plan.
    pub fn of(plan: &Plan) -> Self {
        let facts = &plan.facts;
        Self { zone: facts.zone.as_deref().map_or(Zone::Utc, Zone::named), ..Self::from(facts.dialect) }
    }

    /// The same for the rows of an edge, whose schema has been given to [`with_dialect`](conveyor_model::facts::with_dialect).
    pub fn of_rows(schema: &SchemaRef) -> Self {
        let (sql, zone) = SchemaFact::DIALECT.get(schema).unwrap_or_default();
        Self { zone: zone.as_deref().map_or(Zone::Utc, Zone::named), ..Self::from(sql) }
    }

    /// Whose rules apply.
    pub fn sql(&self) -> SqlDialect {
        if self.is_postgres {
            SqlDialect::Postgres
        } else if self.is_duckdb {
            SqlDialect::DuckDb
        } else {
            SqlDialect::DataFusion
        }
    }

    /// Whether it has the rules of releases up to 0.3.0, whose steps must keep their text.
    pub fn is_released(&self) -> bool {
        self.sql() == SqlDialect::DataFusion && self.zone == Zone::Utc
    }
}

/// Translates the expressions over one schema. It leaves most mistakes to the compilation of its result.
pub struct Translator<'a> {
    dialect: &'a Dialect,
    schema: &'a SchemaRef,
    /// The expressions are part of a query other than a single `SELECT`.
    pub in_query: bool,
    /// The order of an `over` step, whose calls are window functions.
    pub order: Option<&'a [String]>,
    /// The columns for which [`Self::is_quotient`] has held.
    pub quotients: BTreeSet<String>,
    /// Every type that a rule has asked for was known.
    is_complete: bool,
    /// The types that rules have asked for, by the text of their expressions.
    types: Mutex<BTreeMap<String, Result<DataType>>>,
}

impl<'a> Translator<'a> {
    /// For the expressions of a step.
    pub fn new(dialect: &'a Dialect, schema: &'a SchemaRef) -> Self {
        Self {
            dialect,
            schema,
            in_query: false,
            order: None,
            quotients: BTreeSet::new(),
            is_complete: true,
            types: Mutex::default(),
        }
    }

    /// Translates an expression. Its text stays as it is unless a rule applies.
    pub fn expression(&mut self, sql: &str) -> Result<String> {
        parse::planning(|| {
            let Ok(mut tree) = parse::expression(sql) else { return Ok(sql.to_owned()) };
            Ok(if self.changes(&mut tree, sql)? { text(&tree) } else { sql.to_owned() })
        })
    }

    /// The same for a term of `ORDER BY`.
    pub fn order_term(&mut self, sql: &str) -> Result<String> {
        parse::planning(|| {
            let Ok(mut term) = parse::order_term(sql) else { return Ok(sql.to_owned()) };
            Ok(if self.changes(&mut term.expr, sql)? {
                format!("{}{}", text(&term.expr), term.options)
            } else {
                sql.to_owned()
            })
        })
    }

    /// The same for a single `SELECT`. `None` if a rule needs the type of a name that only the planner of queries resolves, such as an alias.
    pub fn select(&mut self, sql: &str) -> Result<Option<String>> {
        parse::planning(|| {
            let (mut query, mut is_changed) = (parse::select(sql)?, false);
            let SetExpr::Select(select) = &mut *query.body else { return Ok(None) };
            for item in &mut select.projection {
                match item {
                    SelectItem::UnnamedExpr(tree) => {
                        let alias = Ident::with_quote('"', tree.to_string().replace('"', "\"\""));
                        let is_new = self.changes(tree, sql)?;
                        if is_new && !matches!(tree, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) {
                            *item = SelectItem::ExprWithAlias { expr: tree.clone(), alias };
                        }
                        is_changed |= is_new;
                    }
                    SelectItem::ExprWithAlias { expr, .. } => is_changed |= self.changes(expr, sql)?,
                    // As in `* REPLACE (a / b AS a)`.
                    other => self.is_complete &= !any(other, |_| true),
                }
            }
            let keys = if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
                &mut keys[..]
            } else {
                &mut []
            };
            for tree in keys.iter_mut().chain(&mut select.selection).chain(&mut select.having) {
                is_changed |= self.changes(tree, sql)?;
            }
            Ok((self.is_complete || self.dialect.is_released())
                .then(|| if is_changed { text(&query) } else { sql.to_owned() }))
        })
    }

    /// The same for a whole query over one table with this schema. An expression whose types are not known from that schema, as one over
    /// the result of a subquery, stays as it is. `None` if nothing changes.
    pub fn query(&mut self, sql: &str) -> Option<String> {
        if self.dialect.is_released() {
            return None;
        }
        let translated = parse::planning(|| {
            let mut query = parse::select(sql)?;
            let before = query.clone();
            self.clauses(&mut query, sql);
            Ok((query != before).then(|| text(&query)))
        });
        translated.ok().flatten()
    }

    fn clauses(&mut self, query: &mut Query, sql: &str) {
        let mut inner = Vec::from_iter(
            query.with.iter_mut().flat_map(|with| &mut with.cte_tables).map(|table| &mut table.query),
        );
        let mut trees = Vec::new();
        if let SetExpr::Select(select) = &mut *query.body {
            for item in &mut select.projection {
                if let SelectItem::UnnamedExpr(tree) = item
                    && !matches!(tree, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
                    && self.translated(tree, sql).is_some()
                {
                    let alias = Ident::with_quote('"', tree.to_string().replace('"', "\"\""));
                    *item = SelectItem::ExprWithAlias { expr: tree.clone(), alias };
                }
                trees.extend(if let SelectItem::ExprWithAlias { expr, .. } = item {
                    Some(expr)
                } else {
                    None
                });
            }
            if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
                trees.extend(keys);
            }
            trees.extend(select.selection.iter_mut().chain(&mut select.having));
            inner.extend(select.from.iter_mut().filter_map(|from| match &mut from.relation {
                TableFactor::Derived { subquery, .. } => Some(subquery),
                _ => None,
            }));
        }
        if let Some(OrderBy { kind: OrderByKind::Expressions(terms), .. }) = &mut query.order_by {
            trees.extend(terms.iter_mut().map(|term| &mut term.expr));
        }
        for tree in trees {
            if let Some(translated) = self.translated(tree, sql) {
                *tree = translated;
            }
        }
        inner.into_iter().for_each(|query| self.clauses(query, sql));
    }

    /// `None` if the tree stays as it is, or has a mistake, which planning the query reports.
    fn translated(&mut self, tree: &Expr, sql: &str) -> Option<Expr> {
        let mut translated = tree.clone();
        self.tree(&mut translated, sql).ok()?;
        (translated != *tree).then_some(translated)
    }

    /// Translates a tree, unless that would only expand functions. Returns whether it has.
    fn changes(&mut self, tree: &mut Expr, sql: &str) -> Result<bool> {
        let (mut translated, mut expanded) = (tree.clone(), tree.clone());
        self.tree(&mut translated, sql)?;
        synonyms::resolve(&mut expanded, sql)?;
        let is_changed = translated != expanded;
        if is_changed {
            *tree = translated;
        }
        Ok(is_changed)
    }

    /// Translates a tree of this text. Call it within [`parse::planning`].
    pub fn tree(&mut self, tree: &mut Expr, sql: &str) -> Result<()> {
        let bodies = lambdas::take_bodies(tree)?;
        try_change(tree, |node| self.count_between_instants(node, sql))?;
        synonyms::expand(tree, sql, |node| {
            if self.dialect.has_clock {
                clock::rewrite(node)?;
            } else {
                let column = || Expr::Identifier(Ident::new(READ_TIME));
                clock::replace(node, || Ok(self.schema.column_with_name(READ_TIME).map(|_| column())))?;
            }
            if self.dialect.sql().has_duckdb_rules() {
                self.resolve_as_duckdb(node)?;
            }
            self.count_local_days(node)
        })?;
        let mut uses_zone = false;
        let mut in_lambdas = Ok(());
        change_each(tree, |node| {
            if in_lambdas.is_ok() {
                in_lambdas = self.restore_body(node, &bodies, sql);
            }
            match self.adapt(node) {
                Ok(is_zoned) => uses_zone |= is_zoned,
                Err(_) => self.is_complete = false,
            }
        });
        in_lambdas?;
        self.frames(tree, self.order.unwrap_or_default())?;
        if uses_zone {
            self.dialect.zone.check()?;
        }
        if self.is_standard() {
            standard::make_exact(tree)?;
        }
        synonyms::resolve(tree, sql)
    }

    fn is_standard(&self) -> bool {
        self.in_query || self.dialect.sql().has_duckdb_rules()
    }

    /// Rewrites a node whose operands are done. Returns whether its value depends on the time zone.
    fn adapt(&self, node: &mut Expr) -> Result<bool> {
        if !self.dialect.is_released() && self.keep_type_of_time(node)? {
            return Ok(self.dialect.zone != Zone::Utc);
        }
        if self.is_standard() && self.series_of_times(node)? {
            return Ok(matches!(node, Expr::Function(call) if name_of(call) == "array_transform"));
        }
        let is_zoned = self.in_zone(node)?;
        if self.dialect.sql() == SqlDialect::DuckDb {
            self.cast_implicitly(node)?;
        }
        if self.dialect.sql() == SqlDialect::Postgres && self.as_postgres(node)?
            || self.dialect.sql().has_duckdb_rules() && self.round_exactly(node)?
        {
            return Ok(is_zoned);
        }
        if self.is_standard() {
            self.exact_operands(node)?;
        }
        if self.dialect.sql().has_duckdb_rules() {
            self.as_duckdb(node)?;
        }
        if !self.dialect.is_released() {
            self.keep_local(node)?;
        }
        if self.is_standard() {
            self.as_standard(node)?;
        }
        Ok(is_zoned)
    }
}
