//! The replicas of a broker. As in the product, the crate `highwater-replica` manages them. The code here reports its
//! actions to the oracle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::BrokerConfig;
use highwater_replica::agreed_settings::AgreedSettings;
use highwater_replica::fetch::{ConsumerNeeds, FetchSessions, Fetches, TierReads};
use highwater_replica::following::{FetcherKind, Following};
use highwater_replica::key::Key;
use highwater_replica::leaders::Leaders;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Partitions;
use highwater_replica::reconcile::{OpenedPartition, Reconcile, ReconcileDeps};
use highwater_storage::{Engine, Log};

use crate::cluster::{Cluster, partition_in};
use crate::fetching::Link;
use crate::message::Name;
use crate::node::{incarnation, node_id, number_of};
use crate::plan::Plan;
use crate::tiering::Tiering;

/// Maximum number of record bytes in a response.
const FRAME_BYTES_MAX: u32 = 1 << 20;

/// The replicas of a process.
#[derive(Debug)]
pub(crate) struct Replicas {
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) following: Arc<Following>,
    pub(crate) reconcile: Reconcile,
    pub(crate) settings: Arc<AgreedSettings>,
    /// The logs that the oracle knows.
    logs: BTreeMap<Key, Arc<Log>>,
    /// The leader epochs in which this process leads partitions, as the oracle knows them.
    led: BTreeMap<Key, u32>,
    /// The last leader epochs in which a response of the leader has agreed with the logs of this process.
    pub(crate) agreed: BTreeMap<Key, u32>,
    /// The fetch sessions of followers at this leader.
    pub(crate) sessions: FetchSessions,
    /// The metadata that has been fully applied.
    pub(crate) published: ArcSwap<ClusterImage>,
    pub(crate) tiering: Option<Tiering>,
}

impl Replicas {
    pub(crate) fn new(plan: &Plan, node: usize, life: u64, engine: &Arc<Engine>) -> Self {
        let partitions = Arc::new(Partitions::default());
        partitions.notify_on_progress(engine);
        let following = Arc::new(Following::default());
        let settings = Arc::new(settings(plan, node, life));
        let reconcile = Reconcile::new(ReconcileDeps {
            node: node_id(node),
            incarnation: incarnation(node, life),
            engine: Arc::clone(engine),
            partitions: Arc::clone(&partitions),
            following: Arc::clone(&following),
            settings: Arc::clone(&settings),
            lag_time_max: Duration::from_millis(plan.lag_ms),
            is_newcomer: false,
            // One thread, because the run must be repeatable.
            threads: 1,
        });
        Self {
            partitions,
            following,
            reconcile,
            settings,
            logs: BTreeMap::new(),
            led: BTreeMap::new(),
            agreed: BTreeMap::new(),
            sessions: FetchSessions::default(),
            published: ArcSwap::default(),
            tiering: plan.tiering.map(|plan| Tiering::new(plan, node, life)),
        }
    }

    /// The handler of fetch requests from clients and followers.
    pub(crate) fn fetches(&self, plan: &Plan, node: usize) -> Fetches<'_> {
        Fetches {
            leaders: Leaders {
                node: node_id(node),
                partitions: &self.partitions,
                image: &self.published,
            },
            sessions: &self.sessions,
            bytes_max: FRAME_BYTES_MAX,
            lag_time_max: Duration::from_millis(plan.lag_ms),
            needs: ConsumerNeeds::default(),
            tier: self
                .tiering
                .as_ref()
                .map(|tiering| &*tiering.shared as &dyn TierReads),
            reader: 0,
            may_block: true,
        }
    }

    /// Records these logs as known to the oracle.
    pub(crate) fn know(&mut self, opened: &[OpenedPartition]) {
        let logs = opened.iter().filter_map(|one| {
            let log = one.log.as_ref().ok()?;
            Some(((one.meta.topic_id, one.meta.partition), Arc::clone(log)))
        });
        self.logs.extend(logs);
    }
}

/// The configuration that every broker should have: small segments, so that logs have many.
pub(crate) fn intended_config(plan: &Plan) -> BrokerConfig {
    let mut config = BrokerConfig::default();
    config.cluster.session_timeout = Duration::from_millis(plan.session_ms);
    config.topic_defaults.segment_bytes = plan.segment_bytes;
    config.topic_defaults.index_interval_bytes = 300;
    if plan.has_holds() {
        config.topic_defaults.retention_ms = Some(Duration::from_millis(50));
    }
    config
}

/// The settings of a process. The wrong broker has defaults that keep nothing, except at every third start.
pub(crate) fn settings(plan: &Plan, node: usize, life: u64) -> AgreedSettings {
    let mut config = intended_config(plan);
    if node == plan.wrong.node && !life.is_multiple_of(3) {
        let defaults = &mut config.topic_defaults;
        defaults.retention_ms = Some(Duration::from_millis(1));
        defaults.retention_bytes = Some(0);
        defaults.tombstone_retention = Duration::ZERO;
        defaults.flush_max_delay = Duration::from_hours(1);
    }
    AgreedSettings::new(node_id(node), config)
}

impl Cluster {
    /// Takes over the logs that the start has opened.
    pub(crate) fn take_in_opened(&mut self, node: usize, opened: Vec<OpenedPartition>) {
        let now = self.moment(node);
        let process = self.nodes[node].running();
        let image = Arc::clone(&process.image);
        let reconcile = &process.replicas.reconcile;
        reconcile.give_up_leaderships(&ClusterImage::default(), &image);
        reconcile.start(&image, opened, &|| now);
        self.after_metadata(node, &image);
    }

    /// Gives up the partitions that other brokers lead in `after`.
    pub(crate) fn give_up_leaderships(
        &mut self,
        node: usize,
        before: &ClusterImage,
        after: &Arc<ClusterImage>,
    ) {
        let replicas = &self.nodes[node].running().replicas;
        replicas.reconcile.give_up_leaderships(before, after);
        self.touch_all(node);
    }

    /// Applies all changes between two images to the replicas.
    pub(crate) fn reconcile(&mut self, node: usize, before: &ClusterImage, after: &ClusterImage) {
        let now = self.moment(node);
        let process = self.nodes[node].running();
        let reconcile = &process.replicas.reconcile;
        reconcile.apply(before, after, &|| now, || {});
        reconcile.finish(after, &|| now);
        self.after_metadata(node, after);
    }

    /// Reports unusable replicas, and rebuilds those that are not required.
    pub(crate) fn rebuild_all(&mut self, node: usize) {
        let now = self.moment(node);
        // The metadata that was applied just before may have ended the process.
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let image = Arc::clone(&process.image);
        let reconcile = &process.replicas.reconcile;
        reconcile.note_unused(&image);
        let begun = reconcile.rebuild_all(&image, &|| now);
        if begun > 0 {
            self.note(format_args!("{node} fills {begun} replicas anew"));
            self.after_metadata(node, &image);
        }
    }

    /// Updates the oracle and the fetchers after logs or roles may have changed.
    fn after_metadata(&mut self, node: usize, image: &ClusterImage) {
        self.note_logs(node);
        self.note_leaders(node, image);
        self.note_sources(node);
        self.use_disk(node);
    }

    fn note_logs(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let online = process.replicas.partitions.online();
        let mut before = std::mem::take(&mut process.replicas.logs);
        for partition in online {
            let key = partition.key();
            let known = before.remove(&key);
            if !known.is_some_and(|known| Arc::ptr_eq(&known, partition.log())) {
                self.oracle.on_removed(node, key);
            }
            let log = Arc::clone(partition.log());
            process.replicas.logs.insert(key, log);
            self.touched.push((node, key));
        }
        for (key, log) in before {
            // Logs that are not known to be unneeded are kept beside those of current replicas.
            if process.engine.log(log.meta()).is_some() {
                process.replicas.logs.insert(key, log);
            } else {
                self.oracle.on_removed(node, key);
            }
        }
    }

    fn note_leaders(&mut self, node: usize, image: &ClusterImage) {
        let process = self.nodes[node].running_mut();
        let life = process.life;
        let online = process.replicas.partitions.online();
        let led = online.iter().filter_map(|partition| {
            let epoch = partition.leads_in()?;
            Some((partition.key(), epoch.get()))
        });
        let led: BTreeMap<Key, u32> = led.collect();
        let before = std::mem::replace(&mut process.replicas.led, led.clone());
        for (key, epoch) in led {
            if before.get(&key) == Some(&epoch) {
                continue;
            }
            self.note(format_args!("{node} leads {} in {epoch}", Name(key)));
            self.look_at(node, key);
            if let Some(partition) = partition_in(image, key) {
                self.oracle.on_leader(node, life, key, partition);
            }
        }
    }

    /// Fetches from a leader at once in each kind of fetcher whose partitions have changed.
    pub(crate) fn note_sources(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let mut changed = Vec::new();
        for source in process.replicas.following.sources() {
            let leader = number_of(source.leader());
            let link = process.replication.links.entry(leader);
            let link = link.or_insert_with(|| Link::new(source));
            for fetcher_kind in FetcherKind::ALL {
                if link.has_changed(fetcher_kind, self.dice.one_in(2)) {
                    changed.push((leader, fetcher_kind));
                }
            }
        }
        for (leader, fetcher_kind) in changed {
            self.plan_fetch(node, leader, fetcher_kind, 1);
        }
    }

    /// A replica of a running process, if its log is open.
    pub(crate) fn replica(&self, node: usize, key: Key) -> Option<Arc<Partition>> {
        let process = self.nodes[node].process.as_ref()?;
        process.replicas.partitions.online_one(key)
    }
}
