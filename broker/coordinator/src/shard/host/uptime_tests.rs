//! The uptime of a shard, from one coordinator to the next through a real log.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::group_record::{OffsetValue, TopicPartition};
use highwater_protocol::ids::TopicId;
use highwater_replica::test_replica::Replica;

use super::*;
use crate::groups::{GroupRecord, GroupSettings, Groups, OffsetsRecord};

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;

fn commit_at() -> TopicPartition {
    TopicPartition {
        topic_id: TopicId::from_bytes([7; 16]),
        partition: PartitionId::ZERO,
    }
}

fn commit() -> OffsetsRecord {
    OffsetsRecord::Group(GroupRecord::Offset {
        group_id: "billing".to_owned(),
        at: commit_at(),
        value: Some(OffsetValue {
            offset: Offset::new(5),
            leader_epoch: None,
            metadata: None,
            committed_at: Timestamp::from_millis(1),
            committer: 0,
            number: 0,
        }),
    })
}

fn at(cluster: &ClusterImage, now_ms: u64) -> At<'_> {
    let wall = Timestamp::from_millis(now_ms as i64);
    At {
        now: Moment::from_millis(now_ms),
        wall,
        expiry: ExpiryTime::exact(wall),
        cluster,
        cluster_index: 0,
        epoch: LeaderEpoch::ZERO,
        fresh_id: None,
    }
}

/// On each of four days, a new coordinator serves for 20 minutes. The retention is 70 minutes. Returns the number of groups with
/// offsets after each day.
fn four_days() -> [usize; 4] {
    let cluster = ClusterImage::default();
    let [leader, follower] = Replica::two();
    leader.lead_over(&[&follower], 5, &[1, 2], 2);
    follower.catch_up(&leader);
    let new_shard = || {
        let settings = Arc::new(GroupSettings {
            offsets_retention_ms: 70 * MINUTE,
            ..GroupSettings::default()
        });
        let partition = Arc::clone(&leader.partition);
        Shard::<Groups>::new(partition, LeaderEpoch::new(5), settings, Arc::new(|| true))
    };
    let time = Timestamp::from_millis(1);
    let committed = new_shard().append(&[commit()], Offset::ZERO, time, time);
    assert!(committed.is_ok());
    [DAY, 2 * DAY, 3 * DAY, 4 * DAY].map(|start| {
        let shard = new_shard();
        while shard.load_step(1 << 20, &at(&cluster, start)) == LoadStep::More {}
        let trimmed = (commit_at(), Offset::new(6));
        shard.take(|groups| groups.note_log_starts([trimmed].into()));
        for now_ms in (start..=start + 20 * MINUTE).step_by(1000) {
            shard.tick(&at(&cluster, now_ms));
        }
        shard.look(|groups| groups.uses().count()).unwrap()
    })
}

#[test]
fn offsets_expire_by_the_uptime_of_all_their_coordinators_together() {
    assert_eq!(four_days(), [1, 1, 1, 0]);
}
