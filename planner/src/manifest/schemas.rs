//! Named schemas in manifests: documents of the kind Schema, and `schemaRef`.

use super::check::Checker;
use super::read::{integer, names, text, word};
use super::shape::{Forms, Key, Shape, Table, key, required};
use super::tables::TYPES;
use crate::codes;
use crate::diagnostic::{Located, did_you_mean};
use crate::manifest::defs::{Drafts, Reference};
use crate::schemas::{Column, Compatibility, Draft};
use crate::yaml::{Node, shown};

const VERSION: Shape = Shape::Integer { min: 0, max: 1_000_000 };

pub(crate) static SPEC: Table = Table {
    connector: None,
    fields: &[
        required("columns", TYPES, "Column names and types."),
        key("optional", Shape::List(&Shape::Text), "Columns that rows may lack."),
        key(
            "compatibility",
            Shape::OneOf(&["backward", "forward", "full", "none"]),
            "What is checked against the active version; as for that version by default, and `backward` at first.",
        ),
        key(
            "version",
            VERSION,
            "The version that this is or becomes; any in a cluster by default, and else 1.",
        ),
    ],
};

static REFERENCE: Table = Table {
    connector: None,
    fields: &[
        required("name", Shape::Name, "Name of the schema."),
        key("version", VERSION, "Its version; the active one if omitted or 0."),
    ],
};

static REFERENCE_FORM: Shape = Shape::Object(&REFERENCE);

pub(crate) const SCHEMA_REF: Key = key(
    "schemaRef",
    Shape::Either(Forms { scalar: Some(&Shape::Name), list: None, map: Some(&REFERENCE_FORM) }),
    "A named schema that the columns must match.",
);

/// The `schemaRef` of a source, step, lookup or sink.
pub(crate) fn reference(node: &Node) -> Option<Reference> {
    let given = node.get(SCHEMA_REF.name)?;
    let name = given.text().map(str::to_owned).or_else(|| Some(text(given, "name")?.value))?;
    Some(Reference { name, version: version(given).unwrap_or(0), at: given.at.clone() })
}

fn version(node: &Node) -> Option<u64> {
    integer(node, "version")?.try_into().ok()
}

impl Checker<'_> {
    /// Reports columns that are declared twice.
    pub(super) fn one_schema(&mut self, node: &Node) {
        if let (Some(inline), Some(_)) = (node.get("schema"), node.get(SCHEMA_REF.name)) {
            let message = "`schema` and `schemaRef` are both given";
            self.diags.error_help(codes::CONFLICTING_KEYS, &inline.at, message, "keep one".to_owned());
        }
    }

    /// Checks the spec of a Schema and adds it to `drafts`, also if it has mistakes.
    pub(crate) fn draft(&mut self, namespace: &str, name: Located<String>, spec: &Node, drafts: &mut Drafts) {
        let before = self.diags.errors();
        self.object(spec, &SPEC);
        if namespace != "default" {
            let message = "a schema belongs to the whole cluster, not to a namespace";
            self.diags.error_help(
                codes::CONFLICTING_KEYS,
                &name.at,
                message,
                "leave out `namespace`".to_owned(),
            );
        }
        let entries: Vec<_> = spec.get("columns").into_iter().flat_map(Node::pairs).collect();
        let optional = names(spec.get("optional"));
        for unknown in optional.iter().filter(|one| entries.iter().all(|entry| entry.key != one.value)) {
            let help = did_you_mean(&unknown.value, entries.iter().map(|entry| entry.key.as_str()));
            let message = format!("`{}` is not among the `columns`", shown(&unknown.value));
            self.diags.error_help(codes::UNKNOWN_COLUMN, &unknown.at, message, help);
        }
        let columns = entries.iter().map(|entry| Column {
            name: entry.key.clone(),
            type_name: entry.node.text().unwrap_or_default().to_owned(),
            optional: optional.iter().any(|one| one.value == entry.key),
        });
        let mode = word(spec, "compatibility");
        let draft = Draft {
            name: name.value.clone(),
            version: version(spec),
            compatibility: Compatibility::ALL.into_iter().find(|one| one.to_string() == mode),
            columns: columns.collect(),
        };
        if let Some(error) = draft.alone().err().filter(|_| self.diags.errors() == before) {
            let help = error.help_text().map(str::to_owned);
            self.diags.error_help(error.code(), &name.at, error.message().to_owned(), help);
        }
        if drafts.insert(name.value.clone(), Located { value: draft, at: name.at.clone() }).is_some() {
            let message = format!("there are two Schemas `{}`", name.value);
            let help = "give one version at a time".to_owned();
            self.diags.error_help(codes::DUPLICATE_OBJECT, &name.at, message, help);
        }
    }
}
