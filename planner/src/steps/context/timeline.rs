//! Follows event time from the sources through the steps: which columns hold it, and whether the watermark closes windows.

use arrow_schema::{DataType, Schema, SchemaRef};
use conveyor_expr::{Expr, Select};
use conveyor_model::mask::Masks;
use conveyor_model::message::{Edits, READ_TIME_STEP};
use conveyor_model::plan::{Late, Mode};
use conveyor_model::step::{Flatten, LookupResult, NamedExpr, Op};
use conveyor_model::windows::TimeColumn;

use crate::manifest::defs::SourceDef;
use crate::steps::lookup::prefixed;

/// Where a source's event time can be computed.
pub(crate) const COMPUTE_FIRST: &str = "compute it in the first steps after the source, which can be `compute`, `parse`, `cast`, \
                                        `select`, `rename`, `drop`, `filter`, `validate`, and `flatten` or `sql` that add no rows";

/// The event time of the rows at one place.
#[derive(Debug, Clone)]
pub(crate) struct Timeline {
    /// The columns that hold it; at least one.
    pub(crate) columns: Result<Vec<TimeColumn>, NoTime>,
    /// The watermark closes windows. Otherwise only the end of the input does.
    pub(crate) by_watermark: bool,
    /// The column that the sources name, while no step has computed it yet.
    awaited: Option<TimeColumn>,
}

/// Why rows have no event time.
#[derive(Debug, Clone)]
pub(crate) struct NoTime {
    pub(crate) why: String,
    pub(crate) help: String,
}

impl Timeline {
    pub(crate) fn at(time: TimeColumn, by_watermark: bool) -> Self {
        Self { columns: Ok(vec![time]), by_watermark, awaited: None }
    }

    pub(crate) fn none(why: impl Into<String>, help: impl Into<String>) -> Self {
        Self {
            columns: Err(NoTime { why: why.into(), help: help.into() }),
            by_watermark: false,
            awaited: None,
        }
    }

    pub(crate) fn of_source(def: &SourceDef, mode: Mode, is_computed: bool) -> Self {
        let Some(time) = def.event_time.as_ref().map(|time| &time.value) else {
            let why = format!("the source `{}` has none", def.name.value);
            let clock =
                if mode == Mode::Streaming { "; for processing time, the column is `now()`" } else { "" };
            return Self::none(why, format!("add `eventTime: {{column: …}}` to the source{clock}"));
        };
        let column = TimeColumn { column: time.column.clone(), is_window_end: false };
        let by_watermark = mode == Mode::Streaming || time.late != Late::Keep;
        if !is_computed {
            return Self::at(column, by_watermark);
        }
        let why = format!("`{}` is not computed before this step", time.column);
        Self { awaited: Some(column), by_watermark, ..Self::none(why, COMPUTE_FIRST) }
    }

    /// Of several inputs together.
    pub(crate) fn union(all: &[&Self]) -> Self {
        if let Some(without) = all.iter().find(|one| one.columns.is_err()) {
            let awaited =
                without.awaited.clone().filter(|_| all.iter().all(|one| one.awaited == without.awaited));
            let by_watermark = awaited.is_some() && all.iter().all(|one| one.by_watermark);
            return Self { columns: without.columns.clone(), by_watermark, awaited };
        }
        let first = all.iter().take(1).flat_map(|first| first.all());
        let common: Vec<_> =
            first.filter(|time| all.iter().all(|one| one.all().contains(time))).cloned().collect();
        if common.is_empty() {
            return Self::none(
                "its inputs have it in different columns",
                "give those columns one name with `rename`",
            );
        }
        Self { columns: Ok(common), by_watermark: all.iter().all(|one| one.by_watermark), awaited: None }
    }

    pub(crate) fn all(&self) -> &[TimeColumn] {
        self.columns.as_deref().unwrap_or_default()
    }

    pub(crate) fn find(&self, column: &str) -> Option<&TimeColumn> {
        self.all().iter().find(|time| time.column == column)
    }

    /// After the step `id`, which has no windows of its own.
    pub(crate) fn through(&self, id: &str, op: &Op, input: &SchemaRef, output: &SchemaRef) -> Self {
        match &self.awaited {
            Some(_) if !maps_rows(op, input) => {
                return Self { awaited: None, by_watermark: false, ..self.clone() };
            }
            Some(time) if has_time(output, &time.column) => return Self::at(time.clone(), self.by_watermark),
            _ => {}
        }
        let Some(TimeColumn { column: first, .. }) = self.all().first() else { return self.clone() };
        let type_in =
            |schema: &SchemaRef, name: &str| Some(schema.field_with_name(name).ok()?.data_type().clone());
        let mut columns = Vec::new();
        for time in self.all() {
            let unchanged = |copy: &String| type_in(output, copy) == type_in(input, &time.column);
            let copies = copies(op, &time.column, input).into_iter().filter(unchanged);
            columns.extend(copies.map(|column| TimeColumn { column, ..*time }));
        }
        if !columns.is_empty() {
            return Self { columns: Ok(columns), awaited: None, ..*self };
        }
        let (verb, help) = match type_in(output, first) {
            Some(_) => (
                "overwrites",
                "write the new value to another column, since the watermark follows the old one",
            ),
            None => ("removes", "keep that column, under any name"),
        };
        Self::none(format!("the step `{id}` {verb} `{first}`"), help)
    }
}

/// Whether the column exists and can be an event time.
pub(crate) fn has_time(schema: &Schema, column: &str) -> bool {
    let of = schema.field_with_name(column).map(|field| field.data_type());
    matches!(of, Ok(DataType::Timestamp(..) | DataType::Date32))
}

/// Whether a step makes at most one row of each row, from that row alone. A source can run such steps for its event time.
pub(crate) fn maps_rows(op: &Op, input: &SchemaRef) -> bool {
    match op {
        Op::Sql { query } => {
            Select::compile(query, input).is_ok_and(|select| select.outputs().all(|(_, unnests)| !unnests))
        }
        Op::Filter { .. }
        | Op::Compute { .. }
        | Op::Project { .. }
        | Op::Cast { .. }
        | Op::Parse(_)
        | Op::Flatten(Flatten::Structs { .. })
        | Op::Validate { .. } => true,
        op => op.keyword() == READ_TIME_STEP || Edits::of(op).is_some_and(|edits| edits.masks().is_none()),
    }
}

/// Whether a step gives the column one value, as a union does with null.
pub(crate) fn is_constant(op: &Op, column: &str) -> bool {
    let is_it =
        |made: &NamedExpr| made.name == column && Expr::compile(&made.expr, &Schema::empty().into()).is_ok();
    matches!(op, Op::Compute { columns } if columns.iter().any(is_it))
}

/// The output columns that have the values of `column`, if they exist and have its type.
pub(crate) fn copies(op: &Op, column: &str, input: &SchemaRef) -> Vec<String> {
    let unless = |overwritten: bool| Vec::from_iter((!overwritten).then(|| column.to_owned()));
    if let Some(edits) = Edits::of(op) {
        return Vec::from_iter(edits.new_name(column).filter(|_| !edits.outdates(column)).map(str::to_owned));
    }
    if let Some(masks) = Masks::of(op) {
        return unless(masks.targets.iter().any(|masked| masked.column == column));
    }
    if let Some(lookup) = op.lookup().filter(|lookup| !matches!(lookup.result, LookupResult::Nest(_))) {
        return unless(lookup.select.iter().any(|(new, _)| prefixed(&lookup.result, new) == column));
    }
    match op {
        Op::Project { columns } => {
            columns.iter().filter(|(_, old)| old == column).map(|(new, _)| new.clone()).collect()
        }
        Op::Compute { columns } => {
            let is_copy = |made: &&NamedExpr| {
                made.expr.contains(column)
                    && Expr::compile(&made.expr, input).is_ok_and(|expr| expr.as_column() == Some(column))
            };
            let mut all = unless(columns.iter().any(|made| made.name == column));
            all.extend(columns.iter().filter(is_copy).map(|made| made.name.clone()));
            all
        }
        Op::Sql { query } => Select::compile(query, input).map_or(Vec::new(), |select| {
            let schema = select.schema();
            let outputs = schema.fields().iter().zip(select.outputs());
            outputs
                .filter(|(_, (expr, _))| expr.as_column() == Some(column))
                .map(|(f, _)| f.name().clone())
                .collect()
        }),
        Op::Parse(parse) => unless(parse.fields.iter().any(|field| field.name() == column)),
        // Users' code is trusted to return the column unchanged.
        _ => unless(false),
    }
}
