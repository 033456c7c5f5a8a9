//! The simulation detects broken rules: each mutant within 200 seeds, or in its own trial.
//!
//! `.ci/run simulation` runs it in an optimized build.
#![cfg(feature = "mutants")]
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

#[path = "mutants/half_alive.rs"]
mod half_alive;

use highwater_cluster::mutant::{Mutant, switch_on};
use highwater_coordinator::groups::mutant::{self as groups, Mutant as GroupMutant};
use highwater_coordinator::queues::mutant::{self as queues, Mutant as QueueMutant};
use highwater_coordinator::shard::mutant::{self as hosts, Mutant as HostMutant};
use highwater_coordinator::transactions::mutant::{
    self as transactions, Mutant as TransactionMutant,
};
use highwater_replica::mutant::{self as replica, Mutant as ReplicaMutant};
use highwater_simulation::plan::{Focus, Plan};
use highwater_simulation::run_plan;
use highwater_storage::mutant::{self as storage, Mutant as StorageMutant};
use highwater_tier::mutant::{self as tier, Mutant as TierMutant};

/// Each mutant must be detected within this number of seeds.
const SEEDS: u64 = 200;

/// The rules of storage that matter for several replicas, or after a crash, and the plans that need them most.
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

/// The rules of groups that the simulation reaches within 200 seeds.
const OF_GROUPS: [GroupMutant; 3] = [
    GroupMutant::OwnerLostWhenReassigned,
    GroupMutant::AdvancedUnheard,
    GroupMutant::LateCommitCounts,
];

/// The rules of transactions that the simulation reaches within 200 seeds.
const OF_TRANSACTIONS: [TransactionMutant; 7] = [
    TransactionMutant::OtherResultAccepted,
    TransactionMutant::ResultOutlivesProducer,
    TransactionMutant::EmptyAbortKeepsEpoch,
    TransactionMutant::OneMarkerSuffices,
    TransactionMutant::MarkersForgotten,
    TransactionMutant::TimeoutForgotten,
    TransactionMutant::NothingHeld,
];

/// The rules of queues that the simulation reaches, each with the seed to try first.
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
        if half_alive::trial_notices(mutant) {
            println!("{mutant:?}: its trial");
            continue;
        }
        let focus = match mutant {
            Mutant::MoveDropsFormerLeader
            | Mutant::ShutdownDropsFormerLeader
            | Mutant::UnheardReplicaDropped => Some(Focus::Handovers),
            Mutant::LeaseOutlastsGrant
            | Mutant::GrantedAfterGivingUp
            | Mutant::OneGrantorSuffices => Some(Focus::Silences),
            Mutant::TierCommitUnfenced => Some(Focus::Tiers),
            Mutant::CandidateLeadsUnseen | Mutant::StampsByOwnClock | Mutant::ExpiresByOwnClock => {
                Some(Focus::WrongBroker)
            }
            Mutant::OwnPauseCounts => Some(Focus::LoneFaults),
            _ => None,
        };
        unnoticed.extend(survivor(mutant, switch_on, focus));
    }
    for mutant in ReplicaMutant::ALL {
        let (seed, focus) = match mutant {
            ReplicaMutant::StaleLogContinued => (0, Focus::Exiles),
            ReplicaMutant::FollowerServesLogEnd
            | ReplicaMutant::FollowerServesBeforeAgreement
            | ReplicaMutant::RedirectedBelowFollowerStart => (0, Focus::Racks),
            ReplicaMutant::EvictedBeforeCommit => (0, Focus::Tiers),
            ReplicaMutant::ResumedWithoutProducers => (19, Focus::Tiers),
            ReplicaMutant::TakeOverIgnoresTier => (42, Focus::Tiers),
            _ => (0, Focus::NoGrantors),
        };
        unnoticed.extend(survivor_from(seed, mutant, replica::switch_on, focus));
    }
    for mutant in HostMutant::ALL {
        let focus = match mutant {
            HostMutant::RespondedBeforeWatermark | HostMutant::ReadNotParked => Focus::Counters,
            HostMutant::OvertakenMarkerWritten => Focus::OlderTransactions,
        };
        unnoticed.extend(survivor_from(0, mutant, hosts::switch_on, focus));
    }
    // Markers are a response of their coordinator: with this mutant, they are sent before the decision is committed.
    let (early, focus) = (HostMutant::RespondedBeforeWatermark, Focus::Transactions);
    unnoticed.extend(survivor(early, hosts::switch_on, Some(focus)));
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
    for mutant in TierMutant::ALL {
        let seed = match mutant {
            TierMutant::UploadBeyondStable => 1,
            TierMutant::NamesRepeat => 0,
            TierMutant::SweepRunningRound => 47,
            TierMutant::CopyAppendedPastSettled => 17,
            TierMutant::TrimMakesNoRound => 34,
            TierMutant::BlockNotVerified => 24,
            TierMutant::TierHidesAborted => 8,
            TierMutant::OneResponseProvesLoss => 14,
        };
        unnoticed.extend(survivor_from(seed, mutant, tier::switch_on, Focus::Tiers));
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

/// The name of a mutant, if no seed violates an invariant with it. Only the rules of peer leases are sought with peer leases:
/// early fencings and short leases would hide others, such as those of sessions.
fn survivor<M: Copy + std::fmt::Debug>(
    mutant: M,
    switch_on: fn(Option<M>),
    focus: Option<Focus>,
) -> Option<String> {
    survivor_from(0, mutant, switch_on, focus.unwrap_or(Focus::NoGrantors))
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
