//! Lets an inquiry go on after its deadline, so that the router's next attempt gets the answer.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::codes;

/// Time for a service to answer. It is below the routers' limit, so that this error reaches the user.
const ANSWER_WITHIN: Duration = Duration::from_secs(18);
/// How long a slow inquiry is kept. Its answer is asked for again while the pipeline's other services start.
const KEPT_FOR: Duration = Duration::from_secs(600);
/// Beyond this number, the oldest is cancelled.
const MAX_KEPT: usize = 32;

/// The connector, the request, and when the service's file was modified.
pub(super) type Key = (String, Vec<u8>, Option<SystemTime>);

enum State {
    Running(AbortOnDropHandle<Result<Vec<u8>>>),
    Answered(Vec<u8>),
}

/// Inquiries that have missed their deadline, each with its start.
#[derive(Default)]
pub(crate) struct SlowInquiries(Mutex<VecDeque<(Key, Instant, State)>>);

impl SlowInquiries {
    /// Runs `ask`, or continues an earlier inquiry with the same key.
    pub(super) async fn answer(
        &self,
        key: Key,
        ask: impl Future<Output = Result<Vec<u8>>> + Send + 'static,
    ) -> Result<Vec<u8>> {
        let start = || (Instant::now(), State::Running(AbortOnDropHandle::new(tokio::spawn(ask))));
        let (began, state) = self.take(&key).unwrap_or_else(start);
        let answer = match state {
            State::Answered(answer) => answer,
            State::Running(mut task) => {
                let Ok(joined) = timeout(ANSWER_WITHIN, &mut task).await else {
                    self.keep(key, began, State::Running(task));
                    return Err(unanswered());
                };
                joined.map_err(|e| unanswered().because(e))??
            }
        };
        if began.elapsed() >= ANSWER_WITHIN {
            self.keep(key, began, State::Answered(answer.clone()));
        }
        Ok(answer)
    }

    fn take(&self, key: &Key) -> Option<(Instant, State)> {
        let mut kept = self.0.lock();
        kept.retain(|(_, began, _)| began.elapsed() < KEPT_FOR);
        let at = kept.iter().position(|(known, ..)| known == key)?;
        kept.remove(at).map(|(_, began, state)| (began, state))
    }

    fn keep(&self, key: Key, began: Instant, state: State) {
        let mut kept = self.0.lock();
        if kept.len() == MAX_KEPT {
            kept.pop_front();
        }
        kept.push_back((key, began, state));
    }
}

fn unanswered() -> Error {
    let why = format!("the service did not describe itself within {ANSWER_WITHIN:?}");
    Error::unavailable(codes::DESCRIBE_TIMEOUT, why)
        .help("it may still be starting; check the service's log, then try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_later_attempt_gets_the_answer_of_a_slow_service() {
        let slow = SlowInquiries::default();
        let attempt = |number: u8| {
            slow.answer(Key::default(), async move {
                tokio::time::sleep(ANSWER_WITHIN * 3 / 2).await;
                Ok(vec![number])
            })
        };
        assert_eq!(attempt(1).await.unwrap_err().code(), "describe-timeout");
        assert_eq!(attempt(2).await.unwrap(), [1]);
        assert_eq!(attempt(3).await.unwrap(), [1]);
    }
}
