//! Requests to the store: how many at once, how fast, for how long, and how they have fared.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use highwater_config::{BrokerConfig, Switch, TierConfig, machine_scale};
use highwater_objects::{Credentials, Error, Options, Proxy, Renewing, Store};
use highwater_protocol::ids::TopicId;
use highwater_storage::data_dir::pinned::{Reached, reach};
use highwater_tier::StoreError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use self::removals::Removals;
use super::threads::LazyThreads;
use crate::resources::machine::Machine;
use crate::telemetry::metrics::TierCounts;

mod removals;

pub(crate) const NO_STORE: &str =
    "this broker has no store: set `tier.store` as on the other brokers, and restart it";

const CLAIMS: &str = "owners/";

const VANISHED: &str = "the store has lost its claims, so it proves nothing about other objects: make sure that it is mounted, \
    and the same store as before. If it was emptied for good, run `highwater tier recover --take-back`";

/// An upload of this size costs enough processor time to run at a low priority.
const BULK_BYTES: u64 = 1 << 20;
const BULK_NICE: i32 = 10;
const BULK_AT_ONCE_MIN: usize = 8;
/// Half of the threads of a store in a directory, so that other requests find one.
const BULK_AT_ONCE_MAX: usize = 32;
/// The rate that is expected of one large upload, in bytes a second.
const BULK_RATE: u64 = 16 << 20;

/// Of small uploads, and of deletions.
const SMALL_AT_ONCE: usize = 32;

/// Bounds the memory of a listing. This many full pieces hold 244 TiB.
const LISTED_MAX: usize = 4_000_000;

/// A transfer that is slower than this, in bytes a second, is given up.
const RATE_MIN: u64 = 64 << 10;

#[derive(Debug)]
pub(crate) struct TierStore {
    /// `None` if this broker has no store.
    pub(crate) url: Option<String>,
    /// While it is set, producers depend on the uploads, which then have the normal priority.
    pub(crate) is_disk_low: AtomicBool,
    /// The number of large uploads that run at the same time.
    pub(crate) bulk_at_once: usize,
    /// Keeps the path of a store in the data directory valid.
    _own_folder: Option<Reached>,
    objects: Option<Renewing>,
    /// The same with connections of its own, on threads that take no lock of a partition.
    bulk: Option<Renewing>,
    bulk_threads: LazyThreads,
    bulk_puts: Semaphore,
    small_puts: Semaphore,
    deletes: Semaphore,
    /// While listings fail, one at a time tries the store.
    probe: Semaphore,
    pace: Pace,
    timeout: Duration,
    catalog_interval: Duration,
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    counts: TierCounts,
    /// Why the latest request has failed.
    problem: Option<String>,
    /// The same for listings.
    list_error: Option<StoreError>,
    removals: Removals,
    /// Why the store lacks the latest schemas.
    schemas_problem: Option<String>,
    /// Claims are never deleted, so they tell the store from an empty stand-in.
    has_seen_claims: bool,
    /// The refused files of credentials and trust that the log has named.
    refused_files: Vec<String>,
}

/// Spaces the beginnings of uploads by their sizes.
#[derive(Debug)]
struct Pace {
    rate: Option<u64>,
    next: tokio::sync::Mutex<Instant>,
}

impl Pace {
    fn new(rate: Option<u64>) -> Self {
        Self {
            rate,
            next: Instant::now().into(),
        }
    }

    async fn wait(&self, bytes: u64) {
        let Some(rate) = self.rate else { return };
        let mut next = self.next.lock().await;
        let now = Instant::now();
        if *next > now {
            sleep_until(*next).await;
        }
        *next = now.max(*next) + Duration::from_secs_f64(bytes as f64 / rate as f64);
    }
}

/// Grows with the machine, but only as far as the rate needs it: a small upload waits at the [`Pace`] behind all large ones.
fn bulk_at_once(scale: usize, rate: Option<u64>) -> usize {
    let needed = rate.map_or(usize::MAX, |rate| (rate / BULK_RATE) as usize);
    needed
        .min(BULK_AT_ONCE_MIN * scale)
        .clamp(BULK_AT_ONCE_MIN, BULK_AT_ONCE_MAX)
}

fn options(config: &TierConfig) -> Options {
    Options {
        endpoint: config.endpoint.clone(),
        likely_region: Options::region_of_environment(),
        addressing: config.store_parameter("addressing"),
        kms_key: config.store_parameter("kms-key"),
        proxy: config.store_parameter("proxy").as_deref().map(Proxy::named),
        region: config.region.clone(),
        trust_file: config
            .trust_file
            .clone()
            .or_else(Options::system_trust_file),
        credentials: Credentials::named(&config.credentials),
        allow_http: config.allow_http == Switch::On,
        time_limit: config.timeout,
    }
}

fn opened(store: Option<&Renewing>) -> Result<Arc<Store>, Error> {
    store
        .ok_or_else(|| Error::Invalid(NO_STORE.to_owned()))?
        .current()
}

/// These objects show that the cluster is alive, so they never wait for those of partitions.
pub(super) fn is_of_cluster(name: &str) -> bool {
    name.starts_with(CLAIMS) || name.starts_with("catalog/")
}

impl TierStore {
    /// Fails only if the settings can never work. Sends nothing.
    pub(crate) fn new(config: &BrokerConfig) -> Result<Self, Error> {
        let (url, tier) = (config.tier_store(), &config.tier);
        let folder = reach(config.data_dir.join("tier"));
        let own_folder = config.has_private_store().then_some(folder);
        let own_path = own_folder.as_ref().map(std::path::absolute);
        let own_url = own_path.and_then(|path| Some(format!("file://{}", path.ok()?.to_str()?)));
        let open = || {
            let url = own_url.as_ref().or(url.as_ref());
            url.map(|url| Renewing::new(url, options(tier))).transpose()
        };
        let scale = Machine::take().scale_within_memory(machine_scale());
        let bulk_at_once = bulk_at_once(scale, tier.upload_rate);
        Ok(Self {
            bulk_at_once,
            objects: open()?,
            bulk: open()?,
            url,
            _own_folder: own_folder,
            is_disk_low: AtomicBool::new(false),
            bulk_threads: LazyThreads::new("hw-upload", BULK_NICE),
            bulk_puts: Semaphore::new(bulk_at_once),
            small_puts: Semaphore::new(SMALL_AT_ONCE),
            deletes: Semaphore::new(SMALL_AT_ONCE),
            probe: Semaphore::new(1),
            pace: Pace::new(tier.upload_rate),
            timeout: tier.timeout,
            catalog_interval: tier.catalog_interval,
            record: Mutex::default(),
        })
    }

    /// A mount can vanish at any time, and leaves a directory that accepts writes. Looking at its claims costs next to nothing.
    pub(super) fn is_directory(&self) -> bool {
        self.url
            .as_ref()
            .is_some_and(|url| url.starts_with("file:"))
    }

    pub(super) async fn stop(&self) {
        self.bulk_threads.stop().await;
    }

    pub(crate) fn counts(&self) -> TierCounts {
        self.record.lock().counts
    }

    /// The refused files, and why the latest request or a removal has failed. Tier tasks report uploads, and the cache reads.
    pub(crate) fn problem(&self) -> Option<String> {
        let mut problems = self.review_files();
        let record = self.record.lock();
        problems.extend(record.problem.clone().or_else(|| record.removals.problem()));
        if problems.is_empty() {
            problems.extend(record.schemas_problem.clone());
        }
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Notes why the schemas could not be written, or that they need not be.
    pub(crate) fn on_schemas(&self, error: Option<String>) {
        self.record.lock().schemas_problem =
            error.map(|error| format!("cannot write the schemas: {error}"));
    }

    /// Reads the files of credentials and trust that have changed. Returns the errors, and logs each once.
    fn review_files(&self) -> Vec<String> {
        // Large uploads may be rare, and must know the last good content too when a file is refused.
        let _ = opened(self.bulk.as_ref());
        let refused: Vec<_> = self.objects.iter().flat_map(Renewing::problems).collect();
        let logged = std::mem::replace(&mut self.record.lock().refused_files, refused.clone());
        for problem in refused.iter().filter(|one| !logged.contains(one)) {
            warn!(%problem, "tiered storage cannot use a file");
        }
        refused
    }

    /// A request for a removal that is still needed is repeated well within this time.
    fn repeated_within(&self, name: &str) -> Duration {
        match is_of_cluster(name) {
            true => 10 * self.timeout + self.catalog_interval,
            false => 10 * self.timeout,
        }
    }

    /// Notes the outcome of a request. Its time limit ends what the retries of a bucket do not: a trickle, or a mount that hangs.
    async fn request<T>(
        &self,
        bytes: u64,
        work: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, StoreError> {
        let limit =
            10 * self.timeout.max(Duration::from_secs(1)) + Duration::from_secs(bytes / RATE_MIN);
        let result = match timeout(limit, work).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(Error::NotFound)) => Err(StoreError::NotFound),
            Ok(Err(error)) => Err(StoreError::Failed(error.to_string())),
            Err(_) => Err(StoreError::Failed(format!(
                "a request has not ended within {limit:?}"
            ))),
        };
        let mut record = self.record.lock();
        record.problem = None;
        if let Err(StoreError::Failed(why)) = &result {
            record.counts.failures += 1;
            record.problem = Some(why.clone());
        }
        result
    }

    pub(super) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let bytes = parts.iter().map(Bytes::len).sum::<usize>() as u64;
        let is_bulk = bytes >= BULK_BYTES && !is_of_cluster(name);
        let _turn = if is_of_cluster(name) {
            None
        } else {
            let turns = if is_bulk {
                &self.bulk_puts
            } else {
                &self.small_puts
            };
            let turn = turns.acquire().await;
            self.pace.wait(bytes).await;
            turn.ok()
        };
        let work = async {
            if !is_bulk || self.is_disk_low.load(Ordering::Relaxed) {
                return opened(self.objects.as_ref())?.put_parts(name, &parts).await;
            }
            let (store, name) = (opened(self.bulk.as_ref())?, name.to_owned());
            let threads = self.bulk_threads.handle().map_err(Error::Failed)?;
            let task = threads.spawn(async move { store.put_parts(&name, &parts).await });
            AbortOnDropHandle::new(task)
                .await
                .map_err(|error| Error::Failed(error.to_string()))?
        };
        self.record.lock().counts.puts += 1;
        self.request(2 * bytes, Box::pin(work)).await?;
        let counts = &mut self.record.lock().counts;
        // It was read back.
        counts.gets += 1;
        counts.uploaded_bytes += bytes;
        Ok(())
    }

    pub(super) async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let bytes = range.end.saturating_sub(range.start);
        let work = async { opened(self.objects.as_ref())?.get_range(name, range).await };
        self.record.lock().counts.gets += 1;
        let read = self.request(bytes, Box::pin(work)).await?;
        self.record.lock().counts.downloaded_bytes += read.len() as u64;
        Ok(read)
    }

    /// A directory without its mount, and a server without its volume, list nothing. So the folder of a topic or partition
    /// is empty only if it is so before and after a look at the claims.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        if prefix == CLAIMS {
            // Every broker lists them regularly.
            self.review_files();
        }
        let mut listed = self.list_once(prefix).await?;
        let has_seen_claims = self.record.lock().has_seen_claims;
        if listed.is_empty() && has_seen_claims && !prefix.is_empty() && !is_of_cluster(prefix) {
            if self.list_once(CLAIMS).await?.is_empty() {
                return Err(StoreError::Failed(VANISHED.to_owned()));
            }
            listed = self.list_once(prefix).await?;
        }
        let mut record = self.record.lock();
        record.has_seen_claims |= prefix == CLAIMS && !listed.is_empty();
        record.removals.on_listing(prefix, &listed);
        Ok(listed)
    }

    async fn list_once(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        // A new leader's retention waits until its audit has ended or failed. Thousands must not queue for a time-out each.
        let error = self
            .record
            .lock()
            .list_error
            .clone()
            .filter(|_| !is_of_cluster(prefix));
        let _probe = error
            .map(|error| self.probe.try_acquire().map_err(|_| error))
            .transpose()?;
        let work = async {
            opened(self.objects.as_ref())?
                .list_below(prefix, LISTED_MAX)
                .await
        };
        self.record.lock().counts.lists += 1;
        let listed = self.request(0, Box::pin(work)).await;
        let (mut record, error) = (self.record.lock(), listed.as_ref().err());
        record.list_error = error.cloned();
        // The purge of a deleted topic begins with this listing, and has no tier task to report it.
        if prefix.trim_end_matches('/').parse::<TopicId>().is_ok() {
            record
                .removals
                .note("list", prefix, error, self.repeated_within(prefix));
        }
        listed
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let _turn = self.deletes.acquire().await;
        let work = async { opened(self.objects.as_ref())?.delete(name).await };
        self.record.lock().counts.deletes += 1;
        let deleted = self.request(0, Box::pin(work)).await;
        let (error, kept) = (deleted.as_ref().err(), self.repeated_within(name));
        self.record
            .lock()
            .removals
            .note("delete", name, error, kept);
        deleted
    }
}

#[cfg(test)]
mod tests {
    use highwater_security::Secret;

    use super::*;

    #[tokio::test]
    async fn the_store_reports_a_failed_delete_until_that_object_is_gone() {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), BrokerConfig::default());
        config.tier.store = Some(format!("file://{}", dir.path().display()));
        let store = TierStore::new(&config).unwrap();
        store.put("a/b", Vec::new()).await.unwrap();
        store.delete("a").await.unwrap_err();
        store.list("a/").await.unwrap();
        assert!(store.problem().unwrap().starts_with("cannot delete"));
        store.delete("a/b").await.unwrap();
        assert!(store.problem().unwrap().starts_with("cannot delete a:"));
        store.list("").await.unwrap();
        assert_eq!(store.problem(), None);
    }

    #[tokio::test]
    async fn a_directory_that_has_lost_its_mount_is_not_taken_for_empty() {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), BrokerConfig::default());
        let (mount, away) = (dir.path().join("mount"), dir.path().join("away"));
        config.tier.store = Some(format!("file://{}", mount.display()));
        let store = TierStore::new(&config).unwrap();
        store.put("owners/1", Vec::new()).await.unwrap();
        store.list(CLAIMS).await.unwrap();
        assert!(store.list("a/").await.unwrap().is_empty());
        std::fs::rename(&mount, away).unwrap();
        std::fs::create_dir(&mount).unwrap();
        assert_eq!(store.list("a/").await.unwrap_err().to_string(), VANISHED);
    }

    #[tokio::test]
    async fn a_refused_credentials_file_is_a_problem_until_it_is_corrected() {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), BrokerConfig::default());
        let (file, server) = (
            dir.path().join("s3.env"),
            std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        config.tier.store = Some("s3://bucket".to_owned());
        config.tier.endpoint = Some(format!("http://{}", server.local_addr().unwrap()));
        config.tier.credentials = file.display().to_string();
        let keys = Secret::from("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b");
        keys.write(&file).unwrap();
        let store = TierStore::new(&config).unwrap();
        assert_eq!(store.problem(), None);
        std::fs::write(&file, "").unwrap();
        assert!(store.problem().unwrap().contains("s3.env"));
        assert!(opened(store.bulk.as_ref()).is_ok());
        keys.write(&file).unwrap();
        assert_eq!(store.problem(), None);
    }

    #[test]
    fn concurrent_uploads_follow_the_machine_as_far_as_the_rate_needs_them() {
        assert_eq!(bulk_at_once(1, Some(128 << 20)), 8);
        assert_eq!(bulk_at_once(1, None), 8);
        assert_eq!(bulk_at_once(2, Some(256 << 20)), 16);
        assert_eq!(bulk_at_once(16, None), 32);
        assert_eq!(bulk_at_once(16, Some(1 << 20)), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_are_rate_limited_and_idle_time_allows_no_burst() {
        let pace = Pace::new(Some(100));
        tokio::time::sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        for (bytes, at) in [(200, 0), (300, 2), (1, 5)] {
            pace.wait(bytes).await;
            assert_eq!(began.elapsed().as_secs(), at);
        }
    }
}
