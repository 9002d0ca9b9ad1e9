//! Predicts the next key: a file's records usually have the same keys in the same order and spelling.

use ahash::HashMap;
use arrow::datatypes::Schema;
use memchr::memmem::Finder;

use crate::text::scan::{byte, sixteen};
use crate::unplanned::{self, UnplannedWarner};

/// The slot of a planned key that is not needed.
pub(super) const UNWANTED: usize = usize::MAX - 1;

/// The slot of a key that is not in the plan.
pub(super) const UNPLANNED: usize = usize::MAX;

/// Maximum keys learned besides the known ones, so that ever-changing keys cannot exhaust memory.
const MAX_LEARNED: usize = 1024;

/// Longest text between two values that is learned.
const MAX_TEXT: usize = 256;

/// Positions after the expected one that are tried before a lookup, since keys may be omitted.
const LOOK_AHEAD: usize = 2;
/// With more steps than this, a mispredicted key is not searched among them.
const MAX_ORDERED: usize = 256;

/// The text between two values, as seen in an earlier record: `,"key":`, `, "key": ` or, for the first value,
/// `{"key":`.
#[derive(Debug)]
pub(super) struct Step {
    head: u128,
    mask: u128,
    text: Box<[u8]>,
    pub(super) slot: usize,
}

impl Step {
    pub(super) fn new(text: &[u8], slot: usize) -> Self {
        let mut head = [0; 16];
        let n = text.len().min(16);
        head[..n].copy_from_slice(&text[..n]);
        let mask = if n == 16 { u128::MAX } else { (1 << (8 * n)) - 1 };
        Self { head: u128::from_le_bytes(head), mask, text: text.into(), slot }
    }

    #[inline(always)]
    pub(super) fn pattern(&self) -> Pattern<'_> {
        Pattern { head: self.head, mask: self.mask, text: &self.text }
    }
}

/// A copy of a step's text that a loop can keep in registers.
pub(super) struct Pattern<'a> {
    head: u128,
    mask: u128,
    text: &'a [u8],
}

impl Pattern<'_> {
    /// The offset after the text, if that is at `at` with no further space before the value.
    #[inline(always)]
    pub(super) fn value_start(&self, input: &[u8], at: usize) -> Option<usize> {
        self.end(input, at).filter(|start| byte(input, *start) > b' ')
    }

    /// The offset after the text, if that is at `at`.
    #[inline(always)]
    pub(super) fn end(&self, input: &[u8], at: usize) -> Option<usize> {
        let is_there = match sixteen(input, at) {
            Some(chunk) if self.text.len() <= 16 => (u128::from_le_bytes(chunk) ^ self.head) & self.mask == 0,
            _ => {
                std::hint::cold_path();
                input[at..].starts_with(self.text)
            }
        };
        is_there.then_some(at + self.text.len())
    }
}

/// Maximum needed keys to search for individually; with more, parsing the text is just as fast.
const SEARCHED: usize = 4;

/// The needed keys, and the order in which keys were last seen. The order affects only speed.
#[derive(Debug)]
pub(super) struct Keys {
    slots: HashMap<Box<[u8]>, usize>,
    steps: Vec<Step>,
    /// Finds each key in its quotes; none if there are too many.
    finders: Option<Vec<Finder<'static>>>,
    warner: UnplannedWarner,
    /// Number of unplanned keys seen.
    unplanned: usize,
}

impl Keys {
    /// Takes the needed keys in slot order, and all planned keys.
    pub(super) fn new<'a>(names: impl Iterator<Item = &'a str>, planned: &Schema) -> Self {
        let mut slots: HashMap<Box<[u8]>, usize> =
            names.enumerate().map(|(slot, name)| (name.as_bytes().into(), slot)).collect();
        let finder = |name: &[u8]| Finder::new(&[&b"\""[..], name, &b"\""[..]].concat()).into_owned();
        let finders = (slots.len() <= SEARCHED).then(|| slots.keys().map(|name| finder(name)).collect());
        for name in unplanned::names(planned) {
            slots.entry(name.as_bytes().into()).or_insert(UNWANTED);
        }
        Self { slots, steps: Vec::new(), finders, warner: UnplannedWarner::of(planned), unplanned: 0 }
    }

    /// The keys in the order last seen. One may occur more than once.
    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Whether [`Keys::may_be_in`] can rule out the needed keys.
    pub(super) fn are_few(&self) -> bool {
        self.finders.is_some()
    }

    /// Whether a text may contain a needed key. A key written with escapes could be any of them.
    pub(super) fn may_be_in(&self, text: &[u8]) -> bool {
        let Some(finders) = &self.finders else { return true };
        memchr::memchr(b'\\', text).is_some() || finders.iter().any(|finder| finder.find(text).is_some())
    }

    /// The slot of a key, or [`UNWANTED`], or [`UNPLANNED`].
    pub(super) fn slot(&mut self, key: &[u8]) -> usize {
        if let Some(slot) = self.slots.get(key) {
            return *slot;
        }
        if self.unplanned < unplanned::MOST {
            self.unplanned += 1;
            self.warner.column(&String::from_utf8_lossy(key));
            if key.len() <= MAX_TEXT {
                self.slots.insert(key.into(), UNPLANNED);
            }
        }
        UNPLANNED
    }

    /// If the text at `at` was seen at or just after position `place` of an earlier record, returns the next
    /// position, the key's slot and the start of the value.
    #[inline(always)]
    pub(super) fn predict(&self, input: &[u8], at: usize, place: usize) -> Option<(usize, usize, usize)> {
        let step = self.steps.get(place)?;
        if let Some(value) = step.pattern().value_start(input, at) {
            return Some((place + 1, step.slot, value));
        }
        // Only the first step has the opening brace, without which a line is the tail of a record.
        if place == 0 { None } else { self.look_ahead(input, at, place) }
    }

    #[inline(never)]
    fn look_ahead(&self, input: &[u8], at: usize, place: usize) -> Option<(usize, usize, usize)> {
        for ahead in place + 1..=place + LOOK_AHEAD {
            let step = self.steps.get(ahead)?;
            if let Some(value) = step.pattern().value_start(input, at) {
                return Some((ahead + 1, step.slot, value));
            }
        }
        None
    }

    /// Records that `text` appeared at position `place` and led to `slot`, and returns the next position. Keys that some
    /// records omit keep their steps, so that the order settles.
    pub(super) fn learn(&mut self, place: usize, text: &[u8], slot: usize) -> usize {
        if text.len() > MAX_TEXT || place > self.steps.len() || place >= self.slots.len() + MAX_LEARNED {
            return place + 1;
        }
        let is_ordered = place > 0 && self.steps.len() < MAX_ORDERED;
        let is_same = |step: &Step| step.slot == slot && (slot < UNWANTED || *step.text == *text);
        let at = match is_ordered.then(|| self.steps[1..].iter().position(is_same)).flatten().map(|at| at + 1)
        {
            Some(later) if later >= place => later,
            Some(earlier) => {
                self.steps[earlier..place].rotate_left(1);
                place - 1
            }
            // Unplanned keys replace each other, since they may differ in each record.
            None if self
                .steps
                .get(place)
                .is_some_and(|step| !is_ordered || [step.slot, slot] == [UNPLANNED; 2]) =>
            {
                place
            }
            None => {
                self.steps.insert(place, Step::new(text, slot));
                place
            }
        };
        if *self.steps[at].text != *text {
            self.steps[at] = Step::new(text, slot);
        }
        at + 1
    }
}
