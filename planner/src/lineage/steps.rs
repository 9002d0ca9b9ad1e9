//! What each kind of step, and an edge, does to the origins of rows.

mod windowed;

use arrow_schema::{DataType, SchemaRef};
use conveyor_expr::{Expr, Select};
use conveyor_model::Result;
use conveyor_model::mask::Masks;
use conveyor_model::message::{Edit, Edits, MESSAGE, READ_TIME, READ_TIME_STEP};
use conveyor_model::plan::{Edge, Plan};
use conveyor_model::step::{DedupeByKey, Flatten, LookupResult, LookupStep, OnFail, OnMiss, Op, Step};
use conveyor_model::transform::RemoteStep;

use super::Relation::{self, Conditional, Filter, Join, Sort, Transformation};
use super::lookup_id;
use super::rows::{Origins, Rows, mismatch, names};
use crate::steps::windowed::Windowed;

/// The rows that an edge delivers of those that its sender has.
pub(super) fn edge(edge: &Edge, schema: &SchemaRef, before: &Rows) -> Result<Rows> {
    let mut change = Change { name: &edge.name, schema, before, after: before.clone() };
    edge.when.iter().try_for_each(|sql| change.filter(sql))?;
    edge.projection.iter().try_for_each(|columns| change.project(columns))?;
    Ok(change.after.narrowed(&edge.schema))
}

/// The rows after a step. `right` is the right input of its node.
pub(super) fn step(step: &Step, plan: &Plan, before: &Rows, right: &Rows) -> Result<Rows> {
    let mut change = Change { name: &step.name, schema: &step.input, before, after: before.clone() };
    match &step.op {
        Op::Filter { expr } => change.filter(expr),
        Op::Compute { columns } => columns.iter().try_for_each(|column| {
            let expr = Expr::compile(&column.expr, &step.input).map_err(|e| mismatch(e.message))?;
            change.compute(&column.name, &expr, false)
        }),
        Op::Project { columns } => change.project(columns),
        Op::Cast { columns } => {
            columns.iter().try_for_each(|column| change.derive(&column.name, &column.name))
        }
        Op::Mask { columns, .. } => columns.iter().try_for_each(|column| change.mask(&column.name)),
        Op::Parse(parse) => {
            parse.fields.iter().try_for_each(|field| change.derive(field.name(), &parse.column))
        }
        Op::Flatten(Flatten::Explode { column }) => change.derive(column, column),
        Op::Flatten(Flatten::Structs { columns, .. }) => change.flatten(columns, &step.output),
        Op::Validate { on_fail: OnFail::Fail, .. } | Op::RateLimit { .. } => Ok(()),
        Op::Validate { rules, .. } => rules.iter().try_for_each(|rule| change.filter(&rule.expr)),
        Op::Lookup(lookup) => change.lookup(lookup, plan),
        Op::Dedupe(dedupe) => change.select(Filter, dedupe.keys.iter().chain([&dedupe.event_time])),
        Op::Sql { query } => change.sql(query),
        Op::MergeByTime { column, .. } => change.select(Sort, [column]),
        Op::Extension(extension) if extension.keyword == "dedupe" => {
            change.select(Filter, extension.settings::<DedupeByKey>()?.keys)
        }
        Op::Extension(extension) if extension.keyword == "lookup" => {
            change.lookup(&extension.settings()?, plan)
        }
        Op::Extension(extension) if extension.keyword == "mask" => {
            change.mask_members(&extension.settings()?)
        }
        Op::Extension(extension) if extension.keyword == conveyor_model::relational::HEAD => Ok(()),
        Op::Extension(extension) if extension.keyword == Edits::KEYWORD => {
            change.edit(&extension.settings()?)
        }
        Op::Extension(extension) if extension.keyword == READ_TIME_STEP => {
            change.used(Transformation, [""; 0]).map(|none| change.after.set(READ_TIME, none))
        }
        Op::Extension(_) => match Windowed::of(&step.op) {
            Some(Windowed::Aggregate(aggregate)) => change.aggregate(&aggregate),
            Some(Windowed::Top(top)) => change.top(&top),
            Some(Windowed::Join(join)) => change.join(&join, right),
            Some(Windowed::Other(grouping)) => change.ordered(&grouping, step),
            None => change.opaque(step),
        },
    }?;
    Ok(change.after.narrowed(&step.output))
}

/// All parts of a step read `before`, so none sees the result of another.
struct Change<'a> {
    name: &'a str,
    /// The schema of `before`.
    schema: &'a SchemaRef,
    before: &'a Rows,
    after: Rows,
}

impl Change<'_> {
    fn used(
        &self,
        relation: Relation,
        columns: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Origins> {
        Ok(self.before.of(columns)?.through(relation, self.name))
    }

    fn select(
        &mut self,
        relation: Relation,
        columns: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<()> {
        self.used(relation, columns).map(|origins| self.after.selection.add(origins))
    }

    fn filter(&mut self, sql: &str) -> Result<()> {
        let condition = Expr::compile_boolean(sql, self.schema).map_err(|e| mismatch(e.message))?;
        self.select(Filter, condition.columns())
    }

    fn copy(&mut self, column: &str, from: &str) -> Result<()> {
        self.before.of([from]).map(|origins| self.after.set(column, origins))
    }

    fn project(&mut self, columns: &[(String, String)]) -> Result<()> {
        columns.iter().try_for_each(|(column, from)| self.copy(column, from))
    }

    fn derive(&mut self, column: &str, from: &str) -> Result<()> {
        self.used(Transformation, [from]).map(|origins| self.after.set(column, origins))
    }

    fn mask(&mut self, column: &str) -> Result<()> {
        let origins = self.used(Transformation, [column])?;
        self.after.set(column, origins.changed(|origin| origin.masked = true));
        Ok(())
    }

    /// Lineage follows whole columns, so one with a masked member arrives both masked and unmasked.
    fn mask_members(&mut self, masks: &Masks) -> Result<()> {
        for target in &masks.targets {
            self.mask(&target.column)?;
            if !target.path.is_empty() {
                let mut origins = self.after.of([&target.column])?;
                origins.add(self.before.of([&target.column])?);
                self.after.set(&target.column, origins);
            }
        }
        Ok(())
    }

    /// The message gets the columns that are written into it, and those that are decoded again come from the message.
    fn edit(&mut self, edits: &Edits) -> Result<()> {
        for old in names(self.schema) {
            edits.new_name(old).map_or(Ok(()), |new| self.copy(new, old))?;
        }
        let written = edits.edits.iter().filter_map(|edit| match edit {
            Edit::Set { column, .. } => Some(column),
            _ => None,
        });
        let mut message = self.before.of([MESSAGE])?;
        message.add(self.used(Transformation, written)?);
        let is_masked = edits.masks().is_some();
        for column in &edits.decoded {
            let origins = self.used(Transformation, [column]).unwrap_or_else(|_| message.clone());
            let is_masked = is_masked && edits.outdates(column);
            self.after.set(column, origins.changed(|origin| origin.masked |= is_masked));
        }
        self.after.set(MESSAGE, message);
        Ok(())
    }

    fn compute(&mut self, column: &str, expr: &Expr, is_unnested: bool) -> Result<()> {
        if let Some(from) = expr.as_column().filter(|_| !is_unnested) {
            return self.copy(column, from);
        }
        let values = expr.value_columns();
        let mut origins = self.used(Transformation, &values)?;
        origins.add(
            self.used(Conditional, expr.columns().iter().filter(|name| !values.contains(name.as_str())))?,
        );
        self.after.set(column, origins);
        // An empty list gives no row.
        if is_unnested { self.select(Filter, expr.columns()) } else { Ok(()) }
    }

    fn sql(&mut self, query: &str) -> Result<()> {
        let select = Select::compile(query, self.schema).map_err(|e| mismatch(e.message))?;
        for (column, (expr, is_unnested)) in names(&select.schema()).zip(select.outputs()) {
            self.compute(column, expr, is_unnested)?;
        }
        self.select(Filter, select.condition().into_iter().flat_map(Expr::columns))
    }

    /// The fields of a struct take its place in the order of the columns.
    fn flatten(&mut self, structs: &[String], output: &SchemaRef) -> Result<()> {
        let mut columns = names(output);
        for field in self.schema.fields() {
            let is_struct = matches!(field.data_type(), DataType::Struct(_));
            if is_struct && (structs.is_empty() || structs.contains(field.name())) {
                columns
                    .by_ref()
                    .take(leaves(field.data_type()))
                    .try_for_each(|column| self.derive(column, field.name()))?;
            } else {
                columns.next();
            }
        }
        Ok(())
    }

    fn lookup(&mut self, lookup: &LookupStep, plan: &Plan) -> Result<()> {
        let table = plan
            .lookups
            .get(&lookup.table)
            .ok_or_else(|| mismatch(format!("there is no lookup {}", lookup.table)))?;
        let table = Rows::of_input(&lookup_id(&lookup.table), &table.schema);
        let mut keys = self.used(Join, lookup.on.iter().map(|(own, _)| own))?;
        keys.add(table.of(lookup.on.iter().map(|(_, theirs)| theirs))?.through(Join, self.name));
        let mut set = |column: &str, mut origins: Origins| {
            origins.add(keys.clone());
            self.after.set(column, origins);
        };
        if let LookupResult::Nest(column) = &lookup.result {
            set(
                column,
                table.of(lookup.select.iter().map(|(_, from)| from))?.through(Transformation, self.name),
            );
        } else {
            let prefix = if let LookupResult::Prefix(prefix) = &lookup.result { prefix.as_str() } else { "" };
            for (column, from) in &lookup.select {
                set(&format!("{prefix}{column}"), table.of([from])?);
            }
        }
        if matches!(lookup.on_miss, OnMiss::Drop | OnMiss::Dlq) {
            self.after.selection.add(keys);
        }
        Ok(())
    }

    /// Users' code, or a step that is not known here: anything that it reads may be in any column, and may drop a row.
    fn opaque(&mut self, step: &Step) -> Result<()> {
        let read = match RemoteStep::of(&step.op)? {
            Some(remote) => self.used(Transformation, remote.reads),
            None => self.used(Transformation, names(&step.input)),
        };
        let read = read?.changed(|origin| origin.opaque = true);
        names(&step.output).for_each(|column| self.after.set(column, read.clone()));
        self.after.selection.add(read.through(Filter, self.name));
        Ok(())
    }
}

fn leaves(of: &DataType) -> usize {
    match of {
        DataType::Struct(fields) => fields.iter().map(|field| leaves(field.data_type())).sum(),
        _ => 1,
    }
}
