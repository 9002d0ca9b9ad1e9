//! Lowers a manifest step to a plan step: resolves column names against its input and type-checks
//! expressions.

use arrow_schema::DataType;
use conveyor_expr::dialect::{Dialect, Translator, Zone};
use conveyor_model::plan::Mode;
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;

use super::output::{Tables, output};
use super::rows::Rows;
use super::timeline::Timeline;
use crate::diagnostic::{At, Diagnostics, Located};
use crate::steps::Definition;
use crate::steps::message::MessageState;

/// What [`Definition::check`] works with.
pub(crate) struct Context<'a> {
    pub(crate) diags: &'a mut Diagnostics,
    /// Notes for `plan`.
    pub(crate) notes: &'a mut Vec<String>,
    /// Where the step is written.
    pub(crate) at: &'a At,
    pub(crate) mode: Mode,
    /// Schemas of the lookups that could be discovered.
    pub(crate) tables: &'a Tables,
    /// Name of the table that the step links to.
    pub(crate) table: Option<&'a str>,
    /// For a remote transform: the step as its service describes it.
    pub(crate) described: Option<RemoteStep>,
    /// Event-time columns of the sources that the step's rows come from.
    pub(crate) event_times: &'a [Option<String>],
    /// The event time of the input. What the step leaves here is followed into its output.
    pub(crate) time: Timeline,
    /// The event time of the output, if the step makes its own.
    pub(crate) time_after: Option<Timeline>,
    /// Whether failing rows are kept.
    pub(crate) keeps_dead_letters: bool,
    /// The input.
    pub(crate) rows: &'a Rows,
    /// Set if the input carries its message.
    pub(crate) message: Option<&'a MessageState>,
    /// The right input of a join.
    pub(crate) right: Option<(&'a Rows, &'a Timeline)>,
    /// The output, at first a copy of the input. After a mistake the step marks here what is unknown, so that later steps do not
    /// report it again.
    pub(crate) after: Rows,
    /// Whether the output is in event-time order, which keeps it in one subtask.
    pub(crate) ordered: bool,
    /// An input has retractions. A step that starts them sets it.
    pub(crate) follows_changes: bool,
    /// Groups that never close may be written as changes.
    pub(crate) may_emit_changes: bool,
    /// The step was planned from a query over tables.
    pub(crate) is_query: bool,
    /// Lists without an order share one. That changes their state, so the pipelines of earlier releases do without.
    pub(crate) aligns_lists: bool,
    /// That of the step's expressions. The parts of a query are translated already, and have the default one.
    pub(crate) dialect: &'a Dialect,
    /// The pipeline's time zone.
    pub(crate) zone: &'a Zone,
}

impl Context<'_> {
    /// The type of an input column; reports a column that does not exist.
    pub(crate) fn column(&mut self, name: &Located<String>) -> Option<DataType> {
        self.rows.column(name, self.diags)
    }

    /// An expression over the input, as the plan stores it.
    pub(crate) fn translated(&mut self, sql: &Located<String>) -> Located<String> {
        self.rows.translated(sql, self.dialect, self.diags)
    }

    /// The same for a term of an order.
    pub(crate) fn order_term(&mut self, term: &Located<String>) -> Located<String> {
        self.rows.translated_by(
            Translator::new(self.dialect, &self.rows.schema),
            Translator::order_term,
            term,
            self.diags,
        )
    }

    /// The same for a condition; `None` after reporting what is wrong with it.
    pub(crate) fn condition(&mut self, sql: &Located<String>) -> Option<String> {
        let sql = self.translated(sql);
        self.rows.condition(&sql, self.diags).map(|_| sql.value)
    }
}

/// Returns the planned step, or `None` for a split (which passes rows through) or after an error. Leaves its
/// output in `cx.after`.
pub(crate) fn lower(step: &dyn Definition, cx: &mut Context<'_>) -> Option<Op> {
    let before = cx.diags.errors();
    let op = step.check(cx)?;
    match output(&op, &cx.rows.schema, cx.tables) {
        // A projection has marked its doubtful columns by their new names.
        Ok(schema) if matches!(op, Op::Project { .. }) => cx.after.schema = schema,
        Ok(schema) => cx.after = cx.after.with(schema),
        Err(error) => {
            if cx.diags.errors() == before && cx.rows.is_complete() {
                cx.diags.error(error.code, cx.at, error.message);
            }
            // A step that replaces all columns has none to offer now.
            cx.after.known &= !cx.after.schema.fields().is_empty();
            return None;
        }
    }
    Some(op)
}
