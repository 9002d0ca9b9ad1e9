//! Simulated object stores under the `sim` URL scheme: in memory, surviving their clients' crashes, and with
//! fault injection. Not part of normal builds.
//!
//! A request takes a random time, may be rejected as by a busy service, or may succeed but appear to fail.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::simulation;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

/// Fault probabilities of an object store, per thousand requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// Rejected without effect, as with status 503.
    pub refused: u64,
    /// Applied, but the response is lost.
    pub unanswered: u64,
    /// Delayed by `slow` instead of a few milliseconds.
    pub slowed: u64,
    /// The latency of a slowed request.
    pub slow: Duration,
}

/// A callback that receives each operation and its key.
pub type Observer = Box<dyn Fn(&str, &str)>;

#[derive(Default)]
struct World {
    stores: BTreeMap<String, Arc<InMemory>>,
    /// Stores that are unavailable.
    away: BTreeSet<String>,
    faults: Faults,
    seen: Option<Observer>,
}

/// Finds the store of a name.
pub type Open = fn(&str) -> Arc<dyn ObjectStore>;

thread_local! {
    static WORLD: RefCell<World> = RefCell::default();
    static OPEN: Cell<Open> = const { Cell::new(open) };
}

/// Replaces this module's stores on the current thread.
pub fn install(open: Open) {
    OPEN.set(open);
}

/// The store of a name, as this thread has it.
pub(crate) fn found(name: &str) -> Arc<dyn ObjectStore> {
    OPEN.get()(name)
}

/// Sets the faults of all object stores on this thread.
pub fn set_faults(faults: Faults) {
    WORLD.with_borrow_mut(|world| world.faults = faults);
}

/// Makes the named store unavailable, or available again.
pub fn set_away(name: &str, away: bool) {
    WORLD.with_borrow_mut(
        |world| if away { world.away.insert(name.to_owned()) } else { world.away.remove(name) },
    );
}

/// Reports every object operation on this thread to `seen`.
pub fn watch(seen: Observer) {
    WORLD.with_borrow_mut(|world| world.seen = Some(seen));
}

/// Reads an object, if it exists, bypassing fault injection.
pub fn object(name: &str, key: &str) -> Option<bytes::Bytes> {
    let (store, key) = (named(name), Path::parse(key).ok()?);
    // A store in memory never waits.
    futures::executor::block_on(async { store.get(&key).await.ok()?.bytes().await.ok() })
}

/// Writes an object, bypassing fault injection.
pub fn put(name: &str, key: &str, bytes: Vec<u8>) {
    let (store, key) = (named(name), Path::from(key));
    futures::executor::block_on(async { store.put(&key, bytes.into()).await })
        .expect("memory takes everything");
}

/// All objects under a prefix, in order, bypassing fault injection.
pub fn all(name: &str, prefix: &str) -> Vec<(String, bytes::Bytes)> {
    let store = named(name);
    let listed = store.list(Some(&Path::from(prefix))).try_collect::<Vec<_>>();
    let mut listed = futures::executor::block_on(listed).expect("memory lists what it has");
    listed.sort_by(|a, b| a.location.cmp(&b.location));
    let keys = listed.into_iter().map(|meta| meta.location.to_string());
    keys.filter_map(|key| object(name, &key).map(|bytes| (key, bytes))).collect()
}

/// The named object store, with fault injection.
pub fn open(name: &str) -> Arc<dyn ObjectStore> {
    Arc::new(Faulty::open(name))
}

fn named(name: &str) -> Arc<InMemory> {
    WORLD.with_borrow_mut(|world| world.stores.entry(name.to_owned()).or_default().clone())
}

#[derive(Debug, Clone)]
struct Faulty {
    objects: Arc<InMemory>,
    name: Arc<str>,
}

impl Faulty {
    fn open(name: &str) -> Self {
        Self { objects: named(name), name: name.into() }
    }

    /// Before an operation: waits, and may refuse it.
    async fn before(&self, what: &str, key: &Path) -> Result<()> {
        let (faults, away) = WORLD.with_borrow(|world| (world.faults, world.away.contains(&*self.name)));
        let time = if simulation::happens(faults.slowed) { faults.slow } else { Duration::from_millis(4) };
        tokio::time::sleep(time.mul_f64(simulation::below(1000) as f64 / 1000.0)).await;
        if away || simulation::happens(faults.refused) {
            return Err(failed("503 Slow Down"));
        }
        WORLD.with_borrow(|world| {
            if let Some(seen) = &world.seen {
                seen(what, key.as_ref());
            }
        });
        Ok(())
    }

    /// After an operation: waits, and may lose its response.
    async fn after<T>(done: Result<T>) -> Result<T> {
        let faults = WORLD.with_borrow(|world| world.faults);
        tokio::time::sleep(Duration::from_micros(simulation::below(2_000))).await;
        if simulation::happens(faults.unanswered) { Err(failed("timed out")) } else { done }
    }
}

fn failed(why: &'static str) -> Error {
    Error::Generic { store: "simulated", source: why.into() }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated object store")
    }
}

/// Normalizes metadata that depends on the real date or differs in form from real stores.
fn dated(meta: ObjectMeta) -> ObjectMeta {
    ObjectMeta { last_modified: Default::default(), e_tag: None, ..meta }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, at: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.before("put", at).await?;
        Self::after(self.objects.put_opts(at, payload, options).await).await
    }

    async fn put_multipart_opts(
        &self,
        at: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.before("upload", at).await?;
        self.objects.put_multipart_opts(at, options).await
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> Result<GetResult> {
        self.before("get", at).await?;
        let got = self.objects.get_opts(at, options).await;
        Self::after(got.map(|got| GetResult { meta: dated(got.meta.clone()), ..got })).await
    }

    fn delete_stream(&self, at: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        at.and_then(move |path| {
            let this = this.clone();
            async move {
                this.before("delete", &path).await?;
                Self::after(this.objects.delete(&path).await.map(|()| path)).await
            }
        })
        .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (this, prefix) = (self.clone(), prefix.cloned());
        let listed = async move {
            this.before("list", &prefix.clone().unwrap_or_default()).await?;
            Self::after(this.objects.list(prefix.as_ref()).map_ok(dated).try_collect::<Vec<_>>().await).await
        };
        stream::once(listed).map_ok(|all| stream::iter(all.into_iter().map(Ok))).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.before("list", prefix.unwrap_or(&Path::default())).await?;
        let listed = self.objects.list_with_delimiter(prefix).await;
        let dated =
            |all: ListResult| ListResult { objects: all.objects.into_iter().map(dated).collect(), ..all };
        Self::after(listed.map(dated)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.before("copy", from).await?;
        Self::after(self.objects.copy_opts(from, to, options).await).await
    }
}
