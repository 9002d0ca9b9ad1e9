//! A byte buffer shared between the library that writes to it and the encoder that drains it.

use std::sync::{Arc, Mutex, PoisonError};

/// Largest empty buffer that is kept.
const KEPT: usize = 4 << 20;

/// The buffer.
#[derive(Clone, Default)]
pub struct Shared(Arc<Mutex<Vec<u8>>>);

impl Shared {
    /// Moves the content to the end of `out`.
    pub fn drain_into(&self, out: &mut Vec<u8>) {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if held.is_empty() {
            return;
        }
        if out.is_empty() {
            std::mem::swap(&mut *held, out);
        } else {
            out.append(&mut held);
        }
        // Release large capacity rather than leave it idle.
        if held.capacity() > KEPT {
            *held = Vec::new();
        }
    }
}

impl std::io::Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
