//! The simulation detects broken rules: each mutant within 200 seeds, or with its own scenario if the violation needs
//! several rare events at once.
//!
//! `.ci/run simulation` runs it in an optimized build.
#![cfg(feature = "mutants")]
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

#[path = "mutants/comparisons.rs"]
mod comparisons;
#[path = "mutants/half_alive.rs"]
mod half_alive;
#[path = "mutants/silences.rs"]
mod silences;

use highwater_coordination::active_controller::{ActiveController, Situation};
use highwater_coordination::cluster_image::{ClusterImage, PartitionImage};
use highwater_coordination::controller as decide;
use highwater_coordination::groups::mutant::{self as groups, Mutant as GroupMutant};
use highwater_coordination::moment::Moment;
use highwater_coordination::mutant::{Mutant, switch_on};
use highwater_coordination::partition_follower::{FollowedAnswer, LogPosition, PartitionFollower};
use highwater_coordination::partition_leader::{
    AckState, Departure, FollowerFetch, PartitionLeader, PartitionView, ReplicaView, TakeOver,
    WrittenMeans,
};
use highwater_coordination::queues::mutant::{self as queues, Mutant as QueueMutant};
use highwater_coordination::transactions::mutant::{
    self as transactions, Mutant as TransactionMutant,
};
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionId,
    StartNumber, TopicId, TopicName,
};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, ConfigChange, EpochEnd, JoinClusterRequest, Listener,
    RegisterBrokerRequest, RemoveNodeRequest, ReplicaMove, ReportDeathRequest, SessionEnd,
};
use highwater_protocol::metadata_record::ExtendedMetadataRecord as MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::mutant::{self as replica, Mutant as ReplicaMutant};
use highwater_simulation::plan::{Focus, Plan};
use highwater_simulation::run_plan;
use highwater_storage::mutant::{self as storage, Mutant as StorageMutant};
use highwater_tier::mutant::{self as tier, Mutant as TierMutant};

/// Each mutant must be detected within this number of seeds.
const SEEDS: u64 = 200;

/// The rules of storage that matter for several replicas, or after a crash, and the plans that need them most.
///
/// Some others that concern several replicas need more rare events at once, and have their own tests:
///
/// - `SettledBeyondEnd`: an operator elects a replica that is still being filled, and new tombstones are compacted there.
/// - `MarkerNotSettled`: a new replica gets a batch of a transaction, and the marker goes everywhere else before it gets that.
/// - `LateMarkerAccepted`: a marker arrives late, just when its producer has begun the next transaction in the same partition.
/// - `TruncationNotFenced`: a follower truncates at the base of a segment that has entries, and stops before the tail passes them.
const OF_STORAGE: [(StorageMutant, Option<Focus>); 18] = [
    (StorageMutant::JournalNotSynced, Some(Focus::Journal)),
    (StorageMutant::JournalNotReplayed, Some(Focus::Journal)),
    (StorageMutant::JournalSkipsGap, Some(Focus::Journal)),
    (StorageMutant::TailIgnoresPins, Some(Focus::Journal)),
    (StorageMutant::CopyProvesDeath, None),
    (StorageMutant::TombstonesNotSettled, None),
    (StorageMutant::ArrivalIgnored, Some(Focus::WrongBroker)),
    (StorageMutant::CopyForgetsArrival, Some(Focus::WrongBroker)),
    (StorageMutant::SealBeforeSync, None),
    (StorageMutant::FillerOverEpochs, None),
    (StorageMutant::LastBatchClean, None),
    (StorageMutant::EpochOfTransactionIgnored, None),
    (StorageMutant::DecidedIsStable, None),
    (StorageMutant::SealForgetsAborted, None),
    (StorageMutant::AbortedKeyCounts, None),
    (StorageMutant::MarkerGoesFirst, Some(Focus::Transactions)),
    (
        StorageMutant::EntryOutlivesMarker,
        Some(Focus::Transactions),
    ),
    (StorageMutant::GuardNotCompared, Some(Focus::Rivals)),
];

/// The rules of groups that the simulation reaches within 200 seeds. `tests/mutants` names a test for each of the others.
const OF_GROUPS: [GroupMutant; 3] = [
    GroupMutant::OwnerLostWhenReassigned,
    GroupMutant::AdvancedUnheard,
    GroupMutant::LateCommitCounts,
];

/// The rules of transactions that the simulation reaches within 200 seeds. `tests/mutants` names a test for each of the others.
const OF_TRANSACTIONS: [TransactionMutant; 7] = [
    TransactionMutant::OtherResultAccepted,
    TransactionMutant::ResultOutlivesProducer,
    TransactionMutant::EmptyAbortKeepsEpoch,
    TransactionMutant::OneMarkerSuffices,
    TransactionMutant::MarkersForgotten,
    TransactionMutant::TimeoutForgotten,
    TransactionMutant::NothingHeld,
];

/// The rules of tiered storage that the simulation reaches, each with the seed to try first.
const OF_TIERS: [(TierMutant, u64); 8] = [
    (TierMutant::UploadBeyondStable, 1),
    (TierMutant::NamesRepeat, 0),
    (TierMutant::SweepRunningRound, 47),
    (TierMutant::CopyAppendedPastSettled, 17),
    (TierMutant::TrimMakesNoRound, 34),
    (TierMutant::BlockNotVerified, 24),
    (TierMutant::TierHidesAborted, 8),
    (TierMutant::OneAnswerProvesLoss, 14),
];

/// The same for the replicas of tiered partitions. `UnconfirmedFollowerContinued` has its own test: the local log of a leader
/// rarely starts within the diverged records of a follower.
const OF_TIERED_REPLICAS: [(ReplicaMutant, u64); 3] = [
    (ReplicaMutant::EvictedBeforeCommit, 0),
    (ReplicaMutant::ResumedWithoutProducers, 19),
    (ReplicaMutant::TakeOverIgnoresTier, 42),
];

/// The same for queues. `tests/mutants` names a test for each of the others.
const OF_QUEUES: [(QueueMutant, u64); 12] = [
    (QueueMutant::SettledBeforeCommit, 0),
    (QueueMutant::LoadDoesNotFence, 38),
    (QueueMutant::UnconfirmedPageForgotten, 3),
    (QueueMutant::KeyFreedEarly, 8),
    (QueueMutant::DoneBeforeDeadLetter, 0),
    (QueueMutant::NextSurvivesTruncation, 8),
    (QueueMutant::KeyFreedByLoad, 49),
    (QueueMutant::LateVerdictCounts, 1),
    (QueueMutant::ExpiredNotCounted, 2),
    (QueueMutant::CompactedNotCounted, 11),
    (QueueMutant::ExpiredWithoutLetter, 2),
    (QueueMutant::LettersNotHeld, 4),
];

#[test]
fn the_simulation_catches_every_mutant_within_200_seeds() {
    // Here, because a mutant is on for the whole process.
    a_marker_at_a_former_leader_is_lost_only_without_both_rules();
    let mut unnoticed = Vec::new();
    for mutant in Mutant::ALL {
        if scenario_notices(mutant) || half_alive::trial_notices(mutant) {
            println!("{mutant:?}: its scenario");
            continue;
        }
        let focus = match mutant {
            Mutant::MoveDropsFormerLeader
            | Mutant::ShutdownDropsFormerLeader
            | Mutant::UnheardReplicaDropped => Some(Focus::Handovers),
            Mutant::LeaseOutlastsVouch
            | Mutant::VouchedAfterGivingUp
            | Mutant::OneWitnessSuffices => Some(Focus::Silences),
            Mutant::TierCommitUnfenced => Some(Focus::Tiers),
            Mutant::CandidateLeadsUnseen | Mutant::StampsByOwnClock | Mutant::ExpiresByOwnClock => {
                Some(Focus::WrongBroker)
            }
            Mutant::OwnPauseCounts => Some(Focus::LoneFaults),
            _ => None,
        };
        unnoticed.extend(survivor(mutant, switch_on, focus));
    }
    for mutant in ReplicaMutant::IN_SIMULATION {
        let focus = match mutant {
            ReplicaMutant::AnsweredBeforeWatermark | ReplicaMutant::ReadNotParked => {
                Some(Focus::Counters)
            }
            ReplicaMutant::MarkerRepeatedAtOnce => Some(Focus::OlderBrokers),
            ReplicaMutant::OvertakenMarkerWritten => Some(Focus::OlderTransactions),
            ReplicaMutant::StaleLogContinued => Some(Focus::Exiles),
            ReplicaMutant::FollowerServesLogEnd
            | ReplicaMutant::FollowerServesBeforeAgreement
            | ReplicaMutant::RedirectedBelowFollowerStart => Some(Focus::Racks),
            _ => None,
        };
        unnoticed.extend(survivor(mutant, replica::switch_on, focus));
    }
    // Markers are a response of their coordinator: with this mutant, they are sent before the decision is committed.
    let (early, focus) = (ReplicaMutant::AnsweredBeforeWatermark, Focus::Transactions);
    unnoticed.extend(survivor(early, replica::switch_on, Some(focus)));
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
    for (mutant, seed) in OF_QUEUES {
        unnoticed.extend(survivor_from(
            seed,
            mutant,
            queues::switch_on,
            Focus::Queues,
        ));
    }
    for (mutant, seed) in OF_TIERS {
        unnoticed.extend(survivor_from(seed, mutant, tier::switch_on, Focus::Tiers));
    }
    for (mutant, seed) in OF_TIERED_REPLICAS {
        unnoticed.extend(survivor_from(
            seed,
            mutant,
            replica::switch_on,
            Focus::Tiers,
        ));
    }
    assert!(
        unnoticed.is_empty(),
        "not noticed within {SEEDS} seeds: {unnoticed:?}"
    );
}

/// A former leader acknowledges the marker of a transaction that only its successor has. The handover prevents that, and so
/// does the write of every marker.
fn a_marker_at_a_former_leader_is_lost_only_without_both_rules() {
    let loses_marker = |seed| {
        let plan = Plan {
            unchecked: Some("R28"),
            ..Plan::with(seed, Focus::Handovers)
        };
        let violation = run_plan(seed, plan, false).violation;
        violation.is_some_and(|violation| violation.rule.starts_with('X'))
    };
    switch_on(Some(Mutant::MoveDropsFormerLeader));
    let seed = (0..SEEDS).find(|seed| {
        storage::switch_on(Some(StorageMutant::MarkerNotRepeated));
        let is_lost = loses_marker(*seed);
        storage::switch_on(None);
        is_lost && !loses_marker(*seed)
    });
    switch_on(None);
    println!("a marker at a former leader: seed {seed:?}");
    assert!(seed.is_some(), "no marker is lost within {SEEDS} seeds");
}

/// The name of a mutant, if no seed violates an invariant with it. Only the rules of witnesses are sought with witnesses:
/// early fencings and short leases would hide others, such as those of sessions.
fn survivor<M: Copy + std::fmt::Debug>(
    mutant: M,
    switch_on: fn(Option<M>),
    focus: Option<Focus>,
) -> Option<String> {
    survivor_from(0, mutant, switch_on, focus.unwrap_or(Focus::NoWitnesses))
}

/// The same, beginning with the seed `first`.
fn survivor_from<M: Copy + std::fmt::Debug>(
    first: u64,
    mutant: M,
    switch_on: fn(Option<M>),
    focus: Focus,
) -> Option<String> {
    let run = |seed| run_plan(seed, Plan::with(seed, focus), false);
    switch_on(Some(mutant));
    let found = (first..SEEDS)
        .chain(0..first)
        .find_map(|seed| Some((seed, run(seed).violation?)));
    switch_on(None);
    if let Some((seed, violation)) = &found {
        let (rule, what) = (&violation.rule, &violation.what);
        println!("{mutant:?}: seed {seed} of {focus:?}, {rule}: {what}");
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
        Mutant::RaisedFactorForgotten => a_raised_topic_is_stored_with_its_number,
        Mutant::LoweredFactorForgotten => a_lowered_topic_is_stored_with_its_number,
        Mutant::ExtraReplicaForgotten => a_removed_node_leaves_a_replica_to_rebuild,
        Mutant::JoinsWithDeletedRecords => a_follower_with_deleted_records_does_not_join,
        Mutant::TrimmedWithoutEligible => a_deletion_waits_for_eligible_replicas,
        Mutant::NoRoomIsBalanced => moves_wait_for_a_disk_with_room,
        Mutant::RemovedWhileItServes => a_node_that_shuts_down_keeps_its_replicas,
        Mutant::NeededVoterRemoved => a_voter_that_shuts_down_stays_while_it_is_needed,
        Mutant::ElectedByLength => comparisons::a_log_that_contains_no_other_is_not_confirmed,
        Mutant::FailedLeaveOneByOne => comparisons::brokers_that_die_together_all_stay_eligible,
        Mutant::HeartbeatAfterQuestionIgnored => silences::a_heartbeat_comes_before_the_turn,
        Mutant::VouchWithoutSession => silences::a_witness_restarts_after_the_fencing,
        Mutant::FormerWitnessForgotten => silences::the_last_witness_that_vouches_is_killed,
        Mutant::EarlyFencedForgotten => silences::a_broker_that_was_fenced_early_still_vouches,
        Mutant::WitnessEpochIgnored => silences::a_witness_restarts_before_the_turn,
        Mutant::OneVouchSuffices => silences::two_of_five_brokers_vouch_for_each_other,
        Mutant::UnheardGivenUp => silences::a_broker_without_a_failover_timeout_is_cut_off,
        Mutant::IntroducedToNewcomer => silences::a_fifth_broker_joins_while_two_are_cut_off,
        Mutant::EarlyFencingEndsSession => silences::a_copy_waits_during_an_early_fencing,
        _ => return false,
    };
    assert!(goes_well(), "{mutant:?}: the scenario fails without it");
    switch_on(Some(mutant));
    let notices = !goes_well();
    switch_on(None);
    notices
}

fn listeners() -> Vec<Listener> {
    vec![Listener::for_clients("host", 1)]
}

fn joined(node_id: NodeId, directory: u8) -> MetadataRecord {
    MetadataRecord::NodeJoined {
        node_id,
        directory: DirectoryId::from_bytes([directory; 16]),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
    }
}

/// The first start of a broker whose node, directory and incarnation have this number.
fn registered(number: u8, broker_epoch: BrokerEpoch) -> MetadataRecord {
    MetadataRecord::BrokerRegistered {
        node_id: NodeId::new(number.into()),
        broker_epoch,
        directory: DirectoryId::from_bytes([number; 16]),
        incarnation: IncarnationId::from_bytes([number; 16]),
        start: StartNumber::FIRST,
        listeners: listeners(),
        rack: None,
        version: String::new(),
        metadata_versions: MetadataVersions::KNOWN,
    }
}

/// The request of a broker with directory 1, after an unclean end.
fn registration(node_id: NodeId, start: u8) -> RegisterBrokerRequest {
    RegisterBrokerRequest {
        node_id,
        directory: DirectoryId::from_bytes([1; 16]),
        incarnation: IncarnationId::from_bytes([start; 16]),
        start: StartNumber::new(start.into()),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
        session_end: SessionEnd::Unclean,
        last_broker_epoch: None,
        abandoned_starts: Vec::new(),
        damaged: Vec::new(),
    }
}

/// Adds the topic `orders`, which needs all of its replicas in sync.
fn with_orders(image: ClusterImage, partitions: u32, replicas: u16) -> ClusterImage {
    let topic = decide::CreateTopic {
        id: TopicId::from_bytes([7; 16]),
        name: "orders",
        partitions,
        replicas,
        isr_min: replicas,
        configs: Vec::new(),
        assigned: Vec::new(),
    };
    let created = decide::create_topic(&image, &topic).unwrap();
    applied(image, &created.records)
}

/// The controller on this node, and what it sees at an index of the metadata log.
fn controller(node: u8, image: &ClusterImage, index: u64) -> (ActiveController, Situation<'_>) {
    let own = IncarnationId::from_bytes([node; 16]);
    let policy = ActiveController::new(NodeId::new(node.into()), own, Plan::of(0).policy);
    let now = Situation {
        term: Some(1),
        image,
        index,
        now_ms: 0,
    };
    (policy, now)
}

/// Three nodes, and a topic with this stored replication factor whose partition is on all of them.
fn on_three_nodes(replicas: u16) -> ClusterImage {
    let id = TopicId::from_bytes([1; 16]);
    let nodes = [1, 2, 3].map(NodeId::new).to_vec();
    let version = MetadataVersions::KNOWN.highest;
    let mut records = vec![MetadataRecord::MetadataVersionRaised { version }];
    records.extend(nodes.iter().map(|node| joined(*node, node.get() as u8)));
    records.push(MetadataRecord::TopicCreated {
        id,
        name: TopicName::new("t").unwrap(),
        partitions: 1,
        replicas,
        isr_min: 1,
        configs: Vec::new(),
    });
    let partition = PartitionImage {
        replicas: nodes,
        ..Default::default()
    };
    records.push(partition.record(id, PartitionId::ZERO));
    applied(ClusterImage::default(), &records)
}

fn applied(mut image: ClusterImage, records: &[MetadataRecord]) -> ClusterImage {
    for record in records {
        image.apply(record).unwrap();
    }
    image
}

/// Broker 1 has both partitions of a topic, and broker 2 has not reported any room on its disk.
fn moves_wait_for_a_disk_with_room() -> bool {
    let with_broker = |image, number: u8| {
        let (node_id, broker_epoch) = (NodeId::new(number.into()), BrokerEpoch::new(1));
        let image = applied(image, &[registered(number, broker_epoch)]);
        let ready = decide::unfence_broker(&image, node_id, broker_epoch).unwrap();
        applied(image, &ready.records)
    };
    let image = with_broker(on_three_nodes(3), 1);
    let image = with_broker(with_orders(image, 2, 1), 2);
    let (mut policy, now) = controller(1, &image, 1);
    let (plan, _) = policy.plan_balancing(&now);
    plan.moves.is_empty() && plan.waiting > 0
}

fn a_raised_topic_is_stored_with_its_number() -> bool {
    let image = on_three_nodes(1);
    let records = decide::follow_moves(&image, None).records;
    applied(image, &records).topic("t").unwrap().replicas == 3
}

fn a_lowered_topic_is_stored_with_its_number() -> bool {
    let image = on_three_nodes(3);
    let wanted = ReplicaMove {
        topic: "t".to_owned(),
        partition: PartitionId::ZERO,
        replicas: Some(vec![NodeId::new(1)]),
    };
    let records = decide::move_replicas(&image, &[wanted], None).records;
    applied(image, &records).topic("t").unwrap().replicas == 1
}

fn a_removed_node_leaves_a_replica_to_rebuild() -> bool {
    let image = on_three_nodes(1);
    let request = RemoveNodeRequest {
        node_id: NodeId::new(3),
        force: true,
    };
    let removed = decide::remove_node(&image, &request, false).unwrap();
    let image = applied(image, &removed.records);
    image.topic("t").unwrap().replication_factor() == 3
}

/// Broker 3 has a replica, and shuts down. Broker 1 is active.
fn while_the_third_shuts_down() -> ClusterImage {
    let mut image = on_three_nodes(3);
    for number in [1_u8, 3] {
        let (node_id, epoch) = (NodeId::new(number.into()), BrokerEpoch::new(number.into()));
        image = applied(image, &[registered(number, epoch)]);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        image = applied(image, &ready.records);
    }
    let stops = decide::shut_down_broker(&image, NodeId::new(3), BrokerEpoch::new(3)).unwrap();
    applied(image, &stops.records)
}

fn a_node_that_shuts_down_keeps_its_replicas() -> bool {
    let request = RemoveNodeRequest {
        node_id: NodeId::new(3),
        force: true,
    };
    decide::remove_node(&while_the_third_shuts_down(), &request, true).is_err()
}

/// Voter 2 is down, so nothing could be decided after the removal of voter 3.
fn a_voter_that_shuts_down_stays_while_it_is_needed() -> bool {
    let image = while_the_third_shuts_down();
    let (policy, now) = controller(1, &image, 3);
    let voters = [1, 2, 3].map(NodeId::new).into();
    let checked = policy.check_quorum_without(&now, NodeId::new(3), &voters, |_| true);
    checked.is_err()
}

/// The second start of a broker is already registered and fenced when a delayed registration of its first start
/// arrives.
fn a_late_registration_changes_nothing() -> bool {
    let node_id = NodeId::new(1);
    let first = JoinClusterRequest {
        directory: DirectoryId::from_bytes([1; 16]),
        node_id: Some(node_id),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
    };
    let mut image = ClusterImage::default();
    let created = decide::create_cluster(&image, ClusterId::from_bytes([1; 16]), &first).unwrap();
    image = applied(image, &created.records);
    for (epoch, start) in [(10, 2), (20, 1)] {
        let (request, epoch) = (registration(node_id, start), BrokerEpoch::new(epoch));
        let decision = decide::register_broker(&image, &request, epoch, false, &|_| false).unwrap();
        image = applied(image, &decision.records);
    }
    image.broker(node_id).unwrap().epoch() == Some(BrokerEpoch::new(10))
}

/// A broker has registered, and is killed. Its first heartbeat arrives after the report of its death.
fn a_late_heartbeat_does_not_unfence_the_dead() -> bool {
    let (node_id, broker_epoch) = (NodeId::new(1), BrokerEpoch::new(2));
    let records = [joined(node_id, 1), registered(1, broker_epoch)];
    let image = applied(ClusterImage::default(), &records);
    let (mut policy, now) = controller(2, &image, 2);
    let report = ReportDeathRequest {
        node_id,
        directory: DirectoryId::from_bytes([1; 16]),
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

/// A partition on the active brokers 1, 2 and so on, which have these epochs.
fn view(partition_epoch: u32, broker_epochs: &[u64], isr: &[u32], isr_min: usize) -> PartitionView {
    let brokers = broker_epochs.iter().map(|epoch| ReplicaView {
        epoch: Some(BrokerEpoch::new(*epoch)),
        is_active: true,
    });
    PartitionView {
        partition_epoch,
        recovering: false,
        departure: Departure::default(),
        isr: isr.iter().copied().map(NodeId::new).collect(),
        isr_min,
        written_means: WrittenMeans::Appended,
        replicas: (1..).map(NodeId::new).zip(brokers).collect(),
    }
}

/// Broker 1 takes over with a log that is durable and committed up to its end.
fn take_over(epoch: LeaderEpoch, view: PartitionView, end: Offset, session_ms: u64) -> TakeOver {
    TakeOver {
        node: NodeId::new(1),
        epoch,
        view,
        lag_ms_max: 1000,
        session_ms,
        log_end: end,
        durable_end: end,
        high_watermark: end,
        now: Moment::default(),
    }
}

/// A fetch of broker 2, whose log is durable up to its end.
fn fetch_at(end: Offset, leader_epoch: LeaderEpoch, broker_epoch: u64) -> FollowerFetch {
    FollowerFetch {
        follower: NodeId::new(2),
        broker_epoch: BrokerEpoch::new(broker_epoch),
        leader_epoch,
        offset: end,
        last_epoch: None,
        durable_end: end,
        clean_end: None,
        is_report: false,
    }
}

/// Brokers 1 and 2 are in sync, and broker 3 is eligible with a shorter log. Nothing can be committed, because
/// `min.insync.replicas` is 3. Then a single metadata update lowers it to 2 and removes broker 2 from the ISR.
fn a_lower_minimum_commits_nothing_by_the_old_in_sync_replicas() -> bool {
    let (epoch, end, broker_epochs) = (LeaderEpoch::new(1), Offset::new(22), [1, 2, 3]);
    let mut leader = PartitionLeader::new(TakeOver {
        high_watermark: Offset::new(20),
        ..take_over(epoch, view(1, &broker_epochs, &[1, 2], 3), end, 0)
    });
    let fetch = fetch_at(end, epoch, 2);
    let agreed = leader.on_fetch(&fetch, Offset::ZERO, |_| None, Moment::default());
    assert!(agreed.is_ok());
    leader.on_image(&view(2, &broker_epochs, &[1], 2), Moment::default());
    leader.high_watermark() == Offset::new(20)
}

/// Broker 1 leads alone, and has deleted the records before offset 5. Broker 2 is eligible.
fn leader_that_has_trimmed() -> PartitionLeader {
    let alone = view(1, &[1, 1], &[1], 2);
    let mut leader = PartitionLeader::new(take_over(LeaderEpoch::ZERO, alone, Offset::new(9), 600));
    leader.on_trimmed(Offset::new(5));
    leader
}

fn a_deletion_waits_for_eligible_replicas() -> bool {
    leader_that_has_trimmed().trim_state(Offset::new(5)) == AckState::NotEnoughReplicas
}

/// The follower has all records, and the response with the leader's log start gets lost.
fn a_follower_with_deleted_records_does_not_join() -> bool {
    let mut leader = leader_that_has_trimmed();
    let fetch = fetch_at(Offset::new(9), LeaderEpoch::ZERO, 1);
    let agreed = leader.on_fetch(&fetch, Offset::new(5), |_| None, Moment::default());
    assert!(agreed.is_ok());
    !leader.has_proposal()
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
    let mut image = ClusterImage::default();
    for node_id in nodes {
        image = applied(image, &[joined(node_id, 1)]);
        let epoch = BrokerEpoch::new(node_id.get().into());
        let start = registration(node_id, 1);
        let started = decide::register_broker(&image, &start, epoch, false, &|_| false).unwrap();
        image = applied(image, &started.records);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        image = applied(image, &ready.records);
    }
    image = with_orders(image, 1, 2);
    if let Some(durability) = change {
        let change = ConfigChange {
            key: "durability".to_owned(),
            value: Some("synced".to_owned()),
        };
        let changed =
            decide::alter_topic_config(&image, "orders", 2, vec![change], durability).unwrap();
        image = applied(image, &changed.records);
    }
    let (mut again, epoch) = (registration(nodes[0], 2), BrokerEpoch::new(10));
    again.last_broker_epoch = last_broker_epoch;
    let back = decide::register_broker(&image, &again, epoch, false, &|_| true).unwrap();
    image = applied(image, &back.records);
    let partition = &image.topic("orders").unwrap().partitions[0];
    partition.elr.contains(&nodes[0])
}
