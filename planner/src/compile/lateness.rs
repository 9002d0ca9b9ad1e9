//! Chooses the `allowedLateness` of a source whose manifest has none.
//!
//! A fixed window takes a row until the window closes, but for a session every row behind the watermark is late.
//! Without some lateness, a few milliseconds of jitter between producers would fail most rows.

use conveyor_model::plan::{EventTime, Mode};
use conveyor_model::windows::Window;

use super::flow::{Vertex, upstream};
use crate::manifest::defs::SourceDef;

/// The default is this fraction of the shortest gap, so that it hardly delays a session.
const SHARE_OF_GAP: u64 = 60;
const MAX_DEFAULT_MS: u64 = 5000;

/// The settings of the source at `source`. The default stays zero if its watermark also closes other windows, or drives a join.
pub(super) fn event_time(def: &SourceDef, flow: &[Vertex], source: usize, mode: Mode) -> Option<EventTime> {
    let mut time = def.event_time.as_ref()?.value.clone();
    if def.sets_lateness || mode != Mode::Streaming {
        return Some(time);
    }
    let is_fed =
        |vertex: &&Vertex| upstream(flow, &vertex.inputs, |step| step.windowed().is_none()).contains(&source);
    let steps = flow.iter().filter(is_fed).filter_map(Vertex::windowed).filter(|step| step.by_watermark());
    let gaps_ms = steps.map(|step| match step.grouping().and_then(|grouping| grouping.window.as_ref()) {
        Some((Window::Session { gap_us }, _)) => gap_us.unsigned_abs() / 1000,
        _ => 0,
    });
    time.allowed_lateness_ms = gaps_ms.min().map_or(0, |gap_ms| (gap_ms / SHARE_OF_GAP).min(MAX_DEFAULT_MS));
    Some(time)
}
