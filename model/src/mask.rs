//! A `mask` step that reaches into structs and lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef};
use serde::{Deserialize, Serialize};

use crate::message::{Edit, Edits};
use crate::plan::{Node, NodeInput, Plan};
use crate::secret::SecretRef;
use crate::step::{MaskColumn, MaskMethod, Op};

/// The settings of the extension `mask`. A step that masks only whole columns is stored as [`Op::Mask`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Masks {
    /// What is masked. No target lies within another.
    pub targets: Vec<MaskTarget>,
    /// The key for `hash` and `tokenize`.
    pub key: Option<SecretRef>,
}

/// A column, or a member within it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MaskTarget {
    /// The column.
    pub column: String,
    /// The names of struct members, outermost first; lists on the way are entered. Empty for the whole column.
    pub path: Vec<String>,
    /// How it is masked.
    pub method: MaskMethod,
}

impl Masks {
    /// Masks of whole columns.
    pub fn of_columns(columns: &[MaskColumn], key: Option<&SecretRef>) -> Self {
        let whole = |c: &MaskColumn| MaskTarget {
            column: c.name.clone(),
            path: Vec::new(),
            method: c.method.clone(),
        };
        Self { targets: columns.iter().map(whole).collect(), key: key.cloned() }
    }

    /// The settings of a `mask` step in any stored form.
    pub fn of(op: &Op) -> Option<Self> {
        match op {
            Op::Mask { columns, key } => Some(Self::of_columns(columns, key.as_ref())),
            Op::Extension(extension) if extension.keyword == "mask" => extension.settings().ok(),
            _ => Edits::of(op)?.masks(),
        }
    }
}

impl MaskTarget {
    /// As written in a manifest.
    pub fn name(&self) -> String {
        self.path.iter().fold(self.column.clone(), |name, member| format!("{name}.{member}"))
    }
}

/// The type `of` once the member at `path` has the type that `masked` gives it. A member that is a list stands for its elements.
/// `None` if there is no such member.
pub fn with_member(
    of: &DataType,
    path: &[String],
    masked: &mut dyn FnMut(&DataType) -> DataType,
) -> Option<DataType> {
    let mut within = |field: &FieldRef, path: &[String]| {
        Some(Arc::new(Field::new(field.name(), with_member(field.data_type(), path, masked)?, true)))
    };
    Some(match (of, path) {
        (DataType::List(item), _) => DataType::List(within(item, path)?),
        (DataType::LargeList(item), _) => DataType::LargeList(within(item, path)?),
        (DataType::FixedSizeList(item, size), _) => DataType::FixedSizeList(within(item, path)?, *size),
        (DataType::Struct(fields), [name, rest @ ..]) => {
            fields.find(name)?;
            let all = fields.iter().map(|f| if f.name() == name { within(f, rest) } else { Some(f.clone()) });
            DataType::Struct(all.collect::<Option<_>>()?)
        }
        (_, []) => masked(of),
        _ => return None,
    })
}

/// The type of a value after masking.
pub fn masked_type(method: &MaskMethod, from: &DataType) -> DataType {
    match method {
        MaskMethod::Nullify => from.clone(),
        MaskMethod::Redact { .. } if !from.is_string() => from.clone(),
        _ => DataType::Utf8View,
    }
}

impl Edits {
    /// Its masks, as those of columns; `None` if it has none.
    pub fn masks(&self) -> Option<Masks> {
        let targets = Vec::from_iter(self.edits.iter().filter_map(|edit| {
            let Edit::Mask(path, method) = edit else { return None };
            let (column, path) = path.split_first()?;
            Some(MaskTarget { column: column.clone(), path: path.to_vec(), method: method.clone() })
        }));
        (!targets.is_empty()).then(|| Masks { targets, key: self.key.clone() })
    }
}

impl Plan {
    /// Whether a step masks values.
    pub fn has_mask(&self) -> bool {
        self.nodes.iter().any(has_mask)
    }
}

/// Whether one of a node's steps is a `mask`.
pub fn has_mask(node: &Node) -> bool {
    node.steps.iter().any(|step| step.op.keyword() == "mask" || Masks::of(&step.op).is_some())
}

/// The names of the edges that may carry values which a `mask` hides: those that lead to one, and branches that bypass it.
pub fn unmasked_edges(plan: &Plan) -> BTreeSet<String> {
    let (mut before, mut bypassing) = (BTreeSet::new(), BTreeSet::new());
    for node in plan.nodes.iter().rev() {
        if has_mask(node) || plan.outputs(node.id).any(|edge| before.contains(&edge.to)) {
            before.insert(node.id);
        }
    }
    for node in plan.nodes.iter().filter(|node| !has_mask(node)) {
        let feeds_mask = matches!(node.input, NodeInput::Source(_)) && before.contains(&node.id);
        if feeds_mask || plan.inputs(node.id).any(|edge| bypassing.contains(&edge.from)) {
            bypassing.insert(node.id);
        }
    }
    let edges = plan.edges.iter().filter(|edge| before.contains(&edge.to) || bypassing.contains(&edge.from));
    edges.map(|edge| edge.name.clone()).collect()
}
