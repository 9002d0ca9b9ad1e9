//! Reads the rows of snapshots as planned columns.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use conveyor_connector_sdk::checksums::Visit;
use conveyor_formats::columnar::{Columns, canonical_schema};
use conveyor_formats::predicate::compare;
use conveyor_formats::read::{Piece, ReadRequest};
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::{Comparison, Condition, Literal, Predicate};
use conveyor_model::{Error, Result};
use roaring::RoaringTreemap;

use crate::codes;
use crate::errors::{broken, unfit};
use crate::scan::{FileRows, Task, without};
use crate::spec::manifest::DataFile;
use crate::spec::manifest_list::ADDED;
use crate::spec::metadata::Snapshot;
use crate::spec::types::{Field, Type, arrow_schema};
use crate::spec::value::Value;
use crate::table::{Manifests, Table};

/// The table's columns in the engine's types, or in the declared ones.
pub(crate) fn schema(table: &Table, declared: &[FieldRef]) -> Result<SchemaRef> {
    let own = canonical_schema(&arrow_schema(&table.metadata.schema().fields))?;
    declared.iter().try_for_each(|column| field(table, column.name()).map(drop))?;
    let column =
        |own: &FieldRef| declared.iter().find(|column| column.name() == own.name()).unwrap_or(own).clone();
    Ok(Arc::new(Schema::new(Vec::from_iter(own.fields().iter().map(column)))))
}

fn field<'a>(table: &'a Table, name: &str) -> Result<&'a Field> {
    table.metadata.schema().fields.iter().find(|field| field.name == name).ok_or_else(|| {
        Error::bad_input(codes::UNKNOWN_COLUMN, format!("the table `{}` has no column `{name}`", table.name))
            .help("check `schema`; if the table was altered, run or apply the manifest again")
    })
}

/// The files of a snapshot, or only those that it has appended.
pub(crate) async fn tasks(table: &Table, snapshot: Option<&Snapshot>, only_added: bool) -> Result<Vec<Task>> {
    let is_wanted = |by: i64| !only_added || snapshot.is_some_and(|of| of.snapshot_id == by);
    let mut manifests = table.manifests(snapshot).await?;
    manifests.retain(|manifest| is_wanted(manifest.snapshot));
    let mut live = Manifests::default().live(table, &manifests).await?;
    live.retain(|entry| is_wanted(entry.snapshot) && (!only_added || entry.status == ADDED));
    Ok(Task::all(table, &live))
}

/// Some columns of a table. They are found by name once, and by id from then on.
pub(crate) struct Projection {
    pub(crate) fields: Vec<Field>,
    pub(crate) schema: SchemaRef,
    columns: Columns,
    /// The conditions on columns whose bounds can be compared.
    conditions: Vec<(Field, Condition)>,
}

impl Projection {
    pub(crate) fn new(
        table: &Table,
        planned: &SchemaRef,
        names: &[String],
        predicate: &Predicate,
    ) -> Result<Self> {
        let fields: Vec<_> = names.iter().map(|name| field(table, name).cloned()).collect::<Result<_>>()?;
        if let Some(Field { name, kind, .. }) = fields.iter().find(|field| !field.kind.is_supported()) {
            return Err(unfit(&table.name, format!("`{name}` is {kind}, which cannot be read"))
                .help("drop that column in a step"));
        }
        let own: Result<Vec<_>, _> =
            names.iter().map(|name| planned.field_with_name(name).cloned()).collect();
        let schema = Arc::new(Schema::new(own.map_err(broken)?));
        let request = ReadRequest {
            full_schema: planned.clone(),
            projection: names.to_vec(),
            schema: schema.clone(),
            predicate: Predicate::default(),
            batch_rows: 0,
            grows: false,
        };
        let comparable = |condition: &Condition| {
            let (field, kind) =
                (field(table, condition.column()).ok()?, planned.field_with_name(condition.column()).ok()?);
            let has_order =
                field.kind.members().is_empty() && ![Type::Float, Type::Double].contains(&field.kind);
            (has_order && *kind.data_type() == field.kind.arrow()).then(|| (field.clone(), condition.clone()))
        };
        let conditions = predicate.all.iter().filter_map(comparable).collect();
        Ok(Self { fields, schema, columns: Columns::new(&request, Predicate::default()), conditions })
    }

    /// Whether a file's bounds and counts allow a row that meets the predicate.
    pub(crate) fn may_match(&self, file: &DataFile) -> bool {
        self.conditions.iter().all(|(field, condition)| {
            let may = |bound: usize, op: Comparison, literal: &Literal| {
                let value =
                    file.bounds[bound].get(&field.id).and_then(|bytes| Value::from_bytes(bytes, &field.kind));
                let result =
                    value.and_then(|value| compare(&value.column(&field.kind).ok()?, op, literal).ok());
                result.is_none_or(|result| result.false_count() == 0)
            };
            let may_equal = |literal| may(0, Comparison::LtEq, literal) && may(1, Comparison::GtEq, literal);
            match condition {
                Condition::Compare { op: Comparison::Eq, value, .. } => may_equal(value),
                Condition::Compare { op: op @ (Comparison::Lt | Comparison::LtEq), value, .. } => {
                    may(0, *op, value)
                }
                Condition::Compare { op: op @ (Comparison::Gt | Comparison::GtEq), value, .. } => {
                    may(1, *op, value)
                }
                Condition::Compare { op: Comparison::NotEq, .. } => true,
                Condition::In { values, .. } => values.iter().any(may_equal),
                Condition::IsNull { negated, .. } => {
                    file.counts[2].get(&field.id) != Some(if *negated { &file.rows } else { &0 })
                }
            }
        })
    }

    /// The rows that are not deleted, of those from the position `start` on.
    pub(crate) fn piece(&self, deleted: &RoaringTreemap, start: u64, rows: RecordBatch) -> Result<Piece> {
        let ids = match (start..start + rows.num_rows() as u64, deleted.is_empty()) {
            (_, true) => RowIds::Range { start, len: rows.num_rows() },
            (all, false) => {
                RowIds::Listed { at: all.filter(|at| !deleted.contains(*at)).collect(), sub: None }
            }
        };
        self.columns.piece(&without(deleted, start, rows)?, &ids, 0)
    }

    pub(crate) fn no_rows(&self, pruned: u64) -> Piece {
        let (rows, ids) = (self.columns.empty(), RowIds::Range { start: 0, len: 0 });
        Piece { rows, ids, rejected: Vec::new(), pruned, unplanned: Default::default(), bytes: 0 }
    }
}

/// Visits these columns of the current snapshot. A value that its declared type cannot hold is an error.
pub(crate) async fn read_all(
    table: &Table,
    names: &[String],
    declared: &[FieldRef],
    visit: Visit<'_>,
) -> Result<()> {
    let projection = Projection::new(table, &schema(table, declared)?, names, &Predicate::default())?;
    for task in tasks(table, table.metadata.current(), false).await? {
        let (deleted, mut file) =
            (task.deleted(table).await?, FileRows::open(table, &task.data, &projection.fields, 0).await?);
        while let Some((start, rows)) = file.next().await? {
            let mut piece = projection.piece(&deleted, start, rows)?;
            if let Some(bad) = piece.rejected.pop() {
                return Err(unfit(&table.name, bad.error.message).help("declare another type in `schema`"));
            }
            visit(piece.rows)?;
        }
    }
    Ok(())
}
