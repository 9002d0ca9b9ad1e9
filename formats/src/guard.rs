//! Runs third-party decoders on untrusted bytes. A panic is treated as file corruption, and stops the run
//! with an ordinary error.

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use conveyor_model::{Error, Result};

use crate::codes;

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Whether this thread is running a decoder whose panics are caught. A panic hook should then stay silent:
/// the resulting error gives the file, location and cause.
pub fn decoder_running() -> bool {
    DEPTH.get() > 0
}

struct DepthGuard;

impl DepthGuard {
    fn enter() -> Self {
        DEPTH.set(DEPTH.get() + 1);
        Self
    }
}

impl Drop for DepthGuard {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

/// Runs a decoder.
///
/// # Errors
/// The decoder's error, or `file-corrupt` if it panics.
pub fn guarded<T>(url: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let caught = catch_unwind(AssertUnwindSafe(|| {
        let _inside = DepthGuard::enter();
        work()
    }));
    caught.unwrap_or_else(|panic| Err(panicked(url, &*panic)))
}

/// Runs an async decoder.
///
/// # Errors
/// `file-corrupt` if it panics.
pub async fn guarded_async<T>(url: &str, work: impl Future<Output = T>) -> Result<T> {
    let mut work = pin!(work);
    std::future::poll_fn(|context| {
        let caught = catch_unwind(AssertUnwindSafe(|| {
            let _inside = DepthGuard::enter();
            work.as_mut().poll(context)
        }));
        match caught {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(value)) => Poll::Ready(Ok(value)),
            Err(panic) => Poll::Ready(Err(panicked(url, &*panic))),
        }
    })
    .await
}

fn panicked(url: &str, panic: &(dyn Any + Send)) -> Error {
    let text = panic
        .downcast_ref::<&str>()
        .map(|s| (*s).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "unknown".to_owned());
    corrupt(url, "the decoder could not continue").because(text)
}

/// An error for a file of another format; shared by the columnar readers.
pub fn not_a(format: &str, url: &str) -> Error {
    corrupt(
        url,
        &format!("the file does not begin and end as {format} does: it is in another format, or truncated"),
    )
}

/// The error for bytes that are not valid in the file's format.
pub fn corrupt(url: &str, message: &str) -> Error {
    Error::bad_input(codes::FILE_CORRUPT, message.to_owned())
        .in_split(url)
        .help("write the file again; rows before the damage were read and stay")
}
