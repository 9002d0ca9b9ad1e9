//! The compute runtime: threads just for data tasks, so a busy kernel never delays commits or credits.

use conveyor_model::{Error, Result};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::codes;

/// Stack size. Readers and writers recurse into columns up to [`conveyor_model::nested::MAX_LEVELS`] deep.
pub const STACK: usize = 8 << 20;

/// A dedicated runtime that can be dropped from within another one.
pub struct Compute(Option<Runtime>, Handle);

impl Compute {
    /// Starts `threads` worker threads (at least one).
    ///
    /// # Errors
    /// If threads cannot be spawned.
    pub fn start(threads: usize) -> Result<Self> {
        // A simulation has one thread.
        if conveyor_model::simulation::on() {
            return Ok(Self(None, Handle::current()));
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads.max(1))
            .thread_name("conveyor-compute")
            .thread_stack_size(STACK)
            .enable_all()
            .build()
            .map_err(|e| {
                Error::runtime(codes::COMPUTE_RUNTIME, "compute threads cannot be started").because(e)
            })?;
        let handle = runtime.handle().clone();
        Ok(Self(Some(runtime), handle))
    }

    /// Where tasks are spawned.
    pub fn handle(&self) -> &Handle {
        &self.1
    }
}

impl Drop for Compute {
    fn drop(&mut self) {
        // A plain drop would block the async context that we are dropped in.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
