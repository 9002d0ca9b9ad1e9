//! Pure logic that decides which polled records are new.
//!
//! A poll requests from the greatest value seen so far. Servers may or may not include that value, and more
//! records may arrive with it, so records with that value, or with no usable value, are remembered by hash.
//!
//! With `lookBack` it requests from the greatest value that is old enough, and remembers all records beyond it. That value
//! never decreases, so no edit of `lookBack` delivers a record twice, and it is always spelled as the server spells it.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::mem::discriminant;

use arrow::compute::kernels::cast_utils::{parse_decimal, string_to_timestamp_nanos};
use arrow::datatypes::Decimal128Type;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::incremental::{Incremental, MOST_AHEAD};
use crate::{codes, digest, invalid, json};

/// Maximum hashes per set. All of them are stored in each checkpoint.
const MOST_HASHES: usize = 20_000;
/// How many of a poll's latest records are remembered, unless its last page had more.
const RECENT: usize = 2_000;

/// The value of each record, by its rank and hash.
type Ahead = BTreeMap<(Rank, u64), String>;

/// A comparable form of a value: numbers in billionths, times in nanoseconds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Number(i128),
    Time(i64),
    Text(String),
}

impl Incremental {
    /// Fails with `BadInput` if the settings do not fit the lines of the first page.
    pub(super) fn check(&self, lines: &[u8]) -> Result<()> {
        let first = json::records(lines).find_map(|record| self.value_of(record));
        if first.is_none() && json::records(lines).next().is_some() {
            let what = format!("no record of the first page has a number, date or time in `{}`", self.column);
            return Err(Error::bad_input(codes::HTTP_CURSOR, what)
                .help("check `incremental.column`; if newer values always sort later, character by character, set `incremental.text: true`"));
        }
        if matches!(first, Some((_, Rank::Number(_)))) {
            self.numeric_span()?;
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

    /// Whether `rank` is less than `lookBack` before `newest`.
    fn is_recent(&self, rank: &Rank, newest: &Rank) -> Result<bool> {
        Ok(match (rank, newest) {
            (Rank::Number(rank), Rank::Number(newest)) => newest.abs_diff(*rank) < self.numeric_span()?,
            (Rank::Time(rank), Rank::Time(newest)) => {
                u128::from(newest.abs_diff(*rank)) < self.look_back.unwrap_or_default().as_nanos()
            }
            _ => false,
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
            _ => {
                let spelled = || chrono::DateTime::parse_from_rfc2822(value).ok()?.timestamp_nanos_opt();
                string_to_timestamp_nanos(value).ok().or_else(spelled).map(Rank::Time)
            }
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
    /// Where the next poll starts.
    pub(super) value: Option<String>,
    /// Hashes of the records with that value.
    at: BTreeSet<u64>,
    /// Hashes of the records without a value.
    without: BTreeSet<u64>,
    /// Value and hash of the records beyond `value`, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ahead: Vec<(String, u64)>,
    /// `value` has moved into `lookBack`, because `ahead` was full.
    #[serde(skip)]
    pub(super) is_shortened: bool,
}

impl Cursor {
    /// The cursor before the first poll.
    pub(super) fn start(settings: &Incremental) -> Self {
        Self { value: settings.start.clone(), ..Self::default() }
    }

    /// Whether its value is greater than that of the last record, so that the records do not ascend.
    pub(super) fn is_beyond_last(&self, settings: &Incremental, lines: &[u8]) -> bool {
        settings.ranks(lines).last().is_some_and(|last| Some(last) < self.newest(settings))
    }

    /// Whether its value is less than those of all records.
    pub(super) fn is_before_all(&self, settings: &Incremental, lines: &[u8]) -> bool {
        self.rank(settings) < settings.ranks(lines).min()
    }

    fn rank(&self, settings: &Incremental) -> Option<Rank> {
        settings.rank(self.value.as_deref()?)
    }

    fn newest(&self, settings: &Incremental) -> Option<Rank> {
        settings.rank(self.ahead.last().map(|(value, _)| value).or(self.value.as_ref())?)
    }

    fn ranked_ahead(&self, settings: &Incremental) -> Ahead {
        self.ahead
            .iter()
            .filter_map(|(value, hash)| Some(((settings.rank(value)?, *hash), value.clone())))
            .collect()
    }

    /// Moves past the records that are older than `lookBack`, or too many, and remembers the others.
    fn advance(&mut self, settings: &Incremental, ahead: Ahead) -> Result<()> {
        let Some(newest) = ahead.last_key_value().map(|((rank, _), _)| rank.clone()) else { return Ok(()) };
        let (excess, mut current) = (ahead.len().saturating_sub(MOST_AHEAD), None);
        self.ahead.clear();
        for (index, ((rank, hash), value)) in ahead.into_iter().enumerate() {
            let is_recent = settings.is_recent(&rank, &newest)?;
            if current.as_ref() == Some(&rank) {
                self.at.insert(hash);
            } else if is_recent && index >= excess {
                self.ahead.push((value, hash));
            } else {
                (self.value, self.at, current) = (Some(value), BTreeSet::from([hash]), Some(rank));
                self.is_shortened = is_recent;
            }
        }
        Ok(())
    }

    /// Like [`Self::new_lines`], for a cursor that the server names. A server may repeat the record that a token is
    /// from, or its last page while the token stays the same.
    pub(super) fn lines_after_token(
        &self,
        settings: &Incremental,
        token: Option<String>,
        lines: &[u8],
        reached: &mut Self,
    ) -> Vec<u8> {
        let may_repeat = token == self.value || settings.token.next_field.is_some();
        let (mut new, mut hashes) = (Vec::new(), Vec::new());
        for record in json::records(lines) {
            let hash = fnv1a(record);
            hashes.push(hash);
            if !may_repeat || !self.at.contains(&hash) {
                new.extend_from_slice(record);
                new.push(b'\n');
            }
        }
        if !hashes.is_empty() {
            reached.at = hashes.into_iter().rev().take(MOST_HASHES).collect();
        }
        reached.value = token.or(reached.value.take());
        new
    }

    /// The lines that are new to this cursor, in any order. Records them in `reached`, initially its copy.
    /// Fails with `Exhausted` if too many records have to be remembered.
    pub(super) fn new_lines(
        &self,
        settings: &Incremental,
        lines: &[u8],
        reached: &mut Self,
    ) -> Result<Vec<u8>> {
        let (since, mut greatest) = (self.rank(settings), reached.rank(settings));
        let (mut new, mut at_greatest) = (Vec::new(), Vec::new());
        let (known, mut ahead) = (self.ranked_ahead(settings), reached.ranked_ahead(settings));
        let looks_back = settings.look_back.is_some() || !ahead.is_empty();
        let mut kind = reached.newest(settings).as_ref().map(discriminant);
        for record in json::records(lines) {
            // A time among numbers, or the reverse, must not move the cursor past all future records.
            let mut is_alike = |rank: &Rank| *kind.get_or_insert(discriminant(rank)) == discriminant(rank);
            let (value, rank) = settings.value_of(record).filter(|(_, rank)| is_alike(rank)).unzip();
            let key = rank.as_ref().filter(|_| looks_back || !known.is_empty());
            let key = key.map(|rank| (rank.clone(), settings.hash(record)));
            let is_new = match rank.cmp(&since) {
                _ if rank.is_none() => {
                    let hash = settings.hash(record);
                    reached.without.insert(hash);
                    !self.without.contains(&hash)
                }
                Ordering::Less => false,
                Ordering::Equal => !self.at.contains(&settings.hash(record)),
                Ordering::Greater => key.as_ref().is_none_or(|key| !known.contains_key(key)),
            };
            if is_new {
                new.extend_from_slice(record);
                new.push(b'\n');
            }
            if rank > greatest && looks_back {
                ahead.extend(key.zip(value));
            } else if rank > greatest {
                reached.at.clear();
                at_greatest.clear();
                at_greatest.push(record);
                (reached.value, greatest) = (value, rank);
            } else if rank.is_some() && rank == greatest {
                at_greatest.push(record);
            }
        }
        reached.at.extend(at_greatest.into_iter().map(|record| settings.hash(record)));
        reached.advance(settings, ahead)?;
        if reached.at.len().max(reached.without.len()) > MOST_HASHES {
            let what = format!(
                "more than {MOST_HASHES} records have the same value in `{}`, or none",
                settings.column
            );
            return Err(Error::exhausted(codes::HTTP_CURSOR, what)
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

    fn looking_back(seconds: Option<u64>) -> Incremental {
        let mut by =
            Incremental::parse(&serde_json::json!({"column": "v", "id": "id", "unit": "seconds"})).unwrap();
        by.look_back = seconds.map(std::time::Duration::from_secs);
        by
    }

    /// Polls records with these values after a restart, and returns the indices of the new ones.
    fn poll(cursor: &mut Cursor, by: &Incremental, values: &[u64], page: usize) -> Vec<usize> {
        let before: Cursor = serde_json::from_value(serde_json::json!(cursor)).unwrap();
        let lines: Vec<_> =
            values.iter().zip(0..).map(|(v, id)| format!("{{\"id\":{id},\"v\":{v}}}\n")).collect();
        let read = |page: &[String]| before.new_lines(by, page.concat().as_bytes(), cursor).unwrap();
        let new: Vec<u8> = lines.chunks(page).flat_map(read).collect();
        json::records(&new).map(|line| json::scalar(line, "id").unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn a_full_look_back_is_shortened_and_repeats_nothing() {
        let (mut cursor, by) = (Cursor::default(), looking_back(Some(99_999)));
        let mut values: Vec<_> = (0..12_000).map(|id| id / 3).collect();
        assert_eq!(poll(&mut cursor, &by, &values, 7000).len(), 12_000);
        assert!(cursor.is_shortened && cursor.ahead.len() <= MOST_AHEAD);
        values.push(1000);
        assert_eq!(poll(&mut cursor, &by, &values, 7000), [12_000]);
    }

    #[test]
    fn values_compare_by_what_they_mean() {
        for (less, more) in [
            ("9", "10"),
            ("Wed, 07 Jan 2026 10:00:00 GMT", "Thu, 08 Jan 2026 09:00:00 +0000"),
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
        let by = looking_back(None);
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
        #[test]
        fn late_records_are_new_once_and_no_edit_repeats_any(
            polls in vec(vec(0..9_u64, 0..6), 1..9),
            edits in vec(proptest::option::of(0..20_u64), 3),
        ) {
            let (mut cursor, mut values) = (Cursor::default(), Vec::new());
            for steps in polls {
                let (old, oldest) = (values.len(), values.iter().max().map_or(9, |newest| newest - 5).max(9));
                values.extend(steps.iter().map(|step| oldest + step));
                let new = poll(&mut cursor, &looking_back(Some(5)), &values, 3);
                proptest::prop_assert_eq!(new, Vec::from_iter(old..values.len()));
            }
            for seconds in edits {
                proptest::prop_assert!(poll(&mut cursor, &looking_back(seconds), &values, 3).is_empty());
            }
        }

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
