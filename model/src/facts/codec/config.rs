//! Stores facts for a connector among its settings.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::markers;
use crate::facts::Upserts;

/// A fact of type `T` that the planner or the engine adds to a connector's settings.
#[derive(Debug)]
pub struct ConfigFact<T> {
    key: &'static str,
    value: PhantomData<T>,
}

impl ConfigFact<Vec<String>> {
    /// For a discovery: the names in `FROM` that may be tables of the source.
    pub const QUERIED_TABLES: Self = Self::new(markers::QUERIED);
}

impl ConfigFact<String> {
    /// A hash of a transform's script, until the planner knows whether the plan needs it.
    pub const CODE_HASH: Self = Self::new(markers::CODE);
}

impl ConfigFact<Upserts> {
    /// For a source of files, which decides what is new while it is opened: its pipeline only upserts the rows.
    pub const UPSERTS: Self = Self::new(markers::UPSERTS);
}

impl ConfigFact<bool> {
    /// For a discovery: the source has `otherFields: keep`. Declared columns then select nothing, and there may be no column at all.
    /// A connector that reads JSON objects answers with [`SchemaFact::HAS_MESSAGES`](crate::facts::SchemaFact::HAS_MESSAGES).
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
