//! Ledger compaction: merges old entries into larger files, since a pipeline may run for years.
//!
//! The newest entries stay in their own files, which is all that starts and earlier versions read. Inputs are
//! deleted after the merged file is written, so an entry may be duplicated (it counts once) but never lost.

use std::collections::BTreeMap;

use conveyor_model::{Epoch, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::{Entry, FORMAT, Ledger};
use crate::codes;
use crate::write::target::Target;

/// Files per compaction, and the minimum number of files kept at each level.
const MANY: usize = 64;
/// Compaction levels: files of `MANY` entries, and of `MANY` times that.
const LEVELS: u32 = 2;
/// Objects that are read or deleted at the same time in an object store.
const AT_ONCE: usize = 16;

/// A compacted file.
#[derive(Serialize, Deserialize)]
struct Compacted {
    format: u32,
    entries: Vec<Entry>,
}

/// The name of a compacted file: first epoch, last epoch and compaction level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    first: Epoch,
    last: Epoch,
    level: u32,
}

impl Name {
    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".json")?.split('-');
        let (first, last) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let level = parts.next()?.parse().ok()?;
        parts.next().is_none().then_some(Self { first: Epoch(first), last: Epoch(last), level })
    }
}

impl Ledger {
    /// All entries up to an epoch, or all, in the order of their epochs.
    /// Fails with `Corrupt` if one cannot be read.
    pub(crate) async fn entries(&self, until: Option<Epoch>) -> Result<Vec<Entry>> {
        let wanted = |epoch: Epoch| until.is_none_or(|until| epoch <= until);
        // Listing in this order sees a concurrently compacted entry at least once.
        let mut epochs = self.epochs().await?;
        epochs.retain(|epoch| wanted(*epoch));
        let entries = self.read_all(epochs).await?.into_iter();
        let mut all: BTreeMap<Epoch, Entry> = entries.map(|entry| (entry.epoch, entry)).collect();
        for name in self.compacted_files().await?.into_iter().filter(|name| wanted(name.first)) {
            let entries = self.read_compacted(name).await?.into_iter().filter(|entry| wanted(entry.epoch));
            entries.for_each(|entry| _ = all.entry(entry.epoch).or_insert(entry));
        }
        Ok(all.into_values().collect())
    }

    async fn read_all(&self, epochs: Vec<Epoch>) -> Result<Vec<Entry>> {
        let read = epochs.into_iter().map(|epoch| async move {
            match self.entry(epoch).await {
                // It was compacted after the folder was listed.
                Err(e) if e.code() == codes::FILE_NOT_FOUND => Ok(None),
                entry => entry.map(Some),
            }
        });
        let entries: Vec<_> = stream::iter(read).buffered(self.concurrency()).try_collect().await?;
        Ok(entries.into_iter().flatten().collect())
    }

    /// Local files go one by one. A burst of blocking calls starts dozens of threads, whose stacks count towards `ulimit -d`.
    fn concurrency(&self) -> usize {
        if matches!(self.target, Target::Local(_)) { 1 } else { AT_ONCE }
    }

    fn place_of(&self, Name { first, last, level }: Name) -> String {
        format!("{}/{first}-{last}-{level}.json", self.layout.joined_manifests())
    }

    /// Compacted files, oldest first.
    async fn compacted_files(&self) -> Result<Vec<Name>> {
        let names = self.target.names(&self.layout.joined_manifests()).await?;
        let mut names: Vec<Name> = names.iter().filter_map(|name| Name::parse(name)).collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn read_compacted(&self, name: Name) -> Result<Vec<Entry>> {
        let place = self.place_of(name);
        match self.read::<Compacted>(&place).await {
            Ok(joined) if joined.format == FORMAT => Ok(joined.entries),
            Ok(joined) => Err(self.unreadable(&place).because(format!("its format is {}", joined.format))),
            // Compacted again since the listing, into a file that may overlap an older one.
            Err(e) if e.code() == codes::FILE_NOT_FOUND => Ok(Vec::new()),
            Err(e) => Err(e),
        }
    }

    /// Compacts old entries if there are many. Called by the current writer after writing an entry.
    /// Fails if the target cannot be read or written. The ledger stays intact.
    pub(crate) async fn compact_if_due(&mut self) -> Result<()> {
        let files = match self.files {
            Some(files) => files + 1,
            None => self.epochs().await?.len(),
        };
        self.files = Some(files);
        if files < 2 * MANY {
            return Ok(());
        }
        let epochs = self.epochs().await?;
        for old in epochs[..epochs.len().saturating_sub(MANY)].as_chunks::<MANY>().0 {
            let entries = self.read_all(old.to_vec()).await?;
            let places = old.iter().map(|epoch| self.layout.manifest(*epoch)).collect();
            self.join(entries, 1, places).await?;
        }
        for level in 1..LEVELS {
            let names: Vec<Name> =
                self.compacted_files().await?.into_iter().filter(|name| name.level == level).collect();
            for old in names[..names.len().saturating_sub(MANY)].as_chunks::<MANY>().0 {
                let mut entries = BTreeMap::new();
                for name in old {
                    entries.extend(
                        self.read_compacted(*name).await?.into_iter().map(|entry| (entry.epoch, entry)),
                    );
                }
                let places = old.iter().map(|name| self.place_of(*name)).collect();
                self.join(entries.into_values().collect(), level + 1, places).await?;
            }
        }
        self.files = None;
        Ok(())
    }

    /// Writes entries into one file, then deletes the files they came from.
    async fn join(&self, entries: Vec<Entry>, level: u32, places: Vec<String>) -> Result<()> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        let place = self.place_of(Name { first: first.epoch, last: last.epoch, level });
        let joined = super::compact(&Compacted { format: FORMAT, entries })?;
        fail::fail_point!("ledger-join-before");
        // An existing file is from a process that died before deleting the inputs.
        self.target.put_new(&place, joined).await?;
        fail::fail_point!("ledger-join-after");
        let deleted = places.into_iter().map(|place| async move { self.target.delete(&place).await });
        stream::iter(deleted).buffer_unordered(self.concurrency()).try_collect::<()>().await
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::ConnectorSettings as _;
    use std::sync::Arc;

    use conveyor_connector_sdk::conformance::TestClock;
    use conveyor_model::manifest::StagedRef;
    use conveyor_model::plan::{Delivery, Mode};
    use conveyor_model::sink::SinkContext;
    use conveyor_model::{Incarnation, PipelineId};
    use object_store::memory::InMemory;
    use object_store::path::Path;
    use serde_json::json;

    use super::*;
    use crate::base::store::Store;
    use crate::write::config::SinkConfig;
    use crate::write::config::SinkPlan;
    use crate::write::layout::Layout;
    use crate::write::target::Target;

    fn ledger(objects: &Arc<InMemory>) -> Ledger {
        let schema = arrow::datatypes::Schema::new(vec![arrow::datatypes::Field::new(
            "id",
            arrow::datatypes::DataType::Int64,
            true,
        )]);
        let context = SinkContext {
            pipeline: PipelineId::new("default", "p"),
            name: "out".into(),
            config: json!({"path": "s3://b/out", "format": "ndjson"}),
            schema: Arc::new(schema),
            incarnation: Incarnation(1),
            mode: Mode::Streaming,
            delivery: Delivery::ExactlyOnce,
            subtask: 0,
            parallelism: 1,
            forgotten: None,
            clock: Arc::new(TestClock::default()),
            rebuild: None,
            earlier_output: Default::default(),
        };
        let plan =
            SinkPlan::new(SinkConfig::from_config(&context.config).unwrap(), &context.schema, context.mode)
                .unwrap();
        let store = Store::new(objects.clone(), "s3://b");
        let target = Target::Remote(store, Path::from("out"));
        let layout = Layout::new(&context, &plan);
        Ledger::new(&context, &plan, &layout, &target)
    }

    async fn write(ledger: &Ledger, epoch: u64) {
        let file = format!("part-{epoch}.ndjson");
        let staged = StagedRef { staged: file.clone(), publish: file, rows: epoch, bytes: 1 };
        ledger.write(Epoch(epoch), &[staged], false, None, None).await.unwrap();
    }

    #[tokio::test]
    async fn years_of_epochs_leave_few_files_and_every_entry() {
        let objects = Arc::new(InMemory::new());
        let mut ledger = self::ledger(&objects);
        for epoch in 1..=9000 {
            write(&ledger, epoch).await;
            ledger.compact_if_due().await.unwrap();
            if epoch % 1000 == 7 {
                ledger = self::ledger(&objects);
            }
        }
        let epochs = ledger.epochs().await.unwrap();
        assert!((64..=128).contains(&epochs.len()) && epochs.last() == Some(&Epoch(9000)));
        let joined = ledger.compacted_files().await.unwrap().len();
        assert!(joined <= 130, "{joined} joined files of 9,000 entries");
        // Leftovers of a process that died before deleting all the files it had compacted.
        for epoch in [3, 4200, 8000] {
            write(&ledger, epoch).await;
        }
        for until in [1, 70, 4500, 9000] {
            let entries = ledger.entries(Some(Epoch(until))).await.unwrap();
            assert!(entries.iter().map(|entry| (entry.epoch.0, entry.rows)).eq((1..=until).map(|n| (n, n))));
        }
        assert_eq!(ledger.entries(None).await.unwrap().len(), 9000);
    }
}
