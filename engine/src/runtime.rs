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
            shut_down(runtime);
        }
    }
}

/// Stops a runtime without waiting for its threads.
///
/// `Runtime::shutdown_background` detaches threads while they exit, and glibc's `pthread_detach` can then read a stack that is
/// already unmapped (its bug 19951). Here a new thread joins them instead; it cannot exit before it has been detached.
pub fn shut_down(runtime: Runtime) {
    let (send, receive) = std::sync::mpsc::channel::<Runtime>();
    drop(std::thread::Builder::new().name("conveyor-stop".to_owned()).spawn(move || drop(receive.recv())));
    if let Err(no_thread) = send.send(runtime) {
        #[expect(clippy::disallowed_methods, reason = "the only other way not to block")]
        no_thread.0.shutdown_background();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_drop_ends_tasks_and_does_not_wait_for_blocking_calls() {
        let compute = Compute::start(2).unwrap();
        let (held, dropped) = channel::<()>();
        let (release, blocked) = channel::<()>();
        compute.handle().spawn_blocking(move || blocked.recv());
        compute.handle().spawn(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });
        drop(compute);
        assert_eq!(dropped.recv_timeout(Duration::from_secs(60)), Err(RecvTimeoutError::Disconnected));
        drop(release);
    }
}
