//! Sidecar liveness and capabilities: a pure state machine over hellos, heartbeats and time.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::{Incarnation, PipelineId};
use conveyor_planner::Site;
use conveyor_proto::v1;

/// One stream of a sidecar; a later one of the same sidecar has a higher number.
pub(crate) type SessionId = u64;

/// What runs on a sidecar: a member of an incarnation.
pub(crate) type IncarnationId = (PipelineId, Incarnation);

/// A sidecar.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sidecar {
    /// The hello that it sent when it attached.
    pub(crate) hello: v1::SidecarHello,
    /// Its stream, while it has one.
    pub(crate) session: Option<SessionId>,
    /// The sidecar's search for a leader that opened the stream. Earlier releases do not number them.
    pub(crate) search: Option<u64>,
    /// It has sent a heartbeat on the stream, so it has seen the welcome.
    pub(crate) confirmed: bool,
    /// When its lease ends, in microseconds of the monotonic clock.
    pub(crate) expires_us: u64,
    /// Whether it is shutting down and takes no new tasks.
    pub(crate) draining: bool,
    /// It has been told that it may exit.
    pub(crate) drained: bool,
    /// The members that it is known to run.
    pub(crate) running: BTreeSet<IncarnationId>,
    /// Resident memory of its process, in bytes.
    pub(crate) resident_bytes: u64,
    /// Cores that its process uses.
    pub(crate) cpu_cores: Option<f64>,
    /// Services discovered on its host.
    pub(crate) services: Vec<v1::FoundService>,
}

impl Sidecar {
    /// The sidecar as a placement site, with the load of other pipelines.
    pub(crate) fn site(&self, tasks: u32, taken_bytes: u64) -> Site {
        let hello = &self.hello;
        Site {
            id: hello.sidecar.clone(),
            labels: hello.labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
            sources: hello.sources.iter().cloned().collect(),
            sinks: hello.sinks.iter().cloned().collect(),
            lookups: hello.lookups.iter().cloned().collect(),
            cores: hello.cores,
            memory_bytes: hello.memory_bytes,
            tasks,
            taken_bytes,
        }
    }
}

/// Length of leases, in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    /// Counted from a heartbeat.
    pub(crate) whole_us: u64,
    /// Once the stream has broken.
    pub(crate) broken_us: u64,
}

/// All sidecars that are alive.
#[derive(Debug)]
pub(crate) struct Fleet {
    lease: Lease,
    sidecars: BTreeMap<String, Sidecar>,
    by_session: BTreeMap<SessionId, String>,
}

impl Fleet {
    pub(crate) fn new(lease: Lease) -> Self {
        Self { lease, sidecars: BTreeMap::new(), by_session: BTreeMap::new() }
    }

    /// How long leases are.
    pub(crate) fn lease(&self) -> Lease {
        self.lease
    }

    /// Another live process with the same name, if any; the two would otherwise keep evicting each other. A
    /// process counts as gone once its stream breaks or its lease expires.
    pub(crate) fn rival(&self, hello: &v1::SidecarHello) -> Option<&Sidecar> {
        let there = self.sidecars.get(&hello.sidecar)?;
        (there.session.is_some() && there.hello.boot != hello.boot).then_some(there)
    }

    /// Whether the sidecar has a stream from this search or a later one. A search tries all names of a router at once and
    /// keeps the first stream that is accepted, so another must not replace that.
    pub(crate) fn has_stream_of(&self, sidecar: &str, search: u64) -> bool {
        self.sidecars
            .get(sidecar)
            .is_some_and(|there| there.session.is_some() && there.search >= Some(search))
    }

    /// Records which search has opened a stream.
    pub(crate) fn set_search(&mut self, session: SessionId, search: Option<u64>) {
        if let Some(sidecar) = self.session_mut(session) {
            sidecar.search = search;
        }
    }

    /// Attaches a sidecar, replacing its earlier stream. Returns whether this replaces an earlier process of
    /// the same name, whose members are then lost.
    pub(crate) fn attach(&mut self, now_us: u64, session: SessionId, hello: v1::SidecarHello) -> bool {
        let id = hello.sidecar.clone();
        let before = self.sidecars.remove(&id);
        if let Some(old) = before.as_ref().and_then(|b| b.session) {
            self.by_session.remove(&old);
        }
        let other = before.as_ref().is_some_and(|b| b.hello.boot != hello.boot);
        let draining = before.is_some_and(|b| b.hello.boot == hello.boot && b.draining);
        let running = hello.running.iter().filter_map(running).collect();
        let sidecar = Sidecar {
            services: hello.services.clone(),
            hello,
            session: Some(session),
            search: None,
            confirmed: false,
            expires_us: now_us + self.lease.whole_us,
            draining,
            drained: false,
            running,
            resident_bytes: 0,
            cpu_cores: None,
        };
        self.by_session.insert(session, id.clone());
        self.sidecars.insert(id, sidecar);
        other
    }

    /// The sidecar whose stream this is; `None` for a stream that has been replaced.
    pub(crate) fn of_session(&self, session: SessionId) -> Option<&str> {
        self.by_session.get(&session).map(String::as_str)
    }

    /// A heartbeat renews the lease. Returns whether the sidecar's services have changed.
    pub(crate) fn heartbeat(&mut self, now_us: u64, session: SessionId, beat: &v1::Heartbeat) -> bool {
        let until = now_us + self.lease.whole_us;
        let Some(sidecar) = self.session_mut(session) else { return false };
        (sidecar.expires_us, sidecar.confirmed) = (until, true);
        sidecar.resident_bytes = beat.resident_bytes;
        sidecar.cpu_cores = beat.cpu_cores;
        let changed = sidecar.services != beat.services;
        if changed {
            sidecar.services.clone_from(&beat.services);
        }
        changed
    }

    /// Records a broken stream, leaving the sidecar a short time to reconnect. One that has only given up waiting for the
    /// welcome keeps its lease.
    pub(crate) fn detach(&mut self, now_us: u64, session: SessionId) {
        let until = now_us + self.lease.broken_us;
        if let Some(sidecar) = self.session_mut(session) {
            sidecar.session = None;
            if sidecar.confirmed {
                sidecar.expires_us = sidecar.expires_us.min(until);
            }
        }
        self.by_session.remove(&session);
    }

    /// Records that the sidecar wants to shut down.
    pub(crate) fn drain(&mut self, session: SessionId) {
        if let Some(sidecar) = self.session_mut(session) {
            sidecar.draining = true;
        }
    }

    /// Records that a member was deployed to it.
    pub(crate) fn deployed(&mut self, id: &str, what: IncarnationId) {
        if let Some(sidecar) = self.sidecars.get_mut(id) {
            sidecar.running.insert(what);
        }
    }

    /// A member on it has ended. Those of older incarnations have ended before it.
    pub(crate) fn stopped(&mut self, session: SessionId, (id, incarnation): &IncarnationId) {
        if let Some(sidecar) = self.session_mut(session) {
            sidecar.running.retain(|(of, i)| of != id || i > incarnation);
        }
    }

    /// Records that a sidecar was told that it may exit.
    pub(crate) fn set_drained(&mut self, id: &str) {
        if let Some(sidecar) = self.sidecars.get_mut(id) {
            sidecar.drained = true;
        }
    }

    /// Removes and returns the sidecars whose lease has expired.
    pub(crate) fn expire(&mut self, now_us: u64) -> Vec<Sidecar> {
        let over: Vec<String> =
            self.sidecars.iter().filter(|(_, s)| s.expires_us <= now_us).map(|(id, _)| id.clone()).collect();
        let gone: Vec<Sidecar> = over.iter().filter_map(|id| self.sidecars.remove(id)).collect();
        for session in gone.iter().filter_map(|s| s.session) {
            self.by_session.remove(&session);
        }
        gone
    }

    /// Renews all leases.
    pub(crate) fn renew_all(&mut self, now_us: u64) {
        for sidecar in self.sidecars.values_mut() {
            sidecar.expires_us = now_us + self.lease.whole_us;
        }
    }

    /// When the next lease ends.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.sidecars.values().map(|s| s.expires_us).min()
    }

    /// The sidecar of this name.
    pub(crate) fn get(&self, id: &str) -> Option<&Sidecar> {
        self.sidecars.get(id)
    }

    /// All of them, by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Sidecar)> {
        self.sidecars.iter()
    }

    /// Those that accept tasks.
    pub(crate) fn available(&self) -> impl Iterator<Item = &Sidecar> {
        self.sidecars.values().filter(|s| s.session.is_some() && !s.draining)
    }

    fn session_mut(&mut self, session: SessionId) -> Option<&mut Sidecar> {
        let id = self.by_session.get(&session)?;
        self.sidecars.get_mut(id)
    }
}

/// A member as messages name it.
pub(crate) fn running(member: &v1::RunningMember) -> Option<IncarnationId> {
    let id = member.pipeline.as_ref()?;
    Some((PipelineId::new(&id.namespace, &id.name), Incarnation(member.incarnation)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Lease = Lease { whole_us: 3_000, broken_us: 1_000 };

    fn hello(id: &str, boot: &str) -> v1::SidecarHello {
        v1::SidecarHello { sidecar: id.into(), boot: boot.into(), ..v1::SidecarHello::default() }
    }

    fn gone(fleet: &mut Fleet, now_us: u64) -> Vec<String> {
        fleet.expire(now_us).into_iter().map(|s| s.hello.sidecar).collect()
    }

    #[test]
    fn heartbeats_renew_and_a_broken_stream_shortens_the_lease() {
        let mut fleet = Fleet::new(LEASE);
        fleet.attach(0, 1, hello("a", "x"));
        assert_eq!(fleet.next_expiry(), Some(3_000));
        fleet.heartbeat(2_000, 1, &v1::Heartbeat::default());
        assert!(gone(&mut fleet, 4_999).is_empty());
        fleet.detach(4_000, 1);
        assert_eq!(fleet.next_expiry(), Some(5_000), "a broken stream waits for one second, not for three");
        assert_eq!(gone(&mut fleet, 5_000), ["a"]);
        assert_eq!(fleet.next_expiry(), None);
    }

    #[test]
    fn the_last_service_that_goes_away_is_no_longer_listed() {
        let mut fleet = Fleet::new(LEASE);
        fleet.attach(
            0,
            1,
            v1::SidecarHello { services: vec![v1::FoundService::default()], ..hello("a", "x") },
        );
        assert!(fleet.heartbeat(1, 1, &v1::Heartbeat::default()));
        assert!(fleet.get("a").expect("alive").services.is_empty());
        assert!(!fleet.heartbeat(2, 1, &v1::Heartbeat::default()));
    }

    #[test]
    fn a_lease_that_is_nearly_over_does_not_grow_when_the_stream_breaks() {
        let mut fleet = Fleet::new(LEASE);
        fleet.attach(0, 1, hello("a", "x"));
        fleet.heartbeat(0, 1, &v1::Heartbeat::default());
        fleet.detach(2_900, 1);
        assert_eq!(fleet.next_expiry(), Some(3_000));
    }

    #[test]
    fn a_search_gets_one_stream_and_an_abandoned_one_does_not_shorten_the_lease() {
        let mut fleet = Fleet::new(LEASE);
        fleet.attach(0, 1, hello("a", "x"));
        fleet.set_search(1, Some(2));
        assert_eq!([1, 2, 3].map(|search| fleet.has_stream_of("a", search)), [true, true, false]);
        fleet.detach(10, 1);
        assert!(!fleet.has_stream_of("a", 2));
        assert_eq!(fleet.next_expiry(), Some(3_000));
    }

    #[test]
    fn a_new_stream_of_the_same_process_keeps_what_it_runs() {
        let mut fleet = Fleet::new(LEASE);
        fleet.attach(0, 1, hello("a", "x"));
        fleet.drain(1);
        assert!(!fleet.attach(10, 2, hello("a", "x")), "the same process");
        assert!(fleet.get("a").expect("alive").draining, "it still wants to go");
        fleet.detach(20, 1);
        assert_eq!(fleet.of_session(2), Some("a"), "the end of the old stream is old news");
        assert_eq!(fleet.next_expiry(), Some(3_010));
        assert!(fleet.attach(30, 3, hello("a", "y")), "another process of that name");
        assert!(!fleet.get("a").expect("alive").draining);
    }

    #[test]
    fn what_runs_is_what_was_heard() {
        let mut fleet = Fleet::new(LEASE);
        let id = PipelineId::new("default", "p");
        let member = v1::RunningMember { pipeline: Some((&id).into()), incarnation: 4 };
        fleet.attach(0, 1, v1::SidecarHello { running: vec![member], ..hello("a", "x") });
        fleet.deployed("a", (id.clone(), Incarnation(5)));
        fleet.stopped(1, &(id.clone(), Incarnation(4)));
        assert_eq!(fleet.get("a").expect("alive").running, BTreeSet::from([(id.clone(), Incarnation(5))]));
        fleet.deployed("a", (id.clone(), Incarnation(6)));
        fleet.stopped(1, &(id, Incarnation(6)));
        assert!(
            fleet.get("a").expect("alive").running.is_empty(),
            "the sixth began when the fifth had ended"
        );
    }
}
