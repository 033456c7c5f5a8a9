//! The frames of consumers and followers with fetch sessions.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::ids::{BrokerEpoch, NodeId, PartitionId, Timestamp};
use highwater_protocol::messages::*;

use super::messages::{check_in, fetched, topic_id};

#[test]
fn a_fetch_in_a_session_and_its_response_match_their_vectors() {
    let request = FetchRequest {
        replica: None,
        wait_ms_max: 500,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        topics: Vec::new(),
        session: Some(ConsumerSession {
            id: 4660,
            round: 7,
            forgotten: vec![PartitionsOfTopic {
                topic_id: topic_id(),
                partitions: vec![PartitionId::new(5)],
            }],
        }),
        ..FetchRequest::default()
    };
    let response = FetchResponse {
        throttle_ms: 0,
        topics: Vec::new(),
        redirects: Vec::new(),
        session_id: Some(4660),
    };
    check_in(ApiVersion(4), 44, &request, &response);
}

fn fetch_of_a_follower() -> FetchRequest {
    FetchRequest {
        replica: Some(FetchReplica {
            node_id: NodeId::new(2),
            broker_epoch: BrokerEpoch::new(9),
            session: Some(FetchSession { id: 4660, round: 7 }),
        }),
        wait_ms_max: 500,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        topics: Vec::new(),
        ..FetchRequest::default()
    }
}

#[test]
fn a_fetch_response_with_a_time_floor_matches_its_vector() {
    let mut response = fetched(105, "batch_filler");
    response.topics[0].partitions[0].time_floor = Some(Timestamp::from_millis(1_700_000_000_000));
    check_in(ApiVersion(6), 46, &fetch_of_a_follower(), &response);
}

#[test]
fn a_fetch_that_removes_a_partition_from_a_followers_session_matches_its_vector() {
    let mut request = fetch_of_a_follower();
    request.forgotten = vec![PartitionsOfTopic {
        topic_id: topic_id(),
        partitions: vec![PartitionId::new(5)],
    }];
    let response = FetchResponse {
        throttle_ms: 0,
        topics: Vec::new(),
        redirects: Vec::new(),
        session_id: None,
    };
    check_in(ApiVersion(5), 45, &request, &response);
}
