//! Loads a member's lookup tables. They are outside the memory budget, so a sidecar stops a load that would end the process.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;

use conveyor_model::plan::Plan;
use conveyor_model::step::Step;
use conveyor_model::{Error, Result, memory};

use crate::codes;
use crate::config::EngineComponents;
use crate::lookups::LookupTables;

/// A load is stopped when less memory is left, and it has used more than is left.
const RESERVE_BYTES: u64 = 96 << 20;

pub(crate) async fn open(
    plan: &Plan,
    steps: Vec<&Step>,
    components: &EngineComponents,
) -> Result<LookupTables> {
    let used: BTreeSet<&str> = steps.iter().filter_map(|s| s.op.lookup_table()).collect();
    let mut wanted = plan.lookups.clone();
    wanted.retain(|name, _| used.contains(name.as_str()));
    let steps: Vec<_> = steps.iter().filter_map(|step| step.op.lookup()).collect();
    let mut loading = std::pin::pin!(LookupTables::open(&wanted, &steps, &components.registry));
    let Some(before) = memory::available().filter(|_| components.exchange.is_some()) else {
        return loading.await;
    };
    // A load can use the whole reserve between two ticks of a timer, so the memory is measured each time that it continues.
    let guarded = poll_fn(|cx| match memory::available() >= Some(RESERVE_BYTES.min(before / 2)) {
        true => loading.as_mut().poll(cx).map(Some),
        false => Poll::Ready(None),
    });
    if let Some(loaded) = guarded.await {
        return loaded;
    }
    let names = Vec::from_iter(used).join("`, `");
    let mib = before >> 20;
    Err(Error::exhausted(
        codes::MEMORY_SHORT,
        format!("the lookup `{names}` does not fit in the {mib} MiB of memory that this process had left"),
    )
    .help(
        "give the sidecars more memory, select fewer columns, or use a `join`, which spills to disk; \
         then resume the pipeline",
    ))
}
