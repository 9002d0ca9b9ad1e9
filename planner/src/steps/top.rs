//! `top`: the first rows of each key and window.

use conveyor_expr::Expr;
use conveyor_model::windows::{Emit, SortKey, Top};

use super::prelude::*;
use super::windowed::edit::{Edit, Holds};
use super::windowed::grouping::{
    self, EMIT, EVENT_TIME, KEY, WINDOW, WrittenGrouping, bounds, group_columns,
};
use super::windowed::{CHANGES, MAX_BYTES, ON_LATE, is_comparable, properties, schema_of};
use crate::codes;

pub(super) const KIND: StepKind = StepKind::extension::<Written, Top>(key(
    Top::KEYWORD,
    Shape::Object(&SETTINGS),
    "Keeps the first rows of each key and window, in a given order.",
));

static SETTINGS: Table = Table {
    connector: None,
    fields: &[
        KEY,
        WINDOW,
        required(
            "orderBy",
            NAMES,
            "Columns or SQL expressions, each with an optional `ASC` or `DESC`: `[delay DESC, id]`.",
        ),
        required("limit", Shape::Integer { min: 1, max: 1_000_000 }, "How many rows of each group to keep."),
        key(
            "ties",
            Shape::Bool,
            "Equal rows share a rank, as with SQL's `RANK`, and are all kept; `false` by default.",
        ),
        key("as", Shape::Text, "Name of a column for the rank, which starts at 1."),
        EMIT,
        EVENT_TIME,
        ON_LATE,
        MAX_BYTES,
        CHANGES,
    ],
};

#[derive(Debug)]
struct Written {
    grouping: WrittenGrouping,
    order_by: Vec<Located<String>>,
    limit: u64,
    ties: bool,
    rank: Option<Located<String>>,
}

impl Definition for Written {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let (grouping, order) = (WrittenGrouping::read(cx, node)?, node.get("orderBy")?);
        if let Some(at) = grouping.sessions() {
            let help =
                "write `window: {size: 1h}`, or use `aggregate` with `first_value(… ORDER BY …)`".to_owned();
            cx.diags.error_help(codes::BAD_WINDOW, at, "`top` has no sessions", help);
        }
        let order_by = names(Some(order));
        if order_by.is_empty() {
            let help = "write it like `orderBy: [delay DESC, id]`".to_owned();
            cx.diags.error_help(codes::MISSING_KEY, &order.at, "`orderBy` names no column", help);
        }
        let (limit, ties) =
            (integer(node, "limit")?.try_into().ok()?, boolean(node, "ties").unwrap_or(false));
        let rank = text(node, "as");
        if grouping.emit == Emit::Updates && (ties || limit > 1 && rank.is_none()) {
            let message =
                "an update replaces the row of its key and rank, and a sink cannot tell which row that is";
            let help = if ties {
                "remove `ties`"
            } else {
                "add `as: place`, and make that column part of the sink's key"
            };
            cx.diags.warning(codes::AMBIGUOUS_UPDATES, &node.get("emit")?.at, message, help.to_owned());
        }
        Some(Self { grouping, order_by, limit, ties, rank })
    }

    fn identity(&self) -> Vec<&str> {
        self.grouping.identity()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.after = Rows::unknown();
        let before = cx.diags.errors();
        let order_by = self.order_by.iter().map(|term| sort_key(&cx.order_term(term), cx)).collect();
        let grouping = self.grouping.check(cx)?;
        let input = &cx.rows.schema;
        if let Some(bound) =
            bounds(&grouping, input).iter().find(|bound| input.index_of(bound.name()).is_ok())
        {
            let message = format!("`window` adds `{}`, which the rows already have", bound.name());
            let help = "to rank within the earlier windows, remove `window` and add `window_end` to `key`; otherwise put \
                        `rename: {window_start: since, window_end: until}` before this step";
            cx.diags.error_help(
                codes::DUPLICATE_COLUMN,
                &self.grouping.window.as_ref()?.at,
                message,
                help.to_owned(),
            );
        }
        if let Some(rank) = self.rank.as_ref().filter(|rank| input.index_of(&rank.value).is_ok()) {
            let message = format!("the rows already have a column `{}`", rank.value);
            cx.diags.error_help(
                codes::DUPLICATE_COLUMN,
                &rank.at,
                message,
                "give the rank another name".to_owned(),
            );
        }
        cx.after.known = cx.diags.errors() == before;
        let (properties, rank) =
            (properties(grouping.key.clone()), self.rank.as_ref().map(|rank| rank.value.clone()));
        let top = Top { grouping, order_by, limit: self.limit, ties: self.ties, rank };
        cx.after.known.then(|| Op::extension(Top::KEYWORD, &top, properties))
    }
}

/// The text before these last words, in any case.
fn before_words<'t>(text: &'t str, words: &[&str]) -> Option<&'t str> {
    words.iter().rev().try_fold(text.trim_end(), |text, word| {
        let (rest, last) = text.rsplit_once(char::is_whitespace)?;
        last.eq_ignore_ascii_case(word).then(|| rest.trim_end())
    })
}

/// Reads one term of `orderBy`, and reports what is wrong with it.
fn sort_key(term: &Located<String>, cx: &mut Context<'_>) -> SortKey {
    let nulls_first = before_words(&term.value, &["nulls", "first"]);
    let text = nulls_first.or(before_words(&term.value, &["nulls", "last"])).unwrap_or(&term.value);
    let descending = before_words(text, &["desc"]);
    let expr = descending.or(before_words(text, &["asc"])).unwrap_or(text);
    if nulls_first.is_some() {
        let help = format!("to put them first, write the two terms `{expr} IS NOT NULL, {text}`");
        cx.diags.error_help(codes::BAD_ORDER, &term.at, "`top` puts nulls last in both directions", help);
    }
    let typed = Expr::compile(expr, &cx.rows.schema).map_err(|mut error| {
        if error.code == codes::SYNTAX && expr.contains(',') && !expr.contains('(') {
            error.help = Some(format!("write several terms as a list: `[{}]`", term.value));
        }
        error
    });
    let problem = match cx.rows.report_lints(typed, Expr::lint, term, cx.diags) {
        Some(typed) if typed.columns().is_empty() => Some("the same for all rows".to_owned()),
        Some(typed) if !is_comparable(typed.data_type()) => Some(type_name(typed.data_type())),
        _ => None,
    };
    if let Some(what) = problem {
        let help = "name a column of numbers, text or times".to_owned();
        cx.diags.error_help(
            codes::BAD_ORDER,
            &term.at,
            format!("`{expr}` is {what}, so it gives no order"),
            help,
        );
    }
    SortKey { expr: expr.to_owned(), descending: descending.is_some() }
}

impl Operation for Top {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let rank = self.rank.iter().map(|name| column(name, DataType::Int64));
        schema_of(
            input.schema.fields().iter().cloned().chain(bounds(&self.grouping, input.schema)).chain(rank),
        )
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        columns.extend(group_columns(&self.grouping).cloned());
        columns.extend(self.order_by.iter().flat_map(|term| columns_of(&term.expr, input)));
    }

    fn describe(&self) -> String {
        let term =
            |term: &SortKey| format!("{}{}", short(&term.expr), if term.descending { " DESC" } else { "" });
        let (order, ties) = (list(self.order_by.iter().map(term)), if self.ties { " with ties" } else { "" });
        let rank = self.rank.as_ref().map(|name| format!(" as {name}")).unwrap_or_default();
        format!("{}{ties} ({order}){rank} {}", self.limit, grouping::describe(&self.grouping))
    }

    fn state_name(&self) -> &'static str {
        "held rows"
    }

    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        Edit::judge(before, after, Holds::Results(self.grouping.emit), |edit, after, new: Self| {
            edit.grouping(&self.grouping, &new.grouping);
            edit.drops_if(self.order_by != new.order_by, "`orderBy` changes");
            edit.columns(&before.input, &after.input, |_| true);
            let gap = format!(
                "ranks of open windows can be incomplete: of the rows so far, only the first {} of each group are held",
                self.limit
            );
            edit.migrates_if(new.limit > self.limit || new.ties && !self.ties, gap);
        })
    }
}
