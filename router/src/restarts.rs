//! The restart policy for failed pipelines.

use conveyor_model::retry::RetryPolicy;
use conveyor_model::{Error, Kind};

use crate::codes;

/// Consecutive failures after which a pipeline is degraded.
pub(crate) const DEGRADED_AFTER: u32 = 5;

/// Error codes for a lost race, which need no backoff.
const OVERTAKEN: [&str; 3] = [codes::FENCED, codes::START_REFUSED, codes::STALE_PLAN];

/// Error codes of external systems that also occur while credentials are renewed or a server is replaced.
const REFUSED_ACCESS: [&str; 10] = [
    "store-denied",
    "store-refused",
    "store-credentials",
    "store-untrusted",
    codes::BUCKET_NOT_FOUND,
    "kafka-login",
    "kafka-denied",
    "postgres-login",
    "http-unauthorized",
    "registry-denied",
];
/// Error codes for a missing object. A store may answer with them for a short time.
const MISSING: [&str; 3] = [codes::OBJECT_MISSING, codes::FILE_NOT_FOUND, "staged-object-lost"];

/// Failures of one pipeline since it last committed an epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Restarts {
    /// How many in a row.
    pub(crate) failures: u32,
    /// Not to be started before this time, microseconds of the monotonic clock.
    pub(crate) not_before_us: u64,
    /// The last failure.
    pub(crate) last: Option<String>,
    /// The current plan has committed, so its settings are right.
    pub(crate) has_worked: bool,
    /// The failures began in an incarnation that had committed.
    was_interrupted: bool,
}

/// What follows from the end of an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Restart after the backoff.
    Again,
    /// Restart after the backoff, and mark the pipeline as degraded.
    Degraded,
    /// Starting it again cannot help.
    Failed,
    /// The state changed concurrently; re-evaluate it.
    Look,
}

impl Restarts {
    /// An incarnation has ended with an error.
    pub(crate) fn failed(
        &mut self,
        now_us: u64,
        progressed: bool,
        error: &Error,
        policy: RetryPolicy,
    ) -> Verdict {
        if error.kind() == Kind::Fenced && OVERTAKEN.contains(&error.code()) {
            return Verdict::Look;
        }
        self.count(now_us, progressed, error.to_string(), policy);
        if self.is_permanent(error) {
            Verdict::Failed
        } else if self.failures >= DEGRADED_AFTER {
            Verdict::Degraded
        } else {
            Verdict::Again
        }
    }

    fn is_permanent(&self, error: &Error) -> bool {
        match error.code() {
            code if REFUSED_ACCESS.contains(&code) && self.has_worked => false,
            code if MISSING.contains(&code) && self.was_interrupted => self.failures > DEGRADED_AFTER,
            // The second attempt was on another sidecar, if there is one.
            codes::MEMORY_SHORT => self.failures > 1,
            code => code == codes::LEDGER_AHEAD || matches!(error.kind(), Kind::BadInput | Kind::Corrupt),
        }
    }

    /// Records a lost process. The first loss is not held against the pipeline; repeated ones may be its
    /// fault.
    pub(crate) fn lost(&mut self, now_us: u64, progressed: bool, why: String, policy: RetryPolicy) {
        let first = progressed || self.failures == 0;
        self.count(now_us, progressed, why, policy);
        if first {
            self.not_before_us = now_us;
        }
    }

    /// Clears the failures.
    pub(crate) fn succeeded(&mut self) {
        *self = Self::default();
    }

    fn count(&mut self, now_us: u64, progressed: bool, why: String, policy: RetryPolicy) {
        if progressed {
            (self.failures, self.was_interrupted) = (0, true);
        }
        let pause = policy.delay(self.failures);
        self.failures += 1;
        self.not_before_us = now_us + u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        self.last = Some(why);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PAUSES: RetryPolicy = RetryPolicy::new(Duration::from_micros(10), Duration::from_micros(65));

    fn error(kind: Kind, code: &'static str) -> Error {
        Error::new(kind, code, "it broke")
    }

    #[test]
    fn pauses_double_until_the_longest_and_a_commit_forgives() {
        let mut restarts = Restarts::default();
        let mut pauses = Vec::new();
        let mut verdicts = Vec::new();
        for _ in 0..6 {
            verdicts.push(restarts.failed(100, false, &error(Kind::Unavailable, "x"), PAUSES));
            pauses.push(restarts.not_before_us - 100);
        }
        assert_eq!(pauses, [10, 20, 40, 65, 65, 65]);
        assert_eq!(verdicts[..4], [Verdict::Again; 4]);
        assert_eq!(verdicts[4..], [Verdict::Degraded; 2]);
        assert_eq!(restarts.failed(100, true, &error(Kind::Runtime, "x"), PAUSES), Verdict::Again);
        assert_eq!((restarts.failures, restarts.not_before_us), (1, 110));
    }

    #[test]
    fn what_cannot_heal_is_not_tried_again() {
        let mut restarts = Restarts::default();
        for (kind, code) in [(Kind::BadInput, "x"), (Kind::Corrupt, "x"), (Kind::Fenced, "ledger-ahead")] {
            assert_eq!(restarts.failed(0, true, &error(kind, code), PAUSES), Verdict::Failed);
            assert_eq!(restarts.failures, 1, "it is a failure all the same");
        }
        restarts.succeeded();
        assert_eq!(restarts.failed(0, true, &error(Kind::Fenced, "fenced"), PAUSES), Verdict::Look);
        assert_eq!(restarts.failures, 0);
        // Refused for another reason, so an immediate retry would fail too.
        assert_eq!(restarts.failed(0, true, &error(Kind::Fenced, "log-refused"), PAUSES), Verdict::Again);
        assert!(restarts.not_before_us > 0);
    }

    #[test]
    fn a_lost_sidecar_is_replaced_at_once_unless_it_goes_on() {
        let mut restarts = Restarts::default();
        restarts.lost(100, false, "gone".into(), PAUSES);
        assert_eq!(restarts.not_before_us, 100);
        restarts.lost(200, false, "gone".into(), PAUSES);
        assert_eq!(restarts.not_before_us, 220);
        restarts.lost(300, true, "gone".into(), PAUSES);
        assert_eq!(restarts.not_before_us, 300, "it had committed in between");
    }
}
