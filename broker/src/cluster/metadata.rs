//! The metadata that requests see: the latest image that this broker has carried out locally.
//!
//! It is slightly behind the metadata log. A request that finds a partition in it therefore also
//! finds its log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The published image.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    published: ArcSwap<ClusterImage>,
    index: watch::Sender<u64>,
    /// Index in the metadata log that heartbeats report as applied. Behind `index` while a log that
    /// must be on the disk is not.
    reported: AtomicU64,
    /// Index in the metadata log up to which this broker has given up all leaderships that other
    /// brokers have. Ahead of `index` while logs are created and roles change.
    leaderships_given_up: watch::Sender<u64>,
    /// When each broker was last fenced without a controlled shutdown.
    failed: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Metadata {
    /// The current image.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.published.load_full()
    }

    /// The image, for readers that only take a glance at it.
    pub(crate) fn published(&self) -> &ArcSwap<ClusterImage> {
        &self.published
    }

    /// The current image, after an index in the metadata log that is its own or an earlier one. So a comparison of
    /// indexes never misses a change.
    pub(crate) fn with_index(&self) -> (u64, Arc<ClusterImage>) {
        let index = self.index();
        (index, self.image())
    }

    /// Index in the metadata log of the current image.
    pub(crate) fn index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Publishes an image after its local changes are complete.
    pub(crate) fn publish(&self, index: u64, image: Arc<ClusterImage>) {
        let before = self.image();
        for (node, broker) in image.brokers() {
            if broker.fenced && before.broker(node).is_some_and(BrokerImage::is_active) {
                self.failed.lock().insert(node, Instant::now());
            }
        }
        self.published.store(image);
        self.index.send_replace(index);
    }

    /// Whether a broker was fenced without a controlled shutdown less than this time ago.
    pub(crate) fn has_failed_within(&self, node: NodeId, time: Duration) -> bool {
        let failed = self.failed.lock().get(&node).copied();
        failed.is_some_and(|at| at.elapsed() < time)
    }

    /// Index in the metadata log that heartbeats report as applied.
    pub(crate) fn reported(&self) -> u64 {
        self.reported.load(Ordering::Acquire)
    }

    /// Records that the logs of this broker are on the disk as far as the metadata up to `index`
    /// requires it.
    pub(crate) fn report(&self, index: u64) {
        self.reported.store(index, Ordering::Release);
    }

    /// Records that this broker has given up all leaderships that other brokers have up to `index`.
    pub(crate) fn gave_up_leaderships(&self, index: u64) {
        self.leaderships_given_up.send_replace(index);
    }

    /// The index up to which leaderships are given up.
    pub(crate) fn leaderships_given_up(&self) -> u64 {
        *self.leaderships_given_up.borrow()
    }

    /// Watches the index up to which leaderships are given up. The lease depends on it.
    pub(crate) fn watch_leaderships_given_up(&self) -> watch::Receiver<u64> {
        self.leaderships_given_up.subscribe()
    }

    /// Watches the index of the published image.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Waits until the image meets a condition.
    pub(crate) async fn until(&self, mut wanted: impl FnMut(&ClusterImage) -> bool) {
        let mut changes = self.watch();
        while !wanted(&self.published.load()) {
            // Never fails: `self` has the sender.
            let _ = changes.changed().await;
        }
    }

    /// As [`Self::until`]. Returns false if the image does not meet the condition in time.
    pub(crate) async fn wait_for(
        &self,
        wanted: impl Fn(&ClusterImage) -> bool,
        within: Duration,
    ) -> bool {
        let waiting = self.until(wanted);
        tokio::time::timeout(within, waiting).await.is_ok()
    }
}
