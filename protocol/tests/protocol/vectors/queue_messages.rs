//! The frames and records of queues.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::*;
use highwater_protocol::messages::*;
use highwater_protocol::queue_record::*;

use super::messages::{check, check_in};

fn at() -> TopicPartition {
    TopicPartition {
        topic_id: TopicId::from_bytes([7; 16]),
        partition: PartitionId::new(2),
    }
}

fn page() -> QueuePage {
    QueuePage {
        number: 0,
        runs: vec![7, 0, 40, 0, 1, 0, 1].into(),
    }
}

fn redriven() -> RedrivePosition {
    RedrivePosition {
        at: at(),
        next: Offset::new(42),
    }
}

fn handled() -> Vec<HandledLetters> {
    HandledLetters::of(at(), [8192, 8201].map(Offset::new))
}

fn definition() -> QueueDefinition {
    QueueDefinition {
        kind: QueueKind::Created,
        settings: vec![ConfigEntry {
            key: "order".into(),
            value: "key".into(),
        }],
        is_paused: true,
    }
}

fn assigned() -> PartitionsOfTopic {
    PartitionsOfTopic {
        topic_id: TopicId::from_bytes([7; 16]),
        partitions: vec![PartitionId::new(2)],
    }
}

fn report() -> QueueReport {
    QueueReport {
        ready: 1,
        leased: 2,
        waiting: 3,
        blocked: 4,
        dead: 5,
        is_full: false,
        dead_letter_error: Some("no leader".into()),
        holders: vec![QueueHolder {
            member_id: "w1".into(),
            leased: 2,
        }],
    }
}

fn lease() -> LeasedRange {
    LeasedRange {
        first: Offset::new(40),
        last: Offset::new(41),
        attempt: 2,
        epoch: LeaderEpoch::new(4),
    }
}

fn progress() -> QueueProgress {
    QueueProgress {
        next: Offset::new(42),
        epochs: vec![EpochEnd {
            epoch: LeaderEpoch::new(1),
            end: Offset::new(42),
        }],
        unfinished: 3,
        dead_total: 4,
        expired_total: 5,
        is_idle: false,
    }
}

#[test]
fn alter_queue_request_and_response_match_their_vectors() {
    let mut request = AlterQueueRequest {
        queue: "mail".into(),
        action: QueueAction::Create,
        settings: vec![ConfigChange {
            key: "order".into(),
            value: Some("key".into()),
        }],
        add_topics: vec![TopicName::new("orders").unwrap()],
        remove_topics: vec![TopicName::new("old").unwrap()],
        is_paused: Some(false),
        positions: vec![QueuePosition {
            at: at(),
            next: Offset::new(42),
            pages: vec![page()],
        }],
        redriven: vec![redriven()],
        needs_no_members: true,
        validate_only: false,
        handled: Vec::new(),
    };
    let mut response = AlterQueueResponse {
        definition: definition(),
        stores_handled: false,
    };
    check(110, &request, &response);
    request.handled = handled();
    response.stores_handled = true;
    check_in(ApiVersion(2), 110, &request, &response);
}

#[test]
fn describe_queue_request_and_response_match_their_vectors() {
    let mut request = DescribeQueueRequest {
        queue: "mail".into(),
        pages_of: vec![at()],
        with_handled: false,
    };
    let mut response = DescribeQueueResponse {
        definition: definition(),
        topics: vec![TopicName::new("orders").unwrap()],
        members: vec![QueueMember {
            member_id: "w1".into(),
            rack: Some("east".into()),
            client_name: "mailer".into(),
            client_host: "10.0.0.9".into(),
            epoch: GroupEpoch::new(5),
            topics: vec![TopicName::new("orders").unwrap()],
            assigned: vec![assigned()],
        }],
        partitions: vec![QueuePartitionDescription {
            at: at(),
            first_unfinished: Offset::new(40),
            next: Offset::new(42),
            report: report(),
            dead_total: 5,
            expired_total: 6,
            pages: vec![page()],
        }],
        redriven: vec![redriven()],
        handled: None,
    };
    check(111, &request, &response);
    request.with_handled = true;
    response.handled = Some(handled());
    check_in(ApiVersion(2), 111, &request, &response);
}

#[test]
fn list_queues_request_and_response_match_their_vectors() {
    let request = ListQueuesRequest {
        with_reserved: true,
    };
    let response = ListQueuesResponse {
        queues: vec![ListedQueue {
            queue: "mail".into(),
            kind: QueueKind::Created,
            members: 3,
        }],
        loading: 2,
    };
    check(112, &request, &response);
}

#[test]
fn queue_heartbeat_request_and_response_match_their_vectors() {
    let request = QueueHeartbeatRequest {
        queue: "mail".into(),
        member_id: "w1".into(),
        epoch: GroupEpoch::new(3),
        is_leaving: false,
        topics: Some(vec![TopicName::new("orders").unwrap()]),
        rack: Some("east".into()),
    };
    let response = QueueHeartbeatResponse {
        epoch: GroupEpoch::new(1),
        interval_ms: 5000,
        topics: vec![TopicName::new("orders").unwrap()],
        assigned: vec![assigned()],
    };
    check(113, &request, &response);
}

#[test]
fn lease_request_and_response_match_their_vectors() {
    let request = LeaseRequest {
        queue: "mail".into(),
        member_id: "w1".into(),
        wait_ms_max: 500,
        records_max: 16,
        bytes_max: 65_536,
        partitions: vec![at()],
        reserved: Reserved,
    };
    let response = LeaseResponse {
        throttle_ms: 1,
        waited_ms: 2,
        lease_ms: 30_000,
        is_alone: false,
        partitions: vec![LeasedPartition {
            at: at(),
            error: ErrorCode::None,
            message: None,
            token: 77,
            leases: vec![lease()],
            records: vec![9, 9].into(),
        }],
        reserved: Reserved,
    };
    check(114, &request, &response);
    check_in(ApiVersion(2), 114, &request, &response);
}

#[test]
fn a_peek_and_its_response_match_their_vectors() {
    let peek = QueuePeek {
        at: at(),
        from: Offset::new(40),
        states: vec![JobState::Running, JobState::BackingOff],
        jobs_max: 100,
    };
    let peeked = PeekedPartition {
        jobs: vec![PeekedJob {
            offset: Offset::new(41),
            state: JobState::BackingOff,
            attempts: 3,
            worker: Some("w1".into()),
            due_in_ms: Some(1500),
            reason: Some("timeout".into()),
        }],
        has_more: false,
        next: Offset::new(42),
        end: Offset::new(50),
    };
    let request = PeekQueueRequest::new("mail".into(), peek);
    check(122, &request, &PeekQueueResponse::new(peeked));
}

#[test]
fn settle_request_and_response_match_their_vectors() {
    let request = SettleRequest {
        queue: "mail".into(),
        member_id: "w1".into(),
        partitions: vec![SettlePartition {
            at: at(),
            token: Some(77),
            settlements: vec![Settlement {
                lease: lease(),
                verdict: Verdict::Retry,
                after_ms: Some(1500),
                reason: Some("no such mailbox".into()),
            }],
        }],
        leaving: Some(Verdict::Return),
    };
    let response = SettleResponse {
        lease_ms: 30_000,
        partitions: vec![SettledPartition {
            at: at(),
            error: ErrorCode::None,
            message: None,
            lost: vec![LostRange {
                first: Offset::new(40),
                last: Offset::new(41),
            }],
        }],
    };
    check(115, &request, &response);
}

#[test]
fn load_queue_request_and_response_match_their_vectors() {
    let request = LoadQueueRequest {
        queue: "mail".into(),
        at: at(),
        leader_epoch: LeaderEpoch::new(3),
        earliest: Offset::new(4),
        latest: Offset::new(50),
        by_time: Some(Offset::new(20)),
    };
    let response = LoadQueueResponse {
        definition: definition(),
        start_time: Some(Timestamp::from_millis(1_700_000_000_000)),
        token: 77,
        generation: 70,
        room: 100_000,
        progress: progress(),
        pages: vec![page()],
    };
    check(116, &request, &response);
}

#[test]
fn store_queue_request_and_response_match_their_vectors() {
    let request = StoreQueueRequest {
        queue: "mail".into(),
        partitions: vec![QueueWrite {
            at: at(),
            token: 77,
            base: 3,
            serial: 4,
            progress: Some(progress()),
            pages: vec![page()],
            report: report(),
        }],
        reserved: Reserved,
    };
    let response = StoreQueueResponse {
        definition: Some(definition()),
        partitions: vec![QueueWriteResult {
            error: ErrorCode::None,
            message: None,
            room: 100_000,
        }],
        reserved: Reserved,
    };
    check(117, &request, &response);
    check_in(ApiVersion(2), 117, &request, &response);
}

#[test]
fn a_reminder_and_its_response_match_their_vectors() {
    let request = RemindQueueRequest {
        queue: "mail".into(),
        load: vec![at()],
    };
    check(125, &request, &RemindQueueResponse { reserved: false });
}

#[test]
fn append_dead_letters_request_and_response_match_their_vectors() {
    let request = AppendDeadLettersRequest {
        at: at(),
        records: vec![9, 9].into(),
    };
    let response = AppendDeadLettersResponse {
        base_offset: Some(Offset::new(1)),
    };
    check(118, &request, &response);
}

#[test]
fn queue_holds_request_and_response_match_their_vectors() {
    let shard = PartitionId::new(3);
    let holds = vec![QueueHold {
        topic: TopicName::new("orders").unwrap(),
        topic_id: Some(at().topic_id),
        is_ordered: true,
        queues: vec!["mail".into()],
        firsts: vec![Some(Offset::new(40)), None],
    }];
    check(
        127,
        &QueueHoldsRequest { shard },
        &QueueHoldsResponse { holds },
    );
}

/// Compares a record with its file in the corpus of the fuzz target, both ways.
fn check_record(name: &str, record: QueueRecord) {
    let record = OffsetsRecord::Queue(record);
    let (key, value) = (record.key(), record.value().unwrap());
    let corpus = super::directory().join("../../tests/fuzz/corpus/group_record");
    let bytes = [&(key.len() as u16).to_be_bytes()[..], &key, &value].concat();
    assert_eq!(std::fs::read(corpus.join(name)).unwrap(), bytes, "{name}");
    assert_eq!(OffsetsRecord::decode(&key, Some(&value)), Ok(record));
    let tombstone = OffsetsRecord::decode(&key, None).unwrap();
    assert_eq!((tombstone.key(), tombstone.value()), (key.clone(), None));
    let later = [&[0, 2], &value[2..]].concat().into();
    OffsetsRecord::decode(&key, Some(&later)).unwrap_err();
}

#[test]
fn queue_state_records_match_their_stored_bytes() {
    let value = QueueValue {
        definition: definition(),
        topics: vec![QueueTopic {
            name: TopicName::new("orders").unwrap(),
            topic_id: TopicId::from_bytes([7; 16]),
            partitions: 3,
        }],
        redriven: vec![redriven()],
    };
    check_record("queue", QueueRecord::Queue("mail".into(), Some(value)));
    let value = QueuePartitionValue {
        generation: 70,
        token: 77,
        leader_epoch: LeaderEpoch::new(3),
        serial: 4,
        progress: progress(),
    };
    check_record(
        "queue_partition",
        QueueRecord::Partition("mail".into(), at(), Some(value)),
    );
    let value = vec![7, 0, 40, 0, 1, 0, 1].into();
    check_record(
        "queue_page",
        QueueRecord::Page(
            QueuePageKey {
                generation: 70,
                number: 0,
            },
            Some(value),
        ),
    );
}
