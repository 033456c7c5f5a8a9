//! A store and a controller in memory, and a leader that uses them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use highwater_cluster::moment::Moment;
use highwater_config::{BrokerConfig, Tiered, TopicConfig};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::{Acks, TierChange, TierCommit, TierPointer};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::Partition;
use highwater_replica::test_replica::{Replica, key};
use highwater_replica::topic_settings::TopicSettings;
use highwater_storage::{Background, Durability, EngineOptions};
use parking_lot::{Mutex, MutexGuard};

use crate::{
    Conditions, Host, Limits, Manifest, Manifests, StoreError, TierError, TierTask, load_blocks,
    load_index,
};

pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// Runs a step. Nothing in memory makes it wait.
pub(crate) fn run<T>(step: impl Future<Output = T> + Send) -> T {
    step.now_or_never().unwrap()
}

/// A wrong response about an intact object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// A read finds no such object.
    Denied,
    /// A read returns no bytes.
    CutOff,
    /// A read fails, as that of an archived object does.
    Refused,
    Unlisted,
    ListedEmpty,
}

#[derive(Debug, Default)]
pub(crate) struct World {
    pub(crate) objects: BTreeMap<String, Bytes>,
    pub(crate) puts: usize,
    pub(crate) gets: usize,
    pub(crate) lists: usize,
    pub(crate) is_down: bool,
    pub(crate) is_foreign: bool,
    /// So many of the next reads have a wrong bit, each in another place.
    pub(crate) flips: usize,
    /// Commits fail, and are kept in `held`.
    pub(crate) holds_commits: bool,
    pub(crate) held: Vec<TierCommit>,
    /// The replicas that see commits.
    pub(crate) partitions: Vec<Arc<Partition>>,
    millis: u64,
    nonce: u64,
    /// How many more responses about an object have a fault.
    faults: BTreeMap<(String, Fault), usize>,
}

impl World {
    fn strikes(&mut self, name: &str, fault: Fault) -> bool {
        match self.faults.get_mut(&(name.to_owned(), fault)) {
            Some(left) if *left > 0 => {
                *left -= 1;
                true
            }
            _ => false,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<World>);

impl Memory {
    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }

    pub(crate) fn pass(&self, time: Duration) {
        self.world().millis += time.as_millis() as u64;
    }

    /// Gives so many of the next responses about an object a fault.
    pub(crate) fn mislead(&self, name: &str, fault: Fault, responses: usize) {
        self.world()
            .faults
            .insert((name.to_owned(), fault), responses);
    }

    /// Changes a bit of an object for good.
    pub(crate) fn damage(&self, name: &str, position: usize) {
        let mut bytes = self.world().objects[name].to_vec();
        bytes[position] ^= 1;
        self.world().objects.insert(name.to_owned(), bytes.into());
    }

    pub(crate) fn set_pointer(&self, pointer: &TierPointer) {
        for partition in &self.world().partitions {
            partition.set_tier(Some(Arc::new(pointer.clone())));
        }
    }

    /// Applies a commit as the controller does.
    pub(crate) fn apply(&self, commit: TierCommit) {
        let old = self.world().partitions[0].tier().unwrap_or_default();
        let mut new = commit.pointer;
        match commit.change {
            TierChange::Trim => {
                new = TierPointer {
                    start: new.start,
                    bytes: new.bytes,
                    ..TierPointer::clone(&old)
                };
            }
            TierChange::Round => assert_eq!(new.round, old.round + 1),
            _ => assert!(new.round > old.round),
        }
        new.start = new.start.max(old.start);
        new.end = new.end.max(new.start);
        assert!(new.is_copy || new.end >= old.end);
        self.set_pointer(&new);
    }

    fn store(&self) -> Result<MutexGuard<'_, World>, StoreError> {
        let world = Some(self.world()).filter(|world| !world.is_down);
        world.ok_or_else(|| StoreError::Failed("the store is down".to_owned()))
    }
}

impl Host for Memory {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let (mut world, bytes) = (self.store()?, Bytes::from(parts.concat()));
        world.puts += 1;
        let old = world.objects.insert(name.to_owned(), bytes.clone());
        assert!(
            old.is_none_or(|old| old == bytes),
            "{name} has two contents"
        );
        Ok(())
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let mut world = self.store()?;
        world.gets += 1;
        if world.strikes(name, Fault::Denied) {
            return Err(StoreError::NotFound);
        }
        if world.strikes(name, Fault::CutOff) {
            return Ok(Bytes::new());
        }
        if world.strikes(name, Fault::Refused) {
            return Err(StoreError::Failed("InvalidObjectState".to_owned()));
        }
        let object = world.objects.get(name).ok_or(StoreError::NotFound)?;
        let [from, to] = [range.start, range.end].map(|at| object.len().min(at as usize));
        let mut bytes = object[from..to].to_vec();
        if world.flips > 0 && from < to {
            world.flips -= 1;
            bytes[world.flips % (to - from)] ^= 1;
        }
        Ok(bytes.into())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        let mut world = self.store()?;
        world.lists += 1;
        let found = world
            .objects
            .iter()
            .rev()
            .filter(|(name, _)| name.starts_with(prefix));
        let mut listed: Vec<_> = found
            .map(|(name, bytes)| (name.clone(), bytes.len() as u64))
            .collect();
        listed.retain_mut(|(name, size)| {
            if world.strikes(name, Fault::ListedEmpty) {
                *size = 0;
            }
            !world.strikes(name, Fault::Unlisted)
        });
        Ok(listed)
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.store()?.objects.remove(name);
        Ok(())
    }

    async fn commit(&self, commit: TierCommit, _: bool) -> Result<(), ApiError> {
        if self.world().holds_commits {
            self.world().held.push(commit);
            return Err(TierError::refused(ErrorCode::NotLeader, "no answer").into());
        }
        self.apply(commit);
        Ok(())
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn confirm_owner(&self) -> Result<(), StoreError> {
        if self.store()?.is_foreign {
            return Err(StoreError::Failed(
                "another cluster owns the store".to_owned(),
            ));
        }
        Ok(())
    }

    fn is_owner(&self) -> bool {
        !self.world().is_foreign
    }

    fn stamp(&self) -> Timestamp {
        Timestamp::from_millis(1_000_000 + self.world().millis as i64)
    }

    fn expiry(&self) -> ExpiryTime {
        ExpiryTime::exact(self.stamp())
    }

    fn moment(&self) -> Moment {
        Moment::from_millis(self.world().millis)
    }

    fn random(&self) -> u64 {
        let mut world = self.world();
        world.nonce += 1;
        world.nonce
    }
}

fn manual_engine() -> EngineOptions {
    EngineOptions {
        background: Background::Manual,
        ..EngineOptions::default()
    }
}

/// The only in-sync replica of a tiered partition without retention.
#[derive(Debug)]
pub(crate) struct Fixture {
    pub(crate) host: Arc<Memory>,
    pub(crate) tier_task: TierTask,
    pub(crate) manifests: Manifests,
    pub(crate) limits: Limits,
    pub(crate) replica: Replica,
}

impl Fixture {
    /// A block has three batches of [`Self::append`], a piece ten, and a page four pieces.
    pub(crate) fn new() -> Self {
        let limits = Limits {
            piece_bytes: 1000,
            block_bytes: 300,
            small_bytes: 200,
            page_entries: 4,
            ..Limits::default()
        };
        Self::with(Arc::default(), limits)
    }

    /// An empty log without a pointer, which leads in epoch 1 and is the only one to see the host's commits.
    pub(crate) fn with(host: Arc<Memory>, limits: Limits) -> Self {
        let replica = Replica::open(1, Durability::Replicated, manual_engine());
        Self::leading(host, limits, replica, 1)
    }

    /// Stops the broker in order, lets `change` work on the directory of its log, and leads again in epoch 2. The pointer and
    /// the settings are those of a new fixture.
    pub(crate) fn reopened(self, change: impl FnOnce(&Path)) -> Self {
        let replica = self.replica.reopened(manual_engine(), change);
        Self::leading(self.host, self.limits, replica, 2)
    }

    fn leading(host: Arc<Memory>, limits: Limits, replica: Replica, epoch: u32) -> Self {
        host.world().partitions = vec![Arc::clone(&replica.partition)];
        let fixture = Self {
            host,
            tier_task: TierTask::new(Arc::clone(&replica.partition), limits),
            manifests: Manifests::default(),
            limits,
            replica,
        };
        fixture.configure(|config| {
            config.tiered = Tiered::On;
            config.retention_ms = None;
            config.durability = highwater_config::Durability::Replicated;
        });
        fixture.replica.lead(epoch, &[1], 1);
        fixture
    }

    pub(crate) fn partition(&self) -> &Arc<Partition> {
        &self.replica.partition
    }

    pub(crate) fn configure(&self, change: impl FnOnce(&mut TopicConfig)) {
        let mut config = TopicConfig::clone(&self.partition().config());
        change(&mut config);
        let options = TopicSettings::new(&BrokerConfig::default()).log_options(&config);
        self.partition().configure(Arc::new(config), options);
    }

    /// Forgets what a broker has only in memory.
    pub(crate) fn restart(&mut self) {
        self.tier_task = TierTask::new(Arc::clone(self.partition()), self.limits);
        self.manifests = Manifests::default();
    }

    /// Appends one record with the present time, and does not sync it.
    pub(crate) fn write(&self, key: &str, value: Option<&[u8]>) {
        let (mut builder, now) = (
            BatchBuilder::new(Compression::None, None),
            self.host.stamp(),
        );
        builder.push(now, Some(key.as_bytes()), value, &[]);
        self.partition()
            .append_as_leader(&builder.build(), Acks::All, now)
            .unwrap();
    }

    /// Appends and syncs batches of one record and 100 bytes.
    pub(crate) fn append(&self, batches: usize) {
        for _ in 0..batches {
            self.write(&format!("{:08}", self.replica.log().end()), Some(&[7; 24]));
        }
        self.replica.log().flush().unwrap();
    }

    /// Lets time pass, and does all that is due before and after.
    pub(crate) fn wait(&self, time: Duration) {
        self.work(Conditions::default());
        self.host.pass(time);
        self.work(Conditions::default());
    }

    pub(crate) fn work(&self, conditions: Conditions) {
        for _ in 0..100 {
            run(self
                .tier_task
                .tidy(&*self.host, &self.manifests, conditions));
            if !self.tier_task.is_due(&*self.host, conditions) {
                return;
            }
            run(self
                .tier_task
                .visit(&*self.host, &self.manifests, conditions));
        }
        panic!("the keeper never rests: {:?}", self.tier_task.status());
    }

    /// Syncs the log, and waits until it is stored.
    pub(crate) fn upload(&self) {
        self.replica.log().flush().unwrap();
        self.wait(HOUR);
    }

    /// Finishes the last segment, and evicts all that may be.
    pub(crate) fn evict(&self) {
        self.replica.log().roll().unwrap();
        self.replica.engine.run_pending();
        self.work(Conditions {
            is_disk_low: true,
            is_moving: false,
        });
    }

    /// Deletes the records before an offset.
    pub(crate) fn trim(&self, start: u64) {
        let (start, old) = (Offset::new(start), self.pointer());
        self.host.set_pointer(&TierPointer {
            start,
            end: old.end.max(start),
            ..old
        });
    }

    pub(crate) fn pointer(&self) -> TierPointer {
        TierPointer::clone(&self.partition().tier().unwrap_or_default())
    }

    /// The manifest as the store has it.
    pub(crate) fn manifest(&self) -> Arc<Manifest> {
        run(Manifests::default().get(&*self.host, self.partition())).unwrap()
    }

    /// The batches of all pieces, from the store alone.
    pub(crate) fn stored(&self) -> Result<Vec<u8>, TierError> {
        let manifest = run(Manifests::default().get(&*self.host, self.partition()))?;
        let mut bytes = Vec::new();
        for entry in manifest
            .entries
            .iter()
            .filter(|entry| entry.piece.is_some())
        {
            let index = run(load_index(&*self.host, key(), entry))?;
            bytes.extend_from_slice(&run(load_blocks(&*self.host, key(), entry, &index.blocks))?);
        }
        Ok(bytes)
    }
}
