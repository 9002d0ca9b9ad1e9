//! Stores facts for a connector among its settings.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::markers;

/// A fact of type `T` that travels among a connector's settings. No connector sees it.
#[derive(Debug)]
pub struct ConfigFact<T> {
    key: &'static str,
    value: PhantomData<T>,
}

impl ConfigFact<String> {
    /// A hash of a transform's script, until the planner knows whether the plan needs it.
    pub const CODE_HASH: Self = Self::new(markers::CODE);
}

impl ConfigFact<bool> {
    /// The form of [`keeps_other_fields`](crate::source::DiscoverRequest::keeps_other_fields) between a router and a sidecar.
    pub const KEEPS_OTHER_FIELDS: Self = Self::new(markers::KEEPS_OTHER_FIELDS);
}

impl<T: Serialize + DeserializeOwned> ConfigFact<T> {
    const fn new(key: &'static str) -> Self {
        Self { key, value: PhantomData }
    }

    /// The fact's value in these settings.
    pub fn get(&self, config: &Value) -> Option<T> {
        T::deserialize(config.get(self.key)?).ok()
    }

    /// Adds the fact to these settings.
    pub fn set(&self, config: &mut Value, value: &T) {
        config[self.key] = json!(value);
    }

    /// Removes the fact and returns its value. The other settings keep their order.
    pub fn take(&self, config: &mut Value) -> Option<T> {
        let value = self.get(config);
        config.as_object_mut()?.retain(|key, _| key != self.key);
        value
    }
}
