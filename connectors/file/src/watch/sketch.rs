//! A set of files in a few kilobytes, however many they are: enough to tell by what another set differs from it, as long as that is little.
//!
//! An invertible Bloom lookup table. Each file is added to four cells; what is left when another set was taken off is the difference,
//! and a cell that holds one file gives it away. Sums of sketches are sketches of the sums, so that subtasks need not agree on whose a
//! file is.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conveyor_model::hash::splitmix64;

/// Parts of the table; each file is in one cell of each.
const PARTS: usize = 4;
/// Cells of a part.
const CELLS: usize = 24;
/// Bytes of a cell as it is stored.
const STORED: usize = 32;

/// What a file is known by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Known {
    /// Hash of its URL.
    pub(crate) name: u64,
    /// Hash of its length and the time of its last change.
    pub(crate) version: u64,
    /// Which file of its disk it is, whatever its name; 0 where that is not told.
    pub(crate) node: u64,
}

/// Sums, of which all wrap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Cell {
    count: u32,
    check: u32,
    name: u64,
    version: u64,
    node: u64,
}

/// The set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sketch(Vec<Cell>);

impl Default for Sketch {
    fn default() -> Self {
        Self(vec![Cell::default(); PARTS * CELLS])
    }
}

/// What a set has more than another one, and less.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Files that only this set has.
    pub(crate) more: Vec<Known>,
    /// Files that only the other one has.
    pub(crate) less: Vec<Known>,
}

impl Known {
    /// What is known by one number alone.
    pub(crate) fn of_number(number: u64) -> Self {
        Self { name: number, version: 0, node: 0 }
    }

    /// The file of its disk, whatever its name; `None` where that is not told.
    pub(crate) fn by_node(&self) -> Option<Self> {
        (self.node != 0).then(|| Self::of_number(splitmix64(self.node ^ splitmix64(self.version))))
    }

    fn key(&self) -> u64 {
        splitmix64(self.name ^ splitmix64(self.version))
    }

    fn check(&self) -> u32 {
        (splitmix64(self.key()) >> 32) as u32
    }

    fn cells(&self) -> [usize; PARTS] {
        let key = self.key();
        std::array::from_fn(|part| part * CELLS + (key >> (part * 16)) as usize % (1 << 16) % CELLS)
    }
}

impl Cell {
    fn add(&mut self, file: &Known, times: i64) {
        self.count = self.count.wrapping_add(times as u32);
        self.check = self.check.wrapping_add(file.check().wrapping_mul(times as u32));
        let sum = |sum: &mut u64, value: u64| *sum = sum.wrapping_add(value.wrapping_mul(times as u64));
        sum(&mut self.name, file.name);
        sum(&mut self.version, file.version);
        sum(&mut self.node, file.node);
    }

    /// The one file that is in the cell, and whether the other set has it.
    fn single(&self) -> Option<(Known, i64)> {
        let times: i64 = match self.count {
            1 => 1,
            u32::MAX => -1,
            _ => return None,
        };
        let once = |sum: u64| sum.wrapping_mul(times as u64);
        let file = Known { name: once(self.name), version: once(self.version), node: once(self.node) };
        (file.check().wrapping_mul(times as u32) == self.check).then_some((file, times))
    }

    /// Whether nothing is in it. The disk's numbers of files may differ where a folder was copied whole.
    fn is_empty(&self) -> bool {
        (self.count, self.check, self.name, self.version) == (0, 0, 0, 0)
    }
}

impl Sketch {
    /// Adds a file.
    pub(crate) fn add(&mut self, file: &Known) {
        self.change(file, 1);
    }

    /// Takes a file off, whether it is in or not.
    pub(crate) fn remove(&mut self, file: &Known) {
        self.change(file, -1);
    }

    fn change(&mut self, file: &Known, times: i64) {
        file.cells().into_iter().for_each(|cell| self.0[cell].add(file, times));
    }

    /// Adds all files of another one.
    pub(crate) fn extend(&mut self, other: &Self) {
        for (cell, more) in self.0.iter_mut().zip(&other.0) {
            cell.count = cell.count.wrapping_add(more.count);
            cell.check = cell.check.wrapping_add(more.check);
            cell.name = cell.name.wrapping_add(more.name);
            cell.version = cell.version.wrapping_add(more.version);
            cell.node = cell.node.wrapping_add(more.node);
        }
    }

    /// Takes off all files of another one.
    pub(crate) fn less(&mut self, other: &Self) {
        for (cell, less) in self.0.iter_mut().zip(&other.0) {
            cell.count = cell.count.wrapping_sub(less.count);
            cell.check = cell.check.wrapping_sub(less.check);
            cell.name = cell.name.wrapping_sub(less.name);
            cell.version = cell.version.wrapping_sub(less.version);
            cell.node = cell.node.wrapping_sub(less.node);
        }
    }

    /// The files that are in it, each with +1 or −1; `None` if they are too many to be told.
    pub(crate) fn difference(mut self) -> Option<Difference> {
        let mut found = Difference::default();
        // No more than this can be told, so that sums that fit by chance come to an end, too.
        for _ in 0..self.0.len() {
            let Some((file, times)) = self.0.iter().find_map(Cell::single) else { break };
            self.change(&file, -times);
            if times > 0 { found.more.push(file) } else { found.less.push(file) }
        }
        self.0.iter().all(Cell::is_empty).then_some(found)
    }

    /// As text of a fixed length, which is half as long where only numbers were added.
    pub(crate) fn stored(&self) -> String {
        let numbers = self.0.iter().all(|cell| (cell.version, cell.node) == (0, 0));
        let mut bytes = Vec::with_capacity(self.0.len() * STORED);
        for cell in &self.0 {
            bytes.extend(cell.count.to_le_bytes());
            bytes.extend(cell.check.to_le_bytes());
            bytes.extend(cell.name.to_le_bytes());
            if !numbers {
                [cell.version, cell.node].iter().for_each(|sum| bytes.extend(sum.to_le_bytes()));
            }
        }
        STANDARD_NO_PAD.encode(bytes)
    }

    /// Reads what [`Sketch::stored`] wrote; `None` if it did not.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text).ok()?;
        let stored = bytes.len() / (PARTS * CELLS);
        if bytes.len() % (PARTS * CELLS) != 0 || ![STORED, STORED / 2].contains(&stored) {
            return None;
        }
        let half = |at: &[u8]| Some(u32::from_le_bytes(at.get(..4)?.try_into().ok()?));
        let whole = |at: &[u8]| Some(u64::from_le_bytes(at.get(..8)?.try_into().ok()?));
        let more = |cell: &[u8], at: usize| if stored == STORED { whole(&cell[at..]) } else { Some(0) };
        let cells = bytes.chunks_exact(stored).map(|cell| {
            Some(Cell {
                count: half(cell)?,
                check: half(&cell[4..])?,
                name: whole(&cell[8..])?,
                version: more(cell, 16)?,
                node: more(cell, 24)?,
            })
        });
        cells.collect::<Option<_>>().map(Self)
    }

    /// Whether nothing is in it, as far as can be seen.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(Cell::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(n: u64) -> Known {
        Known { name: splitmix64(n), version: splitmix64(n + 1_000_000), node: n }
    }

    #[test]
    fn a_million_files_less_those_that_are_there_are_the_few_that_are_gone() {
        let (mut before, mut after) = (Sketch::default(), Sketch::default());
        (0..1_000_000).for_each(|n| before.add(&file(n)));
        (20..1_000_010).for_each(|n| after.add(&file(n)));
        let mut rest = Sketch::read(&before.stored()).unwrap();
        (20..1_000_010).for_each(|n| rest.remove(&file(n)));
        let mut found = rest.difference().unwrap();
        found.more.sort_by_key(|file| file.node);
        found.less.sort_by_key(|file| file.node);
        assert_eq!(found.more, (0..20).map(file).collect::<Vec<_>>());
        assert_eq!(found.less, (1_000_000..1_000_010).map(file).collect::<Vec<_>>());
    }

    #[test]
    fn what_cannot_be_told_is_not_guessed() {
        let mut untold = 0;
        for seed in 0..2_000_u64 {
            let n = seed % 200;
            let files: Vec<Known> = (0..n).map(|i| file(seed * 1000 + i)).collect();
            let mut sketch = Sketch::default();
            files.iter().for_each(|file| sketch.add(file));
            match sketch.difference() {
                Some(mut found) => {
                    found.more.sort_by_key(|file| file.node);
                    assert_eq!((found.more, found.less), (files, Vec::new()));
                    assert!(n < 100);
                }
                None => untold += u32::from(n <= 40),
            }
        }
        assert!(untold <= 2, "{untold} of 400 small sets cannot be told");
    }

    #[test]
    fn sums_of_sketches_are_sketches_of_sums() {
        let (mut one, mut other) = (Sketch::default(), Sketch::default());
        (0..5).for_each(|n| one.add(&file(n)));
        (0..5).for_each(|n| other.remove(&file(n)));
        one.extend(&other);
        assert_eq!(one.difference(), Some(Difference::default()));
        let mut numbers = Sketch::default();
        (0..5).for_each(|n| numbers.add(&Known::of_number(n)));
        assert_eq!(numbers.stored().len() * 2, other.stored().len());
        assert_eq!(Sketch::read(&numbers.stored()), Some(numbers));
        assert_eq!(Sketch::read("AAAA"), None);
    }
}
