//! `aggregate`: one row for each key and window.

use conveyor_expr::{Aggregates, ExprError, align_lists};
use conveyor_model::step::NamedExpr;
use conveyor_model::windows::{Aggregate, Emit, Grouping, Window};

use super::compute::{EXPRESSIONS, expressions};
use super::prelude::*;
use super::windowed::edit::{Edit, Holds};
use super::windowed::grouping::{
    self, EMIT, EVENT_TIME, KEY, WINDOW, WrittenGrouping, bounds, group_columns,
};
use super::windowed::{CHANGES, MAX_BYTES, ON_LATE, properties, schema_of};
use crate::codes;

pub(super) const KIND: StepKind = StepKind::extension::<Written, Aggregate>(key(
    Aggregate::KEYWORD,
    Shape::Object(&SETTINGS),
    "Computes counts, sums and other aggregates for each key and window.",
));

static SETTINGS: Table = Table {
    connector: None,
    fields: &[
        KEY,
        WINDOW,
        key(
            "compute",
            EXPRESSIONS,
            "Results: `{column: SQL}` over aggregates, the key and the bounds of the window.",
        ),
        EMIT,
        EVENT_TIME,
        ON_LATE,
        MAX_BYTES,
        CHANGES,
    ],
};

#[derive(Debug)]
pub(super) struct Written {
    pub(super) grouping: WrittenGrouping,
    pub(super) compute: Vec<(Located<String>, Located<String>)>,
}

impl Written {
    /// Adds help if the result `own` names another result as a column.
    fn explain_reuse(&self, own: &str, sql: &str, mut error: ExprError) -> ExprError {
        let unknown = error.name_in(sql).filter(|name| error.code == codes::UNKNOWN_COLUMN && name != own);
        if let Some((_, sql)) = self.compute.iter().find(|(name, _)| Some(&name.value) == unknown.as_ref()) {
            error.help = Some(format!(
                "a result cannot use another: repeat `{}` here, or use a `compute` step after this one",
                sql.value
            ));
        }
        error
    }
}

impl Definition for Written {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let grouping = WrittenGrouping::read(cx, node)?;
        if let (Some(at), Emit::Updates) = (grouping.sessions(), grouping.emit) {
            let message =
                "sessions cannot have `emit: updates`: a later row can merge two that were already written";
            cx.diags.error_help(codes::CONFLICTING_KEYS, at, message, "remove `emit`".to_owned());
        }
        let compute = node.get("compute").map(expressions).unwrap_or_default();
        if compute.is_empty() && grouping.key.is_empty() && grouping.window.is_none() {
            cx.missing(&node.at, "compute", "write the results, as in `compute: {rows: count(*)}`");
            return None;
        }
        Some(Self { grouping, compute })
    }

    fn identity(&self) -> Vec<&str> {
        self.grouping.identity()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.after = Rows::unknown();
        let grouping = self.grouping.check(cx)?;
        let (group, before) = (group_fields(&grouping, &cx.rows.schema), cx.diags.errors());
        let others =
            cx.rows.schema.fields().iter().filter(|field| group.iter().all(|own| own.name() != field.name()));
        let visible =
            cx.rows.with(Arc::new(arrow_schema::Schema::new(Vec::from_iter(others.chain(&group).cloned()))));
        let mut compute = Vec::new();
        for (name, sql) in &self.compute {
            let sql = &visible.translated(sql, cx.dialect, cx.diags);
            if group.iter().any(|field| *field.name() == name.value) {
                let message = format!("the results already have `{}`, from `key` or `window`", name.value);
                cx.diags.error_help(
                    codes::DUPLICATE_COLUMN,
                    &name.at,
                    message,
                    "use another name".to_owned(),
                );
            }
            let entry = [NamedExpr { name: name.value.clone(), expr: sql.value.clone() }];
            let typed = Aggregates::compile(&entry, &cx.rows.schema, &group)
                .map_err(|(_, error)| self.explain_reuse(&name.value, &sql.value, error));
            cx.rows.report_lints(typed, |typed| Some(typed.lint()?.1), sql, cx.diags);
            compute.extend(entry);
        }
        if cx.aligns_lists
            && cx.diags.errors() == before
            && let Err(error) = align_lists(&mut compute)
        {
            cx.diags.error(error.code, cx.at, error.message);
        }
        cx.after.known = cx.diags.errors() == before;
        let properties = properties(grouping.key.clone());
        // A result that has the name of the event time is not the event time.
        if let Ok(times) = &mut cx.time.columns {
            times.retain(|time| grouping.key.contains(&time.column));
        }
        if cx.time.all().is_empty() {
            cx.time =
                Timeline::none("an `aggregate` without a window leaves none", "give that step a `window`");
        }
        cx.after
            .known
            .then(|| Op::extension(Aggregate::KEYWORD, &Aggregate { grouping, compute }, properties))
    }
}

fn key_fields(grouping: &Grouping, input: &SchemaRef) -> Vec<FieldRef> {
    grouping.key.iter().filter_map(|key| Some(input.fields().find(key)?.1.clone())).collect()
}

/// The output columns before those of `compute`.
fn group_fields(grouping: &Grouping, input: &SchemaRef) -> Vec<FieldRef> {
    [key_fields(grouping, input), bounds(grouping, input)].concat()
}

/// The step's `compute`, typed.
pub(crate) fn typed(step: &Aggregate, input: &SchemaRef) -> Result<Aggregates, ExprError> {
    Aggregates::compile(&step.compute, input, &group_fields(&step.grouping, input))
        .map_err(|(_, error)| error)
}

/// The schema of the rows that senders combine for the step. Sessions are not combined.
pub(crate) fn partial_schema(step: &Aggregate, input: &SchemaRef) -> Option<SchemaRef> {
    if let Some((Window::Session { .. }, _)) = step.grouping.window {
        return None;
    }
    Some(typed(step, input).ok()?.partial_schema(&key_fields(&step.grouping, input)))
}

impl Operation for Aggregate {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        schema_of([&group_fields(&self.grouping, input.schema), typed(self, input.schema)?.fields()].concat())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        // Unused results are computed too: their arguments can fail a row, and their state must not depend on later steps.
        let all = || input.fields().iter().map(|field| field.name().clone());
        *columns = typed(self, input).map_or_else(|_| all().collect(), |typed| typed.columns());
        columns.extend(group_columns(&self.grouping).cloned());
        if columns.is_empty() {
            columns.extend(all().take(1));
        }
    }

    fn describe(&self) -> String {
        let result = |NamedExpr { name, expr }: &NamedExpr| match name == expr {
            true => short(expr),
            false => format!("{name} = {}", short(expr)),
        };
        format!("{} {}", list(self.compute.iter().map(result)), grouping::describe(&self.grouping))
            .trim_start()
            .to_owned()
    }

    fn state_name(&self) -> &'static str {
        if self.grouping.window.is_some() { "open windows" } else { "groups" }
    }

    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        Edit::judge(before, after, Holds::Results(self.grouping.emit), |edit, after, new: Self| {
            edit.grouping(&self.grouping, &new.grouping);
            edit.columns(&before.input, &after.input, |name| {
                group_columns(&new.grouping).any(|held| held == name)
            });
            let (Ok(old), Ok(new)) = (typed(self, &before.input), typed(&new, &after.input)) else {
                return edit.drops_if(true, "this version cannot read its aggregates");
            };
            edit.names([&old, &new].map(|all| all.calls().iter().map(|call| &call.id).collect()));
            for call in new.calls() {
                let id = &call.id;
                match old.calls().iter().find(|old| old.id == *id) {
                    Some(old) => edit.drops_if(
                        old.state_name() != call.state_name(),
                        format!("the type of `{id}` changes"),
                    ),
                    None => {
                        edit.drops_if(
                            self.grouping.window.is_none(),
                            format!("`{id}` is new and would miss earlier rows"),
                        );
                        edit.migrates_if(
                            true,
                            format!("results that use `{id}` are null in the windows that are open"),
                        );
                    }
                }
            }
        })
    }
}
