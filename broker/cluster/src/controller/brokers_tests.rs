use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId, PartitionId, StartNumber};
use highwater_protocol::messages::SessionEnd::{self, Clean, ProcessCrash, Unclean};
use highwater_protocol::messages::{ConfigChange, ReplicaToRebuild};

use super::super::test_cluster::{TestCluster, is_synced, join, node, nodes};
use super::super::*;
use crate::replication::partition_change::check_image;

fn code<R: std::fmt::Debug>(result: Result<Decision<R>, ControllerError>) -> ErrorCode {
    result.unwrap_err().code()
}

#[test]
fn registration_is_idempotent_and_refuses_a_new_incarnation_during_a_live_session() {
    let mut cluster = TestCluster::of(1);
    let request = cluster.register_request(1, Clean, &[]);
    let epoch = cluster.new_epoch();
    let refused = register_broker(&cluster.image, &request, epoch, true, &is_synced);
    assert_eq!(code(refused), ErrorCode::DuplicateBroker);

    let taken = cluster.registration(&request, epoch);
    assert_eq!(cluster.apply(taken), Registered::As(epoch));
    cluster.unfence(1);
    let later = cluster.new_epoch();
    let retry = register_broker(&cluster.image, &request, later, true, &is_synced).unwrap();
    assert_eq!(
        (retry.reply, retry.records.len()),
        (Registered::As(epoch), 0)
    );

    let other = cluster.register_request(1, Clean, &[]);
    let used = cluster.registration(&other, epoch);
    assert_eq!(code(used), ErrorCode::Internal);
}

/// The scenario: a process sends its registration and dies; the next start registers, pauses and is fenced;
/// then the old request arrives.
#[test]
fn a_late_registration_from_a_previous_broker_process_is_refused() {
    let mut cluster = TestCluster::of(2);
    let late = cluster.register_request(1, Clean, &[]);
    cluster.start(1, Clean);
    cluster.fence(1);
    let (living, before) = (cluster.epoch(1), cluster.image.clone());
    let epoch = cluster.new_epoch();
    let by = late.start.next();
    let refused = cluster.registration(&late, epoch);
    assert_eq!(cluster.apply(refused), Registered::Outdated { by });
    assert_eq!((cluster.epoch(1), &cluster.image), (living, &before));

    // A process that still runs, on a copy of the directory, registers with the next number.
    let mut copy = late;
    copy.start = by.next();
    let taken = cluster.registration(&copy, epoch);
    assert_eq!(cluster.apply(taken), Registered::As(epoch));
}

/// A node can always register again with the next number, whatever number was registered in its name.
#[test]
fn a_broker_can_still_register_after_a_forged_registration_with_its_node_id() {
    let mut cluster = TestCluster::of(1);
    let half = u64::MAX / 2;
    for ahead in [half, half, half, 1, half] {
        let mut forged = cluster.register_request(1, Clean, &[]);
        let registered = cluster.image.broker(node(1)).unwrap().registration.clone();
        let number = registered.unwrap().start.get().wrapping_add(ahead);
        forged.start = StartNumber::new(number);
        let epoch = cluster.new_epoch();
        let taken = cluster.registration(&forged, epoch);
        assert_eq!(cluster.apply(taken), Registered::As(epoch));

        let mut honest = cluster.register_request(1, Clean, &[]);
        honest.start = forged.start;
        let epoch = cluster.new_epoch();
        let refused = cluster.registration(&honest, epoch);
        let Registered::Outdated { by } = cluster.apply(refused) else {
            panic!("an equal number was taken");
        };
        honest.start = by.next();
        let taken = cluster.registration(&honest, epoch);
        assert_eq!(cluster.apply(taken), Registered::As(epoch));
    }
}

#[test]
fn broker_registration_is_refused_for_an_unknown_or_removed_node_or_a_changed_directory_id() {
    let mut cluster = TestCluster::of(2);
    let epoch = cluster.new_epoch();
    let good = cluster.register_request(2, Clean, &[]);
    let rejection = |cluster: &TestCluster, request| {
        let error = cluster.registration(request, epoch).unwrap_err();
        assert_eq!(error.code(), ErrorCode::NodeRefused);
        error.to_string()
    };
    let mut non_member = good.clone();
    non_member.node_id = node(9);
    assert!(rejection(&cluster, &non_member).contains("empty data directory"));
    let mut other_disk = good.clone();
    other_disk.directory = DirectoryId::from_bytes([9; 16]);
    assert!(rejection(&cluster, &other_disk).contains("node remove 2 --force"));
    assert!(rejection(&cluster, &other_disk).contains("node replace 2 --with NEW"));

    cluster.fence(2);
    cluster.remove(2, false);
    assert!(rejection(&cluster, &good).contains("removed"));
}

#[test]
fn a_new_incarnation_starts_fenced_and_outside_every_isr() {
    let mut cluster = TestCluster::of(3);
    cluster.topic("synced", &[1, 2, 3], 2);
    cluster.topic("fast", &[1, 2], 2);
    cluster.register(1, Clean, &[]);
    assert!(cluster.image.broker(node(1)).unwrap().fenced);
    let synced = cluster.partition("synced");
    assert_eq!(synced.leader, Some(node(2)));
    assert_eq!((&synced.isr, &synced.elr), (&nodes(&[2, 3]), &vec![]));
    let fast = cluster.partition("fast");
    assert_eq!(fast.leader, Some(node(2)));
    assert_eq!((&fast.isr, &fast.elr), (&nodes(&[2]), &nodes(&[1])));
}

/// A start was killed between its registration and its first response. The next start could only prove how an earlier
/// incarnation had ended, not the registered one, so the replica lost its eligibility.
#[test]
fn a_replica_stays_in_the_elr_if_its_broker_is_killed_during_startup() {
    let mut cluster = TestCluster::of(2).with_topic("fast", &[1, 2], 2);
    let registered = Some(cluster.epoch(1));
    let killed = cluster.register_request(1, ProcessCrash, &[]);
    cluster.register_with(&killed);
    let mut next = cluster.register_request(1, ProcessCrash, &[]);
    next.last_broker_epoch = registered;
    assert!(!proves_end_of_last_life(&cluster.image, &next));
    next.abandoned_starts = vec![next.incarnation, killed.incarnation];
    assert!(proves_end_of_last_life(&cluster.image, &next));
    cluster.register_with(&next);
    assert_eq!(cluster.partition("fast").elr, nodes(&[1]));
    // Without a proof, it does not matter which incarnation is registered.
    let mut unclean = cluster.register_request(1, Unclean, &[]);
    unclean.abandoned_starts = vec![next.incarnation];
    assert!(!proves_end_of_last_life(&cluster.image, &unclean));
}

/// How each end of an incarnation affects eligibility. With fewer in-sync replicas than
/// `min.insync.replicas`, a replica can only be elected as a member of the ELR.
#[test]
fn a_restarted_replica_stays_in_the_elr_only_if_it_cannot_have_lost_writes() {
    let kept = |topic: &str, end: SessionEnd, other_epoch: Option<u64>, is_damaged: bool| {
        let mut cluster = TestCluster::of(2).with_topic(topic, &[1, 2], 2);
        let damaged: &[(&str, u32)] = if is_damaged { &[(topic, 0)] } else { &[] };
        let mut request = cluster.register_request(1, end, damaged);
        if let Some(other) = other_epoch {
            request.last_broker_epoch = Some(BrokerEpoch::new(other));
        }
        cluster.register_with(&request);
        let partition = cluster.partition(topic);
        assert_eq!(partition.isr, nodes(&[2]));
        let is_kept = partition.elr == nodes(&[1]);
        assert_eq!(partition.last_known_elr == nodes(&[1]), !is_kept);
        is_kept
    };
    assert!(kept("fast", Clean, None, false));
    assert!(kept("fast", ProcessCrash, None, false));
    assert!(!kept("fast", Unclean, None, false));
    for other in [1, 1_000] {
        // The disk was rolled back, or comes from elsewhere.
        assert!(!kept("fast", Clean, Some(other), false));
        assert!(!kept("fast", ProcessCrash, Some(other), false));
    }
    assert!(kept("synced", ProcessCrash, Some(1_000), false));
    assert!(!kept("synced", ProcessCrash, Some(1), false));
    assert!(kept("synced", Unclean, None, false));
    for end in [Clean, ProcessCrash, Unclean] {
        assert!(!kept("fast", end, None, true));
        assert!(!kept("synced", end, None, true));
    }
}

/// All brokers were stopped, and one gets last night's snapshot of its disk. It lacks a day of records that were
/// synced and acknowledged, so it must not be elected before it has caught up.
///
/// The snapshot may even have a start number that follows the registered one, after a start that failed. Then it names
/// an earlier incarnation than the last.
#[test]
fn a_broker_restored_from_a_backup_is_electable_only_where_it_is_the_sole_replica() {
    for (is_later_start, was_abandoned) in [(false, false), (true, false), (true, true)] {
        restored_directory(is_later_start, was_abandoned);
    }
}

fn restored_directory(is_later_start: bool, was_abandoned: bool) {
    let mut cluster = TestCluster::of(2);
    let in_snapshot = cluster.epoch(1);
    cluster.start(1, Clean);
    cluster.topic("synced", &[1, 2], 2);
    cluster.topic("synced-alone", &[1], 1);
    if was_abandoned {
        // The last start on the disk as it was ended before it was active.
        cluster.register(1, Clean, &[]);
    }
    let mut request = cluster.register_request(1, Clean, &[]);
    if is_later_start {
        request.last_broker_epoch = Some(in_snapshot);
    } else {
        request.restored_directory(request.start);
    }
    assert!(!proves_end_of_last_life(&cluster.image, &request));
    cluster.register_with(&request);
    let partition = cluster.partition("synced");
    assert_eq!((&partition.isr, &partition.elr), (&nodes(&[2]), &vec![]));
    assert_eq!(partition.last_known_elr, nodes(&[1]));
    cluster.unfence(1);
    assert_eq!(cluster.partition("synced-alone").leader, Some(node(1)));
}

/// Records that a topic acknowledged from memory before it became `synced` are lost in a power failure all
/// the same.
#[test]
fn a_replica_is_in_the_elr_after_power_loss_only_if_its_topic_finished_switching_to_fsync() {
    for has_settled in [false, true] {
        let mut cluster = TestCluster::of(2).with_topic("synced-later", &[1, 2], 2);
        let before = cluster.partition("synced-later").leader_epoch;
        let change = ConfigChange {
            key: "durability".to_owned(),
            value: Some("synced".to_owned()),
        };
        cluster.apply(alter_topic_config(
            &cluster.image,
            "synced-later",
            2,
            vec![change],
            DurabilityChange::ToSynced,
        ));
        assert!(
            cluster.partition("synced-later").leader_epoch > before,
            "no follower hears of a leader that commits from memory"
        );
        let settled = settle_topics(&cluster.image, |_| has_settled);
        assert_eq!(cluster.apply(Ok(settled)), usize::from(has_settled));
        cluster.register(1, Unclean, &[]);
        let partition = cluster.partition("synced-later");
        assert_eq!(partition.elr == nodes(&[1]), has_settled);
    }
}

#[test]
fn the_last_in_sync_replica_comes_back_as_leader_in_a_new_epoch() {
    let mut cluster = TestCluster::of(3).with_topic("fast", &[1, 2, 3], 1);
    cluster.alter("fast", &[1]);
    let before = cluster.partition("fast").leader_epoch;
    cluster.register(1, ProcessCrash, &[]);
    let waiting = cluster.partition("fast");
    assert_eq!(
        (waiting.leader, &waiting.elr),
        (None, &nodes(&[1])),
        "2 and 3 are active and must not lead"
    );
    cluster.unfence(1);
    let back = cluster.partition("fast");
    assert_eq!((back.leader, &back.isr), (Some(node(1)), &nodes(&[1])));
    assert!(back.leader_epoch > before && !back.recovering);

    // After an unproven end, other replicas may be as good as this one: none of them leads by itself.
    cluster.start(1, Unclean);
    assert_eq!(cluster.partition("fast").leader, None);
    assert_eq!(cluster.partition("fast").last_known_elr, nodes(&[1]));
}

#[test]
fn a_sole_replica_leads_again_after_any_shutdown_unless_it_is_damaged() {
    let mut cluster = TestCluster::of(2).with_topic("fast", &[1], 1);
    for end in [Unclean, ProcessCrash, Clean] {
        let before = cluster.partition("fast").leader_epoch;
        cluster.register(1, end, &[]);
        assert_eq!(cluster.partition("fast").leader, None);
        cluster.unfence(1);
        let partition = cluster.partition("fast");
        assert_eq!(partition.leader, Some(node(1)));
        assert!(partition.leader_epoch > before);
    }
    cluster.register(1, Clean, &[("fast", 0)]);
    let mut beat = cluster.beat(1);
    beat.offline = cluster.partitions(&[("fast", 0)]);
    assert!(!cluster.apply(heartbeat(&cluster.image, &beat, 0)).fenced);
    assert_eq!(cluster.partition("fast").leader, None, "damaged");

    // The directory is back.
    cluster.start(1, Unclean);
    assert_eq!(cluster.partition("fast").leader, Some(node(1)));
}

#[test]
fn the_only_replica_of_a_partition_leads_again_in_a_new_epoch_even_after_losing_data() {
    for is_moving in [false, true] {
        let mut cluster = TestCluster::of(3).with_topic("synced", &[1], 1);
        if is_moving {
            cluster.move_to("synced", &[2, 3]);
        }
        let before = cluster.partition("synced").leader_epoch;
        cluster.register(1, Unclean, &[("synced", 0)]);
        assert_eq!(cluster.partition("synced").last_known_elr, nodes(&[1]));
        cluster.apply(heartbeat(&cluster.image, &cluster.beat(1), 0));
        let back = cluster.partition("synced");
        assert_eq!((back.leader, &back.isr), (Some(node(1)), &nodes(&[1])));
        assert!(back.leader_epoch > before && !back.recovering);
    }
}

#[test]
fn a_replica_that_may_have_lost_records_is_not_auto_elected_if_another_replica_exists() {
    let mut cluster = TestCluster::of(2).with_topic("synced", &[1, 2], 1);
    cluster.fence(2);
    cluster.register(1, Unclean, &[("synced", 0)]);
    cluster.unfence(1);
    assert_eq!(cluster.partition("synced").leader, None);
}

#[test]
fn the_only_original_replica_leads_again_after_an_unclean_shutdown_during_a_reassignment() {
    let mut cluster = TestCluster::of(3).with_topic("fast", &[1], 1);
    cluster.move_to("fast", &[2, 3]);
    cluster.start(1, Unclean);
    assert_eq!(cluster.partition("fast").leader, Some(node(1)));

    // Broker 2 was the last in-sync replica, and broker 1 is not a copy that a move was filling: neither
    // leads by itself.
    cluster.alter("fast", &[1, 2]);
    cluster.register(1, Unclean, &[]);
    cluster.register(2, Unclean, &[]);
    cluster.unfence(1);
    cluster.unfence(2);
    let partition = cluster.partition("fast");
    assert_eq!((partition.leader, &partition.elr), (None, &vec![]));
    assert_eq!(partition.last_known_elr, nodes(&[2]));
}

#[test]
fn an_in_sync_replica_added_by_reassignment_replaces_a_leader_that_may_have_lost_data() {
    let mut cluster = TestCluster::of(4).with_topic("fast", &[1, 4], 2);
    cluster.fence(4);
    cluster.remove(4, true);
    cluster.move_to("fast", &[1, 2, 3]);
    cluster.alter("fast", &[1, 2]);
    cluster.register(1, Unclean, &[]);
    let partition = cluster.partition("fast");
    assert_eq!((partition.leader, &partition.elr), (Some(node(2)), &vec![]));
    assert_eq!(partition.last_known_elr, nodes(&[1]));
}

#[test]
fn a_heartbeat_unfences_only_a_ready_broker_that_has_applied_its_registration() {
    let mut cluster = TestCluster::of(2).with_topic("synced", &[1], 1);
    cluster.register(1, Clean, &[]);
    let mut beat = cluster.beat(1);
    beat.metadata_index = cluster.epoch(1).get() - 1;
    let early = heartbeat(&cluster.image, &beat, 0).unwrap();
    assert!(early.reply.fenced && early.records.is_empty());
    beat.metadata_index += 1;
    beat.wants_fence = true;
    let starting = heartbeat(&cluster.image, &beat, 0).unwrap();
    assert!(starting.reply.fenced && starting.records.is_empty());
    beat.wants_fence = false;
    let ready = cluster.apply(heartbeat(&cluster.image, &beat, 0));
    assert!(!ready.fenced && !ready.may_shut_down);
    assert_eq!(cluster.partition("synced").leader, Some(node(1)));
    let idle = heartbeat(&cluster.image, &beat, 0).unwrap();
    assert!(
        idle.records.is_empty(),
        "an ordinary heartbeat decides nothing"
    );

    beat.wants_fence = true;
    assert!(cluster.apply(heartbeat(&cluster.image, &beat, 0)).fenced);
    assert_eq!(cluster.partition("synced").leader, None);

    beat.broker_epoch = BrokerEpoch::new(1);
    let refused = heartbeat(&cluster.image, &beat, 0);
    assert_eq!(code(refused), ErrorCode::StaleBrokerEpoch);
    beat.node_id = node(7);
    let refused = heartbeat(&cluster.image, &beat, 0);
    assert_eq!(code(refused), ErrorCode::UnknownNode);
}

#[test]
fn fencing_moves_leaderships_and_unfencing_keeps_the_broker_epoch() {
    let mut cluster = TestCluster::of(3).with_topic("synced", &[1, 2, 3], 2);
    let epoch = cluster.epoch(1);
    cluster.fence(1);
    assert_eq!(cluster.partition("synced").leader, Some(node(2)));
    cluster.fence(2);
    let one_left = cluster.partition("synced");
    assert_eq!((&one_left.isr, &one_left.elr), (&nodes(&[3]), &nodes(&[2])));
    cluster.fence(3);
    assert_eq!(cluster.partition("synced").elr, nodes(&[2, 3]));
    cluster.unfence(1);
    assert_eq!(
        cluster.partition("synced").leader,
        None,
        "1 is not complete"
    );
    cluster.unfence(3);
    assert_eq!(cluster.asked_for_logs(), nodes(&[3]));
    assert_eq!(cluster.epoch(1), epoch);
    let again = fence_broker(&cluster.image, node(2), cluster.epoch(2)).unwrap();
    assert!(again.records.is_empty());
    let stale = fence_broker(&cluster.image, node(1), BrokerEpoch::new(1));
    assert_eq!(code(stale), ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_controlled_shutdown_waits_until_its_partitions_have_new_leaders() {
    let mut cluster = TestCluster::of(3);
    cluster.topic("synced-a", &[1, 2], 1);
    cluster.topic("synced-b", &[2, 1], 1);
    cluster.topic("synced-c", &[1, 3], 1);
    cluster.alter("synced-c", &[1]);
    let mut beat = cluster.beat(1);
    (beat.wants_shutdown, beat.metadata_index) = (true, 100);
    cluster.apply(heartbeat(&cluster.image, &beat, 0));
    assert_eq!(cluster.partition("synced-a").leader, Some(node(2)));
    // Until the broker knows of its successor, the successor must not commit without it.
    let unapplied = 101;
    cluster.apply(heartbeat(&cluster.image, &beat, unapplied));
    assert_eq!(cluster.partition("synced-a").isr, nodes(&[1, 2]));
    let outcome = cluster.apply(heartbeat(&cluster.image, &beat, 0));
    assert_eq!(cluster.partition("synced-a").isr, nodes(&[2]));
    assert_eq!(cluster.partition("synced-b").isr, nodes(&[2]));
    assert_eq!(cluster.partition("synced-c").leader, Some(node(1)));
    assert_eq!((outcome.leads, outcome.may_shut_down), (1, false));
    assert!(!outcome.fenced);

    // The broker keeps shutting down even if the request is not repeated.
    let outcome = cluster.apply(heartbeat(&cluster.image, &cluster.beat(1), 0));
    assert!(!outcome.may_shut_down);
    cluster.alter("synced-c", &[1, 3]);
    assert_eq!(cluster.partition("synced-c").leader, Some(node(3)));
    let outcome = cluster.apply(heartbeat(&cluster.image, &beat, unapplied));
    assert_eq!((outcome.leads, outcome.may_shut_down), (0, false));
    let outcome = cluster.apply(heartbeat(&cluster.image, &beat, 0));
    assert_eq!((outcome.leads, outcome.may_shut_down), (0, true));
    assert_eq!(cluster.partition("synced-c").isr, nodes(&[3]));
}

#[test]
fn the_last_active_broker_may_shut_down_while_it_still_leads() {
    let mut cluster = TestCluster::of(2).with_topic("synced", &[1, 2], 2);
    cluster.fence(2);
    let mut beat = cluster.beat(1);
    beat.wants_shutdown = true;
    let outcome = cluster.apply(heartbeat(&cluster.image, &beat, 0));
    assert_eq!((outcome.leads, outcome.may_shut_down), (1, true));
    assert_eq!(cluster.partition("synced").leader, Some(node(1)));
    cluster.fence(1);
    assert_eq!(cluster.partition("synced").elr, nodes(&[1, 2]));
    // The next incarnation begins without the flag.
    cluster.start(1, Clean);
    assert!(cluster.image.broker(node(1)).unwrap().is_active());
    assert_eq!(cluster.asked_for_logs(), nodes(&[1]));
}

#[test]
fn controlled_shutdown_of_the_last_isr_member_waits_until_another_replica_is_in_sync() {
    let mut cluster = TestCluster::of(2).with_topic("synced", &[1, 2], 2);
    cluster.alter("synced", &[1]);
    cluster.apply(shut_down_broker(&cluster.image, node(1), cluster.epoch(1)));
    let outcome = cluster.apply(heartbeat(&cluster.image, &cluster.beat(1), 0));
    assert_eq!((outcome.leads, outcome.may_shut_down), (1, false));
    assert_eq!(cluster.partition("synced").isr, nodes(&[1]));
    cluster.alter("synced", &[1, 2]);
    let outcome = cluster.apply(heartbeat(&cluster.image, &cluster.beat(1), 0));
    assert_eq!(outcome.leads, 0);
    assert_eq!(cluster.partition("synced").leader, Some(node(2)));
}

#[test]
fn a_replica_with_a_damaged_log_loses_leadership_and_is_removed_from_the_isr_and_elr() {
    let mut cluster = TestCluster::of(3);
    cluster.topic("synced-a", &[1, 2, 3], 3);
    cluster.topic("synced-b", &[1, 2], 1);
    cluster.topic("synced-c", &[1], 1);
    let mut beat = cluster.beat(1);
    beat.offline = cluster.partitions(&[("synced-a", 0), ("synced-c", 0)]);
    cluster.apply(heartbeat(&cluster.image, &beat, 0));
    let a = cluster.partition("synced-a");
    assert_eq!(a.leader, Some(node(2)));
    assert_eq!((&a.isr, &a.elr), (&nodes(&[2, 3]), &vec![]));
    assert_eq!(a.last_known_elr, nodes(&[1]));
    assert_eq!(cluster.partition("synced-b").leader, Some(node(1)));
    assert_eq!(cluster.partition("synced-c").leader, None);
    let again = heartbeat(&cluster.image, &beat, 0).unwrap();
    assert!(again.records.is_empty());

    // The same holds for a replica that is only eligible.
    cluster.alter("synced-a", &[2]);
    assert_eq!(cluster.partition("synced-a").elr, nodes(&[3]));
    let lost = cluster.partitions(&[("synced-a", 0), ("synced-a", 99)]);
    let offline = take_offline(&cluster.image, node(3), cluster.epoch(3), &lost);
    cluster.apply(offline);
    assert!(cluster.partition("synced-a").elr.is_empty());
    assert_eq!(cluster.partition("synced-a").last_known_elr, nodes(&[1, 3]));

    // Once it is repaired from its peers, it may join the ISR again.
    cluster.alter("synced-a", &[1, 2]);
    assert_eq!(cluster.partition("synced-a").isr, nodes(&[1, 2]));
}

#[test]
fn a_request_to_rebuild_an_offline_replica_bumps_the_leader_epoch_exactly_once() {
    for isr in [&[1, 2, 3][..], &[1, 2]] {
        let mut cluster = TestCluster::of(3);
        let topic_id = cluster.topic("synced-a", &[1, 2, 3], 2);
        if isr.len() < 3 {
            cluster.alter("synced-a", isr);
        }
        let before = cluster.partition("synced-a").clone();
        let mut beat = cluster.beat(3);
        beat.offline = cluster.partitions(&[("synced-a", 0)]);
        beat.to_rebuild = vec![ReplicaToRebuild {
            topic_id,
            partition: PartitionId::new(0),
            leader_epoch: before.leader_epoch,
        }];
        cluster.apply(heartbeat(&cluster.image, &beat, 0));
        let after = cluster.partition("synced-a");
        assert_eq!(after.leader, before.leader);
        assert!(after.leader_epoch > before.leader_epoch, "{isr:?}");
        assert_eq!(after.isr, nodes(&[1, 2]));
        let again = heartbeat(&cluster.image, &beat, 0).unwrap();
        assert!(
            again.records.is_empty(),
            "the leader epoch in which the old log reported is over"
        );
    }
}

#[test]
fn a_joined_node_has_its_heartbeats_refused_until_it_registers() {
    let mut cluster = TestCluster::of(1);
    cluster.apply(join_cluster(&cluster.image, &join(2, None)));
    check_image(&cluster.image).unwrap();
    let mut beat = cluster.beat(1);
    beat.node_id = node(2);
    let refused = heartbeat(&cluster.image, &beat, 0);
    assert_eq!(code(refused), ErrorCode::StaleBrokerEpoch);
    cluster.start(2, Unclean);
    cluster.topic("synced", &[2, 1], 2);
}
