//! Pure bookkeeping of requests from arrival to commit, and of earlier requests' idempotency keys.
//!
//! Requests are numbered as they are accepted. A position holds the keys of exactly the requests that were
//! read, so a key is committed together with its rows or not at all.

use std::collections::{HashMap, VecDeque};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_model::{Error, Result};

use crate::codes;

/// Maximum number of requests awaiting commit.
const MOST_PENDING: u64 = 10_000;

/// Hash of an idempotency key.
pub(super) type Key = [u8; 12];
/// Checksum of the body that came with a key.
pub(super) type Checksum = [u8; 4];

/// A request that is in the pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Receipt {
    /// It is committed once this many requests are.
    pub(super) number: u64,
    /// Whether its idempotency key was already known.
    pub(super) duplicate: bool,
}

/// The queue of unread requests, each with its size in bytes.
pub(super) struct Inbox<T> {
    queue: VecDeque<(T, usize)>,
    bytes: usize,
    room: usize,
    read: u64,
    committed: u64,
    known: HashMap<Key, (u64, Checksum)>,
    /// The known keys, oldest first.
    order: VecDeque<Key>,
    remembered: usize,
    closed: bool,
}

impl<T> Inbox<T> {
    /// Resumes from an [`Inbox::position`], unless it is corrupt. Holds `room` bytes and `remembered` keys.
    pub(super) fn restore(read: u64, keys: &str, room: usize, remembered: usize) -> Option<Self> {
        let (mut known, mut order) = (HashMap::new(), VecDeque::new());
        for entry in BASE64_STANDARD.decode(keys).ok()?.chunks(size_of::<Key>() + size_of::<Checksum>()) {
            let (key, checksum) = entry.split_first_chunk()?;
            known.insert(*key, (read, checksum.try_into().ok()?)).is_none().then(|| order.push_back(*key))?;
        }
        Some(Self {
            queue: VecDeque::new(),
            bytes: 0,
            room,
            read,
            committed: read,
            known,
            order,
            remembered,
            closed: false,
        })
    }

    /// Whether a request is worth decoding: there is space, or it needs none.
    /// Fails with `Unavailable` if not.
    pub(super) fn admits(&self, key: Option<&Key>) -> Result<()> {
        let pending = self.read + self.queue.len() as u64 - self.committed;
        if key.is_some_and(|key| self.known.contains_key(key)) {
            Ok(())
        } else if self.closed {
            Err(Error::unavailable(codes::HTTP_DRAINING, "the pipeline is being drained")
                .help("send the request again when it runs"))
        } else if self.bytes >= self.room.max(1) || pending >= MOST_PENDING {
            Err(full())
        } else {
            Ok(())
        }
    }

    /// Queues a request, unless its key is known.
    ///
    /// # Errors
    /// As for [`Inbox::admits`]; `BadInput` if the key was used with a different body.
    pub(super) fn put(
        &mut self,
        key: Option<Key>,
        checksum: Checksum,
        rows: T,
        bytes: usize,
    ) -> Result<Receipt> {
        if let Some((number, before)) = key.and_then(|key| self.known.get(&key)) {
            if *before != checksum {
                return Err(Error::bad_input(
                    codes::HTTP_KEY_REUSED,
                    "this idempotency key was already used with a different body",
                )
                .help("give each request its own key, and retry it with the same body"));
            }
            return Ok(Receipt { number: *number, duplicate: true });
        }
        self.admits(None)?;
        self.queue.push_back((rows, bytes));
        self.bytes += bytes;
        let number = self.read + self.queue.len() as u64;
        self.known.extend(key.map(|key| (key, (number, checksum))));
        self.order.extend(key);
        Ok(Receipt { number, duplicate: false })
    }

    /// Takes the oldest request, which becomes part of the position.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (rows, bytes) = self.queue.pop_front()?;
        self.bytes -= bytes;
        self.read += 1;
        Some(rows)
    }

    /// How many requests were read.
    pub(super) fn read(&self) -> u64 {
        self.read
    }

    /// How many requests were read, and their keys.
    pub(super) fn position(&self) -> (u64, String) {
        let mut bytes = Vec::new();
        for key in self.order.range(..self.keys_up_to(self.read)) {
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(&self.known[key].1);
        }
        (self.read, BASE64_STANDARD.encode(bytes))
    }

    /// Records that this many requests are committed. Only committed requests' keys are ever evicted.
    pub(super) fn commit(&mut self, requests: u64) {
        self.committed = self.committed.max(requests);
        let old = self.keys_up_to(self.committed).saturating_sub(self.remembered);
        for key in self.order.drain(..old) {
            self.known.remove(&key);
        }
    }

    /// Stops accepting requests.
    pub(super) fn close(&mut self) {
        self.closed = true;
    }

    /// Whether nothing more will be read.
    pub(super) fn has_ended(&self) -> bool {
        self.closed && self.queue.is_empty()
    }

    /// Whether nothing more will be committed.
    pub(super) fn is_settled(&self) -> bool {
        self.has_ended() && self.committed == self.read
    }

    fn keys_up_to(&self, number: u64) -> usize {
        self.order.partition_point(|key| self.known[key].0 <= number)
    }
}

/// The error for a request when the queue is full.
pub(super) fn full() -> Error {
    Error::unavailable(codes::HTTP_FULL, "rows arrive faster than the pipeline can process them")
        .help("send the request again after `Retry-After`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(inbox: &mut Inbox<u8>, key: u8) -> Result<(u64, bool), &'static str> {
        inbox
            .put(Some([key; 12]), [0; 4], key, 10)
            .map(|taken| (taken.number, taken.duplicate))
            .map_err(|e| e.code())
    }

    #[test]
    fn a_key_is_stored_exactly_when_its_rows_are() {
        let mut inbox = Inbox::restore(0, "", 20, 5).unwrap();
        assert_eq!(
            [1, 2, 3, 1].map(|key| put(&mut inbox, key)),
            [Ok((1, false)), Ok((2, false)), Err("http-full"), Ok((1, true))]
        );
        assert_eq!(inbox.pop(), Some(1));
        let (read, keys) = inbox.position();
        assert_eq!((read, keys.as_str()), (1, "AQEBAQEBAQEBAQEBAAAAAA=="));
        let mut inbox = Inbox::restore(read, &keys, 20, 5).unwrap();
        assert_eq!([1, 2].map(|key| put(&mut inbox, key)), [Ok((1, true)), Ok((2, false))]);
        assert_eq!(inbox.put(Some([1; 12]), [9; 4], 1, 10).unwrap_err().code(), "http-key-reused");
        assert!(Inbox::<u8>::restore(1, "AQEB", 20, 5).is_none());
    }

    #[test]
    fn only_old_and_committed_keys_are_forgotten() {
        let mut inbox = Inbox::restore(0, "", 100, 1).unwrap();
        for key in 1..=4 {
            put(&mut inbox, key).unwrap();
            inbox.pop();
        }
        inbox.commit(2);
        assert_eq!([1, 2, 3, 4].map(|key| put(&mut inbox, key).unwrap().1), [false, true, true, true]);
    }
}
