//! The known routers: those configured and those since announced by the leader. All configured ones may be
//! replaced while this process runs.

use parking_lot::Mutex;

/// `host:port` of the routers' gRPC services.
#[derive(Debug)]
pub(crate) struct Routers {
    given: Vec<String>,
    named: Mutex<Vec<String>>,
}

impl Routers {
    pub(crate) fn new(given: Vec<String>) -> Self {
        Self { given, named: Mutex::default() }
    }

    /// Records the current members.
    pub(crate) fn name(&self, all: Vec<String>) {
        if !all.is_empty() {
            *self.named.lock() = all;
        }
    }

    /// The routers to try, in order: the last known members, then the configured ones.
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = self.named.lock().clone();
        let others: Vec<String> = self.given.iter().filter(|given| !all.contains(given)).cloned().collect();
        all.extend(others);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routers_that_are_named_are_asked_first_and_the_given_ones_are_kept() {
        let routers = Routers::new(vec!["a:1".into(), "b:1".into()]);
        assert_eq!(routers.all(), ["a:1", "b:1"]);
        routers.name(vec!["c:1".into(), "b:1".into()]);
        routers.name(Vec::new());
        assert_eq!(routers.all(), ["c:1", "b:1", "a:1"]);
    }
}
