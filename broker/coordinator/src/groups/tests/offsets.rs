//! Committed offsets: of groups without members, in transactions, and how they are deleted.

use std::collections::BTreeSet;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};
use highwater_protocol::messages::{
    GroupIntent, GroupMember, OffsetCommitPartition, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchGroup,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::host::{Host, at, code, topic};
use super::readers::{GROUP, commit, heartbeat, joining, member, request, transactional, without};
use crate::groups::hand_over::by_topic;
use crate::groups::{GroupReply, GroupRequest, GroupSettings, TransactionEnd, limits};
use crate::shard::Expired;

const DAY: u64 = 24 * 60 * 60 * 1000;

/// Repeating a partition in a small request must not multiply its metadata in the response.
#[test]
fn a_partition_repeated_in_an_offset_fetch_appears_once_in_the_response() {
    let mut host = Host::new(&[("a", 1)]);
    host.commit_offsets(commit(at("a", 0), 5, None));
    let mut topics = by_topic([at("a", 0)].into_iter());
    topics[0].partitions = vec![at("a", 0).partition; 1000];
    let result = host.fetch_all(GROUP, topics, false);
    assert_eq!(result.topics[0].partitions.len(), 1);
}

impl Host {
    pub(super) fn commit_offsets(&mut self, request: OffsetCommitRequest) -> Vec<ErrorCode> {
        match self.ask_now(GroupRequest::Commit(request)) {
            GroupReply::Commit(response) => {
                let partitions = response
                    .topics
                    .into_iter()
                    .flat_map(|topic| topic.partitions);
                partitions.map(|partition| partition.error).collect()
            }
            other => vec![code(&other)],
        }
    }

    fn fetch_stable(&mut self, at: TopicPartition) -> ErrorCode {
        let result = self.fetch_all(GROUP, by_topic([at].into_iter()), true);
        result.topics[0].partitions[0].error
    }

    fn delete(&mut self) -> ErrorCode {
        match self.ask_now(GroupRequest::Delete(GROUP.to_owned())) {
            GroupReply::Delete(deleted) => deleted.error,
            other => panic!("{other:?}"),
        }
    }

    fn end(&mut self, epoch: u16, is_commit: bool) {
        let end = GroupRequest::EndTransaction(end(epoch, is_commit));
        assert_eq!(self.ask_now(end), GroupReply::EndTransaction);
    }
}

fn end(epoch: u16, is_commit: bool) -> TransactionEnd {
    TransactionEnd {
        producer_id: ProducerId::new(7),
        producer_epoch: ProducerEpoch::new(epoch),
        version: TransactionVersion::Two,
        result: if is_commit {
            TransactionResult::Commit
        } else {
            TransactionResult::Abort
        },
        coordinator_epoch: LeaderEpoch::new(5),
        decided: None,
    }
}

fn in_transaction(epoch: u16, at: TopicPartition, offset: u64) -> OffsetCommitRequest {
    transactional("t", epoch, commit(at, offset, None))
}

/// Asks to delete the offsets of these partitions.
pub(super) fn deletion(partitions: &[TopicPartition]) -> OffsetDeleteRequest {
    OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: by_topic(partitions.iter().copied()),
    }
}

#[test]
fn a_commit_with_an_empty_member_id_never_moves_the_offset_backwards() {
    let mut host = Host::new(&[("a", 1)]);
    let advance = |host: &mut Host, offset| {
        let nobody = GroupMember {
            member_id: String::new(),
            member_epoch: GroupEpoch::ZERO,
            number: 0,
        };
        let errors = host.commit_offsets(commit(at("a", 0), offset, Some(nobody)));
        assert!(errors.iter().all(|error| *error == ErrorCode::None));
        host.committed(GROUP, at("a", 0))
    };
    for (offset, expected) in [(5, 5), (4, 5), (6, 6)] {
        assert_eq!(advance(&mut host, offset), Some(expected));
    }
    let pending = host.commit_offsets(in_transaction(1, at("a", 0), 9));
    assert_eq!(pending, [ErrorCode::None]);
    assert_eq!(advance(&mut host, 7), Some(6));
    host.end(2, true);
    assert_eq!(advance(&mut host, 8), Some(9));
}

#[test]
fn advancing_to_an_equal_offset_replaces_only_metadata_that_no_member_has_committed() {
    let mut host = Host::new(&[("a", 1)]);
    let noted = |host: &mut Host, member_id: &str, offset: u64, text: &str| {
        let mut noted = commit(at("a", 0), offset, Some(member(member_id, 1, 0)));
        noted.topics[0].partitions[0].metadata = Some(text.to_owned());
        let errors = host.commit_offsets(noted);
        assert!(errors.iter().all(|error| *error == ErrorCode::None));
        let mut found = host.fetch_all(GROUP, by_topic([at("a", 0)].into_iter()), false);
        let committed = found.topics[0].partitions[0].committed.take();
        committed.unwrap().metadata.unwrap()
    };
    assert_eq!(noted(&mut host, "", 5, "first"), "first");
    assert_eq!(noted(&mut host, "", 5, "second"), "second");
    assert_eq!(noted(&mut host, "", 4, "behind"), "second");
    join(&mut host, &["a"]);
    assert_eq!(noted(&mut host, "x", 5, "own"), "own");
    host.ask_now(request(heartbeat("x", GroupIntent::Leave, 1)));
    assert_eq!(noted(&mut host, "", 5, "third"), "own");
}

#[test]
fn a_commit_stores_all_offsets_or_none() {
    let mut host = Host::new(&[("a", 2)]);
    let first = commit(at("a", 0), 5, None);
    assert_eq!(host.commit_offsets(first), [ErrorCode::None]);
    let mut two = commit(at("a", 0), 6, None);
    two.topics.extend(commit(at("a", 2), 6, None).topics);
    two.topics.extend(commit(at("x", 0), 6, None).topics);
    let unknown = [
        ErrorCode::None,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicId,
    ];
    assert_eq!(host.commit_offsets(two), unknown);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    assert_eq!(host.fetch(GROUP, at("a", 1)), None);
    assert_eq!(host.fetch("unknown", at("x", 1)), None, "not an error");

    let mut long = commit(at("a", 0), 6, None);
    long.topics[0].partitions[0].metadata = Some("x".repeat(limits::METADATA_BYTES_MAX + 1));
    assert_eq!(
        host.commit_offsets(long.clone()),
        [ErrorCode::InvalidRequest]
    );
    long.topics[0].partitions[0].metadata = Some("x".repeat(limits::METADATA_BYTES_MAX));
    long.topics[0].partitions = vec![long.topics[0].partitions[0].clone(); 5_000];
    assert_eq!(
        host.commit_offsets(long),
        [ErrorCode::InvalidRequest],
        "too much for one batch"
    );
}

/// KafkaJS commits that it has no position when its last one is out of range. Offset 0 may be out of range as well.
#[test]
fn a_commit_with_no_offset_deletes_the_stored_offset() {
    let mut host = Host::new(&[("a", 2)]);
    let mut both = commit(at("a", 0), 5, None);
    both.topics[0]
        .partitions
        .extend(commit(at("a", 1), 6, None).topics.remove(0).partitions);
    let request = without(both.clone(), &[at("a", 0)]);
    assert_eq!(host.code(request), ErrorCode::None);
    assert_eq!(host.fetch(GROUP, at("a", 0)), None, "there was none before");
    host.commit_offsets(both.clone());
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    let request = without(both, &[at("a", 0)]);
    assert_eq!(host.code(request), ErrorCode::None);
    assert_eq!(host.fetch(GROUP, at("a", 0)), None);
    assert_eq!(host.fetch(GROUP, at("a", 1)), Some(6));
    // The removal would be lost until the transaction ends.
    let request = without(in_transaction(3, at("a", 1), 0), &[at("a", 1)]);
    assert_eq!(host.code(request), ErrorCode::InvalidRequest);
    host.check(&mut Random::new(1));
}

/// KafkaJS resets a group to the earliest offset by committing -2, and to the latest with -1.
#[test]
fn a_negative_committed_offset_is_returned_to_kafka_clients_but_not_to_native_clients() {
    let mut host = Host::new(&[("a", 1)]);
    let (partition, earliest) = (at("a", 0), (-2_i64).cast_unsigned());
    let read = |host: &mut Host| {
        let group = OffsetFetchGroup {
            group_id: GROUP.to_owned(),
            topics: None,
        };
        let stable_only = false;
        let GroupReply::Fetch(found) =
            host.ask_now(GroupRequest::FetchClassic { group, stable_only })
        else {
            panic!("no offsets");
        };
        let committed = found.topics.first()?.partitions[0].committed.as_ref()?;
        Some(committed.offset.get().cast_signed())
    };
    let reset = || without(commit(partition, earliest, None), &[partition]);
    host.commit_offsets(commit(partition, 5, None));

    assert_eq!(host.code(reset()), ErrorCode::None);
    host.fail_over(&mut Random::new(1));
    assert_eq!(read(&mut host), Some(-2));
    assert_eq!(host.fetch(GROUP, partition), None);

    let pending = without(in_transaction(3, partition, u64::MAX), &[partition]);
    assert_eq!(host.code(pending), ErrorCode::None);
    host.check(&mut Random::new(1));
    host.end(4, true);
    assert_eq!(read(&mut host), Some(-1));
    join(&mut host, &["a"]);
    assert_eq!(
        host.groups.committed_positions(GROUP).len(),
        0,
        "it has no lag"
    );
}

#[test]
fn the_idle_time_of_an_empty_group_is_measured_from_its_last_offset_commit() {
    let mut host = Host::new(&[("a", 1)]);
    let idle_since = |host: &Host| host.groups.uses().next().unwrap().idle_since;
    assert_eq!(host.groups.uses().count(), 0);
    host.commit_offsets(commit(at("a", 0), 5, None));
    let first = idle_since(&host).unwrap();
    host.pass(1000);
    assert_eq!(idle_since(&host), Some(first));
    host.commit_offsets(commit(at("a", 0), 6, None));
    assert!(idle_since(&host) > Some(first));
    let positions = host.groups.committed_positions(GROUP);
    assert_eq!((positions.len(), positions[0].1.get()), (1, 6));
    join(&mut host, &["a"]);
    assert_eq!(idle_since(&host), None);
}

#[test]
fn transactional_offsets_become_visible_when_the_transaction_commits() {
    let mut host = Host::new(&[("a", 2)]);
    host.commit_offsets(commit(at("a", 0), 5, None));
    let first = in_transaction(3, at("a", 0), 8);
    assert_eq!(host.commit_offsets(first), [ErrorCode::None]);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::UnstableOffset);
    assert_eq!(host.fetch_stable(at("a", 1)), ErrorCode::None);
    assert_eq!(host.delete(), ErrorCode::UnstableOffset);
    let mut source = Random::new(1);
    host.fail_over(&mut source);

    // The next transaction must not replace what the marker is about to commit.
    let next = in_transaction(4, at("a", 0), 9);
    assert_eq!(
        host.commit_offsets(next.clone()),
        [ErrorCode::ConcurrentTransactions]
    );
    host.end(4, true);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(8));
    assert_eq!(host.commit_offsets(next), [ErrorCode::None]);
    // The same marker again belongs to the last transaction.
    host.end(4, true);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(8));
    host.end(5, false);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(8));
    assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::None);
    // Verified before the marker, and arrived after it: nothing would ever end it.
    let late = in_transaction(4, at("a", 0), 9);
    assert_eq!(host.commit_offsets(late), [ErrorCode::ProducerFenced]);
    host.check(&mut source);
}

/// With the first version of the protocol, the next transaction has the same epoch. A marker that an earlier
/// coordinator has sent for the last one must not end it.
#[test]
fn a_late_marker_of_an_earlier_coordinator_does_not_commit_pending_offsets() {
    let mut host = Host::new(&[("a", 1)]);
    let marker = |coordinator| {
        GroupRequest::EndTransaction(TransactionEnd {
            version: TransactionVersion::One,
            coordinator_epoch: LeaderEpoch::new(coordinator),
            ..end(3, true)
        })
    };
    host.commit_offsets(in_transaction(3, at("a", 0), 5));
    assert_eq!(host.ask_now(marker(5)), GroupReply::EndTransaction);
    let next = host.commit_offsets(in_transaction(3, at("a", 0), 8));
    assert_eq!(next, [ErrorCode::None]);
    assert_eq!(host.code(marker(4)), ErrorCode::CoordinatorFenced);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    assert_eq!(host.ask_now(marker(5)), GroupReply::EndTransaction);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(8));
}

/// Offsets that an administrator resets during a transaction stay reset when it ends.
#[test]
fn committing_a_transaction_does_not_overwrite_a_newer_non_transactional_offset_commit() {
    let mut host = Host::new(&[("a", 2)]);
    for partition in [0, 1] {
        host.commit_offsets(in_transaction(3, at("a", partition), 9));
    }
    let later = host.commit_offsets(commit(at("a", 0), 20, None));
    assert_eq!(later, [ErrorCode::None]);
    assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::None);
    host.end(4, true);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(20));
    assert_eq!(host.fetch(GROUP, at("a", 1)), Some(9));
    host.check(&mut Random::new(1));
}

/// Sends an offset in a transaction of a producer: as a member that numbers its commits, or like Kafka's older clients.
fn send(host: &mut Host, producer: u64, epoch: u16, offset: u64, number: Option<u32>) {
    let mut request = in_transaction(epoch, at("a", 0), offset);
    let transaction = request.transaction.as_mut().unwrap();
    transaction.producer_id = ProducerId::new(producer);
    request.member = number.map(|number| member("x", 1, number));
    let request = match number {
        Some(_) => GroupRequest::Commit(request),
        None => without(request, &[]),
    };
    let reply = host.ask_now(request);
    assert!(matches!(reply, GroupReply::Commit(_)), "{reply:?}");
}

fn join(host: &mut Host, topics: &[&str]) {
    host.ask_now(request(joining("x", topics)));
}

/// An application can use several producers, one after the other. Markers that arrive out of order must not move the
/// offset back, or records are processed twice.
#[test]
fn a_late_commit_marker_does_not_overwrite_the_offset_of_a_later_transaction() {
    for is_numbered in [true, false] {
        let mut host = Host::new(&[("a", 1)]);
        join(&mut host, &["a"]);
        let mut last = 0;
        let mut number = || {
            last += 1;
            is_numbered.then_some(last)
        };
        let marker = |producer, epoch| {
            GroupRequest::EndTransaction(TransactionEnd {
                producer_id: ProducerId::new(producer),
                ..end(epoch, true)
            })
        };
        // The second time, the application has gone back on purpose.
        for (epoch, earlier, later) in [(3, 5, 9), (4, 8, 6)] {
            send(&mut host, 7, epoch, earlier, number());
            send(&mut host, 8, epoch, later, number());
            host.fail_over(&mut Random::new(1));
            host.ask_now(marker(8, epoch + 1));
            assert_eq!(host.fetch(GROUP, at("a", 0)), Some(later));
            assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::UnstableOffset);
            host.ask_now(marker(7, epoch + 1));
            assert_eq!(host.fetch(GROUP, at("a", 0)), Some(later));
            assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::None);
        }
        // In the order of the transactions, every marker counts.
        send(&mut host, 7, 5, 7, number());
        send(&mut host, 8, 5, 3, number());
        host.ask_now(marker(7, 6));
        assert_eq!(host.fetch(GROUP, at("a", 0)), Some(7));
        host.ask_now(marker(8, 6));
        assert_eq!(host.fetch(GROUP, at("a", 0)), Some(3));
        host.check(&mut Random::new(1));
    }
}

/// Such a commit must not replace the offset in the transaction.
#[test]
fn a_late_offset_commit_does_not_overwrite_a_newer_transactional_offset_commit() {
    let mut host = Host::new(&[("a", 1)]);
    join(&mut host, &["a"]);
    send(&mut host, 7, 3, 9, Some(2));
    let late = host.commit_offsets(commit(at("a", 0), 5, Some(member("x", 1, 1))));
    assert_eq!(late, [ErrorCode::RequestTimedOut]);
    host.end(4, true);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(9));
}

#[test]
fn offsets_that_are_deleted_during_a_transaction_stay_deleted() {
    let mut host = Host::new(&[("a", 2)]);
    for partition in [0, 1] {
        host.commit_offsets(in_transaction(3, at("a", partition), 9));
    }
    host.ask_now(GroupRequest::DeleteOffsets(deletion(&[at("a", 0)])));
    // Kafka's clients can commit that they have no position.
    host.ask_now(without(commit(at("a", 1), 0, None), &[at("a", 1)]));
    host.end(4, true);
    for partition in [0, 1] {
        assert_eq!(host.fetch(GROUP, at("a", partition)), None);
    }
    host.check(&mut Random::new(1));
}

/// With the first version of the protocol, they would otherwise wait for the end of the next transaction.
#[test]
fn a_transactional_offset_commit_that_arrives_after_its_transaction_ended_is_refused() {
    let mut host = Host::new(&[("a", 1)]);
    let commit = |host: &Host| GroupRequest::CommitClassic {
        request: in_transaction(3, at("a", 0), 5),
        removed: BTreeSet::new(),
        instance_id: None,
        verified_from: Some(Moment::from_millis(host.now)),
    };
    let late = commit(&host);
    host.pass(10);
    let marker = GroupRequest::EndTransaction(TransactionEnd {
        version: TransactionVersion::One,
        ..end(3, true)
    });
    assert_eq!(host.ask_now(marker.clone()), GroupReply::EndTransaction);
    assert_eq!(host.code(late), ErrorCode::Busy);
    assert_eq!(host.fetch_stable(at("a", 0)), ErrorCode::None);
    // The next transaction has the same epoch.
    host.pass(10);
    let next = commit(&host);
    assert_eq!(host.code(next), ErrorCode::None);
    assert_eq!(host.ask_now(marker), GroupReply::EndTransaction);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
}

#[test]
fn the_total_size_of_offset_commits_in_one_transaction_is_limited() {
    let mut host = Host::new(&[("a", 4000)]);
    let mut accepted = 0;
    for partition in 0..4000 {
        let mut commit = in_transaction(1, at("a", partition), 1);
        commit.topics[0].partitions[0].metadata = Some("x".repeat(limits::METADATA_BYTES_MAX));
        if host.commit_offsets(commit) == [ErrorCode::None] {
            accepted += 1;
        }
    }
    assert!((1000..4000).contains(&accepted), "{accepted}");
    host.end(2, true);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(1));
}

#[test]
fn committed_offsets_expire_only_when_the_whole_group_is_unused() {
    let mut host = Host::new(&[("a", 3)]);
    host.log_start = 6;
    host.commit_offsets(commit(at("a", 0), 5, None));
    for _ in 0..10 {
        // A partition without new records has an old commit.
        host.commit_offsets(commit(at("a", 1), 5, None));
        host.now += DAY;
        host.pass(61_000);
    }
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    host.commit_offsets(in_transaction(1, at("a", 2), 5));
    host.now += 8 * DAY;
    host.pass(61_000);
    assert_eq!(
        host.fetch(GROUP, at("a", 0)),
        Some(5),
        "a transaction is open"
    );
    host.end(2, false);
    host.pass(61_000);
    assert_eq!(host.fetch(GROUP, at("a", 0)), None);
    assert!(host.groups.groups.is_empty());
    host.check(&mut Random::new(1));
}

#[test]
fn an_unused_group_keeps_its_offsets_until_the_logs_have_moved_past_all_of_them() {
    let mut host = Host::new(&[("a", 2)]);
    host.commit_offsets(commit(at("a", 0), 5, None));
    host.commit_offsets(commit(at("a", 1), 9, None));
    for (log_start, kept) in [(0, Some(5)), (6, Some(5)), (9, Some(5)), (10, None)] {
        host.log_start = log_start;
        host.pass(1000);
        host.now += 30 * DAY;
        host.pass(61_000);
        assert_eq!(host.fetch(GROUP, at("a", 0)), kept, "{log_start}");
    }
    assert_eq!(host.expired, [Expired::Offsets(GROUP.to_owned())]);
}

#[test]
fn a_coordinator_that_needs_capacity_deletes_unused_groups_from_the_oldest_on() {
    let mut host = Host::new(&[("a", 1)]);
    for (name, days) in [("b", 1), ("c", 1), ("a", 8), ("d", 0)] {
        host.commit_offsets(OffsetCommitRequest {
            group_id: name.to_owned(),
            ..commit(at("a", 0), 5, None)
        });
        host.pass(1000);
        host.now += days * DAY;
        host.pass(61_000);
    }
    let group_bytes = host.groups.stored_bytes / 4;
    for (capacity, refuses, kept) in [
        (4, false, "abcd"),
        (3, true, "abcd"),
        (3, false, "acd"),
        (0, false, "d"),
    ] {
        host.groups.settings.bytes_max = (capacity * group_bytes).div_ceil(3) * 8;
        host.refuses = refuses;
        host.pass(1000);
        let names: String = host.groups.groups.keys().map(|id| &**id).collect();
        assert_eq!(names, kept);
    }
    let displaced = ["b", "c", "a"].map(|name| Expired::Displaced(name.to_owned()));
    assert_eq!(host.expired, displaced);
}

/// The group `old` has an offset below the log start, and was last used two days ago.
fn with_abandoned_group() -> Host {
    let mut host = Host::new(&[("a", 1)]);
    host.log_start = 6;
    host.commit_offsets(OffsetCommitRequest {
        group_id: "old".to_owned(),
        ..commit(at("a", 0), 5, None)
    });
    host.pass(1000);
    host.now += 2 * DAY;
    host.pass(61_000);
    host
}

#[test]
fn no_group_is_looked_at_until_one_changes_or_the_oldest_expires() {
    let mut host = with_abandoned_group();
    assert_eq!(host.groups.rounds.looked_at, 1);
    host.commit_offsets(commit(at("a", 0), 5, None));
    for _ in 0..4 {
        host.now += DAY;
        host.pass(61_000);
        assert_eq!(host.groups.rounds.looked_at, 3);
    }
    host.now += DAY;
    host.pass(61_000);
    assert_eq!(host.expired, [Expired::Offsets("old".to_owned())]);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
}

#[test]
fn a_shorter_retention_expires_unchanged_offsets_and_a_refused_deletion_is_repeated() {
    let mut host = with_abandoned_group();
    host.groups.settings.offsets_retention_ms = DAY;
    host.refuses = true;
    host.pass(121_000);
    assert_eq!(host.committed("old", at("a", 0)), Some(5));
    host.refuses = false;
    host.pass(61_000);
    assert_eq!(host.committed("old", at("a", 0)), None);
}

#[test]
fn the_offsets_of_a_deleted_topic_are_removed_although_the_first_attempt_was_refused() {
    let mut host = with_abandoned_group();
    host.refuses = true;
    host.change(&MetadataRecord::TopicDeleted { id: topic("a") });
    host.pass(1000);
    host.refuses = false;
    host.pass(61_000);
    assert_eq!(host.committed("old", at("a", 0)), None);
}

#[test]
fn offsets_are_removed_for_a_topic_that_the_coordinator_learns_of_only_after_its_deletion() {
    let mut host = with_abandoned_group();
    host.forget_topics();
    host.pass(61_000);
    host.create_topic("a", 1);
    host.change(&MetadataRecord::TopicDeleted { id: topic("a") });
    host.pass(61_000);
    assert_eq!(host.committed("old", at("a", 0)), None);
}

#[test]
fn time_without_a_coordinator_does_not_expire_offsets() {
    let mut host = Host::new(&[("a", 1)]);
    host.log_start = 6;
    host.commit_offsets(commit(at("a", 0), 5, None));
    host.now += 21 * DAY;
    host.fail_over(&mut Random::new(1));
    for (days, kept) in [(3, Some(5)), (3, Some(5)), (1, None)] {
        host.pass(1000);
        host.now += days * DAY;
        host.pass(61_000);
        assert_eq!(host.fetch(GROUP, at("a", 0)), kept);
        // The machine is suspended.
        host.resume(21 * DAY);
    }
    assert_eq!(host.expired, [Expired::Offsets(GROUP.to_owned())]);
}

#[test]
fn a_jump_of_the_wall_clock_does_not_delete_offsets_at_once() {
    let mut host = Host::new(&[("a", 1)]);
    host.log_start = 6;
    host.commit_offsets(commit(at("a", 0), 5, None));
    host.pass(1000);
    host.now += DAY;
    host.pass(1000);
    host.wall_skew = 30 * DAY;
    host.pass(9 * 60_000);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    // Nobody has corrected it.
    host.pass(3 * 60_000);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    host.now += 6 * DAY;
    host.pass(61_000);
    assert_eq!(host.fetch(GROUP, at("a", 0)), None);
}

#[test]
fn offsets_are_removed_for_deleted_topics_but_kept_for_topics_not_yet_known() {
    let mut host = Host::new(&[("a", 1), ("b", 1)]);
    for name in ["a", "b"] {
        host.commit_offsets(commit(at(name, 0), 5, None));
    }
    host.change(&MetadataRecord::TopicDeleted { id: topic("a") });
    host.pass(200);
    assert_eq!(host.fetch(GROUP, at("a", 0)), None);
    assert_eq!(host.fetch(GROUP, at("b", 0)), Some(5));
    // A coordinator that has not heard of topic b yet.
    host.forget_topics();
    host.pass(61_000);
    assert_eq!(host.fetch(GROUP, at("b", 0)), Some(5));
}

#[test]
fn groups_and_offsets_can_be_deleted_only_when_no_member_uses_them() {
    let mut host = Host::new(&[("a", 1), ("b", 1)]);
    assert_eq!(host.delete(), ErrorCode::GroupNotFound);
    for name in ["a", "b"] {
        host.commit_offsets(commit(at(name, 0), 5, None));
    }
    join(&mut host, &["a"]);
    assert_eq!(host.delete(), ErrorCode::GroupNotEmpty);
    let both = deletion(&[at("a", 0), at("b", 0)]);
    let GroupReply::DeleteOffsets(response) = host.ask_now(GroupRequest::DeleteOffsets(both))
    else {
        panic!();
    };
    assert_eq!(
        response.topics[0].partitions[0].error,
        ErrorCode::GroupSubscribed
    );
    assert_eq!(response.topics[1].partitions[0].error, ErrorCode::None);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(5));
    assert_eq!(host.fetch(GROUP, at("b", 0)), None);
    host.ask_now(request(heartbeat("x", GroupIntent::Leave, 1)));
    assert_eq!(host.delete(), ErrorCode::None);
    assert_eq!(host.delete(), ErrorCode::GroupNotFound);
    assert!(host.groups.groups.is_empty() && host.groups.alarms.is_empty());
}

/// A group whose offsets do not fit into one batch is deleted in several steps. Offsets need little memory.
#[test]
fn large_groups_are_deleted_in_steps() {
    let mut host = Host::with(GroupSettings::default(), &[("a", 100_000)]);
    for first in (0..100_000).step_by(5_000) {
        let mut many = commit(at("a", first), 1, None);
        let partition = many.topics[0].partitions[0].clone();
        many.topics[0].partitions = (first..first + 5_000)
            .map(|number| OffsetCommitPartition {
                partition: PartitionId::new(number),
                ..partition.clone()
            })
            .collect();
        host.commit_offsets(many);
    }
    // A node of the map is half full at worst, and has capacity for eleven offsets.
    let entry =
        size_of::<TopicPartition>() + size_of::<highwater_protocol::group_record::OffsetValue>();
    assert!(2 * entry + 16 <= 200, "{entry} bytes");
    let ticket = host.ask(GroupRequest::Delete(GROUP.to_owned()));
    assert!(host.take_reply(ticket).is_none());
    host.pass(1000);
    assert!(
        matches!(host.take_reply(ticket), Some(GroupReply::Delete(deleted)) if deleted.error == ErrorCode::None)
    );
    assert!(host.groups.groups.is_empty());
}

/// A coordinator that was replaced lacks the offsets of the transaction. It can commit nothing, so its response never leaves.
#[test]
fn the_group_coordinator_logs_the_end_of_a_transaction_even_if_it_has_no_pending_offsets() {
    let mut host = Host::new(&[("a", 1)]);
    let marker = GroupRequest::EndTransaction(end(3, true));
    assert_eq!(host.ask_now(marker), GroupReply::EndTransaction);
    assert_eq!(host.appended, 1);
    host.check(&mut Random::new(1));
}
