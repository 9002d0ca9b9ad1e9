//! Decides the next step towards the desired routers. It depends only on what is observed now.

use std::collections::BTreeMap;

/// The routers, as Kubernetes and they themselves report them.
#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    /// The desired number.
    pub(super) replicas: u32,
    /// The highest ordinal that has a volume, plus one.
    pub(super) volumes: u32,
    /// Whether a cluster has been created in the store.
    pub(super) store_used: bool,
    /// Pods that are not terminating, by ordinal.
    pub(super) pods: BTreeMap<u32, Pod>,
    /// According to the leader; empty without one, and during a change of voters.
    pub(super) members: Vec<Member>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pod {
    /// The id on its volume, if it answers.
    pub(super) id: Option<u64>,
    /// Whether its volume has a log or a vote.
    pub(super) initialized: bool,
    pub(super) ready: bool,
    /// Whether it was made from an earlier template.
    pub(super) outdated: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub(super) id: u64,
    /// Of the pod at its address; `None` if the address is no pod's.
    pub(super) ordinal: Option<u32>,
    pub(super) voter: bool,
    pub(super) leads: bool,
    /// Whether it answers the leader and has nearly all of the log.
    pub(super) healthy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Create a cluster of these ordinals and ids.
    Bootstrap(Vec<(u32, u64)>),
    /// Add the router with this ordinal and id.
    Add(u32, u64),
    Remove(u64),
    /// Delete the pod, so that it starts from the current template.
    Restart(u32),
    /// A condition's reason and message.
    Wait(&'static str, String),
    /// All volumes are empty, and the store is not.
    StateLost,
    Done,
}

impl Observed {
    /// The number of pods to run. Without a leader, any volume may hold a voter.
    pub(super) fn size(&self) -> u32 {
        let members = self.members.iter().filter_map(|member| member.ordinal?.checked_add(1)).max();
        members.unwrap_or(self.volumes).max(self.replicas)
    }

    pub(super) fn decide(&self) -> Step {
        // Restarting a pod that serves nothing is safe, and undoes a bad image even without a quorum.
        let useless = |&(&ordinal, pod): &(&u32, &Pod)| {
            let healthy = self.members.iter().any(|m| m.ordinal == Some(ordinal) && m.healthy);
            let may_be_voter = pod.initialized && self.members.is_empty();
            let serves = pod.ready || healthy || may_be_voter;
            pod.outdated && !serves
        };
        if let Some((&ordinal, _)) = self.pods.iter().find(useless) {
            return Step::Restart(ordinal);
        }
        if self.members.is_empty() {
            return self.without_leader();
        }
        self.join().or_else(|| self.shrink()).unwrap_or_else(|| self.upgrade())
    }

    fn id(&self, ordinal: u32) -> Option<u64> {
        self.pods.get(&ordinal)?.id
    }

    fn without_leader(&self) -> Step {
        let with_log = self.pods.values().filter(|pod| pod.initialized).count();
        if with_log > 0 {
            let message = format!(
                "there is no leader, and {with_log} of {} routers answer with a log; if most volumes are lost, restore a backup",
                self.size()
            );
            return Step::Wait("NoLeader", message);
        }
        match (0..self.size()).find(|&ordinal| self.id(ordinal).is_none()) {
            Some(ordinal) => Step::Wait("WaitingForRouters", format!("router {ordinal} does not answer")),
            None if self.store_used => Step::StateLost,
            None => Step::Bootstrap((0..self.replicas).filter_map(|n| Some((n, self.id(n)?))).collect()),
        }
    }

    /// Makes each pod a voter, after removing the member whose volume it has lost.
    fn join(&self) -> Option<Step> {
        (0..self.replicas).find_map(|ordinal| {
            let id = self.id(ordinal)?;
            if let Some(member) = self.members.iter().find(|member| member.id == id) {
                return (!member.voter).then_some(Step::Add(ordinal, id));
            }
            match self.members.iter().find(|member| member.ordinal == Some(ordinal)) {
                Some(lost) => (!lost.healthy).then(|| self.remove(lost)),
                None => Some(Step::Add(ordinal, id)),
            }
        })
    }

    fn shrink(&self) -> Option<Step> {
        let surplus = self.members.iter().filter(|member| member.ordinal.is_none_or(|n| n >= self.replicas));
        surplus
            .max_by_key(|member| (!member.healthy, !member.leads, member.ordinal))
            .map(|member| self.remove(member))
    }

    fn remove(&self, member: &Member) -> Step {
        let rest = self.members.iter().filter(|other| other.voter && other.id != member.id);
        let (healthy, all) = (rest.clone().filter(|other| other.healthy).count(), rest.count());
        if healthy * 2 > all {
            return Step::Remove(member.id);
        }
        Step::Wait(
            "QuorumAtRisk",
            format!("no router is removed while only {healthy} of the other {all} are healthy"),
        )
    }

    fn upgrade(&self) -> Step {
        let member = |ordinal| self.members.iter().find(|member| Some(member.id) == self.id(ordinal));
        let serves = |ordinal| member(ordinal).is_some_and(|m| m.healthy && self.pods[&ordinal].ready);
        if let Some(ordinal) = (0..self.replicas).find(|&ordinal| !serves(ordinal)) {
            return Step::Wait("WaitingForRouters", format!("router {ordinal} is not ready"));
        }
        let outdated = (0..self.replicas).filter(|ordinal| self.pods[ordinal].outdated);
        outdated.max_by_key(|&n| (member(n).is_some_and(|m| !m.leads), n)).map_or(Step::Done, Step::Restart)
    }
}

#[cfg(test)]
mod tests {
    use super::Step::*;
    use super::*;

    /// Ids are ordinals plus 10.
    fn running(replicas: u32, leader: u32) -> Observed {
        let id = |n| u64::from(n) + 10;
        let pod = |n| (n, Pod { id: Some(id(n)), initialized: true, ready: true, outdated: false });
        let member =
            |n| Member { id: id(n), ordinal: Some(n), voter: true, leads: n == leader, healthy: true };
        let (pods, members) = ((0..replicas).map(pod).collect(), (0..replicas).map(member).collect());
        Observed { replicas, volumes: replicas, store_used: true, pods, members }
    }

    fn empty(id: u64) -> Pod {
        Pod { id: Some(id), ..Pod::default() }
    }

    /// Takes steps until there is none to take.
    fn steps(all: &mut Observed) -> Vec<Step> {
        let next = || {
            let step = all.decide();
            match step {
                Add(n, id) => {
                    all.members.retain(|member| member.id != id);
                    all.members.push(Member {
                        id,
                        ordinal: Some(n),
                        voter: true,
                        leads: false,
                        healthy: true,
                    });
                }
                Remove(id) => all.members.retain(|member| member.id != id),
                Restart(n) => all.pods.get_mut(&n).unwrap().outdated = false,
                _ => return None,
            }
            Some(step)
        };
        std::iter::from_fn(next).take(20).collect()
    }

    #[test]
    fn a_cluster_is_created_only_if_every_volume_and_the_store_are_empty() {
        let new =
            Observed { replicas: 2, pods: [(0, empty(7)), (1, empty(8))].into(), ..Observed::default() };
        assert_eq!(new.decide(), Bootstrap(vec![(0, 7), (1, 8)]));
        assert_eq!(Observed { store_used: true, ..new.clone() }.decide(), StateLost);
        let mut larger = Observed { volumes: 3, ..new };
        assert!(matches!((larger.size(), larger.decide()), (3, Wait("WaitingForRouters", _))));
        larger.pods.insert(2, Pod { initialized: true, ..empty(9) });
        assert!(matches!(larger.decide(), Wait("NoLeader", _)));
    }

    #[test]
    fn a_member_is_replaced_if_its_volume_is_lost_and_not_if_it_is_down() {
        let mut all = running(3, 0);
        all.members[1].healthy = false;
        all.pods.remove(&1);
        assert_eq!(steps(&mut all), []);
        all.pods.insert(1, empty(99));
        assert_eq!(steps(&mut all), [Remove(11), Add(1, 99)]);
    }

    #[test]
    fn five_three_five() {
        let mut all = Observed { replicas: 3, ..running(5, 4) };
        assert_eq!((all.size(), steps(&mut all), all.size()), (5, vec![Remove(13), Remove(14)], 3));
        all.replicas = 5;
        all.pods.insert(3, empty(99));
        assert_eq!(steps(&mut all), [Add(3, 99), Add(4, 14)]);
    }

    #[test]
    fn an_interrupted_addition_is_completed() {
        let mut all = running(3, 0);
        all.members[2].voter = false;
        assert_eq!((steps(&mut all), all.decide()), (vec![Add(2, 12)], Done));
    }

    #[test]
    fn shrinking_keeps_a_quorum_whichever_minority_is_down() {
        for down in (0..32u32).filter(|down| down.count_ones() <= 2) {
            for replicas in 1..5 {
                let mut all = Observed { replicas, ..running(5, down.trailing_ones()) };
                all.members
                    .iter_mut()
                    .enumerate()
                    .for_each(|(n, member)| member.healthy = down >> n & 1 == 0);
                steps(&mut all);
                assert!(all.members.iter().filter(|member| member.healthy).count() * 2 > all.members.len());
                let possible = (down % (1 << replicas)).count_ones() * 2 < replicas;
                assert_eq!(all.size() == replicas, possible, "{down:05b} to {replicas}");
            }
        }
    }

    #[test]
    fn an_upgrade_takes_one_router_at_a_time_and_the_leader_last() {
        let mut all = running(3, 1);
        all.pods.values_mut().for_each(|pod| pod.outdated = true);
        assert_eq!(steps(&mut all.clone()), [Restart(2), Restart(0), Restart(1)]);
        // The new image does not start, and is then corrected.
        all.members[2].healthy = false;
        all.pods.insert(2, Pod::default());
        assert_eq!(steps(&mut all), []);
        all.pods.insert(2, Pod { outdated: true, ..Pod::default() });
        assert_eq!(steps(&mut all), [Restart(2)]);
    }

    #[test]
    fn routers_that_only_the_operator_cannot_reach_are_left_alone() {
        let pods = (0..3).map(|n| (n, Pod { ready: true, outdated: true, ..Pod::default() })).collect();
        assert!(matches!(Observed { pods, members: Vec::new(), ..running(3, 0) }.decide(), Wait(..)));
    }
}
