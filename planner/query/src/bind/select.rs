//! Binds a SELECT, clause by clause in the order in which they apply.

use conveyor_expr::ExprError;
use conveyor_model::facts::SqlDialect;
use conveyor_sql::ast::{
    BinaryOperator, Distinct, ExcludeSelectItem, Expr, GroupByExpr, Ident, NamedWindowExpr, OrderBy,
    OrderByExpr, OrderByKind, RenameSelectItem, Select, SelectItem, SelectItemQualifiedWildcardKind,
    WildcardAdditionalOptions, WindowSpec, WindowType,
};
use conveyor_sql::codes;
use conveyor_sql::tree::{any, arguments, bare, integer, name_of};
use conveyor_sql::walk::try_change;

use super::grouping_sets::Sets;
use super::groups::{is_aggregate, is_over};
use super::sample::Sample;
use super::scope::{Column, Scope, find, unknown};
use super::{Binder, postgres};
use crate::relation::{Named, Op, Rel};
use crate::trees::{Result, column, id_of, ids, refused, split};

/// A query before its ORDER BY, LIMIT and projection apply.
pub(super) struct Selected {
    pub(super) rel: Rel,
    pub(super) items: Vec<(String, Expr)>,
    pub(super) order: Vec<OrderByExpr>,
}

fn trees<'t>(
    items: &'t mut [(String, Expr)],
    order: &'t mut [OrderByExpr],
) -> impl Iterator<Item = &'t mut Expr> {
    items.iter_mut().map(|(_, tree)| tree).chain(order.iter_mut().map(|term| &mut term.expr))
}

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        select: &Select,
        order: Option<&OrderBy>,
        outer: &Scope<'_>,
    ) -> Result<Selected> {
        self.check_clauses(select)?;
        let (mut rel, columns) = self.tables(&select.from, outer)?;
        let sample = Sample::of_query(select.qualify.as_ref());
        if let Some(sample) = &sample {
            self.sample(&mut rel, sample)?;
        }
        let qualify = select.qualify.as_ref().filter(|_| sample.is_none());
        let mut scope = Scope::new(columns, outer);
        let all = [SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        for item in if select.projection.is_empty() { &all[..] } else { &select.projection } {
            let items = self.item(item, select, &scope)?;
            scope.aliases.extend(items);
        }
        let [filter, having, qualify] =
            [select.selection.as_ref(), select.having.as_ref(), qualify].map(|clause| match clause {
                Some(tree) => {
                    let conditions =
                        split(&self.with_windows(tree, Some(select), &scope)?, &BinaryOperator::And);
                    self.expanded_conditions(conditions)
                }
                None => Result::Ok(Vec::new()),
            });
        self.filter(&mut rel, filter?)?;
        let (mut items, mut having, mut qualify) = (scope.aliases.clone(), having?, qualify?);
        let (mut keys, mut order) =
            (self.keys(&select.group_by, &scope)?, self.order(order, Some(select), &scope)?);
        let distinct_on =
            if let Some(Distinct::On(terms)) = &select.distinct { terms.as_slice() } else { &[] };
        let mut distinct_on = distinct_on
            .iter()
            .map(|term| self.term(term, Some(select), &scope))
            .collect::<Result<Vec<_>>>()?;

        let mut later =
            Vec::from_iter(trees(&mut items, &mut order).chain(&mut qualify).chain(&mut distinct_on));
        let mut unnested_key = None;
        for tree in keys.iter_mut().flatten() {
            try_change(tree, |node| self.unnest_item(node, &mut rel, &mut unnested_key))?;
        }
        if unnested_key.is_some() {
            for tree in later.iter_mut().map(|tree| &mut **tree).chain(&mut having) {
                try_change(tree, |node| self.unnest_item(node, &mut rel, &mut unnested_key))?;
            }
        }
        let has_clause = matches!(&select.group_by, GroupByExpr::Expressions(terms, _) if !terms.is_empty());
        if has_clause
            || keys.iter().any(|set| !set.is_empty())
            || !having.is_empty()
            || later.iter().any(|tree| any(&**tree, is_aggregate))
        {
            self.group(
                &mut rel,
                keys,
                later.iter_mut().map(|tree| &mut **tree).chain(&mut having).collect(),
                &scope.aliases,
            )?;
            self.filter(&mut rel, having)?;
        }
        self.windows(&mut rel, later)?;
        self.filter(&mut rel, qualify)?;
        let mut unnested = None;
        for tree in trees(&mut items, &mut order).chain(&mut distinct_on) {
            self.attach(&mut rel, tree)?;
            try_change(tree, |node| self.unnest_item(node, &mut rel, &mut unnested))?;
        }
        if select.distinct == Some(Distinct::Distinct) {
            let keys = items.iter().map(|(_, tree)| tree.clone()).collect();
            let grouped = self.group(&mut rel, vec![keys], trees(&mut items, &mut order).collect(), &[]);
            grouped.map_err(|error| {
                refused("ORDER BY a column that SELECT DISTINCT lacks", error.offset, "select it too")
            })?;
        } else if !distinct_on.is_empty() {
            let inherited = order.is_empty().then(|| self.inherited_order(&mut rel)).flatten();
            self.keep_first(&mut rel, distinct_on, inherited.as_ref().unwrap_or(&order), 0, Some(1), false)?;
        }
        Ok(Selected { rel, items, order })
    }

    /// All columns of a set operation, and their order.
    pub(super) fn ordered(
        &mut self,
        all: Named,
        order: Option<&OrderBy>,
        outer: &Scope<'_>,
    ) -> Result<Selected> {
        let aliases = all.columns.iter().map(|(name, id)| (name.clone(), column(*id))).collect();
        let scope = Scope { aliases, ..Scope::new(Column::all(&all, None), outer) };
        Ok(Selected { rel: all.rel, order: self.order(order, None, &scope)?, items: scope.aliases })
    }

    fn check_clauses(&self, select: &Select) -> Result<()> {
        let clauses = [
            (select.top.is_some(), "TOP", "write ORDER BY … LIMIT"),
            (select.into.is_some(), "INTO", "use a sink, or COPY (…) TO in a script"),
            (select.exclude.is_some(), "EXCLUDE after a column", "write * EXCLUDE (…)"),
            (!select.lateral_views.is_empty(), "LATERAL VIEW", "write UNNEST"),
            (!select.connect_by.is_empty(), "CONNECT BY", "write one join for each level"),
            (select.prewhere.is_some(), "PREWHERE", "write WHERE"),
            (
                !select.sort_by.is_empty()
                    || !select.cluster_by.is_empty()
                    || !select.distribute_by.is_empty(),
                "SORT BY, CLUSTER BY or DISTRIBUTE BY",
                "write ORDER BY",
            ),
        ];
        clauses
            .into_iter()
            .find(|(is_there, ..)| *is_there)
            .map_or(Ok(()), |(_, clause, help)| Err(self.text.refuse(clause, help)))
    }

    fn item(&mut self, item: &SelectItem, select: &Select, scope: &Scope<'_>) -> Result<Vec<(String, Expr)>> {
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item
            && let Some(fields) = self.unnested_fields(expr, scope)?
        {
            return Ok(fields);
        }
        let (name, tree) = match item {
            SelectItem::ExprWithAlias { expr, alias } => (alias.value.clone(), &postgres::as_column(expr)),
            SelectItem::UnnamedExpr(tree) => {
                let written = match bare(tree) {
                    Expr::Identifier(name) => name.value.clone(),
                    Expr::CompoundIdentifier(path) => path[path.len() - 1].value.clone(),
                    other if self.steps.dialect().sql() == SqlDialect::Postgres => {
                        postgres::column_name(other)
                    }
                    other => other.to_string(),
                };
                let bound = self.with_windows(&postgres::as_column(tree), Some(select), scope)?;
                if let Some(copies) = self.expanded(&bound, None)? {
                    return Ok(copies);
                }
                let own = scope
                    .columns
                    .iter()
                    .find(|column| column.value == bound && column.name.eq_ignore_ascii_case(&written));
                return Ok(vec![(own.map_or(written, |column| column.name.clone()), bound)]);
            }
            SelectItem::Wildcard(options) => return self.wildcard(&[], options, scope),
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options) => {
                let path = Vec::from_iter(table.0.iter().filter_map(|part| part.as_ident().cloned()));
                return self.wildcard(&path, options, scope);
            }
            other => return Err(refused(&format!("`{other}`"), None, "list the columns")),
        };
        let bound = self.with_windows(tree, Some(select), scope)?;
        Ok(self.expanded(&bound, Some(&name))?.unwrap_or_else(|| vec![(name, bound)]))
    }

    /// The columns of `*` after a path, which is empty or names a table or a struct.
    fn starred(&self, path: &[Ident], scope: &Scope<'_>) -> Result<Vec<Column>> {
        let columns =
            Vec::from_iter(scope.columns.iter().filter(|column| column.is_in(path.first())).cloned());
        if path.is_empty() || path.len() == 1 && !columns.is_empty() {
            return Ok(columns);
        }
        let value = self.path(path, Vec::new(), scope).map_err(|error| match path {
            [table] => unknown(&scope.columns, &[table.clone(), table.clone()], self.text),
            _ => error,
        })?;
        let help =
            format!("select the fields by name, as `{}.field`; DESCRIBE lists them", path[path.len() - 1]);
        let fields = self.fields(&value, false).ok_or_else(|| {
            refused("`.*` after a column that is not known to be a struct", self.text.of(&path[0]), &help)
        })?;
        Ok(fields
            .into_iter()
            .map(|(name, value)| Column { table: None, name, value, is_hidden: false })
            .collect())
    }

    pub(super) fn wildcard(
        &mut self,
        path: &[Ident],
        options: &WildcardAdditionalOptions,
        scope: &Scope<'_>,
    ) -> Result<Vec<(String, Expr)>> {
        let mut columns = self.starred(path, scope)?;
        if options.opt_ilike.is_some() || options.opt_alias.is_some() {
            return Err(self
                .text
                .refuse("ILIKE or AS after *", "write COLUMNS('pattern'), or * RENAME (a AS b)"));
        }
        let excluded = match &options.opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ExcludeSelectItem::Multiple(names)) => names,
            None => &[],
        };
        let excluded = excluded
            .iter()
            .map(|path| Vec::from_iter(path.0.iter().filter_map(|part| part.as_ident().cloned())));
        let excepted = options
            .opt_except
            .iter()
            .flat_map(|all| all.additional_elements.iter().chain([&all.first_element]));
        let replaced = options
            .opt_replace
            .iter()
            .flat_map(|all| &all.items)
            .map(|item| (vec![item.column_name.clone()], Some(&item.expr)));
        for (path, value) in
            excluded.chain(excepted.map(|name| vec![name.clone()])).map(|path| (path, None)).chain(replaced)
        {
            let is_meant = |column: &Column| {
                column.name.eq_ignore_ascii_case(&path[path.len() - 1].value)
                    && (path.len() == 1 || column.is_in(path.first()))
            };
            let at = columns.iter().position(is_meant).ok_or_else(|| unknown(&columns, &path, self.text))?;
            match value {
                Some(value) => columns[at].value = self.expression(value, scope)?,
                None => columns.retain(|column| !is_meant(column)),
            }
        }
        let renamed = match &options.opt_rename {
            Some(RenameSelectItem::Single(one)) => std::slice::from_ref(one),
            Some(RenameSelectItem::Multiple(all)) => all,
            None => &[],
        };
        let mut items =
            Vec::from_iter(columns.iter().map(|column| (column.name.clone(), column.value.clone())));
        for one in renamed {
            let at = find(&columns, None, &one.ident, self.text)?;
            let at = at.ok_or_else(|| unknown(&columns, std::slice::from_ref(&one.ident), self.text))?;
            items[at].0.clone_from(&one.alias.value);
        }
        Ok(items)
    }

    /// Binds an expression, with the definitions of the windows that it names.
    fn with_windows(&mut self, tree: &Expr, select: Option<&Select>, scope: &Scope<'_>) -> Result<Expr> {
        let mut tree = self.expression(tree, scope)?;
        let Some(select) = select.filter(|select| !select.named_window.is_empty()) else { return Ok(tree) };
        let only = |name: &Ident| WindowSpec {
            window_name: Some(name.clone()),
            partition_by: Vec::new(),
            order_by: Vec::new(),
            window_frame: None,
        };
        try_change(&mut tree, |node| {
            let Expr::Function(call) = node else { return Ok(()) };
            let mut own = match call.over.take() {
                Some(WindowType::NamedWindow(name)) => only(&name),
                Some(WindowType::WindowSpec(own)) => own,
                None => return Ok(()),
            };
            for defined in select.named_window.iter().rev() {
                let base = match &defined.1 {
                    _ if own
                        .window_name
                        .as_ref()
                        .is_none_or(|name| !name.value.eq_ignore_ascii_case(&defined.0.value)) =>
                    {
                        continue;
                    }
                    NamedWindowExpr::NamedWindow(name) => only(name),
                    NamedWindowExpr::WindowSpec(base) => base.clone(),
                };
                own.partition_by.extend(base.partition_by);
                own.order_by.splice(..0, base.order_by);
                (own.window_name, own.window_frame) =
                    (base.window_name, own.window_frame.or(base.window_frame));
            }
            call.over = Some(WindowType::WindowSpec(own));
            Ok(())
        })?;
        self.expression(&tree, scope)
    }

    /// The item that a number in GROUP BY or ORDER BY names.
    fn numbered(&self, term: &Expr, scope: &Scope<'_>) -> Option<Result<Expr>> {
        let (number, count) = (integer(term)?, scope.aliases.len());
        let item = usize::try_from(number - 1)
            .ok()
            .and_then(|at| scope.aliases.get(at))
            .map(|(_, tree)| tree.clone());
        let unknown =
            ExprError::new(codes::UNKNOWN_COLUMN, format!("the query has no column number {number}"))
                .at(self.text.place(term));
        Some(item.ok_or_else(|| unknown.help(format!("write a number from 1 to {count}, or a name"))))
    }

    fn keys(&mut self, clause: &GroupByExpr, scope: &Scope<'_>) -> Result<Sets> {
        match clause {
            GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers) if !modifiers.is_empty() => {
                Err(refused(
                    &format!("`{}`", modifiers[0]),
                    None,
                    "write GROUP BY ROLLUP (a, b), or CUBE (a, b)",
                ))
            }
            GroupByExpr::All(_) => {
                let is_key = |tree: &&Expr| {
                    !any(*tree, |node| is_aggregate(node) || is_over(node)) && !ids([*tree]).is_empty()
                };
                Ok(vec![scope.aliases.iter().map(|(_, tree)| tree).filter(is_key).cloned().collect()])
            }
            GroupByExpr::Expressions(terms, _) => {
                let mut sets = self.sets(terms)?;
                for term in sets.iter_mut().flatten() {
                    *term = self.numbered(term, scope).unwrap_or_else(|| self.expression(term, scope))?;
                }
                Ok(sets)
            }
        }
    }

    /// A term of ORDER BY or DISTINCT ON, where a name alone prefers an item to a column.
    fn term(&mut self, term: &Expr, select: Option<&Select>, scope: &Scope<'_>) -> Result<Expr> {
        match bare(term) {
            Expr::Identifier(name) if let Some(item) = scope.alias(&name.value) => Ok(item.clone()),
            _ => self.numbered(term, scope).unwrap_or_else(|| self.with_windows(term, select, scope)),
        }
    }

    fn order(
        &mut self,
        order: Option<&OrderBy>,
        select: Option<&Select>,
        scope: &Scope<'_>,
    ) -> Result<Vec<OrderByExpr>> {
        let all = |options| {
            Ok(scope
                .aliases
                .iter()
                .map(|(_, item)| OrderByExpr { expr: item.clone(), options, with_fill: None })
                .collect())
        };
        match order.map(|order| &order.kind) {
            None => Ok(Vec::new()),
            Some(OrderByKind::All(options)) => all(*options),
            Some(OrderByKind::Expressions(terms)) => match &terms[..] {
                [only] if only.expr.to_string().eq_ignore_ascii_case("all") => all(only.options),
                _ if terms.iter().any(|term| term.with_fill.is_some()) => {
                    Err(self.text.refuse("FILL", "join with UNNEST(range(…))"))
                }
                _ => terms
                    .iter()
                    .map(|term| {
                        let mut term =
                            OrderByExpr { expr: self.term(&term.expr, select, scope)?, ..term.clone() };
                        postgres::order_nulls(&mut term, self.steps.dialect());
                        Ok(term)
                    })
                    .collect(),
            },
        }
    }

    /// Replaces a call of UNNEST with the column of its elements. `done` has an earlier call and its column.
    fn unnest_item(&mut self, node: &mut Expr, rel: &mut Rel, done: &mut Option<(Expr, Expr)>) -> Result<()> {
        let Expr::Function(call) = &*node else { return Ok(()) };
        let Some(&[list]) = arguments(call).filter(|_| name_of(call) == "unnest").as_deref() else {
            return Ok(());
        };
        let (first, elements) = done.get_or_insert_with(|| {
            let name = id_of(list).map(|id| self.names[id].clone()).unwrap_or_default();
            let id = self.fresh_of_type(&name, self.element_type(list));
            rel.push(Op::Unnest(id, Box::new(list.clone())));
            (list.clone(), column(id))
        });
        if first != list {
            return Err(refused(
                "more than one UNNEST in a SELECT",
                self.text.place(node),
                "unnest range(1, cardinality(list) + 1), and index the lists with that",
            ));
        }
        *node = elements.clone();
        Ok(())
    }
}
