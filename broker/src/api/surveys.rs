//! Surveys: requests that list or describe a part of the cluster, and so cost more as it grows. Other requests about
//! thousands of partitions are handled in the same way.
//!
//! Whatever the protocol, a survey passes the checks of its connection on the network thread. Everything after that runs
//! [aside](crate::resources::spawn::Aside): decoding, the rules of access, the handler, and the encoding of the response.
//!
//! Where the frame does not show the cost, the handler decides: see [`answer_in_session`] and [`go_on_aside`]. Work that runs
//! aside must not go aside again. A place that the inner wait was given could only be used with a second one, so a lane would
//! deadlock.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use highwater_coordination::cluster_image::TopicImage;
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::{decode_body, decode_request_header};
use highwater_protocol::messages::MetadataRequest;
use highwater_replica::fetch::Outlook;
use tokio::sync::oneshot;

use super::fetch::{PARTITION_BYTES, cold_reads};
use super::{Answer, Peer, ProducerTurns, Response};
use crate::resources::spawn::Aside;
use crate::shared::Shared;

/// A request up to this size names few enough topics to be answered at once, without a wait for the surveys of others.
pub(crate) const FEW_NAMES_BYTES: usize = 2 << 10;

/// The same for the partitions in the metadata. Producers and consumers wait for it.
const FEW_PARTITIONS: usize = 2_000;

/// A fetch of 1,000 partitions in Highwater's own protocol is smaller than this, even a follower's with a topic for each.
pub(crate) const SMALL_FETCH_BYTES: usize = 100 << 10;

/// A request up to this size names at most 8,192 partitions, for APIs that spend a few microseconds on each.
pub(crate) const FEW_PARTITIONS_BYTES: usize = 32 << 10;

/// The same for about 2,000 markers of transactions, each of which is an append.
const FEW_MARKERS_BYTES: usize = 8 << 10;

/// A survey waits only for those in its own lane, so that a slow list holds up no producer or consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Lists,
    Metadata,
    Commits,
    Consumers,
    Followers,
    Producers,
}

impl Lane {
    /// The number of variants.
    pub(crate) const COUNT: usize = 6;

    /// The memory of a request that takes `decoded` bytes once it is decoded. A waiting fetch also has a watch and a result for
    /// each partition, and a follower's request spends twice as many bytes on a partition as a consumer's.
    const fn held(self, decoded: usize) -> usize {
        match self {
            Self::Lists | Self::Metadata | Self::Commits | Self::Producers => decoded,
            Self::Consumers => decoded.saturating_mul(4),
            Self::Followers => decoded.saturating_mul(2),
        }
    }

    const fn aside(self, shared: &Shared) -> &Aside {
        match self {
            Self::Lists => &shared.surveys,
            Self::Metadata => &shared.large_metadata,
            Self::Commits => &shared.large_commits,
            Self::Consumers => &shared.large_consumer_fetches,
            Self::Followers => &shared.large_follower_fetches,
            Self::Producers => &shared.large_produces,
        }
    }

    async fn drive(self, shared: &Shared, work: BoxFuture<'static, Response>) -> Response {
        let response = self.aside(shared).drive(work).await;
        response.unwrap_or_else(Response::closing)
    }
}

impl Peer {
    /// [`Self::for_one_request`], for a handler that runs aside. To be called on the network thread.
    pub(super) fn for_aside(&self) -> Self {
        Self {
            // Without it, a client's request would count as one of the broker that has forwarded it.
            is_forwarded: self.is_forwarded,
            cold_reads: Some(cold_reads()),
            ..self.for_one_request()
        }
    }

    pub(super) const fn is_aside(&self) -> bool {
        self.cold_reads.is_some()
    }

    /// The connection begins no other request until the turns are sent back.
    pub(super) fn lend_turns(&mut self) -> (oneshot::Sender<ProducerTurns>, ProducerTurns) {
        let (give_back, lent_turns) = oneshot::channel();
        self.lent_turns = Some(lent_turns);
        (give_back, std::mem::take(&mut self.producer_turns))
    }
}

/// The lane of a survey in Highwater's own protocol.
pub(super) fn lane(api: Api, peer: &Peer) -> Lane {
    match api {
        Api::Metadata | Api::EndOfEpoch | Api::ListOffsets | Api::OffsetFetch => Lane::Metadata,
        Api::WriteMarkers => Lane::Commits,
        Api::Fetch if peer.origin().link.is_some() => Lane::Followers,
        Api::Fetch | Api::Lease => Lane::Consumers,
        _ => Lane::Lists,
    }
}

/// Whether a frame of Highwater's own protocol is a survey.
pub(super) fn is_survey(shared: &Shared, frame: &Bytes) -> bool {
    let code = frame.first_chunk::<2>().copied().map(u16::from_be_bytes);
    match code.and_then(Api::from_code) {
        Some(Api::Metadata) => {
            frame.len() > FEW_NAMES_BYTES || asks_for_many(shared, frame) == Some(true)
        }
        Some(Api::Fetch) => frame.len() > SMALL_FETCH_BYTES,
        Some(Api::DescribeConfigs) => frame.len() > FEW_NAMES_BYTES,
        Some(Api::DeleteRecords | Api::EndOfEpoch | Api::Lease | Api::ListOffsets) => {
            frame.len() > FEW_PARTITIONS_BYTES
        }
        Some(Api::OffsetFetch) => may_fetch_many_offsets(shared, frame),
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
pub(crate) fn may_fetch_many_offsets(shared: &Shared, frame: &Bytes) -> bool {
    frame.len() > FEW_PARTITIONS_BYTES || have_many_partitions(shared.metadata.image().topics())
}

/// `None` if the request for metadata is malformed.
fn asks_for_many(shared: &Shared, frame: &Bytes) -> Option<bool> {
    let mut input = Decoder::new(frame.clone()).limit_elements(FEW_NAMES_BYTES);
    let header = decode_request_header(&mut input).ok()?;
    let request: MetadataRequest = decode_body(input, header.version).ok()?;
    let image = shared.metadata.image();
    let Some(names) = request.topics else {
        return Some(have_many_partitions(image.topics()));
    };
    let topics = names.iter().filter_map(|name| image.topic(name));
    Some(have_many_partitions(topics))
}

/// Whether the metadata of these topics is a survey. It counts no further than it must.
pub(crate) fn have_many_partitions<'a>(
    mut topics: impl Iterator<Item = &'a Arc<TopicImage>>,
) -> bool {
    let mut partitions = 0;
    topics.any(|topic| {
        partitions += topic.partitions.len();
        partitions > FEW_PARTITIONS
    })
}

/// Answers a survey with `handle`. The decoded request takes `held` bytes.
pub(crate) fn answer(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    lane: Lane,
    held: usize,
    handle: impl FnOnce(&Arc<Shared>, &mut Peer) -> Answer + Send + 'static,
) -> Answer {
    Answer::Later(hand_over(shared, peer, lane, handle), lane.held(held))
}

/// Answers a fetch in a session with `handle`. It stays on the network thread, where it is answered sooner, unless and until it
/// has many partitions to read. `outlook` is `None` for a small session.
pub(crate) fn answer_in_session(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    lane: Lane,
    outlook: Option<Outlook>,
    handle: impl FnOnce(&Arc<Shared>, &mut Peer) -> Answer + Send + 'static,
) -> Answer {
    let Some(mut outlook) = outlook.filter(|_| !peer.is_aside()) else {
        return handle(shared, peer);
    };
    let partitions = outlook.partitions();
    // Without the lease, each partition of a consumer gets an error.
    let mut is_busy = move |shared: &Shared| outlook.is_busy() || !shared.lease.is_valid();
    if is_busy(shared.as_ref()) {
        let work = hand_over(shared, peer, lane, handle);
        return Answer::Later(work, partitions * PARTITION_BYTES);
    }
    // A long poll takes the limit along, in case it goes on aside.
    peer.cold_reads = Some(cold_reads());
    let answer = handle(shared, peer);
    peer.cold_reads = None;
    let (mut work, held) = match answer {
        Answer::Later(work, held) => (work, held),
        answer => return answer,
    };
    let shared = Arc::clone(shared);
    let long_poll = async move {
        let while_quiet = poll_fn(|context| {
            if is_busy(shared.as_ref()) {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        });
        let response = while_quiet.await;
        match response {
            Some(response) => response,
            None => lane.drive(&shared, work).await,
        }
    };
    Answer::Later(Box::pin(long_poll), held)
}

/// Moves all that is left of a request aside.
pub(crate) fn go_on_aside(shared: &Arc<Shared>, lane: Lane, answer: Answer) -> Answer {
    match answer {
        Answer::Later(work, held) => {
            let shared = Arc::clone(shared);
            let driven = async move { lane.drive(&shared, work).await };
            Answer::Later(Box::pin(driven), held)
        }
        answer => answer,
    }
}

fn hand_over(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    lane: Lane,
    handle: impl FnOnce(&Arc<Shared>, &mut Peer) -> Answer + Send + 'static,
) -> BoxFuture<'static, Response> {
    let mut asker = peer.for_aside();
    // The next request waits for the handler, so requests begin in their order, and a client that reads no responses cannot
    // pile them up. Kafka's requests wait anyway, and those of a broker may be heartbeats. A follower's fetches report its
    // progress, so they must not overtake each other.
    let mut lent = None;
    if peer.kafka_listener.is_none() && (peer.node_id().is_none() || lane == Lane::Followers) {
        lent = Some(peer.lend_turns());
    }
    let (shared, own) = (Arc::clone(shared), Arc::clone(shared));
    let begin = move || begun(handle(&own, &mut asker));
    let work = async move {
        let aside = lane.aside(&shared);
        let answer = aside.run(begin).await;
        if let Some((give_back, turns)) = lent {
            // The receiver is gone if the connection is.
            let _ = give_back.send(turns);
        }
        let response = match answer {
            Some(Answer::Now(response)) => Some(response),
            Some(Answer::Later(rest, _)) => aside.drive(rest).await,
            Some(Answer::Never) => Some(Response::none()),
            Some(Answer::Last(response)) => Some(response.and_close()),
            None => None,
        };
        response.unwrap_or_else(Response::closing)
    };
    Box::pin(work)
}

/// Polls a later answer once. It takes its place in a queue only then, where the next requests of its connection must not
/// overtake it.
fn begun(answer: Answer) -> Answer {
    let Answer::Later(mut rest, held) = answer else {
        return answer;
    };
    match rest.as_mut().now_or_never() {
        Some(response) => Answer::Now(response),
        None => Answer::Later(rest, held),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::{Duration, Instant};

    use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
    use highwater_protocol::messages::{DescribeConfigsRequest, ListGroupsRequest};
    use highwater_replica::dirty_keys::DirtyKeys;

    use super::*;
    use crate::EmbeddedBroker;
    use crate::access::tests::{decoded, frame, peer};
    use crate::api::dispatch;
    use crate::api::test_peer::call;
    use crate::api::test_requests::create_topic;
    use crate::auth::caller::Caller;

    #[tokio::test]
    async fn lists_and_requests_for_many_topics_are_surveys_but_the_metadata_of_few_is_not() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        call(shared, &create_topic("a", 20, &[])).await;
        let names = |count: usize| vec!["a".to_owned(); count];
        let metadata = |topics| is_survey(shared, &frame(&MetadataRequest { topics }));
        assert!(!metadata(None));
        // A name counts each time, which saves the test from creating so many partitions.
        assert!(!metadata(Some(names(FEW_PARTITIONS / 20))));
        assert!(metadata(Some(names(FEW_PARTITIONS / 20 + 1))));
        let configs = |topics| {
            let request = DescribeConfigsRequest { topics, keys: None };
            is_survey(shared, &frame(&request))
        };
        assert!(!configs(names(1)));
        assert!(configs(names(FEW_NAMES_BYTES)));
        let states = Vec::new();
        assert!(is_survey(shared, &frame(&ListGroupsRequest { states })));
        assert!(!is_survey(shared, &Bytes::new()));
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn the_next_request_of_a_client_waits_until_its_survey_is_handled() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let mut client = peer(Caller::default(), None);
        let request = frame(&DescribeConfigsRequest {
            topics: vec!["orders".to_owned(); 1000],
            keys: None,
        });
        let later = dispatch(shared, &mut client, request, Instant::now());
        let mut turns = client.lent_turns.take().unwrap();
        assert!(turns.try_recv().is_err());
        let response = later.into_response().await;
        assert!(turns.try_recv().is_ok());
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
        for _ in 0..shared.surveys.free_places() {
            let (release, released) = mpsc::channel::<()>();
            let mut list = Box::pin(shared.surveys.run(move || released.recv()));
            assert!(
                tokio::task::unconstrained(&mut list)
                    .now_or_never()
                    .is_none()
            );
            lists.push(list);
            releases.push(release);
        }
        assert_eq!(shared.surveys.free_places(), 0);
        let topics = Some(vec!["orders".to_owned(); 1000]);
        let request = frame(&MetadataRequest { topics });
        assert!(is_survey(shared, &request));
        let mut client = peer(Caller::default(), None);
        let later = dispatch(shared, &mut client, request, Instant::now());
        let response = tokio::time::timeout(Duration::from_secs(60), later.into_response()).await;
        let response = Bytes::from(response.unwrap().into_slices().concat()).slice(4..);
        let metadata = decoded::<MetadataRequest>(response).unwrap();
        assert_eq!(metadata.topics.len(), 1);
        drop((releases, lists));
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn requests_about_partitions_are_surveys_from_a_size_on() {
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
                assert_eq!(is_survey(shared, &frame), bytes > most, "{api}");
            }
        }
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn the_long_poll_of_a_large_session_goes_on_aside_when_many_partitions_progress() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        for (marked, stays) in [(Outlook::FEW, true), (Outlook::FEW + 1, false)] {
            let marks = Arc::<DirtyKeys>::default();
            let outlook = Outlook::of(2 * Outlook::FEW, &marks, || 0);
            let (report, reported) = mpsc::channel();
            let long_poll = async move {
                report.send(thread::current().id()).unwrap();
                Response::none()
            };
            let mut consumer = peer(Caller::default(), None);
            let later = answer_in_session(
                shared,
                &mut consumer,
                Lane::Consumers,
                outlook,
                move |_, _| Answer::Later(Box::pin(long_poll), 0),
            );
            assert!(consumer.lent_turns.is_none() && !consumer.is_aside());
            for number in 0..marked as u32 {
                marks.mark((TopicId::from_bytes([1; 16]), PartitionId::new(number)));
            }
            later.into_response().await;
            let polled_by = reported.try_recv().unwrap();
            assert_eq!(polled_by == thread::current().id(), stays);
        }
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_forwarded_survey_runs_on_another_thread_without_the_rights_of_the_broker() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let mut link = peer(Caller::default(), Some(NodeId::new(77)));
        link.is_forwarded = true;
        let (report, reported) = mpsc::channel();
        let shared = broker.running().shared();
        let later = answer(shared, &mut link, Lane::Lists, 0, move |_, asker| {
            let seen = (thread::current().id(), asker.origin().link);
            report.send(seen).unwrap();
            Answer::Never
        });
        assert!(link.lent_turns.is_none(), "heartbeats would wait");
        later.into_response().await;
        let (handled_by, as_broker) = reported.try_recv().unwrap();
        assert_ne!(handled_by, thread::current().id());
        assert_eq!(as_broker, None);
        broker.shutdown().await.unwrap();
    }
}
