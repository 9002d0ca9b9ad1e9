//! Short ways to write a [`FieldSpec`] in a connector's table of settings.

use super::{FieldKind, FieldSpec};

/// A setting that may be left out, with or without a default.
pub const fn field(
    name: &'static str,
    kind: FieldKind,
    default: Option<&'static str>,
    doc: &'static str,
) -> FieldSpec {
    FieldSpec { name, kind, required: false, default, doc }
}

/// A setting that may be left out and has no default.
pub const fn optional(name: &'static str, kind: FieldKind, doc: &'static str) -> FieldSpec {
    field(name, kind, None, doc)
}

/// A setting with a default.
pub const fn preset(
    name: &'static str,
    kind: FieldKind,
    default: &'static str,
    doc: &'static str,
) -> FieldSpec {
    field(name, kind, Some(default), doc)
}

/// A setting that must be there.
pub const fn required(name: &'static str, kind: FieldKind, doc: &'static str) -> FieldSpec {
    FieldSpec { required: true, ..optional(name, kind, doc) }
}
