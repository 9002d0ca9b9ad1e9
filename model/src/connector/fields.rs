//! Shorthand constructors for [`FieldSpec`].

use super::{FieldKind, FieldSpec};

/// An optional setting, with or without a default.
pub const fn field(
    name: &'static str,
    kind: FieldKind,
    default: Option<&'static str>,
    doc: &'static str,
) -> FieldSpec {
    FieldSpec { name, kind, required: false, default, doc }
}

/// An optional setting without a default.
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

/// A required setting.
pub const fn required(name: &'static str, kind: FieldKind, doc: &'static str) -> FieldSpec {
    FieldSpec { required: true, ..optional(name, kind, doc) }
}
