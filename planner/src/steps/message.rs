//! `drop`, `mask`, `rename` and `compute` on rows that carry their message. They are planned as [`Edits`] of its text (ADR 56).

mod columns;

use std::collections::BTreeMap;

use conveyor_model::message::{self, Edit, Edits, MESSAGE, Path, READ_TIME, When, is_hidden};
use conveyor_model::secret::SecretRef;
use conveyor_model::step::{Flatten, MaskMethod, NamedExpr};

use self::columns::resolve;
use super::context::timeline::copies;
use super::prelude::*;
use crate::codes;
use crate::diagnostic::did_you_mean;

/// How the columns of some rows relate to their message.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MessageState {
    /// The columns whose values the message lacks. They are written before a sink, so that a
    /// column which only routes a row never enters its message.
    pub(crate) unwritten: BTreeMap<String, When>,
    /// A step has removed or masked fields.
    pub(crate) hides_values: bool,
}

impl MessageState {
    /// The edits that write the chosen ones of the unwritten columns, in the order of the schema.
    pub(crate) fn writes(&self, schema: &SchemaRef, is_chosen: impl Fn(&String) -> bool) -> Vec<Edit> {
        let names = schema.fields().iter().map(|field| field.name()).filter(|name| is_chosen(name));
        let write = |name: &String| {
            let when = *self.unwritten.get(name)?;
            Some(Edit::Set { column: name.clone(), path: vec![name.clone()], when })
        };
        names.filter_map(write).collect()
    }

    /// The state after a step that passes the message on.
    pub(crate) fn after(&self, op: &Op, input: &SchemaRef, output: &SchemaRef) -> Self {
        if let Some(edits) = Edits::of(op) {
            return self.after_edits(&edits);
        }
        let mut unwritten = BTreeMap::new();
        for field in output.fields().iter().filter(|field| !is_hidden(field.name())) {
            let (name, earlier) = (field.name(), self.unwritten.get(field.name()).copied());
            let is_kept = input.field_with_name(name).is_ok_and(|old| old.data_type() == field.data_type())
                && copies(op, name, input).contains(name);
            let when = match op {
                _ if gives_default(op, name) => Some(earlier.unwrap_or(When::FieldMissing)),
                _ if converts(op, name, input) => Some(changed(earlier)),
                _ if is_kept => earlier,
                Op::Project { columns } => {
                    let from = columns.iter().find(|(new, _)| new == name);
                    Some(changed(from.and_then(|(_, old)| self.unwritten.get(old)).copied()))
                }
                _ => Some(When::Always),
            };
            unwritten.extend(when.map(|when| (name.clone(), when)));
        }
        Self { unwritten, hides_values: self.hides_values }
    }

    fn after_edits(&self, edits: &Edits) -> Self {
        let is_written = |name: &String| {
            edits.edits.iter().any(|edit| matches!(edit, Edit::Set { column, .. } if column == name))
        };
        let left = self.unwritten.iter().filter(|(name, _)| !is_written(name));
        Self {
            unwritten: left
                .filter_map(|(name, when)| Some((edits.new_name(name)?.to_owned(), *when)))
                .collect(),
            hides_values: self.hides_values
                || edits.edits.iter().any(|edit| matches!(edit, Edit::Remove(_) | Edit::Mask(..))),
        }
    }

    /// The step with these edits. It first writes the columns that they change, and then decodes those again.
    fn step(&self, edits: Vec<Edit>, key: Option<SecretRef>, input: &SchemaRef) -> Op {
        let mut all = Edits::new(edits);
        let targets = all.edits.iter().filter_map(|edit| match edit {
            Edit::Set { path, .. } | Edit::Move { to: path, .. } => path.first(),
            _ => None,
        });
        let names = input.fields().iter().map(|field| field.name()).filter(|name| !is_hidden(name));
        let outdated = BTreeSet::from_iter(names.chain(targets).filter(|name| all.outdates(name)).cloned());
        let is_operand = |name: &String| {
            all.edits.iter().any(|edit| matches!(edit, Edit::Set { column, .. } if column == name))
        };
        let writes = self.writes(input, |name| outdated.contains(name) && !is_operand(name));
        all.decoded = outdated.iter().filter(|name| all.new_name(name) == Some(name)).cloned().collect();
        all.edits.splice(..0, writes);
        all.key = key;
        all.to_op()
    }

    /// After a `compute`: the step that moves the columns which it has named by a path into the message.
    pub(crate) fn nested_writes(
        &self,
        computed: &[NamedExpr],
        before: &SchemaRef,
        after: &SchemaRef,
    ) -> Option<Op> {
        let nested = computed.iter().filter_map(|column| {
            let path = resolve(before, &column.name).path;
            // A null that comes from the same object must not create that object.
            let is_conversion = columns_of(&column.expr, before).contains(&path[0]);
            let when = if is_conversion { When::UnlessBothMissing } else { When::Always };
            (path.len() > 1).then(|| Edit::Set { column: column.name.clone(), path, when })
        });
        let edits = Vec::from_iter(nested);
        (!edits.is_empty()).then(|| self.step(edits, None, after))
    }
}

/// When to write a column that is made from one with this state.
fn changed(earlier: Option<When>) -> When {
    earlier.filter(|when| *when == When::Always).unwrap_or(When::UnlessBothMissing)
}

/// Whether a step computes `name` as `coalesce(name, …)`. A value that the message has then keeps its bytes.
fn gives_default(op: &Op, name: &String) -> bool {
    let Op::Compute { columns } = op else { return false };
    let mut of_name = columns.iter().filter(|column| column.name == *name);
    of_name.next().is_some_and(|column| conveyor_expr::defaulted_column(&column.expr).as_ref() == Some(name))
        && of_name.next().is_none()
}

/// Whether a step replaces a column by a value that it makes from that column. An absent field then stays absent.
fn converts(op: &Op, name: &String, input: &SchemaRef) -> bool {
    match op {
        Op::Cast { columns } => columns.iter().any(|column| column.name == *name),
        Op::Flatten(Flatten::Explode { column }) => column == name,
        Op::Compute { columns } => columns
            .iter()
            .any(|column| column.name == *name && columns_of(&column.expr, input).contains(name)),
        _ => false,
    }
}

/// The step that removes the fields of the columns which another step has left out.
pub(crate) fn removals(before: &SchemaRef, after: &SchemaRef) -> Option<Op> {
    let names = before.fields().iter().map(|field| field.name());
    let gone = names.filter(|name| !is_hidden(name) && after.index_of(name).is_err());
    let edits = Vec::from_iter(gone.map(|name| Edit::Remove(vec![name.clone()])));
    (!edits.is_empty()).then(|| Edits::new(edits).to_op())
}

/// The path of a field that a step names. One that is in no known column may be misspelled.
fn path(cx: &mut Context<'_>, name: &Located<String>) -> Path {
    let found = resolve(&cx.rows.schema, &name.value);
    if !found.is_known && cx.rows.is_complete() {
        let names = cx.rows.schema.fields().iter().map(|field| field.name().as_str());
        let help = did_you_mean(&name.value, names.filter(|name| !is_hidden(name)))
            .filter(|_| found.path.len() == 1)
            .unwrap_or_else(|| "check its spelling, or declare it under the source's `schema`".to_owned());
        let message =
            format!("`{}` was not seen in any message; the step changes only those that have it", name.value);
        cx.diags.warning(codes::DATA_UNCLEAR, &name.at, message, help);
    }
    cx.after.untyped.remove(&name.value);
    found.path
}

pub(super) fn drop(cx: &mut Context<'_>, state: &MessageState, names: &[Located<String>]) -> Op {
    let edits = names.iter().map(|name| Edit::Remove(path(cx, name))).collect();
    state.step(edits, None, &cx.rows.schema)
}

pub(super) fn mask(
    cx: &mut Context<'_>,
    state: &MessageState,
    masks: &[(Located<String>, MaskMethod)],
    key: Option<SecretRef>,
) -> Op {
    let edits = masks.iter().map(|(name, method)| Edit::Mask(path(cx, name), method.clone())).collect();
    state.step(edits, key, &cx.rows.schema)
}

/// `pairs` has `(old, new)`. A field stays in its place if it stays in its object.
pub(super) fn rename(
    cx: &mut Context<'_>,
    state: &MessageState,
    pairs: &[(Located<String>, Located<String>)],
) -> Op {
    let mut edits = Vec::new();
    let mut by_parent = BTreeMap::<_, Vec<_>>::new();
    for (old, new) in pairs {
        let (from, to) = (path(cx, old), resolve(&cx.rows.schema, &new.value).path);
        match (from.split_last(), to.split_last()) {
            (Some((old, parent)), Some((new, same))) if parent == same => {
                by_parent.entry(parent.to_vec()).or_default().push((old.clone(), new.clone()));
            }
            _ => edits.push(Edit::Move { from, to }),
        }
    }
    // Inner objects come first, because the outer ones may get other names.
    edits.extend(by_parent.into_iter().rev().map(|(parent, names)| Edit::Rename { parent, names }));
    state.step(edits, None, &cx.rows.schema)
}

impl Operation for Edits {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        input.field(MESSAGE)?;
        let mut fields = input.schema.fields().to_vec();
        self.edits.iter().for_each(|edit| columns::apply(edit, &mut fields));
        match &self.for_sink {
            Some(kept) => {
                fields.retain(|field| kept.contains(field.name()));
                fields.push(message::complete_field());
            }
            None => {
                fields.retain(|field| !self.outdates(field.name()) || self.decoded.contains(field.name()))
            }
        }
        super::windowed::schema_of(fields)
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        // A column that is decoded again gets its type from the input.
        let decoded = Vec::from_iter(self.decoded.iter().filter(|name| columns.contains(*name)).cloned());
        let names = input.fields().iter().map(|field| field.name());
        *columns = names
            .filter(|old| self.new_name(old).is_some_and(|new| columns.contains(new)))
            .cloned()
            .collect();
        for edit in &self.edits {
            match edit {
                Edit::Set { column, .. } => columns.extend([column.clone()]),
                Edit::Move { from, to } if decoded.contains(&to[0]) => columns.extend([from[0].clone()]),
                _ => {}
            }
        }
        columns.insert(MESSAGE.to_owned());
    }

    fn describe(&self) -> String {
        let parts = self.edits.iter().map(|edit| match edit {
            Edit::Set { path, .. } => format!("set {}", path.join(".")),
            Edit::Remove(path) => format!("drop {}", path.join(".")),
            Edit::Mask(path, method) => format!("mask {} ({})", path.join("."), super::mask::method(method)),
            Edit::Rename { parent, names } => list(names.iter().map(|(old, new)| {
                format!("rename {} to {new}", [&parent[..], std::slice::from_ref(old)].concat().join("."))
            })),
            Edit::Move { from, to } => format!("move {} to {}", from.join("."), to.join(".")),
            _ => "another edit".to_owned(),
        });
        if self.edits.is_empty() { "no change".to_owned() } else { list(parts) }
    }

    fn prune(&self, needed: &BTreeSet<String>) -> Option<Op> {
        let mut pruned = self.clone();
        pruned.decoded.retain(|name| needed.contains(name));
        Some(pruned.to_op())
    }
}

/// The step that adds [`READ_TIME`].
pub(super) struct ReadTime;

impl Operation for ReadTime {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let mut fields = input.fields();
        fields.put(message::field(READ_TIME));
        fields.finish()
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        columns.remove(READ_TIME);
    }

    fn describe(&self) -> String {
        "the time of reading, for now()".to_owned()
    }
}
