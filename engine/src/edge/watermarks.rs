//! Combines the watermarks of a task's channels into one.
//!
//! Channels whose watermarks follow from the same source tasks form a group. They all become active when a source
//! does, only not at the same moment, so a group has the minimum of all its channels and is idle only if all are.

use std::collections::BTreeSet;

use conveyor_model::plan::Port;
use conveyor_model::{TaskId, Watermark};

/// Where the watermarks of a channel come from.
#[derive(Debug, Clone)]
pub(crate) struct Upstream {
    pub(crate) port: Port,
    /// The source tasks; empty for a channel that is a group by itself.
    pub(crate) sources: BTreeSet<TaskId>,
    /// Its input of a join holds back the other one even while all its channels are idle.
    pub(crate) holds_when_idle: bool,
}

/// The event time of one channel.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChannelTime {
    /// The last watermark before the end of event time.
    pub(super) watermark: Watermark,
    pub(super) idle: bool,
    /// Event time has ended.
    pub(super) over: bool,
}

/// One input of a join, or all channels of another task. Channels are given by their indices.
struct Input {
    groups: Vec<Vec<usize>>,
    /// It shares a source task with the other input, so both become active together.
    is_related: bool,
    holds_when_idle: bool,
}

pub(super) struct InputWatermarks {
    pub(super) channels: Vec<ChannelTime>,
    inputs: Vec<Input>,
}

impl InputWatermarks {
    pub(super) fn new(upstream: &[Upstream]) -> Self {
        let (right, left): (Vec<usize>, Vec<usize>) =
            (0..upstream.len()).partition(|&at| upstream[at].port == Port::Right);
        let sides = [(&left, &right), (&right, &left)];
        let inputs = sides.map(|(own, other)| Input::new(upstream, own, other)).into();
        let start = ChannelTime { watermark: Watermark::MIN, idle: false, over: false };
        Self { channels: vec![start; upstream.len()], inputs }
    }

    /// The combined watermark, and whether any input holds it back.
    pub(super) fn combined(&self) -> (Watermark, bool) {
        let mut any = false;
        let inputs = self.inputs.iter().map(|input| {
            let (watermark, is_active) = combined(input.groups.iter().map(|group| self.of_group(group)));
            let is_open = input.groups.iter().flatten().any(|&at| !self.channels[at].over);
            let holds = is_active || is_open && input.holds_when_idle;
            any |= holds;
            (watermark, holds || is_open && input.is_related)
        });
        (Watermark::of_all(inputs), any)
    }

    /// Whether the right input of a join is idle, and does not hold back the left one.
    pub(super) fn has_right_timed_out(&self) -> bool {
        let right = &self.inputs[1];
        !right.holds_when_idle && !right.groups.iter().any(|group| self.of_group(group).1)
    }

    fn of_group(&self, group: &[usize]) -> (Watermark, bool) {
        let channels = group.iter().map(|&at| self.channels[at]);
        let is_active = channels.clone().any(|c| !c.idle && !c.over);
        (Watermark::of_all(channels.map(|c| (c.watermark, !c.over))), is_active)
    }
}

impl Input {
    fn new(upstream: &[Upstream], own: &[usize], other: &[usize]) -> Self {
        let sources = |at: usize| &upstream[at].sources;
        let mut groups: Vec<Vec<usize>> = Vec::new();
        for &at in own {
            match groups.iter_mut().find(|group| !sources(at).is_empty() && sources(group[0]) == sources(at))
            {
                Some(group) => group.push(at),
                None => groups.push(vec![at]),
            }
        }
        let shares = |&at: &usize| groups.iter().any(|group| !sources(group[0]).is_disjoint(sources(at)));
        let is_related = other.iter().any(shares);
        Self { groups, is_related, holds_when_idle: own.iter().any(|&at| upstream[at].holds_when_idle) }
    }
}

/// As [`Watermark::of_all`], and whether any input is active.
pub(crate) fn combined(inputs: impl Iterator<Item = (Watermark, bool)>) -> (Watermark, bool) {
    let mut any = false;
    (Watermark::of_all(inputs.inspect(|(_, is_active)| any |= is_active)), any)
}

#[cfg(test)]
mod tests {
    use conveyor_model::NodeId;

    use super::*;

    /// The result for channels given as port, source tasks, watermark and idleness.
    fn of(holds_when_idle: bool, channels: &[(Port, &[u32], i64, bool)]) -> (i64, bool) {
        let task = |&subtask: &u32| TaskId { node: NodeId(0), subtask };
        let upstream = channels.iter().map(|c| Upstream {
            port: c.0,
            sources: c.1.iter().map(task).collect(),
            holds_when_idle,
        });
        let mut all = InputWatermarks::new(&upstream.collect::<Vec<_>>());
        all.channels = channels
            .iter()
            .map(|c| ChannelTime { watermark: Watermark(c.2), idle: c.3, over: false })
            .collect();
        (all.combined().0.0, all.combined().1)
    }

    #[test]
    fn a_channel_that_wakes_first_does_not_pass_others_of_the_same_sources() {
        assert_eq!(
            of(false, &[(Port::Main, &[0, 1], 90, false), (Port::Main, &[0, 1], 10, true)]),
            (10, true)
        );
        assert_eq!(of(false, &[(Port::Main, &[0], 90, true), (Port::Partial, &[0], 10, true)]), (10, false));
        assert_eq!(of(false, &[(Port::Main, &[0], 90, false), (Port::Main, &[1], 10, true)]), (90, true));
    }

    #[test]
    fn an_idle_input_of_a_join_holds_unless_its_sources_have_timed_out() {
        let apart =
            [(Port::Main, &[0][..], 90, false), (Port::Right, &[1], 10, true), (Port::Right, &[2], 20, true)];
        assert_eq!(of(true, &apart), (20, true));
        assert_eq!(of(false, &apart), (90, true));
    }

    #[test]
    fn inputs_of_a_join_that_share_a_source_never_pass_each_other() {
        for is_idle in [false, true] {
            assert_eq!(of(false, &[(Port::Main, &[0], 90, is_idle), (Port::Right, &[0, 1], 10, true)]).0, 10);
        }
    }
}
