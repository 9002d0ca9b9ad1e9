//! Object stores of a simulation, behind URLs with the scheme `sim`: in memory, beyond the crashes of their users, and as unkind as real ones.
//! Nothing of this is in an ordinary build.
//!
//! A request takes a random time, may be refused as by a busy service, and may do its work and then seem to have failed.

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

/// How an object store fares, in shares of a thousand.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// Refused before anything is done, as with status 503.
    pub refused: u64,
    /// Done, but the answer does not come.
    pub unanswered: u64,
    /// As slow as `slow` instead of a few milliseconds.
    pub slowed: u64,
    /// How slow that is.
    pub slow: Duration,
}

/// What was done: the operation and the key.
pub type Observer = Box<dyn Fn(&str, &str)>;

#[derive(Default)]
struct World {
    stores: BTreeMap<String, Arc<InMemory>>,
    /// Stores that refuse everything.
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

/// From here on this thread has other stores than those of this module.
pub fn install(open: Open) {
    OPEN.set(open);
}

/// The store of a name, as this thread has it.
pub(crate) fn found(name: &str) -> Arc<dyn ObjectStore> {
    OPEN.get()(name)
}

/// From here on all object stores of this thread fare so.
pub fn set_faults(faults: Faults) {
    WORLD.with_borrow_mut(|world| world.faults = faults);
}

/// From here on the store of this name refuses everything, or does not any more.
pub fn set_away(name: &str, away: bool) {
    WORLD.with_borrow_mut(
        |world| if away { world.away.insert(name.to_owned()) } else { world.away.remove(name) },
    );
}

/// Tells of everything that is done to objects of this thread.
pub fn watch(seen: Observer) {
    WORLD.with_borrow_mut(|world| world.seen = Some(seen));
}

/// An object as it lies there, if it does; nothing goes wrong with that.
pub fn object(name: &str, key: &str) -> Option<bytes::Bytes> {
    let (store, key) = (named(name), Path::parse(key).ok()?);
    // A store in memory never waits.
    futures::executor::block_on(async { store.get(&key).await.ok()?.bytes().await.ok() })
}

/// Puts an object there; nothing goes wrong with that.
pub fn put(name: &str, key: &str, bytes: Vec<u8>) {
    let (store, key) = (named(name), Path::from(key));
    futures::executor::block_on(async { store.put(&key, bytes.into()).await })
        .expect("memory takes everything");
}

/// All objects under a prefix as they lie there, in order.
pub fn all(name: &str, prefix: &str) -> Vec<(String, bytes::Bytes)> {
    let store = named(name);
    let listed = store.list(Some(&Path::from(prefix))).try_collect::<Vec<_>>();
    let mut listed = futures::executor::block_on(listed).expect("memory lists what it has");
    listed.sort_by(|a, b| a.location.cmp(&b.location));
    let keys = listed.into_iter().map(|meta| meta.location.to_string());
    keys.filter_map(|key| object(name, &key).map(|bytes| (key, bytes))).collect()
}

/// The object store of this name, as its users have it.
pub fn open(name: &str) -> Arc<dyn ObjectStore> {
    Arc::new(Faulty::open(name))
}

fn named(name: &str) -> Arc<InMemory> {
    WORLD.with_borrow_mut(|world| world.stores.entry(name.to_owned()).or_default().clone())
}

/// The object store of this name.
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

    /// After an operation: waits, and may lose its answer.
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

/// Without what depends on the day on which a simulation runs, or has another form than real stores give it.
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
