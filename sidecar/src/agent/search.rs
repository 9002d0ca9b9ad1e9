//! Schedules attempts to attach to a router. Pure: the caller supplies time and responses.
//!
//! Attempts run concurrently, because a frozen or partitioned router never responds, not even with a refusal.

use std::time::Duration;

use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::retry::RetryPolicy;
use tokio::time::Instant;

/// Stagger between the first attempts. Two names may refer to one router.
const APART: Duration = Duration::from_millis(100);
/// Initial retry delay.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Maximum retry delay.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// After a leader is lost, the delay does not grow for as long as an election usually takes.
const ELECTION: Duration = Duration::from_secs(2);

/// A candidate router.
#[derive(Debug)]
struct Turn {
    address: String,
    /// The time of the next attempt, unless one is in progress.
    at: Instant,
    asked_at: Option<Instant>,
    answers: bool,
    retries: u32,
    /// Why the last attempt failed.
    why: Option<String>,
}

impl Turn {
    fn new(address: String, at: Instant) -> Self {
        Self { address, at, asked_at: None, answers: true, retries: 0, why: None }
    }
}

/// The candidate routers.
#[derive(Debug)]
pub(super) struct Search {
    turns: Vec<Turn>,
    policy: RetryPolicy,
    backs_off_from: Instant,
}

impl Search {
    /// Tries these routers in order, but the `lost` one last.
    pub(super) fn new(now: Instant, mut routers: Vec<String>, lost: Option<&str>, seed: Option<u64>) -> Self {
        routers.cold_sort_by_key(|address| Some(address.as_str()) == lost);
        let turns = routers.into_iter().zip(0..).map(|(address, nth)| Turn::new(address, now + APART * nth));
        Self {
            turns: turns.collect(),
            policy: RetryPolicy::new(FIRST_PAUSE, LONGEST_PAUSE).with_jitter(seed),
            backs_off_from: if lost.is_some() { now + ELECTION } else { now },
        }
    }

    /// The routers that are due. Their attempts count as in progress until they respond.
    pub(super) fn due(&mut self, now: Instant) -> Vec<String> {
        let due = self.turns.iter_mut().filter(|turn| turn.answers && turn.at <= now);
        due.map(|turn| {
            (turn.answers, turn.asked_at) = (false, Some(now));
            turn.address.clone()
        })
        .collect()
    }

    /// When the next attempt is due; `None` while all are in progress.
    pub(super) fn next(&self) -> Option<Instant> {
        self.turns.iter().filter(|turn| turn.answers).map(|turn| turn.at).min()
    }

    /// Records a rejection, which may name the leader.
    pub(super) fn refused(&mut self, now: Instant, address: &str, why: String, leader: Option<String>) {
        if let Some(turn) = self.turns.iter_mut().find(|turn| turn.address == address) {
            (turn.answers, turn.at, turn.why) = (true, now + self.policy.delay(turn.retries), Some(why));
            turn.retries = if now < self.backs_off_from { 1 } else { turn.retries.saturating_add(1) };
        }
        let Some(leader) = leader.filter(|leader| leader != address) else { return };
        match self.turns.iter_mut().find(|turn| turn.address == leader) {
            // Keep a delay, since two routers may redirect to each other during an election.
            Some(turn) => {
                let soonest = turn.asked_at.map_or(now, |asked| now.max(asked + FIRST_PAUSE));
                turn.at = turn.at.min(soonest);
            }
            None => self.turns.push(Turn::new(leader, now)),
        }
    }

    /// Each router's reason for not accepting this sidecar.
    pub(super) fn reasons(&self) -> String {
        let asked = self.turns.iter().filter(|turn| turn.asked_at.is_some());
        let reason = |turn: &Turn| {
            format!("{}: {}", turn.address, turn.why.as_deref().unwrap_or("it has not answered yet"))
        };
        asked.map(reason).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routers() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    #[tokio::test(start_paused = true)]
    async fn retries_stay_frequent_during_an_election() {
        let lost = Instant::now();
        let mut search = Search::new(lost, vec!["a".into()], Some("b"), None);
        let mut pause = Duration::ZERO;
        for _ in 0..30 {
            let now = search.next().unwrap();
            search.refused(now, "a", String::new(), None);
            pause = search.next().unwrap() - now;
            assert!(now >= lost + ELECTION || pause <= 2 * FIRST_PAUSE);
        }
        assert_eq!(pause, LONGEST_PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_router_that_never_answers_keeps_no_other_waiting() {
        let began = Instant::now();
        let mut search = Search::new(began, routers(), Some("a"), None);
        assert_eq!(search.due(began), ["b"], "the lost one comes last");
        assert_eq!(search.due(began + APART), ["c"], "b has not answered, and is not waited for");
        assert_eq!(search.due(began + APART * 2), ["a"]);
        assert_eq!(search.next(), None);
        // The others will elect a leader, so they are retried regardless of the lost one.
        let mut now = began + APART * 2;
        for _ in 0..30 {
            search.refused(now, "b", "it does not lead".into(), None);
            now = search.next().expect("it is asked again");
            assert_eq!(search.due(now), ["b"]);
        }
        assert!(search.reasons().contains("a: it has not answered yet"), "{}", search.reasons());
        search.refused(now, "b", "it does not lead".into(), None);
        assert_eq!(search.next(), Some(now + LONGEST_PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn the_one_that_is_named_is_asked_at_once_but_not_without_end() {
        let now = Instant::now();
        let mut search = Search::new(now, routers(), None, None);
        assert_eq!(search.due(now), ["a"]);
        search.refused(now, "a", "it does not lead".into(), Some("c".into()));
        assert_eq!(search.due(now), ["c"]);
        search.refused(now, "c", "it does not lead".into(), Some("a".into()));
        assert!(search.due(now).is_empty(), "they name each other");
        assert_eq!(search.due(now + FIRST_PAUSE), ["a", "c"], "each again after its pause");
        search.refused(now, "a", "it does not lead".into(), Some("d".into()));
        assert_eq!(search.due(now), ["d"], "a router that was not known yet");
    }
}
