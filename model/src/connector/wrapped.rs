//! Keeps the descriptor of a built-in connector for wrappers that were written before descriptors existed.
//!
//! Such a wrapper forwards `spec()` but not `descriptor()`, and would silently lose its planned defaults. A spec is
//! static, so its address identifies the wrapped connector and its role.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::{PoisonError, RwLock};

use super::{ConnectorSpec, Descriptor};

/// The built-in connectors that any registry of this process has had, by the address of their spec.
static BUILT_IN: RwLock<BTreeMap<usize, Descriptor>> = RwLock::new(BTreeMap::new());

pub(super) fn remember(spec: &'static ConnectorSpec, descriptor: Descriptor) {
    if descriptor.since.is_some() {
        let mut built_in = BUILT_IN.write().unwrap_or_else(PoisonError::into_inner);
        built_in.entry(ptr::from_ref(spec).addr()).or_insert(descriptor);
    }
}

/// The descriptor of the built-in connector that owns this spec, or else what the spec itself says.
pub(crate) fn descriptor(spec: &'static ConnectorSpec) -> Descriptor {
    let built_in = BUILT_IN.read().unwrap_or_else(PoisonError::into_inner);
    built_in.get(&ptr::from_ref(spec).addr()).cloned().unwrap_or_else(|| Descriptor::from_spec(spec))
}
