//! Tiered storage on this broker. The steps are in `highwater_tier`, and `tasks/tier.rs` runs them.
//!
//! - `host` what the steps need; `store` requests to the store; `commits` those to the controller
//! - `threads` the runtimes; `reads` the cache of readers; `owner` whose store it is; `demand` wakes tasks for a flush

pub(crate) mod commits;
pub(crate) mod demand;
mod host;
pub(crate) mod owner;
pub(crate) mod reads;
pub(crate) mod store;
mod threads;

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_config::{BrokerConfig, Tiered};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::TierCommit;
use highwater_replica::agreed_settings::AgreedSettings;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Partitions;
use highwater_tier::{Limits, Manifests, TierTask};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use self::commits::Commits;
use self::demand::Demand;
pub(crate) use self::host::{BrokerHost, with_slot};
use self::owner::Owner;
use self::reads::Reads;
use self::store::TierStore;
use self::threads::LazyThreads;
use crate::cluster::identity::Identity;
use crate::cluster::metadata::Metadata;
use crate::resources::clock::Clock;
use crate::resources::machine::Machine;
use crate::resources::memory::Memory;

/// A deep check holds blocks in memory.
const CHECKS_AT_ONCE: usize = 16;

/// The state of tiered storage. Without a `tier.store`, it has no threads and touches no store until a topic needs it.
#[derive(Debug)]
pub(crate) struct Tier {
    pub(crate) manifests: Manifests,
    pub(crate) reads: Reads,
    pub(crate) owner: Arc<Owner>,
    /// Also without a store, which retention does not need.
    pub(crate) any_host: Arc<BrokerHost>,
    /// Without `sweep_delay`, which the brokers agree on.
    pub(crate) limits: Limits,
    pub(crate) checks: Semaphore,
    pub(crate) catalog_demand: Demand,
    pub(crate) schemas_demand: Demand,
    /// A digest of the topics in the last catalog of this broker, while it is the controller.
    pub(crate) saved_topics: Mutex<Option<u64>>,
    partitions: Arc<Partitions>,
    tier_tasks: Mutex<BTreeMap<Key, Arc<TierTask>>>,
    threads: LazyThreads,
}

/// After `tiered=off`, the pointer stays and the store must still be swept.
fn needs_tier_task(partition: &Partition) -> bool {
    partition.config().tiered != Tiered::Off || partition.tier().is_some()
}

impl Tier {
    pub(crate) fn new(
        config: &BrokerConfig,
        store: TierStore,
        identity: &Identity,
        clock: &Arc<Clock>,
        metadata: &Arc<Metadata>,
        partitions: &Arc<Partitions>,
        settings: &Arc<AgreedSettings>,
    ) -> Self {
        let tier = &config.tier;
        let owner = Arc::new(Owner::new(identity, tier, settings, metadata));
        let commits = Commits::new(Arc::clone(metadata), Arc::clone(partitions));
        let cache_bytes = Memory::of(Machine::take().memory_bytes, config).tier_cache_bytes;
        Self {
            manifests: Manifests::default(),
            reads: Reads::new(cache_bytes, tier.timeout),
            any_host: Arc::new(BrokerHost::new(
                store,
                commits,
                Arc::clone(&owner),
                Arc::clone(clock),
            )),
            owner,
            limits: Limits {
                backoff_max: tier.timeout,
                ..Limits::default()
            },
            partitions: Arc::clone(partitions),
            checks: Semaphore::new(CHECKS_AT_ONCE),
            catalog_demand: Demand::default(),
            schemas_demand: Demand::default(),
            saved_topics: Mutex::default(),
            tier_tasks: Mutex::default(),
            threads: LazyThreads::new("hw-tier", 0),
        }
    }

    /// `None` if this broker has no store.
    pub(crate) fn host(&self) -> Option<&Arc<BrokerHost>> {
        self.any_host.store.url.as_ref().map(|_| &self.any_host)
    }

    /// The runtime for work with the store. The first call starts it.
    pub(crate) fn runtime(&self) -> Result<Handle, ApiError> {
        self.threads.handle().map_err(|message| ApiError {
            code: ErrorCode::Busy,
            message,
        })
    }

    /// Ends all work. An unfinished round leaves only orphans.
    pub(crate) async fn stop(&self) {
        self.threads.stop().await;
        self.any_host.store.stop().await;
    }

    /// See [`highwater_tier::Host::commit`]. Needs no store.
    pub(crate) async fn commit(&self, commit: TierCommit, is_urgent: bool) -> Result<(), ApiError> {
        self.any_host.commits.commit(commit, is_urgent).await
    }

    /// The tier task of a replica that is or was tiered.
    pub(crate) fn tier_task(&self, key: Key) -> Option<Arc<TierTask>> {
        let limits = Limits {
            sweep_delay: self.owner.agreed().config.tier.sweep_delay,
            ..self.limits
        };
        // The look-up is under the lock, so a replaced replica never displaces the tier task of its successor.
        let mut tier_tasks = self.tier_tasks.lock();
        let partition = self
            .partitions
            .online_one(key)
            .filter(|one| needs_tier_task(one))?;
        if !tier_tasks.get(&key).is_some_and(|known| {
            Arc::ptr_eq(known.partition(), &partition) && known.limits() == limits
        }) {
            tier_tasks.insert(key, Arc::new(TierTask::new(partition, limits)));
        }
        tier_tasks.get(&key).cloned()
    }

    /// Those of all such replicas.
    pub(crate) fn tier_tasks(&self) -> Vec<Arc<TierTask>> {
        let online = self.partitions.online();
        let kept = online.iter().filter(|one| needs_tier_task(one));
        kept.filter_map(|one| self.tier_task(one.key())).collect()
    }

    /// Forgets what the tier tasks know about the store.
    pub(crate) fn reset_tier_tasks(&self) {
        self.tier_tasks.lock().clear();
    }

    /// Frees the tier tasks and manifests of replicas that are gone.
    pub(crate) fn forget_retired(&self) {
        self.tier_tasks.lock().retain(|key, tier_task| {
            let is_gone = tier_task.partition().is_retired();
            if is_gone {
                self.manifests.forget(*key);
            }
            !is_gone
        });
    }
}
