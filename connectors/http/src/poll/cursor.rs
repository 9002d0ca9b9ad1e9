//! Pure logic that decides which polled records are new.
//!
//! A poll requests from the greatest value seen so far. Servers may or may not include that value, and more
//! records may arrive with it, so records with that value, or with no usable value, are remembered by hash.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::mem::discriminant;

use arrow::compute::kernels::cast_utils::{parse_decimal, string_to_timestamp_nanos};
use arrow::datatypes::Decimal128Type;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

use crate::{codes, digest, invalid, json};

/// Maximum hashes per set. All of them are stored in each checkpoint.
const MOST_HASHES: usize = 20_000;
/// How many of a poll's latest records are remembered, unless its last page had more.
const RECENT: usize = 2_000;

/// The setting `incremental`.
#[derive(Debug, Clone, Settings)]
pub(super) struct Incremental {
    /// The cursor: a field of each JSON record that increases, written like `records`. A number, a date or a timestamp.
    pub(super) column: String,
    /// The query parameter that gets the greatest value read so far.
    pub(super) param: Option<String>,
    /// The value for the first poll.
    start: Option<String>,
    /// The field that distinguishes records with the same cursor value. By default their whole text is compared.
    id: Option<String>,
    /// Compares the values as text, byte by byte.
    #[setting(default = false)]
    text: bool,
}

/// A comparable form of a value: numbers in billionths, times in nanoseconds.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Number(i128),
    Time(i64),
    Text(String),
}

impl Incremental {
    /// # Errors
    /// `BadInput` if the settings do not fit the lines of the first page.
    pub(super) fn check(&self, lines: &[u8]) -> Result<()> {
        let first = json::records(lines).find_map(|record| self.value_of(record));
        if first.is_none() && json::records(lines).next().is_some() {
            let what = format!("no record of the first page has a number, date or time in `{}`", self.column);
            return Err(Error::bad_input(codes::HTTP_CURSOR, what)
                .help("check `incremental.column`; for text that sorts, set `incremental.text: true`"));
        }
        let Some(start) = &self.start else { return Ok(()) };
        match self.rank(start) {
            Some(start) if first.is_none_or(|(_, rank)| discriminant(&rank) == discriminant(&start)) => {
                Ok(())
            }
            _ => Err(invalid("`incremental.start` cannot be compared with the records")
                .help("write it as the server does")),
        }
    }

    /// A warning if a response that is read without `paging` has its newest records first.
    pub(super) fn order_warning(&self, lines: &[u8]) -> Option<String> {
        let mut ranks = self.ranks(lines);
        let (first, last) = (ranks.next()?, ranks.last()?);
        (last < first).then(|| {
            format!(
                "the records are not in ascending order of `{}`; if the server limits its responses, older ones are skipped for \
                 good: set `paging`, or make it sort in ascending order",
                self.column
            )
        })
    }

    fn ranks(&self, lines: &[u8]) -> impl Iterator<Item = Rank> {
        json::records(lines).filter_map(|record| Some(self.value_of(record)?.1))
    }

    /// `None` for a value that has no order.
    fn rank(&self, value: &str) -> Option<Rank> {
        if self.text {
            return Some(Rank::Text(value.to_owned()));
        }
        match value.parse::<f64>() {
            Ok(number) if number.abs() < 1e28 => {
                let plain = if value.contains(['e', 'E']) || value.len() > 38 {
                    &format!("{number:.9}")
                } else {
                    value
                };
                parse_decimal::<Decimal128Type>(plain, 38, 9).ok().map(Rank::Number)
            }
            _ => string_to_timestamp_nanos(value).ok().map(Rank::Time),
        }
    }

    /// A record's cursor value, as the server wrote it and in comparable form.
    fn value_of(&self, record: &[u8]) -> Option<(String, Rank)> {
        let value = json::scalar(record, &self.column)?;
        self.rank(&value).map(|rank| (value, rank))
    }

    fn hash(&self, record: &[u8]) -> u64 {
        let id = self.id.as_ref().and_then(|id| json::find(record, id)).filter(|id| *id != b"null");
        u64::from_le_bytes(digest(id.unwrap_or(record)))
    }
}

/// What has been read. Stored as part of the position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The greatest value.
    pub(super) value: Option<String>,
    /// Hashes of the records with that value.
    at: BTreeSet<u64>,
    /// Hashes of the records without a value.
    without: BTreeSet<u64>,
}

impl Cursor {
    /// The cursor before the first poll.
    pub(super) fn start(settings: &Incremental) -> Self {
        Self { value: settings.start.clone(), ..Self::default() }
    }

    /// Whether its value is greater than that of the last record, so that the records do not ascend.
    pub(super) fn is_beyond_last(&self, settings: &Incremental, lines: &[u8]) -> bool {
        settings.ranks(lines).last().is_some_and(|last| Some(last) < self.rank(settings))
    }

    /// Whether its value is less than those of all records.
    pub(super) fn is_before_all(&self, settings: &Incremental, lines: &[u8]) -> bool {
        self.rank(settings) < settings.ranks(lines).min()
    }

    fn rank(&self, settings: &Incremental) -> Option<Rank> {
        settings.rank(self.value.as_deref()?)
    }

    /// The lines that are new to this cursor, in any order. Records them in `reached`, initially its copy.
    ///
    /// # Errors
    /// `Exhausted` if too many records have to be remembered.
    pub(super) fn new_lines(
        &self,
        settings: &Incremental,
        lines: &[u8],
        reached: &mut Self,
    ) -> Result<Vec<u8>> {
        let (since, mut greatest) = (self.rank(settings), reached.rank(settings));
        let (mut new, mut at_greatest) = (Vec::new(), Vec::new());
        for record in json::records(lines) {
            // A time among numbers, or the reverse, must not move the cursor past all future records.
            let is_alike =
                |rank: &Rank| greatest.as_ref().is_none_or(|other| discriminant(other) == discriminant(rank));
            let (value, rank) = settings.value_of(record).filter(|(_, rank)| is_alike(rank)).unzip();
            let is_new = match rank.cmp(&since) {
                _ if rank.is_none() => {
                    let hash = settings.hash(record);
                    reached.without.insert(hash);
                    !self.without.contains(&hash)
                }
                Ordering::Less => false,
                Ordering::Equal => !self.at.contains(&settings.hash(record)),
                Ordering::Greater => true,
            };
            if is_new {
                new.extend_from_slice(record);
                new.push(b'\n');
            }
            if rank > greatest {
                reached.at.clear();
                at_greatest.clear();
                at_greatest.push(record);
                (reached.value, greatest) = (value, rank);
            } else if rank.is_some() && rank == greatest {
                at_greatest.push(record);
            }
        }
        reached.at.extend(at_greatest.into_iter().map(|record| settings.hash(record)));
        if reached.at.len().max(reached.without.len()) > MOST_HASHES {
            let what = format!(
                "more than {MOST_HASHES} records have the same value in `{}`, or none",
                settings.column
            );
            return Err(Error::new(Kind::Exhausted, codes::HTTP_CURSOR, what)
                .help("choose a finer `incremental.column`, such as a serial number"));
        }
        Ok(new)
    }
}

/// Hashes of the latest records of an unfinished poll, because pages may overlap. Stored as part of the position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recent(VecDeque<u64>);

impl Recent {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// The lines that no earlier page had with the same cursor value. Remembers them.
    pub(super) fn unseen(&mut self, settings: &Incremental, lines: &[u8]) -> Vec<u8> {
        let earlier: HashSet<u64> = self.0.iter().copied().collect();
        let (mut unseen, mut count) = (Vec::with_capacity(lines.len()), 0_usize);
        for record in json::records(lines) {
            let hash = settings.hash(record) ^ json::find(record, &settings.column).map_or(0, fnv1a);
            self.0.push_back(hash);
            count += 1;
            if !earlier.contains(&hash) {
                unseen.extend_from_slice(record);
                unseen.push(b'\n');
            }
        }
        if count > 0 {
            self.0.drain(..self.0.len().saturating_sub(count.clamp(RECENT, MOST_HASHES)));
        }
        unseen
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::Setting as _;
    use proptest::collection::vec;

    use super::*;

    fn settings() -> Incremental {
        Incremental::parse(&serde_json::json!({"column": "v"})).unwrap()
    }

    #[test]
    fn values_compare_by_what_they_mean() {
        for (less, more) in [
            ("9", "10"),
            ("9007199254740992", "9007199254740993"),
            ("1e-300", "1.5"),
            ("2026-01-01T12:00:00+02:00", "2026-01-01T11:00:00Z"),
            ("2026-01-01", "2026-01-01T00:00:00.5Z"),
        ] {
            assert!(settings().rank(less).unwrap() < settings().rank(more).unwrap(), "{less} {more}");
        }
        assert_eq!(["01/02/2026", "NaN", "1e99"].map(|value| settings().rank(value)), [None, None, None]);
    }

    #[test]
    fn a_record_on_two_pages_is_delivered_once_unless_it_has_changed() {
        let by = Incremental { id: Some("id".into()), ..settings() };
        let lines = |records: &[(usize, u32)]| -> Vec<u8> {
            records.iter().flat_map(|(id, v)| format!("{{\"id\":{id},\"v\":{v}}}\n").into_bytes()).collect()
        };
        let mut recent = Recent::default();
        recent.unseen(&by, &lines(&[(1, 1), (2, 1)]));
        assert_eq!(recent.unseen(&by, &lines(&[(2, 1), (3, 1), (1, 2)])), lines(&[(3, 1), (1, 2)]));
        recent.unseen(&by, &lines(&(0..RECENT).map(|id| (id, 3)).collect::<Vec<_>>()));
        assert_eq!(recent.0.len(), RECENT);
    }

    proptest::proptest! {
        /// The server returns everything, newest first in pages of three; `None` is a record without a value.
        #[test]
        fn each_record_is_new_once(polls in vec(vec(proptest::option::of(0..2_u32), 0..6), 1..6)) {
            let (mut cursor, mut table, mut value) = (Cursor::default(), Vec::new(), 8);
            for steps in polls {
                for step in &steps {
                    value += step.unwrap_or(0);
                    table.insert(0, format!("{}\n", serde_json::json!({"id": table.len(), "v": step.map(|_| value)})));
                }
                let mut reached = cursor.clone();
                let read = |page: &[String]| cursor.new_lines(&settings(), page.concat().as_bytes(), &mut reached).unwrap();
                let new: Vec<u8> = table.chunks(3).flat_map(read).collect();
                proptest::prop_assert_eq!(String::from_utf8(new).unwrap(), table[..steps.len()].concat());
                cursor = reached;
            }
        }
    }
}
