//! Requests to the store: how many at once, how fast, for how long, and how they have fared.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use highwater_config::{BrokerConfig, Switch, TierConfig};
use highwater_objects::{Credentials, Error, Options, Renewing, Store};
use highwater_tier::StoreError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::threads::LazyThreads;
use crate::telemetry::metrics::TierCounts;

pub(crate) const NO_STORE: &str =
    "this broker has no store: set `tier.store` as on the other brokers, and restart it";

/// An upload of this size costs enough processor time to run at a low priority.
const BULK_BYTES: u64 = 1 << 20;
const BULK_NICE: i32 = 10;
const BULK_AT_ONCE: usize = 8;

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
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    counts: TierCounts,
    /// Why the latest request has failed.
    problem: Option<String>,
    /// The same for listings.
    list_error: Option<StoreError>,
    /// The same for deletions, and when. They are rare, so other requests would hide it.
    delete_error: Option<(StoreError, Instant)>,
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

fn options(config: &TierConfig) -> Options {
    Options {
        endpoint: config.endpoint.clone(),
        region: config.region.clone(),
        trust_file: config
            .trust_file
            .clone()
            .or_else(Options::system_trust_file),
        credentials: Credentials::named(&config.credentials),
        allow_http: config.allow_http == Switch::On,
        patience: config.timeout,
    }
}

fn opened(store: Option<&Renewing>) -> Result<Arc<Store>, Error> {
    store
        .ok_or_else(|| Error::Invalid(NO_STORE.to_owned()))?
        .current()
}

/// These objects show that the cluster is alive, so they never wait for those of partitions.
pub(super) fn is_of_cluster(name: &str) -> bool {
    name.starts_with("owners/") || name.starts_with("catalog/")
}

impl TierStore {
    /// Fails only if the settings can never work. Sends nothing.
    pub(crate) fn new(config: &BrokerConfig) -> Result<Self, Error> {
        let (url, tier) = (config.tier_store(), &config.tier);
        let open = || {
            url.as_ref()
                .map(|url| Renewing::new(url, options(tier)))
                .transpose()
        };
        Ok(Self {
            objects: open()?,
            bulk: open()?,
            url,
            is_disk_low: AtomicBool::new(false),
            bulk_threads: LazyThreads::new("hw-upload", BULK_NICE),
            bulk_puts: Semaphore::new(BULK_AT_ONCE),
            small_puts: Semaphore::new(SMALL_AT_ONCE),
            deletes: Semaphore::new(SMALL_AT_ONCE),
            probe: Semaphore::new(1),
            pace: Pace::new(tier.upload_rate),
            timeout: tier.timeout,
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

    /// Why the latest request has failed, if it has.
    pub(crate) fn problem(&self) -> Option<String> {
        let record = self.record.lock();
        // A deletion that is still needed is repeated well within this time.
        let undeleted = record
            .delete_error
            .as_ref()
            .filter(|(_, at)| at.elapsed() < 10 * self.timeout);
        record
            .problem
            .clone()
            .or(undeleted.map(|(error, _)| format!("cannot delete objects: {error}")))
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

    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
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
        self.record.lock().list_error = listed.as_ref().err().cloned();
        listed
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let _turn = self.deletes.acquire().await;
        let work = async { opened(self.objects.as_ref())?.delete(name).await };
        self.record.lock().counts.deletes += 1;
        let deleted = self.request(0, Box::pin(work)).await;
        self.record.lock().delete_error =
            deleted.clone().err().map(|error| (error, Instant::now()));
        deleted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_store_reports_a_failed_delete_until_a_later_delete_succeeds() {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), BrokerConfig::default());
        config.tier.store = Some(format!("file://{}", dir.path().display()));
        let store = TierStore::new(&config).unwrap();
        store.put("a/b", Vec::new()).await.unwrap();
        store.delete("a").await.unwrap_err();
        store.list("a/").await.unwrap();
        assert!(store.problem().unwrap().starts_with("cannot delete"));
        store.delete("a/b").await.unwrap();
        assert_eq!(store.problem(), None);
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
