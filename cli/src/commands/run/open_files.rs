//! Publishes the files that a stopped pipeline has left open, before an edit, a reset or a rollback that would lose their rows.

use std::sync::Arc;

use conveyor_compile::migration::Accept;
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{Config, Metrics, Shutdown};
use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;
use crate::node::Node;
use crate::output::talk;

/// Publishes the open files of this version of the stored plan. Fails if that is not possible, unless the user accepts the loss.
pub(super) async fn publish(
    node: &Node,
    registry: &Registry,
    stored: &Plan,
    version: u64,
    accept: Accept,
) -> Result<()> {
    match drain(node, registry, stored, version, CancellationToken::new()).await {
        Ok(()) => Ok(()),
        Err(error) if accept.state_loss => {
            talk(format_args!("warning: the rows of open files are discarded, because they cannot be published: {error}"));
            Ok(())
        }
        Err(error) => Err(error.help(
            "the previous manifest has rows in open files, and could not publish them. Fix the cause and repeat \
             this command; --accept-state-loss discards those rows",
        )),
    }
}

/// Starts this version of the stored plan with a drain, so that it publishes all that it has committed and its sources read nothing.
/// `stop` ends it at once.
pub(in crate::commands) async fn drain(
    node: &Node,
    registry: &Registry,
    stored: &Plan,
    version: u64,
    stop: CancellationToken,
) -> Result<()> {
    let shutdown = Shutdown { drain: CancellationToken::new(), stop };
    shutdown.drain.cancel();
    let mut components = node.components(stored, registry.clone())?;
    conveyor_sidecar::without_clients(&mut components);
    components.before = node.before(stored, version).await?;
    let room = MemoryBudget::new(Machine::here().memory().bytes / 4, node.scratch());
    let config = Config { room, ..Config::default() };
    let metrics = Arc::new(Metrics::new(stored));
    let plan = Arc::new(stored.clone());
    conveyor_engine::run(plan, version, node.log.clone(), components, config, metrics, shutdown)
        .await
        .map(drop)
}
