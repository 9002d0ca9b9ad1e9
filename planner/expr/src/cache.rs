//! Keeps what was compiled last. Several passes of the planner compile the same SQL, and then each subtask does.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

const ENTRIES: usize = 128;

pub(crate) struct Cache<K, V>(Mutex<VecDeque<(K, V)>>);

impl<K: PartialEq, V: Clone> Cache<K, V> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// The value of a key. A new one is kept only if it is small.
    pub(crate) fn get<E>(
        &self,
        key: K,
        compile: impl FnOnce() -> Result<V, E>,
        is_small: fn(&V) -> bool,
    ) -> Result<V, E> {
        let entries = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = entries().iter().find(|(known, _)| *known == key) {
            return Ok(known.clone());
        }
        let value = compile()?;
        if is_small(&value) {
            let mut all = entries();
            all.truncate(ENTRIES - 1);
            all.push_front((key, value.clone()));
        }
        Ok(value)
    }
}
