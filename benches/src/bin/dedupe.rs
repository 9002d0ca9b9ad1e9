//! Measures a `dedupe` step's cost and worst-case latency by the number of keys that it holds.
//!
//! `dedupe [keys …]` (default 10,000, 100,000, 1M and 5M): five windows of 100-row batches of new keys, each
//! followed by a watermark. Once per window another thread writes a snapshot, as in the engine.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use arrow_array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use bytes::Bytes;
use conveyor_engine::SystemClock;
use conveyor_engine::lookups::LookupTables;
use conveyor_engine::operator::{BuildContext, Emitter, Operator};
use conveyor_engine::operators::build;
use conveyor_model::origin::RowIds;
use conveyor_model::secret::{SecretRef, Secrets};
use conveyor_model::step::{Dedupe, Op, Step};
use conveyor_model::{Batch, Error, Origin, Watermark};

const BATCH: u64 = 100;
const WINDOWS: u64 = 5;

/// The step needs none.
struct NoSecrets;

impl Secrets for NoSecrets {
    fn resolve(&self, _: &SecretRef) -> conveyor_model::Result<Vec<u8>> {
        Err(Error::bad_input("secret-unknown", "there are no secrets here"))
    }
}

fn main() -> Result<()> {
    let given: Vec<u64> = std::env::args().skip(1).map(|n| n.parse()).collect::<Result<_, _>>()?;
    let sizes = if given.is_empty() { vec![10_000, 100_000, 1_000_000, 5_000_000] } else { given };
    println!("| keys in the window | ns per row | longest hold-up, ms | slowest batch of 1,000, µs |");
    println!("| --- | --- | --- | --- |");
    for keys in sizes {
        let mut batches = measure(keys.max(BATCH))?;
        let all: Duration = batches.iter().sum();
        batches.sort_unstable();
        let most = batches.last().context("no batches")?.as_secs_f64() * 1e3;
        let thousandth = batches[batches.len() * 999 / 1000].as_secs_f64() * 1e6;
        let each = all.as_nanos() as f64 / (batches.len() as u64 * BATCH) as f64;
        println!("| {keys} | {each:.0} | {most:.1} | {thousandth:.0} |");
    }
    Ok(())
}

/// How long the step takes for each batch once its window is full, with all that is done between batches.
#[allow(clippy::disallowed_methods, reason = "a measurement reads the machine's clock")]
fn measure(keys: u64) -> Result<Vec<Duration>> {
    let mut operator = operator(keys)?;
    let (mut out, mut writer, mut taken) =
        (Emitter::default(), None::<JoinHandle<conveyor_model::Result<Bytes>>>, Vec::new());
    for number in 0..(1 + WINDOWS) * keys / BATCH {
        let first = number * BATCH;
        let batch = batch(first)?;
        let began = Instant::now();
        operator.on_batch(batch, &mut out)?;
        operator.on_watermark(Watermark(first as i64), &mut out)?;
        let frozen = if first % keys < BATCH { operator.snapshot() } else { None };
        if first >= keys {
            taken.push(began.elapsed());
        }
        out = Emitter::default();
        if let Some(frozen) = frozen {
            if let Some(writer) = writer.take() {
                writer.join().ok().context("the writer has died")??;
            }
            writer = Some(std::thread::spawn(move || frozen.write()));
        }
    }
    Ok(taken)
}

/// A row a microsecond, each with a key of its own.
fn batch(first: u64) -> Result<Batch> {
    let numbers: Vec<i64> = (first..first + BATCH).map(|n| n as i64).collect();
    let columns: [(&str, ArrayRef); 2] = [
        ("id", Arc::new(Int64Array::from(numbers.clone()))),
        ("at", Arc::new(TimestampMicrosecondArray::from(numbers).with_timezone("UTC"))),
    ];
    let ids = RowIds::Range { start: first, len: BATCH as usize };
    Ok(Batch::new(RecordBatch::try_from_iter(columns)?, Origin::new("numbers".into(), "0".into(), ids)))
}

fn operator(keys: u64) -> Result<Box<dyn Operator>> {
    let op = Dedupe {
        keys: vec!["id".into()],
        event_time: "at".into(),
        within_ms: keys.div_ceil(1000),
        max_keys: 10 * keys,
    };
    let schema = batch(0)?.rows().schema();
    let step = Step {
        id: "once".into(),
        name: "once".into(),
        op: Op::Dedupe(op),
        input: schema.clone(),
        output: schema,
    };
    let (lookups, clock) = (LookupTables::default(), Arc::new(SystemClock::new()));
    let context = BuildContext {
        subtask: 0,
        parallelism: 1,
        lookups: &lookups,
        secrets: &NoSecrets,
        clock,
        room: conveyor_engine::state::MemoryBudget::default(),
    };
    Ok(build(&step, &context)?)
}
