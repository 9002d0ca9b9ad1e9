//! Properties of keyed state: nothing is lost by spilling, checkpoints or compaction.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::{DataType, Field, Schema};
use bytes::Bytes;
use conveyor_model::state::StateRef;
use proptest::prelude::*;

use super::*;
use crate::partition::KeyEncoder;

/// Objects by number, as a store has them.
#[derive(Default)]
struct Objects(Vec<Bytes>);

impl Objects {
    fn put(&mut self, bytes: Bytes) -> StateRef {
        self.0.push(bytes);
        StateRef { key: (self.0.len() - 1).to_string(), sha256: String::new(), bytes: 0 }
    }

    fn get(&self, object: &StateRef) -> &Bytes {
        &self.0[object.key.parse::<usize>().unwrap()]
    }
}

struct Run {
    size: u64,
    objects: Vec<StateRef>,
}

/// A state with its parts.
struct Kept {
    state: KeyedState,
    layout: Arc<Layout>,
    encoder: Arc<KeyEncoder>,
    objects: Objects,
    runs: Vec<Run>,
    room: MemoryBudget,
}

impl Kept {
    fn new(memory_bytes: u64) -> Self {
        let keys = vec![Field::new("k", DataType::Int64, true)];
        let encoder = Arc::new(KeyEncoder::new(&Schema::new(keys.clone()), &["k".to_owned()]).unwrap());
        let room = MemoryBudget::new(memory_bytes, std::env::temp_dir());
        Self {
            state: KeyedState::new(room.clone()),
            layout: Arc::new(Layout::new("test/1", encoder.clone(), keys)),
            encoder,
            objects: Objects::default(),
            runs: Vec::new(),
            room,
        }
    }

    fn key(&self, key: i64) -> Vec<u8> {
        let column: ArrayRef = Arc::new(Int64Array::from(vec![key]));
        self.encoder.encode_columns(&[column]).unwrap().row(0).data().to_vec()
    }

    /// Writes what has changed; returns its bytes.
    fn checkpoint(&mut self) -> usize {
        let mut changes = self.state.changes(&self.layout, HashMap::new(), Arc::new(|_| true));
        let mut run = Run { size: changes.size(), objects: Vec::new() };
        let mut written = 0;
        loop {
            let (bytes, last) = changes.next_object().unwrap();
            written += bytes.len();
            run.objects.push(self.objects.put(bytes));
            if last {
                break;
            }
        }
        self.runs.push(run);
        written
    }

    /// Compacts all runs from this one on.
    fn join(&mut self, oldest: usize) {
        let changes =
            KeyedState::new(self.room.clone()).changes(&self.layout, HashMap::new(), Arc::new(|_| true));
        let joined = self.runs.split_off(oldest);
        let size = joined.iter().map(|run| run.size).sum();
        let mut compaction =
            changes.compactor().compact(joined.into_iter().rev().map(|run| run.objects), oldest == 0);
        let mut objects = Vec::new();
        loop {
            match compaction.resume().unwrap() {
                Next::Read(input, object) => compaction.feed(input, self.objects.get(&object)).unwrap(),
                Next::Write(bytes) => objects.push(self.objects.put(bytes)),
                Next::Done => break,
            }
        }
        self.runs.push(Run { size, objects });
    }

    /// Restores from the parts alone.
    fn restart(&mut self) {
        self.state = KeyedState::new(self.room.clone());
        for object in self.runs.iter().rev().flat_map(|run| &run.objects) {
            let part = self.layout.read(self.objects.get(object)).unwrap();
            part.each(|key, value| self.state.load(key, value).map(drop)).unwrap();
        }
        self.state.mark_clean();
    }

    fn all(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut all = BTreeMap::new();
        let mut twice = 0;
        self.state
            .each(&mut |key, value| twice += usize::from(all.insert(key.to_vec(), value.to_vec()).is_some()))
            .unwrap();
        assert_eq!(twice, 0, "each key once");
        all
    }
}

#[derive(Debug, Clone)]
enum Deed {
    Put(i64, u8, usize),
    Remove(i64),
    Checkpoint,
    Compaction(usize),
    Restart,
    LetGo(u8),
}

fn deed() -> impl Strategy<Value = Deed> {
    prop_oneof![
        20 => (0i64..40, any::<u8>(), 0usize..2000).prop_map(|(key, first, len)| Deed::Put(key, first, len)),
        5 => (0i64..40).prop_map(Deed::Remove),
        4 => Just(Deed::Checkpoint),
        2 => (0usize..8).prop_map(Deed::Compaction),
        1 => Just(Deed::Restart),
        1 => any::<u8>().prop_map(Deed::LetGo),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// With so little memory, most of the state spills to disk.
    #[test]
    fn nothing_is_lost_wherever_it_lies(deeds in prop::collection::vec(deed(), 1..200), memory in 1000u64..60_000) {
        let mut kept = Kept::new(memory);
        let (mut now, mut saved) = (BTreeMap::new(), BTreeMap::new());
        for deed in deeds {
            match deed {
                Deed::Put(key, first, len) => {
                    let (key, mut value) = (kept.key(key), vec![7; len]);
                    value.insert(0, first);
                    kept.state.put(&key, &value).unwrap();
                    now.insert(key, value);
                }
                Deed::Remove(key) => {
                    let key = kept.key(key);
                    kept.state.remove(&key).unwrap();
                    now.remove(&key);
                }
                Deed::Checkpoint => {
                    kept.checkpoint();
                    saved = now.clone();
                }
                Deed::Compaction(oldest) if oldest < kept.runs.len() => kept.join(oldest),
                Deed::Compaction(_) => {}
                Deed::Restart => {
                    kept.restart();
                    now = saved.clone();
                }
                Deed::LetGo(least) => {
                    // Expiry is not recorded in parts, so remove expired keys explicitly for the comparison.
                    let gone: Vec<_> = now.iter().filter(|(_, v)| v[0] < least).map(|(k, _)| k.clone()).collect();
                    gone.iter().for_each(|key| kept.state.remove(key).unwrap());
                    now.retain(|_, v| v[0] >= least);
                    let mut asked = 0;
                    kept.state.retain(0..SHARDS, &mut |value| { asked += 1; value[0] >= least }).unwrap();
                    prop_assert_eq!(asked, now.len(), "each key is asked for once");
                }
            }
            prop_assert_eq!(&kept.all(), &now);
        }
        for key in 0..40 {
            let key = kept.key(key);
            prop_assert_eq!(kept.state.get(&key).unwrap().map(|v| v.into_owned()), now.get(&key).cloned());
        }
    }
}

fn filled(memory_bytes: u64, keys: i64) -> Kept {
    let mut kept = Kept::new(memory_bytes);
    let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..keys));
    for key in kept.encoder.encode_columns(&[column]).unwrap().iter() {
        kept.state.put(key.data(), &[1; 8]).unwrap();
    }
    kept
}

#[test]
fn a_key_takes_little_more_than_its_own_bytes() {
    // 9 bytes of key, 8 of value.
    let each = filled(u64::MAX, 200_000).state.memory() / 200_000;
    assert!(each <= 32, "{each} bytes a key");
}

#[test]
fn memory_stays_within_its_bound() {
    let kept = filled(1 << 20, 200_000);
    assert!(kept.state.memory() <= 1 << 20, "{}", kept.state.memory());
    assert_eq!(kept.all().len(), 200_000);
}

#[test]
fn a_checkpoint_holds_what_has_changed() {
    let mut kept = filled(u64::MAX, 100_000);
    assert!(kept.checkpoint() > 400_000);
    let key = kept.key(7);
    kept.state.put(&key, b"new").unwrap();
    assert!(kept.checkpoint() < 2000);
    assert!(kept.checkpoint() < 2000, "nothing has changed");
    kept.restart();
    assert_eq!(kept.state.get(&key).unwrap().as_deref(), Some(&b"new"[..]));
    assert_eq!(kept.all().len(), 100_000);
    assert!(kept.checkpoint() < 2000, "what was restored is saved");
}

/// Measures the number of parts and the write amplification over 10,000 epochs with a large state.
#[test]
fn parts_are_few_and_a_large_one_is_seldom_written_anew() {
    let (mut sizes, mut written, mut most) = (vec![1_000_000], 0, 0);
    for _ in 0..10_000 {
        sizes.push(100);
        if let Some(oldest) = oldest_to_compact(&sizes, 8) {
            let joined = sizes.split_off(oldest).iter().sum();
            written += joined;
            sizes.push(joined);
        }
        most = most.max(sizes.len());
    }
    assert!(most <= 9, "{most} parts");
    assert!(written < 10 * 2_000_000, "{written} bytes written for a million that were new");
}
