//! The simulation detects broken rules: each mutant within 200 seeds, or with its own scenario if the violation needs
//! several rare events at once.
#![cfg(feature = "mutants")]
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

use highwater_coordination::active_controller::{ActiveController, Situation};
use highwater_coordination::cluster_image::ClusterImage;
use highwater_coordination::controller as decide;
use highwater_coordination::groups::mutant::{self as groups, Mutant as GroupMutant};
use highwater_coordination::moment::Moment;
use highwater_coordination::mutant::{Mutant, switch_on};
use highwater_coordination::partition_follower::{FollowedAnswer, LogPosition, PartitionFollower};
use highwater_coordination::partition_leader::{
    FollowerFetch, PartitionLeader, PartitionView, ReplicaView, TakeOver, WrittenMeans,
};
use highwater_coordination::transactions::mutant::{
    self as transactions, Mutant as TransactionMutant,
};
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, StartNumber,
    TopicId,
};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, ConfigChange, EpochEnd, JoinClusterRequest, Listener,
    RegisterBrokerRequest, ReportDeathRequest, SessionEnd,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::mutant::{self as replica, Mutant as ReplicaMutant};
use highwater_simulation::plan::{Focus, Plan};
use highwater_simulation::run_plan;
use highwater_storage::mutant::{self as storage, Mutant as StorageMutant};

/// Each mutant must be detected within this number of seeds.
const SEEDS: u64 = 200;

/// The rules of storage that matter for several replicas, or after a crash, and the plans that need them most.
///
/// Some others that concern several replicas need more rare events at once, and have their own tests:
///
/// - `SettledBeyondEnd`: an operator elects a replica that is still being filled, and new tombstones are compacted there.
/// - `MarkerNotSettled`: a new replica gets a batch of a transaction, and the marker goes everywhere else before it gets that.
/// - `LateMarkerAccepted`: a marker arrives late, just when its producer has begun the next transaction in the same partition.
const OF_STORAGE: [(StorageMutant, Option<Focus>); 13] = [
    (StorageMutant::CopyProvesDeath, None),
    (StorageMutant::TombstonesNotSettled, None),
    (StorageMutant::SealBeforeSync, None),
    (StorageMutant::FillerOverEpochs, None),
    (StorageMutant::LastBatchClean, None),
    (StorageMutant::CutBelowCleanEnd, None),
    (StorageMutant::EpochOfTransactionIgnored, None),
    (StorageMutant::DecidedIsStable, None),
    (StorageMutant::SealForgetsAborted, None),
    (StorageMutant::AbortedKeyCounts, None),
    (StorageMutant::MarkerGoesFirst, Some(Focus::Transactions)),
    (
        StorageMutant::EntryOutlivesMarker,
        Some(Focus::Transactions),
    ),
    (StorageMutant::GuardNotCompared, Some(Focus::Transactions)),
];

/// The rules of groups that the simulation reaches within 200 seeds. `tests/tests/mutants.rs` names a test for each of the others.
const OF_GROUPS: [GroupMutant; 3] = [
    GroupMutant::OwnerLostWhenReassigned,
    GroupMutant::AdvancedUnheard,
    GroupMutant::LateCommitCounts,
];

/// The rules of transactions that the simulation reaches within 200 seeds. `tests/tests/mutants.rs` names a test for each of the others.
const OF_TRANSACTIONS: [TransactionMutant; 7] = [
    TransactionMutant::OtherResultAccepted,
    TransactionMutant::ResultOutlivesProducer,
    TransactionMutant::EmptyAbortKeepsEpoch,
    TransactionMutant::OneMarkerSuffices,
    TransactionMutant::MarkersForgotten,
    TransactionMutant::TimeoutForgotten,
    TransactionMutant::NothingHeld,
];

#[test]
fn every_broken_rule_is_noticed_within_200_seeds() {
    let mut unnoticed = Vec::new();
    for mutant in Mutant::ALL {
        if scenario_notices(mutant) {
            println!("{mutant:?}: its scenario");
            continue;
        }
        unnoticed.extend(survivor(mutant, switch_on, None));
    }
    for mutant in ReplicaMutant::IN_SIMULATION {
        let focus = match mutant {
            ReplicaMutant::AnsweredBeforeWatermark | ReplicaMutant::ReadNotParked => {
                Some(Focus::Counters)
            }
            ReplicaMutant::MarkerRepeatedAtOnce => Some(Focus::OlderTransactions),
            ReplicaMutant::StaleLogContinued => Some(Focus::Exiles),
            _ => None,
        };
        unnoticed.extend(survivor(mutant, replica::switch_on, focus));
    }
    // Markers are a response of their coordinator: with this mutant, they are sent before the decision is committed.
    unnoticed.extend(survivor(
        ReplicaMutant::AnsweredBeforeWatermark,
        replica::switch_on,
        Some(Focus::Transactions),
    ));
    for (mutant, focus) in OF_STORAGE {
        unnoticed.extend(survivor(mutant, storage::switch_on, focus));
    }
    for mutant in OF_GROUPS {
        unnoticed.extend(survivor(mutant, groups::switch_on, Some(Focus::Groups)));
    }
    for mutant in OF_TRANSACTIONS {
        let focus = match mutant {
            TransactionMutant::ResultOutlivesProducer => Focus::Rivals,
            _ => Focus::Transactions,
        };
        unnoticed.extend(survivor(mutant, transactions::switch_on, Some(focus)));
    }
    assert!(
        unnoticed.is_empty(),
        "not noticed within {SEEDS} seeds: {unnoticed:?}"
    );
}

/// The name of a mutant, if no seed violates an invariant with it.
fn survivor<M: Copy + std::fmt::Debug>(
    mutant: M,
    switch_on: fn(Option<M>),
    focus: Option<Focus>,
) -> Option<String> {
    let plan_of = |seed| focus.map_or_else(|| Plan::of(seed), |focus| Plan::with(seed, focus));
    let run = |seed| run_plan(seed, plan_of(seed), false);
    switch_on(Some(mutant));
    let found = (0..SEEDS).find_map(|seed| Some((seed, run(seed).violation?)));
    switch_on(None);
    if let Some((seed, violation)) = &found {
        println!(
            "{mutant:?}: seed {seed}, {}: {}",
            violation.rule, violation.what
        );
    }
    found.is_none().then(|| format!("{mutant:?}"))
}

/// Whether the scenario of a mutant, if it has one, succeeds without the mutant and fails with it.
fn scenario_notices(mutant: Mutant) -> bool {
    let goes_well = match mutant {
        Mutant::WatermarkBeforeDivergence => a_log_that_parted_is_not_believed_committed,
        Mutant::LateRegistrationCounts => a_late_registration_changes_nothing,
        Mutant::SyncedAtOnce => what_was_acknowledged_from_memory_may_be_lost,
        Mutant::RestoredStaysEligible => a_restored_directory_lacks_synced_records,
        Mutant::SettingsBeforeIsr => a_lower_minimum_commits_nothing_by_the_old_in_sync_replicas,
        Mutant::DeadUnfenced => a_late_heartbeat_does_not_unfence_the_dead,
        _ => return false,
    };
    assert!(goes_well(), "{mutant:?}: the scenario fails without it");
    switch_on(Some(mutant));
    let notices = !goes_well();
    switch_on(None);
    notices
}

/// The second start of a broker is already registered and fenced when a delayed registration of its first start
/// arrives.
fn a_late_registration_changes_nothing() -> bool {
    let node_id = NodeId::new(1);
    let directory = DirectoryId::from_bytes([1; 16]);
    let first = JoinClusterRequest {
        directory,
        node_id: Some(node_id),
        listeners: vec![Listener::for_clients("host", 1)],
        metadata_versions: MetadataVersions::KNOWN,
    };
    let started = |start| RegisterBrokerRequest {
        node_id,
        directory,
        incarnation: IncarnationId::from_bytes([start; 16]),
        start: StartNumber::new(start.into()),
        listeners: vec![Listener::for_clients("host", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
        session_end: SessionEnd::Unclean,
        last_broker_epoch: None,
        abandoned_starts: Vec::new(),
        damaged: Vec::new(),
    };
    let mut image = ClusterImage::default();
    let created = decide::create_cluster(&image, ClusterId::from_bytes([1; 16]), &first).unwrap();
    for record in created.records {
        image.apply(&record).unwrap();
    }
    for (epoch, start) in [(10, 2), (20, 1)] {
        let epoch = BrokerEpoch::new(epoch);
        let decision =
            decide::register_broker(&image, &started(start), epoch, false, &|_| false).unwrap();
        for record in decision.records {
            image.apply(&record).unwrap();
        }
    }
    image.broker(node_id).unwrap().epoch() == Some(BrokerEpoch::new(10))
}

/// A broker has registered, and is killed. Its first heartbeat arrives after the report of its death.
fn a_late_heartbeat_does_not_unfence_the_dead() -> bool {
    let (node_id, broker_epoch) = (NodeId::new(1), BrokerEpoch::new(2));
    let directory = DirectoryId::from_bytes([1; 16]);
    let listeners = vec![Listener::for_clients("host", 1)];
    let joined = MetadataRecord::NodeJoined {
        node_id,
        directory,
        listeners: listeners.clone(),
        metadata_versions: MetadataVersions::KNOWN,
    };
    let registered = MetadataRecord::BrokerRegistered {
        node_id,
        broker_epoch,
        directory,
        incarnation: IncarnationId::from_bytes([1; 16]),
        start: StartNumber::FIRST,
        listeners,
        rack: None,
        version: String::new(),
        metadata_versions: MetadataVersions::KNOWN,
    };
    let mut image = ClusterImage::default();
    image.apply(&joined).unwrap();
    image.apply(&registered).unwrap();
    let now = Situation {
        term: Some(1),
        image: &image,
        index: 2,
        now_ms: 0,
    };
    let own = IncarnationId::from_bytes([2; 16]);
    let mut policy = ActiveController::new(NodeId::new(2), own, Plan::of(0).policy);
    let report = ReportDeathRequest {
        node_id,
        directory,
        broker_epoch,
    };
    let decision = policy.decide_death(&now, &report).unwrap();
    assert!(decision.records.is_empty(), "it is fenced already");
    let heartbeat = BrokerHeartbeatRequest {
        node_id,
        broker_epoch,
        metadata_index: now.index,
        wants_fence: false,
        wants_shutdown: false,
        offline: Vec::new(),
        to_rebuild: Vec::new(),
        log_bytes: 0,
        disk_free_bytes: 1,
        disk_total_bytes: 1,
    };
    let judged = policy.decide_heartbeat(&now, &heartbeat).unwrap();
    judged.reply.fenced()
}

/// A follower has offsets 2 and 3 of an earlier epoch. Its leader's log diverges at offset 3, and has a high watermark
/// of 9. The follower must not consider its own record at offset 3 committed.
fn a_log_that_parted_is_not_believed_committed() -> bool {
    let known = Offset::new(2);
    let mut follower = PartitionFollower::new(NodeId::new(1), LeaderEpoch::new(4), false, known);
    let log = LogPosition {
        log_start: Offset::ZERO,
        log_end: Offset::new(4),
        last_epoch: Some(LeaderEpoch::new(1)),
    };
    let end_of = |end| EpochEnd {
        epoch: LeaderEpoch::new(1),
        end: Offset::new(end),
    };
    let ask = follower.ask(log);
    let parted = FollowedAnswer::Diverges(end_of(3));
    let _ = follower.on_answer(&ask, parted, Offset::new(9), log, |_| Some(end_of(4)));
    follower.high_watermark() == known
}

/// Brokers 1 and 2 are in sync, and broker 3 is eligible with a shorter log. Nothing can be committed, because
/// `min.insync.replicas` is 3. Then a single metadata update lowers it to 2 and removes broker 2 from the ISR.
fn a_lower_minimum_commits_nothing_by_the_old_in_sync_replicas() -> bool {
    let view = |partition_epoch, isr: &[u32], isr_min| PartitionView {
        partition_epoch,
        recovering: false,
        isr: isr.iter().map(|node| NodeId::new(*node)).collect(),
        isr_min,
        written_means: WrittenMeans::Appended,
        replicas: (1..=3)
            .map(|node| {
                let broker = ReplicaView {
                    epoch: Some(BrokerEpoch::new(node.into())),
                    is_active: true,
                };
                (NodeId::new(node), broker)
            })
            .collect(),
    };
    let (epoch, end) = (LeaderEpoch::new(1), Offset::new(22));
    let mut leader = PartitionLeader::new(TakeOver {
        node: NodeId::new(1),
        epoch,
        view: view(1, &[1, 2], 3),
        lag_ms_max: 1000,
        log_end: end,
        durable_end: end,
        high_watermark: Offset::new(20),
        now: Moment::default(),
    });
    let fetch = FollowerFetch {
        follower: NodeId::new(2),
        broker_epoch: BrokerEpoch::new(2),
        leader_epoch: epoch,
        offset: end,
        last_epoch: None,
        durable_end: end,
        clean_end: None,
        is_report: false,
    };
    let agreed = leader.on_fetch(&fetch, Offset::ZERO, |_| None, Moment::default());
    assert!(agreed.is_ok());
    leader.on_image(&view(2, &[1], 2), Moment::default());
    leader.high_watermark() == Offset::new(20)
}

/// A `replicated` topic becomes `synced`. One of its two brokers loses power before it has synced the records that it
/// acknowledged from memory.
fn what_was_acknowledged_from_memory_may_be_lost() -> bool {
    let synced = decide::DurabilityChange::ToSynced;
    !stays_eligible(Some(synced), Some(BrokerEpoch::new(1)))
}

/// One of the two brokers of a `synced` topic restarts with a data directory from a backup.
fn a_restored_directory_lacks_synced_records() -> bool {
    !stays_eligible(None, None)
}

/// Whether one of two brokers stays eligible in a topic after an unclean end. `change`: the topic has just changed its
/// durability. `last_broker_epoch`: the last broker epoch that is stored in the broker's directory.
fn stays_eligible(
    change: Option<decide::DurabilityChange>,
    last_broker_epoch: Option<BrokerEpoch>,
) -> bool {
    let nodes = [1, 2].map(NodeId::new);
    let registered = |node_id: NodeId, start: u8| RegisterBrokerRequest {
        node_id,
        directory: DirectoryId::from_bytes([1; 16]),
        incarnation: IncarnationId::from_bytes([start; 16]),
        start: StartNumber::new(start.into()),
        listeners: vec![Listener::for_clients("host", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
        session_end: SessionEnd::Unclean,
        last_broker_epoch: None,
        abandoned_starts: Vec::new(),
        damaged: Vec::new(),
    };
    let mut image = ClusterImage::default();
    let apply = |image: &mut ClusterImage, records: Vec<MetadataRecord>| {
        for record in records {
            image.apply(&record).unwrap();
        }
    };
    for node_id in nodes {
        let joined = MetadataRecord::NodeJoined {
            node_id,
            directory: DirectoryId::from_bytes([1; 16]),
            listeners: vec![Listener::for_clients("host", 1)],
            metadata_versions: MetadataVersions::KNOWN,
        };
        apply(&mut image, vec![joined]);
        let epoch = BrokerEpoch::new(node_id.get().into());
        let start = registered(node_id, 1);
        let started = decide::register_broker(&image, &start, epoch, false, &|_| false).unwrap();
        apply(&mut image, started.records);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        apply(&mut image, ready.records);
    }
    let topic = decide::CreateTopic {
        id: TopicId::from_bytes([7; 16]),
        name: "orders",
        partitions: 1,
        replicas: 2,
        isr_min: 2,
        configs: Vec::new(),
        assigned: Vec::new(),
    };
    let created = decide::create_topic(&image, &topic).unwrap();
    apply(&mut image, created.records);
    if let Some(durability) = change {
        let change = ConfigChange {
            key: "durability".to_owned(),
            value: Some("synced".to_owned()),
        };
        let changed =
            decide::alter_topic_config(&image, "orders", 2, vec![change], durability).unwrap();
        apply(&mut image, changed.records);
    }
    let (mut again, epoch) = (registered(nodes[0], 2), BrokerEpoch::new(10));
    again.last_broker_epoch = last_broker_epoch;
    let back = decide::register_broker(&image, &again, epoch, false, &|_| true).unwrap();
    apply(&mut image, back.records);
    let partition = &image.topic("orders").unwrap().partitions[0];
    partition.elr.contains(&nodes[0])
}
