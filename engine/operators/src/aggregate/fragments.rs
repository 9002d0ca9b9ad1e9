//! The stored parts of open sessions.
//!
//! Time is divided into cells as long as the gap, so the rows of a key in one cell are in one session. Their state is
//! a *fragment*: one value under the key and the cell. A row changes one fragment, however many sessions its key has.
//!
//! The values of a `count(DISTINCT)` are records of their own, so that a checkpoint writes only the new ones. Each
//! holds the value that was added before it, which lets a set be listed.

use conveyor_expr::AggregateCall;
use conveyor_model::Result;
use smallvec::SmallVec;

use super::{Table, codec};
use crate::partition::hash_key;
use crate::state::{StepState, ValueKey};

/// The kind of state that holds fragments and distinct values.
const FRAGMENTS: usize = 0;

/// Identifies a call across edits of the step.
type Tag = [u8; 8];

/// In place of a call's tag, before those of the calls: the nanoseconds of the span, unless both are 0.
const NANOS: Tag = *b"#nanosec";

/// Microseconds since 1970, and the nanoseconds after them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Time {
    pub(super) us: i64,
    pub(super) ns: i16,
}

/// The times of the first and the last row.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) first: Time,
    pub(super) last: Time,
}

impl Span {
    pub(super) const EMPTY: Self =
        Self { first: Time { us: i64::MAX, ns: 0 }, last: Time { us: i64::MIN, ns: 0 } };

    pub(super) fn extend(&mut self, other: Self) {
        *self = Self { first: self.first.min(other.first), last: self.last.max(other.last) };
    }

    /// Reads a fragment up to the states of its calls.
    fn read(stored: &mut &[u8], mut on_set: impl FnMut(Set)) -> Option<Self> {
        let mut first = Time { us: codec::signed(stored)?, ns: 0 };
        let mut last = Time { us: codec::signed(stored)?, ns: 0 };
        for _ in 0..codec::unsigned::<usize>(stored)? {
            on_set(Set::read(stored)?);
        }
        if stored.starts_with(&NANOS) {
            read_tag(stored)?;
            let nanos = codec::bytes(stored)?;
            (first.ns, last.ns) =
                (i16::from_le_bytes(*nanos.first_chunk()?), i16::from_le_bytes(*nanos.last_chunk()?));
        }
        Some(Self { first, last })
    }
}

/// A fragment in memory. Its accumulators are a group of a table.
pub(super) struct Fragment<'a> {
    pub(super) key: &'a [u8],
    pub(super) span: Span,
    group: usize,
    sets: SmallVec<Set, 2>,
}

impl<'a> Fragment<'a> {
    pub(super) fn new(key: &'a [u8], group: usize, span: Span) -> Self {
        Self { key, span, group, sets: SmallVec::new() }
    }
}

/// The distinct values of one call.
struct Set {
    tag: Tag,
    /// The cell in which it was created.
    cell: i64,
    len: u64,
    newest: SmallVec<u8, 24>,
}

impl Set {
    fn read(stored: &mut &[u8]) -> Option<Self> {
        let (tag, cell, len) = (read_tag(stored)?, codec::signed(stored)?, codec::unsigned(stored)?);
        Some(Self { tag, cell, len, newest: codec::bytes(stored)?.into() })
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.tag);
        codec::put_signed(self.cell, out);
        codec::put_unsigned(self.len, out);
        codec::put_bytes(&self.newest, out);
    }

    fn suffix(&self, value: &[u8]) -> SmallVec<u8, 64> {
        let mut suffix = SmallVec::from(&self.cell.to_be_bytes()[..]);
        suffix.extend(&self.tag);
        suffix.extend(value);
        suffix
    }

    fn insert(&mut self, state: &mut StepState, key: &[u8], value: &[u8]) -> Result<()> {
        let suffix = self.suffix(value);
        if state.get(record(key, &suffix))?.is_none() {
            state.put(record(key, &suffix), &self.newest)?;
            (self.newest, self.len) = (value.into(), self.len + 1);
        }
        Ok(())
    }

    /// Removes all values, and adds them to `target` if there is one.
    fn drain(mut self, state: &mut StepState, key: &[u8], mut target: Option<&mut Self>) -> Result<()> {
        for _ in 0..self.len {
            if let Some(target) = &mut target {
                target.insert(state, key, &self.newest)?;
            }
            let suffix = self.suffix(&self.newest);
            self.newest =
                SmallVec::from(&state.get(record(key, &suffix))?.ok_or_else(codec::unreadable)?[..]);
            state.remove(record(key, &suffix))?;
        }
        Ok(())
    }
}

fn read_tag(stored: &mut &[u8]) -> Option<Tag> {
    stored.split_off(..size_of::<Tag>())?.try_into().ok()
}

fn record<'a>(key: &'a [u8], suffix: &'a [u8]) -> ValueKey<'a> {
    ValueKey { kind: FRAGMENTS, slot: i64::MAX, key, suffix }
}

pub(super) struct Fragments {
    pub(super) state: StepState,
    /// One for each call.
    tags: Vec<Tag>,
    buffer: Vec<u8>,
    accumulator: Vec<u8>,
}

impl Fragments {
    /// The first kind of `state` is for the fragments.
    pub(super) fn new(state: StepState, calls: &[AggregateCall]) -> Self {
        let tags = calls.iter().map(|call| hash_key(call.state_name().as_bytes()).to_le_bytes()).collect();
        Self { state, tags, buffer: Vec::new(), accumulator: Vec::new() }
    }

    /// The span of a stored fragment.
    pub(super) fn span(&self, key: &[u8], cell: i64) -> Result<Option<Span>> {
        self.state
            .get(record(key, &cell.to_be_bytes()))?
            .map(|stored| Span::read(&mut &*stored, drop).ok_or_else(codec::unreadable))
            .transpose()
    }

    /// Adds a stored fragment to one in memory, and returns its span. The cell must then be saved or removed.
    pub(super) fn load(
        &mut self,
        cell: i64,
        into: &mut Fragment<'_>,
        table: &mut Table,
    ) -> Result<Option<Span>> {
        let Some(value) = self.state.get(record(into.key, &cell.to_be_bytes()))? else { return Ok(None) };
        let mut stored = &*value;
        let mut sets = SmallVec::<Set, 2>::new();
        let span = Span::read(&mut stored, |set| sets.push(set)).ok_or_else(codec::unreadable)?;
        into.span.extend(span);
        let mut states = SmallVec::<_, 16>::new();
        while !stored.is_empty() {
            states.push(read_tag(&mut stored).zip(codec::bytes(&mut stored)).ok_or_else(codec::unreadable)?);
        }
        for (column, tag) in table.columns.iter_mut().zip(&self.tags) {
            match states.iter().find(|(stored, _)| stored == tag) {
                Some((_, state)) => column.accumulator.merge_one(into.group as u32, state)?,
                None => column.set_incomplete(into.group),
            }
        }
        drop(states);
        for mut set in sets {
            let Some(held) = into.sets.iter_mut().find(|held| held.tag == set.tag) else {
                into.sets.push(set);
                continue;
            };
            if held.len < set.len {
                std::mem::swap(held, &mut set);
            }
            set.drain(&mut self.state, into.key, Some(held))?;
        }
        Ok(Some(span))
    }

    /// Moves a stored fragment into one in memory.
    pub(super) fn take(&mut self, cell: i64, into: &mut Fragment<'_>, table: &mut Table) -> Result<()> {
        self.load(cell, into, table)?;
        self.state.remove(record(into.key, &cell.to_be_bytes()))
    }

    /// Adds values of a `count(DISTINCT)` to the loaded fragment of a cell.
    pub(super) fn insert<'v>(
        &mut self,
        cell: i64,
        fragment: &mut Fragment<'_>,
        call: usize,
        mut values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<()> {
        let (tag, sets) = (self.tags[call], &mut fragment.sets);
        let at = sets.iter().position(|set| set.tag == tag).unwrap_or_else(|| {
            sets.push(Set { tag, cell, len: 0, newest: SmallVec::new() });
            sets.len() - 1
        });
        values.try_for_each(|value| sets[at].insert(&mut self.state, fragment.key, value))
    }

    pub(super) fn save(&mut self, cell: i64, fragment: &Fragment<'_>, table: &Table) -> Result<()> {
        let out = &mut self.buffer;
        out.clear();
        codec::put_signed(fragment.span.first.us, out);
        codec::put_signed(fragment.span.last.us, out);
        codec::put_unsigned(fragment.sets.len() as u64, out);
        fragment.sets.iter().for_each(|set| set.write(out));
        let nanos = [fragment.span.first.ns, fragment.span.last.ns];
        if nanos != [0, 0] {
            out.extend(NANOS);
            codec::put_bytes(nanos.map(i16::to_le_bytes).as_flattened(), out);
        }
        for (column, tag) in table.columns.iter().zip(&self.tags) {
            if !column.is_incomplete(fragment.group) {
                self.accumulator.clear();
                column.accumulator.write(fragment.group, &mut self.accumulator);
                out.extend(tag);
                codec::put_bytes(&self.accumulator, out);
            }
        }
        self.state.put(record(fragment.key, &cell.to_be_bytes()), out)
    }

    /// Counts and removes the distinct values of a session that has ended.
    pub(super) fn finish(&mut self, session: Fragment<'_>, table: &mut Table) -> Result<()> {
        for set in session.sets {
            if let Some(call) = self.tags.iter().position(|tag| *tag == set.tag) {
                self.accumulator.clear();
                codec::put_unsigned(set.len, &mut self.accumulator);
                table.columns[call].accumulator.merge_one(session.group as u32, &self.accumulator)?;
            }
            set.drain(&mut self.state, session.key, None)?;
        }
        Ok(())
    }
}
