//! Parses a column of JSON objects once for all fields that are read from it.
//!
//! Each field is an expression of its own. So a thread keeps the last column that it has parsed, with the offsets of its members.

use std::cell::Cell;

use arrow::array::{Array as _, StringViewArray};

use super::path::Step;
use super::scan::{self, Member};

/// A larger column is not kept.
const MAX_BYTES: usize = 4 << 20;

thread_local! {
    static LAST: Cell<Option<Parsed>> = const { Cell::new(None) };
}

struct Parsed {
    /// It also keeps other columns from getting the same addresses.
    texts: StringViewArray,
    members: Vec<Member>,
    /// The first member of each row, and the number of members. A row without any is parsed each time.
    starts: Vec<usize>,
}

impl Parsed {
    /// Rows must come in order. `path` begins with `key`.
    fn find<'a>(
        &mut self,
        row: usize,
        json: Option<&'a str>,
        key: &str,
        path: &[Step],
    ) -> serde_json::Result<Option<&'a str>> {
        let Some(&end) = self.starts.get(row + 1) else {
            let found =
                json.map_or(Ok(None), |json| scan::find_and_list(json, path, Some(&mut self.members)));
            self.starts.push(self.members.len());
            return found;
        };
        let (Some(json), members) = (json, &self.members[self.starts[row]..end]) else { return Ok(None) };
        let part = |from: u32, to: u32| &json[from as usize..to as usize];
        match members.iter().find(|[from, to, ..]| part(*from, *to) == key) {
            Some([.., from, to]) if path.len() == 1 => Ok(Some(part(*from, *to).trim_ascii_start())),
            Some([.., from, to]) => scan::find(part(*from, *to), &path[1..]),
            None if members.is_empty() => scan::find(json, path),
            None => Ok(None),
        }
    }
}

/// The value of each row, or the empty text if it has none. `None` if the path does not begin with a key, or the column is too large.
pub(super) fn find_all<'a>(
    texts: &'a StringViewArray,
    path: &[Step],
) -> Option<serde_json::Result<Vec<Option<&'a str>>>> {
    let [Step::Key(key) | Step::Either(key), ..] = path else { return None };
    if texts.get_buffer_memory_size().max(texts.total_bytes_len()) > MAX_BYTES {
        return None;
    }
    let known = LAST.take().filter(|last| last.texts.to_data().ptr_eq(&texts.to_data()));
    let mut parsed =
        known.unwrap_or_else(|| Parsed { texts: texts.clone(), members: Vec::new(), starts: vec![0] });
    let found = texts
        .iter()
        .enumerate()
        .map(|(row, json)| Ok(parsed.find(row, json, key, path)?.or(json.and(Some("")))))
        .collect();
    LAST.set(Some(parsed));
    Some(found)
}
