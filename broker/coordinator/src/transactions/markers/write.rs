//! The markers of a request, for the partitions that this broker leads.
//!
//! In a partition with records, a marker is a batch of its own. The offsets that a transaction commits are state of a
//! coordinator of groups, so the marker for a partition of `__offsets` is a request to this coordinator.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::control_batch::Marker;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Timestamp};
use highwater_protocol::messages::{
    CoordinatorKind, GroupPartitionResult, GroupTopicResult, TransactionMarker,
    TransactionMarkerResult, WriteMarkersRequest, WriteMarkersResponse,
};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;

use super::fence::{Arrivals, Fence};
use crate::groups::TransactionEnd;
use crate::shard::host::not_coordinator;

/// Position of a result in the response: marker, topic, partition.
pub type ResultIndex = (usize, usize, usize);

/// What a marker is in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerWrite {
    /// A batch, with its timestamp unless the coordinator is too old to name one.
    Batch(Marker, TransactionVersion, Option<Timestamp>),
    /// A request to the coordinator of groups whose log the partition is.
    Offsets(TransactionEnd),
}

/// Passes every marker to `begin`, with the leader epoch in which alone it may be written, if there is one. The response has
/// what was refused; the rest succeeds unless [`fail`] says otherwise.
pub fn write_all(
    request: &WriteMarkersRequest,
    image: &ClusterImage,
    arrivals: &Arrivals,
    mut begin: impl FnMut(ResultIndex, Key, Option<LeaderEpoch>, MarkerWrite) -> Result<(), ApiError>,
) -> WriteMarkersResponse {
    let offsets = image.topic(CoordinatorKind::Group.topic());
    let offsets = offsets.map(|topic| topic.id);
    let coordinators = image.topic(CoordinatorKind::Transaction.topic());
    let coordinator = coordinators.and_then(|topic| topic.partition(request.coordinator));
    let present = coordinator.map(|partition| partition.leader_epoch);
    let fence = request.fence.as_ref().map(Fence::of);
    let newest = coordinators.filter(|_| fence.is_some() && present.is_some());
    let newest = newest.map(|topic| arrivals.of((topic.id, request.coordinator)));
    let mut newest = newest.as_ref().map(|newest| newest.lock());
    let mut admit =
        |marker: &TransactionMarker, key: Key| -> Result<Option<LeaderEpoch>, ApiError> {
            check_epoch(marker.coordinator_epoch, present)?;
            match &fence {
                Some(fence) if marker.version == TransactionVersion::One => {
                    let newest = newest.as_deref_mut().ok_or_else(not_coordinator)?;
                    fence.admit(newest, marker.coordinator_epoch, key).map(Some)
                }
                _ => Ok(None),
            }
        };
    let markers = request.markers.iter().zip(0..).map(|(marker, index)| {
        let topics = marker.topics.iter().zip(0..).map(|(topic, at)| {
            let partitions = topic.partitions.iter().zip(0..).map(|(partition, number)| {
                let write = match Some(topic.topic_id) == offsets {
                    true => MarkerWrite::Offsets(end_of(marker)),
                    false => MarkerWrite::Batch(batch_of(marker), marker.version, marker.decided),
                };
                let key = (topic.topic_id, *partition);
                let begun = admit(marker, key)
                    .and_then(|epoch| begin((index, at, number), key, epoch, write));
                let (error, message) = match begun {
                    Ok(()) => (ErrorCode::None, None),
                    Err(rejection) => (rejection.code, Some(rejection.message)),
                };
                GroupPartitionResult {
                    partition: *partition,
                    error,
                    message,
                }
            });
            GroupTopicResult {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        TransactionMarkerResult {
            topics: topics.collect(),
        }
    });
    WriteMarkersResponse {
        markers: markers.collect(),
    }
}

/// Checks the epoch of a coordinator against its `present` one, as far as this broker knows.
///
/// A marker with an invented epoch would fence the coordinator for ever. If this broker's metadata lacks a new coordinator, the
/// markers are sent again. Those of an earlier coordinator may have been on their way for long: with version 1 of the
/// protocol, they would end the producer's next transaction.
fn check_epoch(found: LeaderEpoch, present: Option<LeaderEpoch>) -> Result<(), ApiError> {
    let epoch_max = present.unwrap_or(LeaderEpoch::new(i32::MAX as u32));
    if found > epoch_max {
        return Err(not_coordinator());
    }
    match present {
        Some(present) if found < present => {
            let message =
                format!("coordinator epoch {found} is outdated: the present one is {present}");
            Err(ApiError::new(ErrorCode::CoordinatorFenced, message))
        }
        _ => Ok(()),
    }
}

fn batch_of(marker: &TransactionMarker) -> Marker {
    Marker {
        producer: marker.identity.producer_id,
        epoch: marker.identity.producer_epoch,
        result: marker.result,
        coordinator_epoch: marker.coordinator_epoch,
    }
}

fn end_of(marker: &TransactionMarker) -> TransactionEnd {
    TransactionEnd {
        producer_id: marker.identity.producer_id,
        producer_epoch: marker.identity.producer_epoch,
        version: marker.version,
        result: marker.result,
        coordinator_epoch: marker.coordinator_epoch,
        decided: marker.decided,
    }
}

/// A marker was not committed.
pub fn fail(
    response: &mut WriteMarkersResponse,
    (marker, topic, partition): ResultIndex,
    error: ApiError,
) {
    let result = &mut response.markers[marker].topics[topic].partitions[partition];
    result.error = error.code;
    result.message = Some(error.message);
}

/// The broker's lease is over: another one may already lead the partitions, and lack the markers.
pub fn fail_all(response: &mut WriteMarkersResponse, error: &ApiError) {
    let topics = response.markers.iter_mut().flat_map(|one| &mut one.topics);
    let results = topics.flat_map(|topic| &mut topic.partitions);
    for result in results.filter(|result| result.error == ErrorCode::None) {
        result.error = error.code;
        result.message = Some(error.message.clone());
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, ProducerEpoch, ProducerId, TopicId};
    use highwater_protocol::messages::{FencedPartition, MarkerFence, ProducerIdentity};
    use highwater_protocol::transaction_record::{TransactionResult, TransactionTopic};
    use highwater_replica::test_replica::{led_by, new_topic};

    use super::*;

    const COORDINATOR: Key = (TopicId::from_bytes([9; 16]), PartitionId::ZERO);
    const KEY: Key = (TopicId::from_bytes([1; 16]), PartitionId::ZERO);

    /// The only coordinator has epoch 5.
    fn cluster() -> ClusterImage {
        let mut image = ClusterImage::default();
        let created = new_topic(COORDINATOR.0, CoordinatorKind::Transaction.topic(), 1, 1);
        image.apply(&created).unwrap();
        image.apply(&led_by(1, COORDINATOR, 1, 5)).unwrap();
        image
    }

    fn request(coordinator_epoch: u32, fence: Option<MarkerFence>) -> WriteMarkersRequest {
        WriteMarkersRequest {
            coordinator: PartitionId::ZERO,
            markers: vec![TransactionMarker {
                identity: ProducerIdentity {
                    producer_id: ProducerId::new(7),
                    producer_epoch: ProducerEpoch::ZERO,
                },
                coordinator_epoch: LeaderEpoch::new(coordinator_epoch),
                version: TransactionVersion::One,
                result: TransactionResult::Commit,
                topics: vec![TransactionTopic {
                    topic_id: KEY.0,
                    partitions: vec![KEY.1],
                }],
                decided: None,
            }],
            fence,
        }
    }

    /// A request of the present coordinator for leader epoch 3.
    fn fenced(sent_ms: u64) -> WriteMarkersRequest {
        let partitions = vec![FencedPartition {
            topic_id: KEY.0,
            partition: KEY.1,
            leader_epoch: LeaderEpoch::new(3),
        }];
        let fence = MarkerFence {
            sent_ms,
            partitions,
        };
        request(5, Some(fence))
    }

    /// The leader epoch in which the marker is written, or why it is not.
    fn written(
        request: &WriteMarkersRequest,
        image: &ClusterImage,
        arrivals: &Arrivals,
    ) -> Result<Option<u32>, ErrorCode> {
        let mut begun = None;
        let response = write_all(request, image, arrivals, |_, _, epoch, _| {
            begun = Some(epoch.map(LeaderEpoch::get));
            Ok(())
        });
        begun.ok_or(response.markers[0].topics[0].partitions[0].error)
    }

    /// A group's coordinator refuses late markers of a transaction's former coordinators, also after it has moved.
    #[test]
    fn a_transaction_marker_with_a_stale_or_future_coordinator_epoch_is_refused() {
        for (epoch, expected) in [
            (4, Err(ErrorCode::CoordinatorFenced)),
            (5, Ok(None)),
            (6, Err(ErrorCode::NotCoordinator)),
        ] {
            let found = written(&request(epoch, None), &cluster(), &Arrivals::default());
            assert_eq!(found, expected, "epoch {epoch}");
        }
    }

    #[test]
    fn a_delayed_request_to_write_transaction_markers_is_refused_if_its_retry_arrived_first() {
        let (image, arrivals) = (cluster(), Arrivals::default());
        assert_eq!(written(&fenced(200), &image, &arrivals), Ok(Some(3)));
        let late = written(&fenced(100), &image, &arrivals);
        assert_eq!(late, Err(ErrorCode::CoordinatorFenced));
        assert_eq!(written(&fenced(200), &image, &arrivals), Ok(Some(3)));

        // Every transaction of version 2 has an epoch of its own.
        let mut newer = fenced(100);
        newer.markers[0].version = TransactionVersion::Two;
        assert_eq!(written(&newer, &image, &arrivals), Ok(None));

        // The next coordinator has another clock.
        let mut next = fenced(1);
        next.markers[0].coordinator_epoch = LeaderEpoch::new(6);
        let mut later = cluster();
        later.apply(&led_by(1, COORDINATOR, 2, 6)).unwrap();
        assert_eq!(written(&next, &later, &arrivals), Ok(Some(3)));
        let late = written(&fenced(300), &image, &arrivals);
        assert_eq!(late, Err(ErrorCode::CoordinatorFenced));
    }

    #[test]
    fn a_marker_request_with_an_unknown_coordinator_or_incomplete_fencing_data_is_refused() {
        let arrivals = Arrivals::default();
        let unknown = written(&fenced(1), &ClusterImage::default(), &arrivals);
        assert_eq!(unknown, Err(ErrorCode::NotCoordinator));
        let mut partial = fenced(1);
        partial.markers[0].topics[0].partitions[0] = PartitionId::new(1);
        let partial = written(&partial, &cluster(), &arrivals);
        assert_eq!(partial, Err(ErrorCode::InvalidRequest));
    }
}
