use highwater_protocol::ids::ProducerId;
use highwater_protocol::messages::TierChange::{Adopt, Override, Round, Trim};
use highwater_protocol::messages::{
    ConfigEntry, DropTierPartition, ManifestPlace, NewTopic, RECOVERY_ID, RESTORE_ID,
    RecoverTopicRequest, RecoveredPartition, TierObject,
};

use super::super::test_cluster::{TestCluster, node, nodes, plain_topic, replay};
use super::super::tier_recovery::recover_topic;
use super::super::{DurabilityChange, alter_topic_config, delete_topic};
use super::*;

fn tiered() -> TestCluster {
    let mut cluster = TestCluster::of(2).with_topic("t", &[1, 2], 1);
    assert!(set(&mut cluster, TIERED, "on"));
    cluster
}

fn set(cluster: &mut TestCluster, key: &str, value: &str) -> bool {
    let changes = vec![ConfigChange {
        key: key.to_owned(),
        value: Some(value.to_owned()),
    }];
    let decision = alter_topic_config(&cluster.image, "t", 1, changes, DurabilityChange::Nothing);
    decision
        .map(|decision| cluster.apply_records(decision.records))
        .is_ok()
}

fn request(cluster: &TestCluster, changes: &[(TierChange, u64, u64, u64)]) -> CommitTierRequest {
    let commits = changes.iter().map(|&(change, round, start, end)| {
        let object = TierObject {
            round,
            index: 0,
            nonce: end,
        };
        let pointer = TierPointer {
            end: Offset::new(end),
            manifest: Some(ManifestPlace {
                object,
                position: 0,
                length: 1,
                sha256: vec![0; 32].into(),
            }),
            ..TierPointer::empty(round, Offset::new(start))
        };
        TierCommit {
            topic_id: cluster.id("t"),
            partition: PartitionId::ZERO,
            leader_epoch: cluster.partition("t").leader_epoch,
            change,
            pointer,
        }
    });
    CommitTierRequest {
        node_id: node(1),
        broker_epoch: cluster.epoch(1),
        commits: commits.collect(),
        purged: Vec::new(),
    }
}

fn send(cluster: &mut TestCluster, request: &CommitTierRequest) -> bool {
    let reply = cluster.apply(commit_tier(&cluster.image, request));
    reply
        .decisions
        .iter()
        .all(|one| one.error == ErrorCode::None)
}

fn commit(cluster: &mut TestCluster, changes: &[(TierChange, u64, u64, u64)]) -> bool {
    send(cluster, &request(cluster, changes))
}

/// Round, start and end, as a snapshot has them.
fn stored(cluster: &TestCluster) -> (u64, u64, u64) {
    let image = replay(&cluster.image.snapshot());
    let pointer = pointer_of(
        image
            .partition_of(cluster.id("t"), PartitionId::ZERO)
            .unwrap(),
    );
    (pointer.round, pointer.start.get(), pointer.end.get())
}

#[test]
fn the_controller_refuses_to_record_conflicting_out_of_order_or_former_leader_uploads() {
    let mut cluster = tiered();
    assert!(commit(
        &mut cluster,
        &[(Round, 1, 0, 10), (Round, 1, 0, 10)]
    ));
    for refused in [
        (Round, 1, 0, 12),
        (Round, 3, 0, 12),
        (Round, 2, 0, 9),
        (Adopt, 1, 0, 12),
    ] {
        assert!(!commit(&mut cluster, &[refused]), "{refused:?}");
    }
    assert!(commit(&mut cluster, &[(Adopt, 3, 0, 12)]));
    let late = request(&cluster, &[(Round, 4, 0, 20)]);
    cluster.fence(1);
    assert!(!send(&mut cluster, &late));
    assert_eq!(stored(&cluster), (3, 0, 12));
}

#[test]
fn committing_a_late_upload_does_not_move_the_remote_log_start_offset_backward() {
    let mut cluster = tiered();
    assert!(commit(&mut cluster, &[(Trim, 0, 4, 0), (Round, 1, 0, 10)]));
    assert_eq!(stored(&cluster), (1, 4, 10));
    assert!(commit(
        &mut cluster,
        &[(Trim, 1, 30, 0), (Round, 2, 4, 20), (Trim, 2, 5, 0)]
    ));
    assert_eq!(stored(&cluster), (2, 30, 30));
    assert!(set(&mut cluster, TIERED, "off") && set(&mut cluster, TIERED, "on"));
    assert!(!commit(&mut cluster, &[(Round, 3, 30, 40)]));
    assert_eq!(stored(&cluster), (3, 30, 30));
}

#[test]
fn a_topic_config_change_that_would_discard_records_in_remote_storage_is_refused() {
    let mut cluster = tiered();
    assert!(commit(&mut cluster, &[(Round, 1, 0, 10)]));
    assert!(!set(&mut cluster, TIERED, "off") && !set(&mut cluster, "cleanup.policy", "compact"));
    let kept = DropTierPartition {
        partition: PartitionId::ZERO,
        start: Offset::new(6),
        round_min: 0,
    };
    let request = DropTierRequest {
        topic_id: cluster.id("t"),
        partitions: vec![kept],
    };
    assert!(drop_tier(&cluster.image, &request).is_err());
    assert!(set(&mut cluster, TIERED, "paused"));
    assert!(
        drop_tier(
            &cluster.image,
            &DropTierRequest {
                partitions: Vec::new(),
                ..request
            }
        )
        .is_err()
    );
    let mut last_round = request.clone();
    last_round.partitions[0].round_min = u64::MAX;
    assert!(drop_tier(&cluster.image, &last_round).is_err());
    cluster.apply(drop_tier(&cluster.image, &request));
    assert!(!commit(&mut cluster, &[(Round, 3, 6, 20)]));
    assert_eq!(stored(&cluster), (2, 6, 6));
}

#[test]
fn discarding_local_logs_for_a_newer_remote_log_bumps_the_leader_epoch_and_shrinks_the_isr() {
    let mut cluster = tiered();
    assert!(commit(&mut cluster, &[(Override, 5, 0, 10)]));
    let now = cluster.partition("t");
    assert!(now.recovering && now.leader_epoch.get() >= EPOCHS_SKIPPED);
    assert_eq!(
        (&now.isr, pointer_of(now).last_epoch),
        (&nodes(&[1]), Some(now.leader_epoch))
    );
}

#[test]
fn a_deleted_tiered_topic_is_tracked_until_its_remote_data_is_purged() {
    let mut cluster = tiered().with_topic("plain", &[1], 1);
    let mut purge = request(&cluster, &[]);
    purge.purged.push(cluster.id("t"));
    for name in ["t", "plain"] {
        cluster.apply(delete_topic(&cluster.image, name));
    }
    assert!(
        replay(&cluster.image.snapshot())
            .tier_purges()
            .eq(purge.purged.clone())
    );
    send(&mut cluster, &purge);
    assert_eq!(cluster.image.tier_purges().count(), 0);
}

#[test]
fn tiering_cannot_be_disabled_while_a_topic_is_being_recovered_from_remote_storage() {
    let mut cluster = TestCluster::of(1);
    let mut command = plain_topic(9, "t", 1, 1);
    let configs = [
        (TIERED, "paused".to_owned()),
        (RESTORE_ID, RECOVERY_ID.to_string()),
    ];
    command.configs = configs
        .map(|(key, value)| ConfigEntry {
            key: key.to_owned(),
            value,
        })
        .into();
    let request = RecoverTopicRequest {
        topic_id: command.id,
        topic: NewTopic {
            name: "t".to_owned(),
            partitions: None,
            replicas: None,
            configs: Vec::new(),
            assigned: Vec::new(),
        },
        partitions: vec![RecoveredPartition {
            leader_epoch: LeaderEpoch::new(3),
            pointer: Some(TierPointer::empty(4, Offset::new(7))),
        }],
        producer_id_next: ProducerId::new(5),
        validate_only: false,
    };
    let faults: [fn(&mut RecoverTopicRequest); 4] = [
        |it| it.partitions.clear(),
        |it| it.partitions[0].leader_epoch = LeaderEpoch::new(1 << 30),
        |it| it.partitions[0].pointer = Some(TierPointer::empty(u64::MAX, Offset::ZERO)),
        |it| it.producer_id_next = ProducerId::new(1 << 62),
    ];
    for fault in faults {
        let mut wrong = request.clone();
        fault(&mut wrong);
        assert!(
            recover_topic(&cluster.image, &command, &wrong).is_err(),
            "{wrong:?}"
        );
    }
    for _ in 0..2 {
        cluster.apply(recover_topic(&cluster.image, &command, &request));
    }
    assert_eq!(
        cluster.partition("t").leader_epoch.get(),
        3 + EPOCHS_SKIPPED
    );
    let kept = DropTierPartition {
        partition: PartitionId::ZERO,
        start: Offset::ZERO,
        round_min: 0,
    };
    let drop = DropTierRequest {
        topic_id: command.id,
        partitions: vec![kept],
    };
    assert!(drop_tier(&cluster.image, &drop).is_err() && !set(&mut cluster, TIERED, "off"));
    assert_eq!(stored(&cluster), (4, 7, 7));
    cluster.apply(delete_topic(&cluster.image, "t"));
    assert!(recover_topic(&cluster.image, &command, &request).is_err());
}
