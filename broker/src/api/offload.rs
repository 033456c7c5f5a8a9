//! Offloaded requests list or describe a part of the cluster, and so cost more as it grows. Other requests about
//! thousands of partitions are handled in the same way.
//!
//! Whatever the protocol, an offloaded request passes the checks of its connection on the network thread. Everything after that runs
//! on a [worker pool](crate::resources::spawn::WorkerPool): decoding, the rules of access, the handler, and the encoding of the
//! response.
//!
//! Where the frame does not show the cost, the service decides: see [`Eventual`].

use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::image::TopicImage;
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::{decode_body, decode_request_header};
use highwater_protocol::messages::MetadataRequest;

use super::Peer;
use super::Response;
use crate::resources::spawn::RequestClass;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// A request up to this size names few enough topics to be answered at once, without a wait for the offloaded requests of others.
pub(crate) const FEW_NAMES_BYTES: usize = 2 << 10;

/// The same for the partitions in the metadata. Producers and consumers wait for it.
const FEW_PARTITIONS: usize = 2_000;

/// A fetch of 1,000 partitions in Highwater's own protocol is smaller than this, even a follower's with a topic for each.
pub(crate) const SMALL_FETCH_BYTES: usize = 100 << 10;

/// A request up to this size names at most 8,192 partitions, for APIs that spend a few microseconds on each.
pub(crate) const FEW_PARTITIONS_BYTES: usize = 32 << 10;

/// The same for about 2,000 markers of transactions, each of which is an append.
const FEW_MARKERS_BYTES: usize = 8 << 10;

/// The class of an offloaded request in Highwater's own protocol.
pub(super) fn class(api: Api, peer: &Peer) -> RequestClass {
    match api {
        Api::Metadata | Api::EndOfEpoch | Api::ListOffsets | Api::OffsetFetch => {
            RequestClass::Metadata
        }
        Api::WriteMarkers => RequestClass::Commits,
        Api::Fetch if peer.origin().link.is_some() => RequestClass::Followers,
        Api::Fetch | Api::Lease => RequestClass::Consumers,
        _ => RequestClass::Lists,
    }
}

/// Whether a frame of Highwater's own protocol is an offloaded request.
pub(super) fn is_offloaded(cluster: &Cluster, frame: &Bytes) -> bool {
    let code = frame.first_chunk::<2>().copied().map(u16::from_be_bytes);
    match code.and_then(Api::from_code) {
        Some(Api::Metadata) => {
            frame.len() > FEW_NAMES_BYTES || asks_for_many(cluster, frame) == Some(true)
        }
        Some(Api::Fetch) => frame.len() > SMALL_FETCH_BYTES,
        Some(Api::DescribeConfigs) => frame.len() > FEW_NAMES_BYTES,
        Some(Api::DeleteRecords | Api::EndOfEpoch | Api::Lease | Api::ListOffsets) => {
            frame.len() > FEW_PARTITIONS_BYTES
        }
        Some(Api::OffsetFetch) => may_fetch_many_offsets(cluster, frame),
        // Markers need no order: the fence and the epochs refuse those that come late.
        Some(Api::WriteMarkers) => frame.len() > FEW_MARKERS_BYTES,
        Some(
            Api::Balance
            | Api::DescribeAcls
            | Api::DescribeGroups
            | Api::DescribeQuotas
            | Api::DescribeTokens
            | Api::DescribeTransactions
            | Api::DescribeUsers
            | Api::ListDeletedUsers
            | Api::ListGroups
            | Api::ListQueues
            | Api::ListTransactions
            | Api::OpenTransactions,
        ) => true,
        _ => false,
    }
}

/// A small request can ask for all offsets of a group, which can have one for each partition of the cluster.
pub(crate) fn may_fetch_many_offsets(cluster: &Cluster, frame: &Bytes) -> bool {
    frame.len() > FEW_PARTITIONS_BYTES || have_many_partitions(cluster.metadata.image().topics())
}

/// `None` if the request for metadata is malformed.
fn asks_for_many(cluster: &Cluster, frame: &Bytes) -> Option<bool> {
    let mut input = Decoder::new(frame.clone()).limit_elements(FEW_NAMES_BYTES);
    let header = decode_request_header(&mut input).ok()?;
    let request: MetadataRequest = decode_body(input, header.version).ok()?;
    let image = cluster.metadata.image();
    let Some(names) = request.topics else {
        return Some(have_many_partitions(image.topics()));
    };
    let topics = names.iter().filter_map(|name| image.topic(name));
    Some(have_many_partitions(topics))
}

/// Whether the metadata of these topics is an offloaded request. It counts no further than it must.
pub(crate) fn have_many_partitions<'a>(
    mut topics: impl Iterator<Item = &'a Arc<TopicImage>>,
) -> bool {
    let mut partitions = 0;
    topics.any(|topic| {
        partitions += topic.partitions.len();
        partitions > FEW_PARTITIONS
    })
}

/// Answers an offloaded request with `handle`. The decoded request takes `decoded_bytes`.
pub(crate) fn respond(
    shared: &Arc<Shared>,
    peer: &Peer,
    class: RequestClass,
    decoded_bytes: usize,
    handle: impl FnOnce(&Arc<Shared>, &mut Peer) -> Eventual<Response> + Send + 'static,
) -> Eventual<Response> {
    // A waiting fetch also has a watch and a result for each partition, and a follower's request spends twice as many bytes on a
    // partition as a consumer's.
    let held_bytes = decoded_bytes.saturating_mul(match class {
        RequestClass::Consumers => 4,
        RequestClass::Followers => 2,
        _ => 1,
    });
    let mut requester = peer.for_one_request();
    let call = move |shared: &Arc<Shared>| handle(shared, &mut requester);
    let mut response = Eventual::offloaded(shared, class, held_bytes, call);
    // The barrier also keeps a client that reads no responses from piling them up. But the next request of a broker may be a
    // heartbeat. Only a follower's fetches must not overtake each other, because they report its progress.
    if let Eventual::Pending(pending) = &mut response
        && peer.node_id().is_some()
        && class != RequestClass::Followers
    {
        pending.barrier = None;
    }
    response
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::{Duration, Instant};

    use futures_util::FutureExt;
    use highwater_protocol::ids::NodeId;
    use highwater_protocol::messages::{DescribeConfigsRequest, ListGroupsRequest};

    use super::*;
    use crate::EmbeddedBroker;
    use crate::access::tests::{decoded, frame, peer};
    use crate::api::dispatch;
    use crate::api::test_peer::{call, take_barrier};
    use crate::api::test_requests::create_topic;
    use crate::auth::caller::Caller;

    #[tokio::test]
    async fn lists_and_requests_for_many_topics_are_offloaded_but_the_metadata_of_few_is_not() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        call(shared, &create_topic("a", 20, &[])).await;
        let names = |count: usize| vec!["a".to_owned(); count];
        let metadata = |topics| is_offloaded(&shared.cluster, &frame(&MetadataRequest { topics }));
        assert!(!metadata(None));
        // A name counts each time, which saves the test from creating so many partitions.
        assert!(!metadata(Some(names(FEW_PARTITIONS / 20))));
        assert!(metadata(Some(names(FEW_PARTITIONS / 20 + 1))));
        let configs = |topics| {
            let request = DescribeConfigsRequest { topics, keys: None };
            is_offloaded(&shared.cluster, &frame(&request))
        };
        assert!(!configs(names(1)));
        assert!(configs(names(FEW_NAMES_BYTES)));
        let states = Vec::new();
        assert!(is_offloaded(
            &shared.cluster,
            &frame(&ListGroupsRequest { states })
        ));
        assert!(!is_offloaded(&shared.cluster, &Bytes::new()));
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn the_next_request_of_a_client_waits_until_its_offloaded_request_is_handled() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let mut client = peer(Caller::default(), None);
        let request = frame(&DescribeConfigsRequest {
            topics: vec!["orders".to_owned(); 1000],
            keys: None,
        });
        let mut later = dispatch(shared, &mut client, request, Instant::now());
        let mut barrier = take_barrier(&mut later).unwrap();
        assert!((&mut barrier).now_or_never().is_none());
        let response = later.await;
        assert!(barrier.now_or_never().is_some());
        let response = Bytes::from(response.into_slices().concat()).slice(4..);
        let described = decoded::<DescribeConfigsRequest>(response).unwrap();
        assert_eq!(described.topics.len(), 1);
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn the_metadata_of_many_topics_does_not_wait_for_slow_lists() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        // Each list blocks until its sender is dropped.
        let (mut lists, mut releases) = (Vec::new(), Vec::new());
        for _ in 0..shared
            .resources
            .worker_pools
            .of(RequestClass::Lists)
            .free_permits()
        {
            let (release, released) = mpsc::channel::<()>();
            let mut list = Box::pin(
                shared
                    .resources
                    .worker_pools
                    .of(RequestClass::Lists)
                    .run(move || released.recv()),
            );
            assert!(
                tokio::task::unconstrained(&mut list)
                    .now_or_never()
                    .is_none()
            );
            lists.push(list);
            releases.push(release);
        }
        assert_eq!(
            shared
                .resources
                .worker_pools
                .of(RequestClass::Lists)
                .free_permits(),
            0
        );
        let topics = Some(vec!["orders".to_owned(); 1000]);
        let request = frame(&MetadataRequest { topics });
        assert!(is_offloaded(&shared.cluster, &request));
        let mut client = peer(Caller::default(), None);
        let later = dispatch(shared, &mut client, request, Instant::now());
        let response = tokio::time::timeout(Duration::from_secs(60), later.into_future()).await;
        let response = Bytes::from(response.unwrap().into_slices().concat()).slice(4..);
        let metadata = decoded::<MetadataRequest>(response).unwrap();
        assert_eq!(metadata.topics.len(), 1);
        drop((releases, lists));
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn requests_about_partitions_are_offloaded_from_a_size_on() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        for (api, most) in [
            (Api::DeleteRecords, FEW_PARTITIONS_BYTES),
            (Api::EndOfEpoch, FEW_PARTITIONS_BYTES),
            (Api::Lease, FEW_PARTITIONS_BYTES),
            (Api::ListOffsets, FEW_PARTITIONS_BYTES),
            (Api::OffsetFetch, FEW_PARTITIONS_BYTES),
            (Api::WriteMarkers, FEW_MARKERS_BYTES),
        ] {
            for bytes in [most, most + 1] {
                let mut frame = api.code().to_be_bytes().to_vec();
                frame.resize(bytes, 0);
                let frame = Bytes::from(frame);
                assert_eq!(is_offloaded(&shared.cluster, &frame), bytes > most, "{api}");
            }
        }
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_forwarded_request_is_offloaded_without_the_permissions_of_the_broker() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let mut link = peer(Caller::default(), Some(NodeId::new(77)));
        link.is_forwarded = true;
        let (report, reported) = mpsc::channel();
        let shared = broker.running().shared();
        let mut later = respond(
            shared,
            &link,
            RequestClass::Lists,
            0,
            move |_, requester| {
                let seen = (thread::current().id(), requester.origin().link);
                report.send(seen).unwrap();
                Eventual::Ready(Response::none())
            },
        );
        assert!(take_barrier(&mut later).is_none(), "heartbeats would wait");
        later.await;
        let (handled_by, as_broker) = reported.try_recv().unwrap();
        assert_ne!(handled_by, thread::current().id());
        assert_eq!(as_broker, None);
        broker.shutdown().await.unwrap();
    }
}
