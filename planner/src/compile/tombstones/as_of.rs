//! Adds the step that gives the deletes of an as-of join's right input a flag, a time and a key.

use std::sync::Arc;

use arrow_schema::{DataType, Schema};
use conveyor_model::changes::TIME;
use conveyor_model::message::{self, KEY, TIMESTAMP, TOMBSTONE};
use conveyor_model::step::{NamedExpr, Op};

use super::{DELETES, Deletes};
use crate::compile::flow::{Kind, Port, Vertex};
use crate::steps::join::set_right;
use crate::steps::windowed::Windowed;

/// Puts that step at the end of `flow`, and makes it the right input of `vertex`.
pub(super) fn mark_deletes(vertex: &mut Vertex, deletes: Deletes, flow: &mut Vec<Vertex>) {
    let Some(Windowed::Join(mut join)) = vertex.windowed() else { return };
    let Some(time) = join.times.as_ref().map(|times| times.right.column.clone()) else { return };
    let ports = Vec::from_iter(vertex.inputs.extract_if(.., |port| port.right));
    let input = flow[ports[0].from].clone();
    let is_delete = format!("coalesce({}, false)", deletes.condition());
    let type_of =
        |name: &str| input.schema.field_with_name(name).map_or(DataType::Null, |of| of.data_type().clone());
    let of_delete = |name: &str, value: String| NamedExpr {
        name: name.to_owned(),
        expr: format!("CASE WHEN {is_delete} THEN {value} ELSE {} END", quoted(name)),
    };
    let cast = |value: &str, like: &str| format!("arrow_try_cast({value}, '{}')", type_of(like));
    // A delete has no time of its own, or that of the row which it deletes.
    let changed_at = if deletes == Deletes::Changes { TIME } else { TIMESTAMP };
    let mut columns = Vec::new();
    if input.schema.index_of(changed_at).is_ok() {
        columns.push(of_delete(&time, format!("greatest({}, {})", quoted(&time), cast(changed_at, &time))));
    }
    let mut fields = input.schema.fields().to_vec();
    let mut right = join.right.fields().to_vec();
    right.retain(|field| ![KEY, TOMBSTONE].contains(&field.name().as_str()));
    right.push(message::field(TOMBSTONE));
    if deletes == Deletes::Changes {
        columns.push(NamedExpr { name: TOMBSTONE.to_owned(), expr: is_delete.clone() });
        fields.push(message::field(TOMBSTONE));
    } else {
        right.push(message::field(KEY));
        if let [(_, key)] = &join.on[..] {
            let of_record = cast(&format!("arrow_try_cast({KEY}, 'Utf8View')"), key);
            columns.push(of_delete(key, format!("coalesce({}, {of_record})", quoted(key))));
        }
    }
    vertex.inputs.push(Port { right: true, ..Port::of(flow.len()) });
    flow.push(Vertex {
        id: format!("{}{DELETES}", vertex.id),
        at: vertex.at.clone(),
        kind: Kind::Op(Op::Compute { columns }),
        inputs: ports.into_iter().map(|port| Port { right: false, ..port }).collect(),
        schema: Arc::new(Schema::new(fields)),
        asked: None,
        capacity: None,
        ..input
    });
    join.right = Arc::new(Schema::new(right));
    if let Kind::Op(op) = &mut vertex.kind {
        set_right(op, &join);
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
