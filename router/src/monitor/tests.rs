//! Rates across restarts and members, and the bottleneck.

use std::sync::Arc;

use arrow_schema::Schema;
use conveyor_epoch::testing::PlanBuilder;
use conveyor_model::plan::{Mode, Partition};
use conveyor_model::step::Op;

use super::*;

/// A source, a node of two steps, and a sink.
fn plan() -> Plan {
    let mut plan = PlanBuilder::new(Mode::Streaming, Arc::new(Schema::empty()));
    let step = Op::Compute { columns: Vec::new() };
    let nodes =
        [plan.source("in", 1, None), plan.stage("work", 1, vec![step.clone(), step]), plan.sink("out", 1)];
    plan.edge(nodes[0], nodes[1], Partition::Forward);
    plan.edge(nodes[1], nodes[2], Partition::Forward);
    plan.0
}

fn report(incarnation: u64, second: u64, rows: u64) -> v1::MemberMetrics {
    let plan = plan();
    let stage = |id| v1::StageMetrics {
        id,
        rows_in: rows,
        rows_out: rows,
        busy_seconds: vec![0.0; 2],
        ..Default::default()
    };
    v1::MemberMetrics {
        incarnation,
        at_us: Some(second * 1_000_000),
        stages: plan.nodes.iter().flat_map(|node| node.stage_ids()).map(stage).collect(),
        edges: plan
            .edges
            .iter()
            .map(|edge| v1::EdgeMetrics { name: edge.name.clone(), rows, ..Default::default() })
            .collect(),
        ..Default::default()
    }
}

fn sample(monitor: &mut Monitor, members: usize, reports: &[v1::MemberMetrics]) -> Figures {
    let reports = &reports.iter().enumerate().map(|(n, report)| (n.to_string(), report.clone())).collect();
    monitor.sample(0, Tasks::Running { plan: &plan(), members, reports });
    monitor.measured(false).figures
}

#[test]
fn a_restart_is_a_gap_and_a_pause_is_zero() {
    let mut monitor = Monitor::default();
    for (incarnation, second, rows) in [(1, 0, 9_000), (1, 2, 9_200), (2, 4, 50), (2, 6, 650)] {
        sample(&mut monitor, 1, &[report(incarnation, second, rows)]);
    }
    assert!(monitor.measured(true).links.iter().all(|link| link.rows_per_second == Some(300.0)));
    monitor.sample(0, Tasks::Stopped);
    monitor.sample(0, Tasks::Unknown);
    assert_eq!(
        monitor.measured(false).figures.recent_rates,
        [None, Some(100.0), None, Some(300.0), Some(0.0), None]
    );
    (0..2 * HISTORY).for_each(|_| monitor.sample(0, Tasks::Stopped));
    let all = monitor.measured(true);
    assert_eq!((all.samples.len(), all.figures.recent_rates.len()), (HISTORY, RECENT));
}

#[test]
fn each_member_has_its_own_clock_and_all_must_report() {
    let rate = |second: &[v1::MemberMetrics]| {
        let mut monitor = Monitor::default();
        sample(&mut monitor, 2, &[report(1, 0, 0), report(1, 500, 0)]);
        sample(&mut monitor, 2, &[&[report(1, 2, 20)], second].concat()).rows_out_per_second
    };
    assert_eq!(rate(&[report(1, 501, 7)]), Some(17.0));
    assert_eq!(rate(&[report(1, 500, 0)]), None, "it has been silent");
    assert_eq!(rate(&[]), None, "it has never reported");
    assert_eq!(rate(&[v1::MemberMetrics::default()]), None, "it has reported no stages");
}

#[test]
fn the_bottleneck_is_where_backpressure_ends() {
    let found = |busy: [f64; 4], starved: [f64; 2], waits: Option<&str>| {
        let (mut monitor, mut now) = (Monitor::default(), report(1, 1, 10));
        now.stages.iter_mut().zip(busy).for_each(|(stage, busy)| stage.busy_seconds[1] = busy);
        now.edges.iter_mut().zip(starved).for_each(|(edge, starved)| edge.starved_seconds = starved);
        let wait = Some(v1::Wait { why: "no answer".into(), seconds: 9.0 });
        now.nodes.extend(waits.map(|name| v1::NodeMetrics {
            name: name.into(),
            waits: wait,
            ..Default::default()
        }));
        sample(&mut monitor, 1, &[report(1, 0, 0)]);
        let found = sample(&mut monitor, 1, &[now.clone()]).bottleneck?;
        Some(format!("{}: {}", now.stages.iter().position(|stage| stage.id == found.stage)?, found.reason))
    };
    assert_eq!(found([0.1, 0.2, 0.2, 0.3], [0.0, 0.1], None), None);
    assert_eq!(found([0.9, 0.0, 0.1, 0.1], [0.0, 0.0], None).unwrap(), "0: it is busy 90 % of the time");
    assert_eq!(
        found([0.1, 0.3, 0.6, 0.1], [0.9, 0.0], None).unwrap(),
        "2: it is busy 60 % of the time; earlier stages wait for it 90 % of the time"
    );
    assert!(found([0.1, 0.4, 0.0, 0.2], [0.9, 0.6], None).unwrap().starts_with("3:"));
    assert_eq!(found([0.9, 0.0, 0.0, 0.0], [0.0, 0.0], Some("out")).unwrap(), "3: it waits: no answer");
}

#[test]
fn only_a_backlog_that_keeps_growing_is_falling_behind() {
    let grows = |size: fn(u64) -> u64| {
        is_growing(
            &(0..GROWING as u64).map(|n| Backlog { bytes: Some(size(n)), ..Backlog::default() }).collect(),
        )
    };
    assert!(grows(|n| n * 10 + n % 2 * 30));
    assert!(!grows(|_| 500) && !grows(|n| 500 - n) && !grows(|n| if n < 7 { 0 } else { 500 - n }));
}
