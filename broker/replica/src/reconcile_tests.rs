#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_cluster::replication::leader::FollowerFetch;
use highwater_config::BrokerConfig;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, LeaderEpoch, Offset, StartNumber, Timestamp, TopicId,
};
use highwater_protocol::messages::{Acks, ConfigChange};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_storage::compaction::cleaned;
use highwater_storage::io::sim_disk::SimDisk;
use highwater_storage::{Background, Durability, EngineOptions, LogOptions};
use tempfile::TempDir;

use super::*;
use crate::partition::{Appended, PartitionAppendError};
use crate::test_replica::{batch, key, new_topic, registration};

#[path = "reconcile_damage_tests.rs"]
mod damage;

const ME: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);
const TOPIC: TopicId = TopicId::from_bytes([7; 16]);

fn now() -> Moment {
    Moment::from_millis(1)
}

/// A broker's data directory and the cluster's metadata.
struct Broker {
    dir: TempDir,
    options: EngineOptions,
    incarnation: IncarnationId,
    engine: Arc<Engine>,
    reconcile: Reconcile,
    image: ClusterImage,
}

fn deps(engine: &Arc<Engine>, incarnation: IncarnationId) -> ReconcileDeps {
    ReconcileDeps {
        node: ME,
        incarnation,
        engine: Arc::clone(engine),
        partitions: Arc::new(Partitions::default()),
        following: Arc::new(Following::default()),
        settings: Arc::new(AgreedSettings::new(ME, BrokerConfig::default())),
        lag_time_max: Duration::from_secs(10),
        threads: 4,
        is_newcomer: false,
    }
}

fn registered(node_id: NodeId, epoch: u64, incarnation: IncarnationId) -> [MetadataRecord; 2] {
    let directory = DirectoryId::from_bytes([1; 16]);
    let life = registration(node_id, BrokerEpoch::new(epoch), directory, incarnation);
    let active = MetadataRecord::BrokerChanged {
        node_id,
        broker_epoch: BrokerEpoch::new(epoch),
        fenced: false,
        shutting_down: false,
        draining: false,
        last_active: None,
    };
    [life, active]
}

fn topic() -> MetadataRecord {
    new_topic(TOPIC, "orders", 1, 2)
}

fn partition(epoch: u32, leader: NodeId, replicas: &[NodeId], isr: &[NodeId]) -> MetadataRecord {
    PartitionImage {
        partition_epoch: epoch,
        leader: Some(leader),
        leader_epoch: LeaderEpoch::new(epoch),
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        ..PartitionImage::default()
    }
    .record(TOPIC, PartitionId::new(0))
}

fn append_to(held: &Partition, acks: Acks) -> Result<Appended, PartitionAppendError> {
    held.append_as_leader(&batch(1, "x"), acks, Timestamp::from_millis(1))
}

impl Broker {
    fn new() -> Self {
        Self::with(EngineOptions::default())
    }

    /// A broker that has applied the topic with this record of its partition.
    fn holding(partition: MetadataRecord) -> Self {
        let mut broker = Self::new();
        broker.change(&[topic(), partition]);
        broker
    }

    fn simulated() -> (Self, SimDisk) {
        let disk = SimDisk::new();
        let options = EngineOptions {
            disk: Arc::new(disk.clone()),
            background: Background::Manual,
            ..EngineOptions::default()
        };
        (Self::with(options), disk)
    }

    fn with(options: EngineOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), options.clone()).unwrap();
        let incarnation = IncarnationId::random();
        let reconcile = Reconcile::new(deps(&engine, incarnation));
        reconcile.start(&ClusterImage::default(), Vec::new(), &now);
        let mut broker = Self {
            dir,
            options,
            incarnation,
            engine,
            reconcile,
            image: ClusterImage::default(),
        };
        broker.change(&registered(ME, 10, incarnation));
        broker.change(&registered(OTHER, 20, IncarnationId::random()));
        broker
    }

    /// Changes the metadata without telling the broker.
    fn record(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.image.apply(record).unwrap();
        }
    }

    fn change(&mut self, records: &[MetadataRecord]) {
        let before = self.image.clone();
        self.record(records);
        self.reconcile.apply(&before, &self.image, &now, || {});
    }

    /// Gives up leaderships for the image after `record`, which the broker has not applied.
    fn give_up_for(&self, seen: &ClusterImage, record: &MetadataRecord) {
        let mut latest = self.image.clone();
        latest.apply(record).unwrap();
        self.reconcile.give_up_leaderships(seen, &Arc::new(latest));
    }

    /// Starts the broker again after its process died, with the metadata that this broker has.
    fn restart(self, is_registered: bool) -> Self {
        self.restart_after(is_registered, |_| {})
    }

    /// As [`Self::restart`]; `registering` happens between the opening of the logs and the registration.
    fn restart_after(mut self, is_registered: bool, registering: impl FnOnce(&Engine)) -> Self {
        drop((self.reconcile, self.engine));
        let engine = Engine::open(self.dir.path(), self.options.clone()).unwrap();
        let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        let opened = opened.into_iter().map(|found| OpenedPartition {
            meta: found.meta.unwrap(),
            log: found
                .result
                .map(|(log, _)| log)
                .map_err(|error| Arc::from(error.to_string())),
        });
        registering(&engine);
        let incarnation = IncarnationId::random();
        if is_registered {
            let before = self.image.broker(ME).and_then(BrokerImage::epoch);
            let epoch = before.map_or(0, BrokerEpoch::get) + 20;
            for record in registered(ME, epoch, incarnation) {
                self.image.apply(&record).unwrap();
            }
        }
        let reconcile = Reconcile::new(deps(&engine, incarnation));
        reconcile.start(&self.image, opened.collect(), &now);
        Self {
            incarnation,
            engine,
            reconcile,
            ..self
        }
    }

    fn held(&self) -> Option<Arc<Partition>> {
        self.reconcile.deps.partitions.online_one(key())
    }

    fn is_followed(&self) -> bool {
        self.held().is_some_and(|held| held.ask().is_some())
    }

    fn append(&self) {
        let held = self.held().unwrap();
        append_to(&held, Acks::Leader).unwrap();
        held.log().flush().unwrap();
    }

    fn dir_of_log(&self) -> std::path::PathBuf {
        self.held().unwrap().log().dir().to_owned()
    }
}

#[test]
fn a_replica_switches_between_leader_and_follower_as_the_metadata_changes() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
    let held = broker.held().unwrap();
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(1)));
    broker.append();
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    assert_eq!(held.leads_in(), None);
    assert!(broker.is_followed());
    assert_eq!(held.ask().unwrap().0.leader, OTHER);
    broker.change(&[partition(3, ME, &[ME, OTHER], &[ME])]);
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(3)));
    assert_eq!(held.log().end(), Offset::new(1), "the log stays what it is");
}

fn settings(isr_min: u16, changes: &[(&str, &str)]) -> MetadataRecord {
    let changes = changes.iter().map(|(key, value)| ConfigChange {
        key: (*key).to_owned(),
        value: Some((*value).to_owned()),
    });
    MetadataRecord::TopicConfigChanged {
        id: TOPIC,
        isr_min,
        changes: changes.collect(),
    }
}

/// A broker that went on with the settings from before its downtime would delete records that must be kept,
/// and acknowledge from memory although the controller relies on the disk.
#[test]
fn settings_that_changed_while_a_broker_was_down_reach_its_logs() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME]));
    broker.append();
    let changes = [("durability", "replicated"), ("retention.ms", "123456s")];
    broker.record(&[settings(1, &changes)]);
    let broker = broker.restart(true);
    let held = broker.held().unwrap();
    let options = held.log().options();
    assert_eq!(options.durability, Durability::Replicated);
    assert_eq!(options.retention_ms, Some(123_456_000));
    let retention = held.config().retention_ms;
    assert_eq!(retention, Some(Duration::from_secs(123_456)));
}

/// The minimum is lowered at the moment in which a replica leaves the ISR, and the leader learns of both at
/// once. The remaining replicas hold fewer copies than even the lower minimum requires.
#[test]
fn lowering_min_isr_does_not_advance_the_high_watermark_if_the_isr_shrinks_below_the_new_value() {
    let third = NodeId::new(3);
    let replicas = [ME, OTHER, third];
    let mut broker = Broker::new();
    broker.change(&registered(third, 30, IncarnationId::random()));
    broker.change(&[
        topic(),
        settings(3, &[("durability", "replicated")]),
        partition(1, ME, &replicas, &[ME, OTHER]),
    ]);
    let held = broker.held().unwrap();
    append_to(&held, Acks::Leader).unwrap();
    let fetch = FollowerFetch {
        follower: OTHER,
        broker_epoch: BrokerEpoch::new(20),
        leader_epoch: LeaderEpoch::new(1),
        offset: Offset::new(1),
        last_epoch: Some(LeaderEpoch::new(1)),
        durable_end: Offset::ZERO,
        clean_end: None,
        is_report: false,
    };
    let then = Moment::from_millis(1);
    held.on_follower_fetch(&fetch, true, then).unwrap();
    assert_eq!(held.high_watermark(), Offset::ZERO, "two of three");
    let left = PartitionImage {
        partition_epoch: 2,
        leader: Some(ME),
        leader_epoch: LeaderEpoch::new(1),
        replicas: replicas.to_vec(),
        isr: vec![ME],
        elr: vec![OTHER, third],
        ..PartitionImage::default()
    };
    broker.change(&[settings(2, &[]), left.record(TOPIC, PartitionId::new(0))]);
    assert_eq!(held.high_watermark(), Offset::ZERO, "one of two");
    assert!(append_to(&held, Acks::All).is_err());
}

#[test]
fn a_log_directory_is_deleted_when_its_replica_is_reassigned_or_its_topic_is_deleted() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME]));
    broker.append();
    let dir = broker.dir_of_log();
    broker.change(&[partition(2, OTHER, &[OTHER], &[OTHER])]);
    assert!(broker.held().is_none());
    assert!(!dir.exists());
    broker.change(&[partition(3, OTHER, &[OTHER, ME], &[OTHER])]);
    assert_eq!(broker.held().unwrap().log().end(), Offset::ZERO);
    assert!(dir.exists());
    broker.change(&[MetadataRecord::TopicDeleted { id: TOPIC }]);
    assert!(broker.held().is_none());
    assert!(!dir.exists());
}

#[test]
fn a_log_that_is_missing_from_the_metadata_is_kept_on_disk() {
    let mut broker = Broker::holding(partition(1, ME, &[ME], &[ME]));
    broker.append();
    let dir = broker.dir_of_log();
    broker.image = ClusterImage::default();
    let broker = broker.restart(true);
    assert!(broker.held().is_none());
    assert!(
        dir.exists(),
        "metadata that was lost does not take records with it"
    );
}

#[test]
fn the_old_log_of_a_partition_that_was_recovered_on_another_broker_is_set_aside() {
    let mut broker = Broker::holding(partition(1, ME, &[ME], &[ME]));
    broker.append();
    let dir = broker.dir_of_log();
    broker.image = ClusterImage::default();
    let mut broker = broker.restart(true);
    broker.change(&registered(OTHER, 90, IncarnationId::random()));
    broker.change(&[
        topic(),
        partition(1 + EPOCHS_SKIPPED, OTHER, &[OTHER], &[OTHER]),
    ]);
    let _broker = broker.restart(true);
    let kept = dir.with_extension("damaged-1");
    assert!(kept.exists(), "{}", kept.display());
}

#[test]
fn a_partition_that_is_created_again_does_not_adopt_the_log_of_the_earlier_one() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME]));
    broker.append();
    let dir = broker.dir_of_log();
    broker.image = ClusterImage::default();
    let mut broker = broker.restart(true);
    broker.change(&[topic(), partition(9, ME, &[ME, OTHER], &[ME, OTHER])]);
    assert_eq!(broker.held().unwrap().log().end(), Offset::ZERO);
    let kept = dir.with_extension("damaged-1");
    assert!(kept.exists(), "{}", kept.display());
}

#[test]
fn a_broker_with_stale_metadata_leads_no_partition_and_deletes_no_log() {
    let broker = Broker::holding(partition(5, ME, &[ME, OTHER], &[ME]));
    broker.append();
    let mut broker = broker.restart(false);
    let held = broker.held().unwrap();
    assert_eq!(held.leads_in(), None, "an earlier life led in this epoch");
    // The broker sees its registration, which gave its leaderships to other brokers.
    broker.change(&registered(ME, 30, broker.incarnation));
    broker.change(&[partition(6, ME, &[ME, OTHER], &[ME])]);
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(6)));

    let dir = broker.dir_of_log();
    broker.record(&[partition(7, OTHER, &[OTHER], &[OTHER])]);
    let mut broker = broker.restart(false);
    assert!(dir.exists(), "it may have been given back since");
    broker.change(&registered(ME, 40, broker.incarnation));
    assert!(!dir.exists());
}

#[test]
fn a_missing_log_is_recreated_only_if_the_replica_is_outside_the_isr() {
    for (isr, is_anew) in [(&[ME, OTHER][..], false), (&[OTHER][..], true)] {
        let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
        broker.append();
        std::fs::remove_dir_all(broker.dir_of_log()).unwrap();
        broker.record(&[partition(2, OTHER, &[ME, OTHER], isr)]);
        let broker = broker.restart(true);
        assert_eq!(broker.is_followed(), is_anew, "{isr:?}");
        let offline = broker.reconcile.deps.partitions.offline();
        assert_eq!(offline.is_empty(), is_anew);
    }
}

#[test]
fn the_operator_is_told_to_restore_a_missing_directory_only_for_a_sole_replica() {
    for (replicas, advice) in [(&[ME, OTHER][..], "by itself"), (&[ME][..], "put it back")] {
        let broker = Broker::holding(partition(1, ME, replicas, replicas));
        broker.append();
        std::fs::remove_dir_all(broker.dir_of_log()).unwrap();
        let broker = broker.restart(true);
        let offline = format!("{:?}", broker.reconcile.deps.partitions.get(key()));
        assert!(offline.contains(advice), "{offline}");
    }
}

/// A topic is created while its brokers restart. Every replica counts as in sync from the beginning, and no log has
/// ever existed.
#[test]
fn startup_creates_the_log_of_a_new_partition_but_takes_a_replica_with_a_lost_log_offline() {
    let mut broker = Broker::new();
    broker.record(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    let broker = broker.restart(true);
    assert_eq!(broker.held().unwrap().leads_in(), Some(LeaderEpoch::new(1)));
    broker.append();
    // From now on it has existed.
    std::fs::remove_dir_all(broker.dir_of_log()).unwrap();
    let broker = broker.restart(true);
    assert!(broker.held().is_none());
    assert_eq!(broker.reconcile.deps.partitions.offline().len(), 1);
}

/// The topic is known here, but the broker ends before the disk has space for the log, and starts on the full disk.
#[test]
fn a_log_that_could_not_be_created_before_a_restart_is_created_after_it() {
    let (mut broker, disk) = Broker::simulated();
    disk.set_capacity(Some(disk.used_bytes()));
    broker.change(&[topic(), partition(1, ME, &[ME], &[ME])]);
    assert!(broker.held().is_none());
    for _ in 0..2 {
        broker = broker.restart(true);
        assert!(broker.held().is_none());
        let hosted = broker.reconcile.deps.partitions.get(key());
        assert!(matches!(hosted, Some(Hosted::Waiting(_))), "{hosted:?}");
    }
    disk.set_capacity(None);
    broker.reconcile.finish(&broker.image, &now);
    assert_eq!(broker.held().unwrap().leads_in(), Some(LeaderEpoch::new(1)));
}

/// The backup was made before the topic was created, so the restored directory does not name the log. That does not
/// prove that the log never existed.
#[test]
fn a_broker_restored_from_backup_does_not_recreate_a_missing_log_as_empty() {
    let mut broker = Broker::new();
    broker.record(&[topic(), partition(1, ME, &[ME], &[ME])]);
    let later = StartNumber::new(40);
    let broker = broker.restart_after(true, |engine| {
        engine.take_start_after(later).unwrap();
    });
    assert!(broker.held().is_none());
    let broker = broker.restart(true);
    assert!(broker.held().is_none(), "nor does the next start know");
}

#[test]
fn a_corrupt_replica_is_rebuilt_only_after_it_leaves_the_isr_and_the_leader_epoch_advances() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
    broker.append();
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    let held = broker.held().unwrap();
    held.quarantine("for the test".into());
    assert_eq!(broker.reconcile.deps.partitions.offline().len(), 1);
    let look = |broker: &Broker| {
        broker.reconcile.note_unused(&broker.image);
        broker.reconcile.rebuild_all(&broker.image, &now)
    };
    assert_eq!(look(&broker), 0, "it is in sync");
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[OTHER])]);
    assert_eq!(look(&broker), 0, "the leader may still rely on its reports");
    broker.change(&[partition(3, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    assert_eq!(look(&broker), 0, "it is in sync");
    broker.change(&[partition(3, OTHER, &[ME, OTHER], &[OTHER])]);
    assert_eq!(look(&broker), 1);
    assert!(held.is_retired());
    let rebuilt = broker.held().unwrap();
    assert_eq!(rebuilt.log().end(), Offset::ZERO);
    assert!(broker.is_followed());
    assert!(broker.reconcile.deps.partitions.offline().is_empty());
    let entries = std::fs::read_dir(broker.dir.path()).unwrap();
    let mut names = entries.map(|entry| entry.unwrap().file_name());
    let is_kept = names.any(|name| name.to_string_lossy().contains(".damaged-"));
    assert!(is_kept, "every byte is kept");
    drop(broker.engine);
}

/// All disks fill up together, and the leader dies. Its successor was being filled from a compacted log, and lacks the
/// space to lower its settled end. It leads, so that all records can be read, and accepts appends again once there is space.
#[test]
fn a_replica_with_a_full_disk_stays_online_when_the_leader_epoch_changes() {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    broker.append();
    let log = Arc::clone(broker.held().unwrap().log());
    cleaned::settle_at(&log, Offset::new(5)).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    broker.change(&[partition(2, ME, &[ME, OTHER], &[ME])]);
    let held = broker.held().unwrap();
    let append = || append_to(&held, Acks::Leader);
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(2)));
    assert_eq!(held.offline_reason(), None);
    assert_eq!(held.high_watermark(), Offset::new(1));
    for _ in 0..2 {
        let refused = append().unwrap_err();
        assert!(
            matches!(refused, PartitionAppendError::EpochNotWritten(_)),
            "{refused}"
        );
        assert!(broker.reconcile.has_unfinished());
        broker.reconcile.finish(&broker.image, &now);
    }
    disk.set_capacity(None);
    broker.reconcile.finish(&broker.image, &now);
    assert!(!broker.reconcile.has_unfinished());
    assert_eq!(append().unwrap().base_offset, Some(Offset::new(1)));
}

/// Thousands of partitions change their roles or go away at the same moment.
#[test]
fn a_leader_change_needs_no_fsync_and_a_topic_deletion_needs_exactly_one() {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    broker.append();
    let before = disk.syncs();
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    broker.change(&[partition(3, ME, &[ME, OTHER], &[ME])]);
    assert_eq!(broker.held().unwrap().leads_in(), Some(LeaderEpoch::new(3)));
    assert_eq!(disk.syncs(), before);
    let id = broker.held().unwrap().topic_id();
    broker.change(&[MetadataRecord::TopicDeleted { id }]);
    assert!(broker.held().is_none());
    assert_eq!(disk.syncs(), before + 1);
}

/// A topic is created while the disk is full. Its replica does not count as damaged, and is created once
/// there is space.
#[test]
fn creating_a_partition_log_on_a_full_disk_is_retried_until_space_is_free() {
    let (mut broker, disk) = Broker::simulated();
    disk.set_capacity(Some(disk.used_bytes()));
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    assert!(broker.held().is_none());
    let partitions = Arc::clone(&broker.reconcile.deps.partitions);
    assert_eq!(partitions.offline_count(), 1);
    assert!(
        partitions.offline().is_empty(),
        "the controller would take it for lost"
    );
    broker.reconcile.finish(&broker.image, &now);
    assert!(broker.held().is_none());
    disk.set_capacity(None);
    broker.reconcile.finish(&broker.image, &now);
    let held = broker.held().unwrap();
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(1)));
    assert_eq!(partitions.offline_count(), 0);
}

/// Every rebuild costs a leader epoch, so a bad disk must not cause too many.
#[test]
fn rebuilds_of_a_replica_that_keeps_failing_back_off_exponentially() {
    let mut broker = Broker::holding(partition(1, OTHER, &[ME, OTHER], &[OTHER]));
    let partitions = Arc::clone(&broker.reconcile.deps.partitions);
    let mut rebuilt_at = Vec::new();
    for second in 0..3600 {
        let at = Moment::from_millis(second * 1000);
        broker.held().unwrap().quarantine("the disk failed".into());
        broker.reconcile.note_unused(&broker.image);
        // The controller's reaction to a heartbeat that asks for a rebuild.
        for requested in partitions.to_rebuild(at) {
            let epoch = requested.leader_epoch.get() + 1;
            broker.change(&[partition(epoch, OTHER, &[ME, OTHER], &[OTHER])]);
        }
        if broker.reconcile.rebuild_all(&broker.image, &|| at) > 0 {
            rebuilt_at.push(second);
        }
    }
    assert_eq!(
        rebuilt_at[..6],
        [0, 10, 30, 70, 150, 310],
        "the first at once"
    );
    assert!(rebuilt_at.len() < 14, "{rebuilt_at:?}");
}

/// The roles of one image wait for the disk while the next image gives the leadership to another broker. This
/// broker gives it up in time, and applying the rest of the earlier image does not take it back.
#[test]
fn applying_an_older_metadata_image_does_not_restore_a_lost_leadership() {
    let mut broker = Broker::new();
    let nothing = broker.image.clone();
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    let held = broker.held().unwrap();
    let earlier = broker.image.clone();
    broker.record(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    let latest = Arc::new(broker.image.clone());
    broker.reconcile.give_up_leaderships(&earlier, &latest);
    assert_eq!(held.leads_in(), None);
    broker.reconcile.apply(&nothing, &earlier, &now, || {});
    assert_eq!(held.leads_in(), None);
    // The same holds if the log was still being created when the leadership was lost.
    let mut broker = Broker::new();
    broker.reconcile.give_up_leaderships(&earlier, &latest);
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    assert_eq!(broker.held().unwrap().leads_in(), None);
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    assert!(broker.is_followed());
}

/// One thread gives up leaderships and another one takes roles, and they see different images. The leadership of this
/// broker began in an image that only the second thread has seen.
#[test]
fn a_replaced_leader_steps_down_even_if_it_skipped_the_metadata_update_that_elected_it() {
    for is_new_topic in [false, true] {
        let mut broker = Broker::new();
        if !is_new_topic {
            broker.change(&[topic(), partition(1, OTHER, &[ME, OTHER], &[ME, OTHER])]);
        }
        let seen = broker.image.clone();
        if is_new_topic {
            broker.change(&[topic()]);
        }
        broker.change(&[partition(2, ME, &[ME, OTHER], &[ME, OTHER])]);
        let held = broker.held().unwrap();
        assert_eq!(held.leads_in(), Some(LeaderEpoch::new(2)));
        broker.give_up_for(&seen, &partition(3, OTHER, &[ME, OTHER], &[ME, OTHER]));
        assert_eq!(held.leads_in(), None, "new topic: {is_new_topic}");
    }
}

/// The lease is renewed before the logs are removed, and a successor may have committed more records.
#[test]
fn the_leadership_of_a_deleted_topic_is_given_up() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
    for id in [6, 8].map(|byte| TopicId::from_bytes([byte; 16])) {
        broker.give_up_for(&broker.image, &MetadataRecord::TopicDeleted { id });
        assert!(broker.held().unwrap().leads_in().is_some());
    }
    broker.give_up_for(&broker.image, &MetadataRecord::TopicDeleted { id: TOPIC });
    assert_eq!(broker.held().unwrap().leads_in(), None);
    // An earlier image that is applied late does not bring it back.
    broker.change(&[partition(2, ME, &[ME, OTHER], &[ME, OTHER])]);
    assert_eq!(broker.held().unwrap().leads_in(), None);
}

#[test]
fn requests_for_a_deleted_topic_get_unknown_topic_id_even_before_its_replicas_are_removed() {
    let broker = Broker::holding(partition(1, ME, &[ME], &[ME]));
    broker.give_up_for(&broker.image, &MetadataRecord::TopicDeleted { id: TOPIC });
    let leaders = crate::leaders::Leaders {
        node: ME,
        partitions: &broker.reconcile.deps.partitions,
        image: &broker.reconcile.latest,
    };
    assert!(broker.held().is_some());
    assert_eq!(
        leaders.find(key(), None).unwrap_err().code,
        ErrorCode::UnknownTopicId
    );
}

/// The thread that takes roles may be the first to apply an image. Giving up leaderships must not end its new role as a
/// follower.
#[test]
fn resigning_as_leader_does_not_stop_fetching_if_the_replica_has_already_become_a_follower() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
    let seen = broker.image.clone();
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    assert!(broker.is_followed());
    let latest = Arc::new(broker.image.clone());
    broker.reconcile.give_up_leaderships(&seen, &latest);
    assert!(broker.is_followed());
}

/// The topic was `replicated` for a while, in images that this broker skipped: its own settings never changed. The
/// controller relies on the disk as soon as this broker reports the metadata.
#[test]
fn switching_a_topic_to_fsynced_writes_stays_pending_until_existing_records_are_fsynced() {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], &[ME, OTHER])]);
    let held = broker.held().unwrap();
    append_to(&held, Acks::Leader).unwrap();
    // The name of a new segment must be synced too, which needs a file descriptor.
    held.log().roll().unwrap();
    assert_eq!(held.log().durable_end(), Offset::ZERO);
    let unsettled = MetadataRecord::TopicSettled {
        id: TOPIC,
        settled: false,
    };
    // The thread that applies the metadata does not wait for file descriptors.
    disk.set_out_of_descriptors(true);
    broker.change(&[unsettled, partition(2, OTHER, &[ME, OTHER], &[ME, OTHER])]);
    broker.reconcile.finish(&broker.image, &now);
    assert!(broker.reconcile.has_unsynced());
    disk.set_out_of_descriptors(false);
    broker.reconcile.finish(&broker.image, &now);
    assert!(!broker.reconcile.has_unsynced());
    assert_eq!(held.log().durable_end(), Offset::new(1));
}

#[test]
fn a_new_leader_with_a_full_disk_continues_at_the_remote_log_end_once_space_is_freed() {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, OTHER, &[ME, OTHER], &[OTHER])]);
    broker.change(&[MetadataRecord::TierChanged {
        topic_id: key().0,
        partition: key().1,
        pointer: crate::partition::tier_tests::pointer(3, 9, 1),
    }]);
    let held = broker.held().unwrap();
    assert_eq!(held.log_start(), Offset::new(3));
    disk.set_capacity(Some(disk.used_bytes()));
    broker.change(&[partition(2, ME, &[ME, OTHER], &[ME])]);
    broker.reconcile.finish(&broker.image, &now);
    assert_eq!((held.leads_in(), held.offline_reason()), (None, None));
    disk.set_capacity(None);
    broker.reconcile.finish(&broker.image, &now);
    assert!(!broker.reconcile.has_unfinished());
    let appended = append_to(&held, Acks::Leader).unwrap();
    assert_eq!(appended.base_offset, Some(Offset::new(9)));
}
