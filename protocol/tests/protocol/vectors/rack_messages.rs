//! The frames of a consumer that names its rack.

use bytes::Bytes;
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId};
use highwater_protocol::messages::*;

use super::messages::{check_in, text, topic_id};

#[test]
fn a_fetch_with_a_rack_and_its_redirect_match_their_vectors() {
    let (topic_id, partition) = (topic_id(), PartitionId::ZERO);
    let requested = FetchPartition {
        partition,
        leader_epoch: None,
        offset: Offset::new(102),
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: 1 << 20,
        clean_end: None,
    };
    let request = FetchRequest {
        replica: None,
        wait_ms_max: 500,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        topics: vec![FetchTopic {
            topic_id,
            partitions: vec![requested],
        }],
        rack: Some(text("west")),
        with_readers: vec![PartitionsOfTopic {
            topic_id,
            partitions: vec![partition],
        }],
        ..FetchRequest::default()
    };
    let result = FetchPartitionResult {
        partition,
        error: ErrorCode::None,
        message: None,
        high_watermark: Offset::new(105),
        last_stable: Offset::new(105),
        log_start: Offset::ZERO,
        diverging: None,
        records: Bytes::new(),
        settled_end: None,
        time_floor: None,
        aborted: Vec::new(),
    };
    let response = FetchResponse {
        throttle_ms: 0,
        topics: vec![FetchTopicResult {
            topic_id,
            partitions: vec![result],
        }],
        redirects: vec![FetchRedirect {
            topic_id,
            partition,
            node_id: NodeId::new(2),
        }],
        session_id: None,
    };
    check_in(ApiVersion(3), 43, &request, &response);
}
