//! The columns that an expression can name.

use conveyor_expr::{ExprError, nearest};
use conveyor_model::message::READ_TIME;
use conveyor_sql::ast::{Expr, Ident};
use conveyor_sql::codes;

use crate::relation::Named;
use crate::trees::{Result, Text, column, is_small, refused};

#[derive(Clone)]
pub(super) struct Column {
    pub(super) table: Option<String>,
    pub(super) name: String,
    pub(super) value: Expr,
    /// USING has merged it with another, so it needs its table's name. Or it is [`READ_TIME`], which no name means.
    pub(super) is_hidden: bool,
}

impl Column {
    pub(super) fn all(of: &Named, table: Option<&str>) -> Vec<Self> {
        let one = |(name, id): &(String, _)| Self {
            table: table.map(str::to_owned),
            name: name.clone(),
            value: column(*id),
            is_hidden: name == READ_TIME,
        };
        of.columns.iter().map(one).collect()
    }

    /// Whether a name with this table, or with none, can mean it.
    pub(super) fn is_in(&self, table: Option<&Ident>) -> bool {
        table.map_or(!self.is_hidden, |table| {
            self.name != READ_TIME
                && self.table.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(&table.value))
        })
    }
}

#[derive(Default)]
pub(super) struct Scope<'a> {
    pub(super) columns: Vec<Column>,
    /// The items of the SELECT so far.
    pub(super) aliases: Vec<(String, Expr)>,
    pub(super) outer: Option<&'a Scope<'a>>,
}

/// The index of the column of this name. Case matters only between columns that differ in nothing else.
pub(super) fn find(
    columns: &[Column],
    table: Option<&Ident>,
    name: &Ident,
    text: Text<'_>,
) -> Result<Option<usize>> {
    let mut found = Vec::from_iter(
        (0..columns.len())
            .filter(|at| columns[*at].is_in(table) && columns[*at].name.eq_ignore_ascii_case(&name.value)),
    );
    if found.iter().any(|at| columns[*at].name == name.value) {
        found.retain(|at| columns[*at].name == name.value);
    }
    if found.len() > 1 {
        let forms = found.iter().map(|at| {
            format!("`{}.{}`", columns[*at].table.as_deref().unwrap_or("TABLE"), columns[*at].name)
        });
        let help = format!("write {}", Vec::from_iter(forms).join(" or "));
        return Err(ExprError::new(
            codes::AMBIGUOUS_COLUMN,
            format!("several columns are called `{}`", name.value),
        )
        .at(text.of(name))
        .help(help));
    }
    Ok(found.pop())
}

pub(super) fn unknown(columns: &[Column], path: &[Ident], text: Text<'_>) -> ExprError {
    let has_table = path.len() > 1 && columns.iter().any(|column| column.is_in(path.first()));
    let (name, is_table) = (&path[usize::from(has_table)], path.len() > 1 && !has_table);
    let visible =
        columns.iter().filter(|column| is_table || column.is_in(path.first().filter(|_| has_table)));
    let mut names =
        Vec::from_iter(visible.filter_map(|column| {
            if is_table { column.table.as_deref() } else { Some(column.name.as_str()) }
        }));
    names.dedup();
    let (code, what) =
        if is_table { (codes::UNKNOWN_TABLE, "table") } else { (codes::UNKNOWN_COLUMN, "column") };
    let help = match nearest(&name.value, names.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("the {what}s here include {}", names[..names.len().min(12)].join(", ")),
    };
    ExprError::new(code, format!("there is no {what} `{}`", name.value)).at(text.of(name)).help(help)
}

impl<'a> Scope<'a> {
    pub(super) fn new(columns: Vec<Column>, outer: &'a Self) -> Self {
        Self { columns, aliases: Vec::new(), outer: Some(outer) }
    }

    /// The value of `now()` in a stream, if exactly one table has a time of reading.
    pub(super) fn read_time(&self) -> Option<Expr> {
        let mut all = self.columns.iter().filter(|column| column.name == READ_TIME);
        all.next().filter(|_| all.next().is_none()).map(|column| column.value.clone())
    }

    pub(super) fn alias(&self, name: &str) -> Option<&Expr> {
        let exact = self.aliases.iter().find(|(alias, _)| alias == name);
        exact
            .or_else(|| self.aliases.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name)))
            .map(|(_, tree)| tree)
    }

    /// What the start of a path names, and how many of its parts that takes.
    pub(super) fn resolve(&self, path: &[Ident], text: Text<'_>) -> Result<(&Expr, usize)> {
        for scope in std::iter::successors(Some(self), |scope| scope.outer) {
            for length in (1..=path.len().min(2)).rev() {
                if let Some(at) = find(&scope.columns, path[..length - 1].first(), &path[length - 1], text)? {
                    return Ok((&scope.columns[at].value, length));
                }
            }
            match scope.alias(&path[0].value).filter(|_| path.len() == 1) {
                Some(tree) if is_small(tree) => return Ok((tree, 1)),
                Some(_) => {
                    return Err(refused(
                        "using the alias of so long an expression",
                        text.of(&path[0]),
                        "compute it in a WITH query",
                    ));
                }
                None => {}
            }
        }
        // DuckDB removes the spaces around the names of a CSV header.
        let (table, name) = path.split_at(path.len().min(2) - 1);
        let padded = self.columns.iter().filter(|column| {
            column.is_in(table.first()) && column.name.trim().eq_ignore_ascii_case(&name[0].value)
        });
        match Vec::from_iter(padded)[..] {
            [only] => Ok((&only.value, table.len() + 1)),
            _ => Err(unknown(&self.columns, path, text)),
        }
    }
}
