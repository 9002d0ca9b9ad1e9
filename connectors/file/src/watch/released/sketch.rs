//! Decodes the tables in which 0.2.0 remembered files: invertible Bloom lookup tables.
//!
//! Each file was added to four cells. Subtracting another set leaves the difference of the two, which can be listed
//! if it has at most about 60 files. A table that decodes proves the difference.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conveyor_model::hash::splitmix64;
use serde::Deserialize;

use crate::base::folder::Known;

/// Parts of the table; each file is in one cell of each.
const PARTS: usize = 4;
/// Cells of a part.
const CELLS: usize = 24;

/// Sums, all of which wrap.
#[derive(Clone, Copy, Default)]
struct Cell {
    count: u32,
    check: u32,
    name: u64,
    version: u64,
    node: u64,
}

/// A set of files.
#[derive(Clone, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Sketch(Vec<Cell>);

/// The difference between a table and a set.
#[derive(Default)]
pub(super) struct Difference {
    /// Files that only the table has.
    pub(super) more: Vec<Known>,
    /// Files that only the set has.
    pub(super) less: Vec<Known>,
}

/// An entry of a table that holds only numbers.
pub(super) fn number(name: u64) -> Known {
    Known { name, version: 0, node: 0 }
}

fn key(file: &Known) -> u64 {
    splitmix64(file.name ^ splitmix64(file.version))
}

impl Cell {
    fn of(file: &Known) -> Self {
        let check = (splitmix64(key(file)) >> 32) as u32;
        Self { count: 1, check, name: file.name, version: file.version, node: file.node }
    }

    fn add(&mut self, other: &Self, times: i64) {
        self.count = self.count.wrapping_add(other.count.wrapping_mul(times as u32));
        self.check = self.check.wrapping_add(other.check.wrapping_mul(times as u32));
        self.name = self.name.wrapping_add(other.name.wrapping_mul(times as u64));
        self.version = self.version.wrapping_add(other.version.wrapping_mul(times as u64));
        self.node = self.node.wrapping_add(other.node.wrapping_mul(times as u64));
    }

    /// The only file in the cell, with 1 if it was added and -1 if it was subtracted.
    fn single(&self) -> Option<(Known, i64)> {
        let times = Some(i64::from(self.count as i32)).filter(|times| times.abs() == 1)?;
        let mut one = Self::default();
        one.add(self, times);
        let file = Known { name: one.name, version: one.version, node: one.node };
        (Self::of(&file).check == one.check).then_some((file, times))
    }
}

impl TryFrom<String> for Sketch {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD_NO_PAD.decode(text).map_err(|_| "a table is not base64")?;
        // A table of numbers has neither versions nor nodes.
        let width = [16, 32].into_iter().find(|width| bytes.len() == width * PARTS * CELLS);
        let cells = bytes.chunks_exact(width.ok_or("a table has the wrong length")?).map(|cell| {
            let word =
                |at: usize| cell.as_chunks::<8>().0.get(at).map_or(0, |word| u64::from_le_bytes(*word));
            Cell {
                count: word(0) as u32,
                check: (word(0) >> 32) as u32,
                name: word(1),
                version: word(2),
                node: word(3),
            }
        });
        Ok(Self(cells.collect()))
    }
}

impl Sketch {
    /// The union of several tables.
    pub(super) fn sum<'a>(tables: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = vec![Cell::default(); PARTS * CELLS];
        for table in tables {
            sum.iter_mut().zip(&table.0).for_each(|(cell, more)| cell.add(more, 1));
        }
        Self(sum)
    }

    fn add(&mut self, file: &Known, times: i64) {
        let (key, cell) = (key(file), Cell::of(file));
        for part in 0..PARTS {
            self.0[part * CELLS + (key >> (part * 16)) as usize % (1 << 16) % CELLS].add(&cell, times);
        }
    }

    /// How the table differs from these files; `None` if by too many.
    pub(super) fn difference(&self, files: impl IntoIterator<Item = Known>) -> Option<Difference> {
        let (mut rest, mut found) = (self.clone(), Difference::default());
        files.into_iter().for_each(|file| rest.add(&file, -1));
        for _ in 0..PARTS * CELLS {
            let Some((file, times)) = rest.0.iter().find_map(Cell::single) else { break };
            rest.add(&file, -times);
            if times > 0 { found.more.push(file) } else { found.less.push(file) }
        }
        // Nodes may differ where a folder was copied.
        let is_empty = |cell: &Cell| (cell.count, cell.check, cell.name, cell.version) == (0, 0, 0, 0);
        rest.0.iter().all(is_empty).then_some(found)
    }
}
