//! The instances of a service: their connections, their health, and which one gets a call.

mod instance;
mod lease;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use conveyor_model::Result;
use futures::future::join_all;
use parking_lot::Mutex;

use self::instance::Instance;
pub(crate) use self::lease::Lease;
use crate::failure::unavailable;
use crate::local;
use crate::process::Supervisor;
use crate::settings::{Balance, Config, Target};

/// Time between two health checks of an instance.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Clones share everything. Dropping the last one closes the connections, and stops the process if there is one.
#[derive(Clone)]
pub(crate) struct Pool {
    shared: Arc<Shared>,
    /// For `balance: key`: the instance that gets the calls while it is healthy.
    preferred: usize,
}

struct Shared {
    settings: Arc<Config>,
    instances: Mutex<Vec<Arc<Instance>>>,
    supervisor: Supervisor,
    turn: AtomicUsize,
    checking: OnceLock<()>,
}

impl Pool {
    pub(crate) fn new(settings: Arc<Config>) -> Self {
        let shared = Shared {
            settings,
            instances: Mutex::default(),
            supervisor: Supervisor::default(),
            turn: AtomicUsize::new(0),
            checking: OnceLock::new(),
        };
        Self { shared: Arc::new(shared), preferred: 0 }
    }

    /// The same instances, for the rows whose key selects the one with this index.
    pub(crate) fn preferring(&self, index: usize) -> Self {
        Self { shared: self.shared.clone(), preferred: index }
    }

    /// A healthy instance for one call. If the service is a process that is not running, this starts it.
    /// Fails with `Unavailable` if there is none; `BadInput` if a secret or the program cannot be used.
    pub(crate) async fn pick(&self) -> Result<Lease> {
        self.shared
            .checking
            .get_or_init(|| drop(tokio::spawn(check_periodically(Arc::downgrade(&self.shared)))));
        let instances = self.instances().await?;
        let settings = &self.shared.settings;
        let none_healthy = !instances.iter().any(|instance| instance.is_healthy());
        let doubtful = instances.iter().filter(|instance| none_healthy || instance.is_unchecked());
        join_all(doubtful.map(|instance| instance.check(settings))).await;
        if let Some(instance) = self.choose(&instances) {
            return Lease::new(instance, self.clone());
        }
        let reasons: Vec<_> = instances.iter().filter_map(|instance| instance.fault()).collect();
        Err(unavailable(format!("{} is not available", settings.target))
            .because(reasons.join("; "))
            .help("start the service, or correct its address"))
    }

    /// The instance at this address, whatever its health.
    pub(crate) fn unchecked(&self, address: &str) -> Result<Lease> {
        Lease::new(Arc::new(Instance::new(address, &self.shared.settings.access)?), self.clone())
    }

    fn choose(&self, instances: &[Arc<Instance>]) -> Option<Arc<Instance>> {
        let balance = self.shared.settings.balance;
        if balance == Balance::Key {
            let mut from_preferred = instances.iter().cycle().skip(self.preferred).take(instances.len());
            return from_preferred.find(|instance| instance.is_healthy()).cloned();
        }
        let mut healthy: Vec<_> = instances.iter().filter(|instance| instance.is_healthy()).collect();
        let turn = self.shared.turn.fetch_add(1, Relaxed).checked_rem(healthy.len())?;
        healthy.rotate_left(turn);
        let load =
            |instance: &&Arc<Instance>| if balance == Balance::LeastLoaded { instance.load() } else { 0 };
        healthy.into_iter().min_by_key(load).cloned()
    }

    /// The current instances. Those that were known before keep their connection and health.
    async fn instances(&self) -> Result<Vec<Arc<Instance>>> {
        let Shared { settings, instances, supervisor, .. } = &*self.shared;
        let addresses = match &settings.target {
            Target::Endpoints(all) => all.clone(),
            Target::Named(name) => match local::published(name) {
                Some(addresses) => addresses?,
                None => {
                    let known = instances.lock().clone();
                    if known.iter().any(|instance| instance.is_healthy()) {
                        return Ok(known);
                    }
                    local::scan(name).await?
                }
            },
            process => vec![supervisor.address(process).await?],
        };
        let mut known = instances.lock();
        let instance = |address: &String| match known.iter().find(|known| known.address == *address) {
            Some(known) => Ok(known.clone()),
            None => Instance::new(address, &settings.access).map(Arc::new),
        };
        let now = addresses.iter().map(instance).collect::<Result<Vec<_>>>()?;
        known.clone_from(&now);
        Ok(now)
    }
}

/// Notices instances that stop serving or come back, until the pool is dropped.
async fn check_periodically(pool: Weak<Shared>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let known = pool.upgrade().map(|pool| (pool.settings.clone(), pool.instances.lock().clone()));
        let Some((settings, instances)) = known else { return };
        join_all(instances.iter().map(|instance| instance.check(&settings))).await;
    }
}
