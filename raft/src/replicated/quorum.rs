//! Checks whether a change of voters is safe. Pure: used by the leader before a change, and by callers that
//! only validate one.

use std::collections::BTreeSet;

use conveyor_model::{Error, Result};

use crate::codes;

/// A member's voting status and reachability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Its id.
    pub id: u64,
    /// It votes.
    pub votes: bool,
    /// It is the leader or is responding to it.
    pub answers: bool,
}

/// A change of voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A reachable node becomes a voter.
    Add(u64),
    /// A node loses its vote.
    Remove(u64),
}

/// Checks that the reachable members form a majority of the new voters. The change itself also needs an old
/// majority.
///
/// # Errors
/// `majority-would-be-lost`, naming the unreachable members; `last-voter` if no voter would remain.
pub fn check_change(members: &[Standing], change: Change) -> Result<()> {
    let before: BTreeSet<u64> = members.iter().filter(|m| m.votes).map(|m| m.id).collect();
    let mut answer: BTreeSet<u64> = members.iter().filter(|m| m.answers).map(|m| m.id).collect();
    let mut after = before.clone();
    let (what, id) = match change {
        Change::Add(id) => {
            after.insert(id);
            answer.insert(id);
            ("with", id)
        }
        Change::Remove(id) => {
            after.remove(&id);
            ("without", id)
        }
    };
    if after == before {
        return Ok(());
    }
    if after.is_empty() {
        let why = format!("router {id} is the only voter: it cannot be removed");
        return Err(Error::fenced(codes::LAST_VOTER, why).help("add another one first"));
    }
    let majority = |voters: &BTreeSet<u64>| 2 * voters.intersection(&answer).count() > voters.len();
    if majority(&before) && majority(&after) {
        return Ok(());
    }
    let why = format!(
        "{what} router {id} the cluster would have no quorum: {} would vote, and of these only {} answers now",
        named(after.iter()),
        named(after.intersection(&answer)),
    );
    Err(Error::fenced(codes::MAJORITY_WOULD_BE_LOST, why)
        .help("restart those that do not answer, or remove one of them first"))
}

fn named<'a>(ids: impl Iterator<Item = &'a u64>) -> String {
    let all: Vec<String> = ids.map(ToString::to_string).collect();
    all.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters 1 to `voters`, without those in `silent`.
    fn members(voters: u64, silent: &[u64]) -> Vec<Standing> {
        (1..=voters).map(|id| Standing { id, votes: true, answers: !silent.contains(&id) }).collect()
    }

    fn refusal(members: &[Standing], change: Change) -> Option<&'static str> {
        check_change(members, change).err().map(|e| e.code())
    }

    #[test]
    fn a_healthy_router_stays_while_another_one_is_needed() {
        let one_dead = members(3, &[3]);
        assert_eq!(refusal(&one_dead, Change::Remove(2)), Some("majority-would-be-lost"));
        assert_eq!(refusal(&one_dead, Change::Remove(3)), None, "the dead one may go");
        assert_eq!(refusal(&one_dead, Change::Add(4)), None, "three of four");
        assert_eq!(refusal(&members(3, &[]), Change::Remove(2)), None);
        assert_eq!(refusal(&members(2, &[]), Change::Remove(2)), None);
        assert_eq!(refusal(&members(5, &[4, 5]), Change::Remove(1)), Some("majority-would-be-lost"));
        assert_eq!(refusal(&members(5, &[4, 5]), Change::Remove(4)), None);
        assert_eq!(refusal(&members(1, &[]), Change::Remove(1)), Some("last-voter"));
    }

    #[test]
    fn who_has_no_vote_changes_nothing_by_going() {
        let mut all = members(3, &[3]);
        all.push(Standing { id: 4, votes: false, answers: false });
        assert_eq!(refusal(&all, Change::Remove(4)), None);
    }

    #[test]
    fn the_refusal_names_who_answers() {
        let error = check_change(&members(3, &[3]), Change::Remove(2)).expect_err("refused");
        assert_eq!(
            error.message(),
            "without router 2 the cluster would have no quorum: 1, 3 would vote, and of these only 1 answers now"
        );
    }
}
