//! `flatten`: lifts the fields of structs to the top, or makes a row of each list element.

use arrow_schema::{Field, Schema};
use conveyor_model::nested::MAX_LEVELS;
use conveyor_model::step::Flatten;

use super::prelude::*;
use crate::codes;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "flatten",
    Shape::Object(&FLATTEN),
    "Turns struct fields into top-level columns, or list elements into rows.",
));

static FLATTEN: Table = Table {
    connector: None,
    fields: &[
        key("columns", NAMES, "Struct columns to flatten; all by default."),
        key("separator", Shape::Text, "Separator between parent and field name; `_` by default."),
        key(
            "explode",
            Shape::Text,
            "A list column to turn into one row per element. An empty or null list gives one row with null.",
        ),
    ],
};

#[derive(Debug)]
struct Written {
    flatten: Flatten,
    /// The columns that it names.
    columns: Vec<Located<String>>,
    identity: String,
}

impl Definition for Written {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let columns = names(node.get("columns"));
        let (flatten, columns) = match (text(node, "explode"), columns.first()) {
            (Some(_), Some(other)) => {
                cx.diags.error(
                    codes::CONFLICTING_KEYS,
                    &other.at,
                    "`explode` and `columns` must be separate steps",
                );
                return None;
            }
            (Some(explode), None) => (Flatten::Explode { column: explode.value.clone() }, vec![explode]),
            (None, _) => {
                let separator = text(node, "separator").map_or_else(|| "_".into(), |t| t.value);
                let structs = columns.iter().map(|c| c.value.clone()).collect();
                (Flatten::Structs { columns: structs, separator }, columns)
            }
        };
        Some(Self { identity: format!("{flatten:?}"), flatten, columns })
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.identity]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let structs = matches!(self.flatten, Flatten::Structs { .. });
        let mut good = true;
        for name in &self.columns {
            match cx.column(name) {
                Some(DataType::Struct(_)) if structs => {}
                Some(DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..))
                    if !structs => {}
                Some(other) => {
                    let wanted = if structs { "a struct" } else { "a list" };
                    let message = format!("`{}` is {}, not {wanted}", name.value, type_name(&other));
                    cx.diags.error(codes::TYPE_MISMATCH, &name.at, message);
                    good = false;
                }
                None => good = false,
            }
        }
        if !good {
            cx.after = Rows::unknown();
            return None;
        }
        Some(Op::Flatten(self.flatten.clone()))
    }
}

impl Operation for &Flatten {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let mut fields: Vec<FieldRef> = Vec::new();
        match self {
            Flatten::Structs { columns, separator } => {
                for field in input.schema.fields() {
                    let wanted = columns.is_empty() || columns.contains(field.name());
                    match field.data_type() {
                        DataType::Struct(_) if wanted => {
                            lift(field.name(), field, separator, &mut fields, 0)?
                        }
                        _ => fields.push(field.clone()),
                    }
                }
            }
            Flatten::Explode { column: list } => {
                for field in input.schema.fields() {
                    if field.name() != list {
                        fields.push(field.clone());
                        continue;
                    }
                    match field.data_type() {
                        DataType::List(item)
                        | DataType::LargeList(item)
                        | DataType::FixedSizeList(item, _) => {
                            fields.push(column(list, item.data_type().clone()));
                        }
                        other => {
                            let name = type_name(other);
                            return type_error(
                                codes::TYPE_MISMATCH,
                                format!("`explode` takes a list, and `{list}` is {name}"),
                            );
                        }
                    }
                }
            }
        }
        let mut seen = std::collections::HashSet::new();
        match fields.iter().find(|f| !seen.insert(f.name().clone())) {
            Some(twice) => {
                type_error(codes::DUPLICATE_COLUMN, format!("two columns would be called `{}`", twice.name()))
            }
            None => Ok(Arc::new(Schema::new(fields))),
        }
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        match self {
            Flatten::Structs { columns: structs, .. } => {
                let nested = input.fields().iter().filter(|f| matches!(f.data_type(), DataType::Struct(_)));
                columns.extend(
                    nested.map(|f| f.name().clone()).filter(|n| structs.is_empty() || structs.contains(n)),
                );
            }
            Flatten::Explode { column } => columns.extend([column.clone()]),
        }
    }

    fn describe(&self) -> String {
        match self {
            Flatten::Structs { columns, .. } if columns.is_empty() => "all structs".into(),
            Flatten::Structs { columns, .. } => columns.join(", "),
            Flatten::Explode { column } => format!("explode {column}"),
        }
    }
}

fn lift(
    name: &str,
    field: &Field,
    separator: &str,
    out: &mut Vec<FieldRef>,
    depth: usize,
) -> Result<(), TypeError> {
    match field.data_type() {
        DataType::Struct(children) if depth < MAX_LEVELS => {
            for child in children {
                lift(&format!("{name}{separator}{}", child.name()), child, separator, out, depth + 1)?;
            }
        }
        DataType::Struct(_) => {
            return type_error(codes::TOO_DEEP, format!("`{name}` nests more than {MAX_LEVELS} levels deep"));
        }
        _ => out.push(Arc::new(like(name, field))),
    }
    Ok(())
}
