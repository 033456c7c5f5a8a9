//! What clients and followers are answered, by a broker that leads a partition with a follower.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::time::Duration;

use futures_util::FutureExt;
use highwater_cluster::replication::leader::{
    AckWhen, Departure, FollowerFetch, PartitionView, ReplicaView,
};
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::frame::encode_request;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionId,
    ProducerEpoch, StartNumber, Timestamp, TopicId,
};
use highwater_protocol::messages::{
    Acks, FetchPartitionResult, FetchReplica, FetchRequest, FetchResponse, FetchSession, Isolation,
    JoinClusterRequest, ListOffsetsPartitionResult, Listener, OffsetSpec, OpenTransactionsRequest,
    PartitionsOfTopic, ProducePartitionResult, RegisterBrokerRequest, SessionEnd,
    TransactionMarker, WriteMarkersRequest,
};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::record_batch::verify_batch;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};
use highwater_replica::partition::{Lead, Partition, written_means};
use highwater_replica::test_replica::{
    batch, begin_transaction, end_transaction, guard_for, transactional,
};

use super::compacted_topic_tests::until;
use super::test_peer::{FOLLOWER, call, call_as};
use super::*;
use crate::EmbeddedBroker;
use crate::access::tests::{decoded, peer};
use crate::api::test_requests as requests;
use crate::auth::caller::Caller;
use crate::cluster::lease;
use crate::service::acknowledgement::{Wait, acknowledged};

/// As the leader knows it: earlier than any that the controller gives.
const REGISTRATION: BrokerEpoch = BrokerEpoch::new(2);
const EPOCH: LeaderEpoch = LeaderEpoch::new(1000);

struct Broker {
    broker: EmbeddedBroker,
    topic_id: TopicId,
}

impl Broker {
    async fn start() -> Self {
        Self::with_topic(EmbeddedBroker::start().await.unwrap(), "replicated").await
    }

    async fn with_topic(broker: EmbeddedBroker, durability: &str) -> Self {
        let request = requests::create_topic("orders", 1, &[("durability", durability)]);
        let created = call(broker.running().shared(), &request).await;
        let topic_id = created.topics[0].topic_id.unwrap();
        let this = Self { broker, topic_id };
        let is_led = || this.find().is_some_and(|found| found.leads_in().is_some());
        until("the partition is led", is_led).await;
        this
    }

    fn shared(&self) -> &Arc<Shared> {
        self.broker.running().shared()
    }

    fn find(&self) -> Option<Arc<Partition>> {
        let key = (self.topic_id, PartitionId::new(0));
        self.shared().replicas.partitions.online_one(key)
    }

    /// From now on it leads with a follower that is in sync, in an epoch of its own.
    fn lead_with_follower(&self) -> Arc<Partition> {
        let partition = self.find().unwrap();
        let me = self.shared().cluster.node_id;
        let replicas = [me, FOLLOWER].map(|node| {
            let view = ReplicaView {
                epoch: Some(REGISTRATION),
                is_active: true,
            };
            (node, view)
        });
        let lead = Lead {
            node: me,
            epoch: EPOCH,
            view: PartitionView {
                partition_epoch: 1000,
                recovering: false,
                departure: Departure::default(),
                isr: [me, FOLLOWER].into(),
                isr_min: 1,
                written_means: written_means(partition.log().options().durability),
                replicas: replicas.into(),
            },
            lag_ms_max: 60_000,
            session_ms: 0,
        };
        partition.become_leader(lead, lease::now()).unwrap();
        partition
    }

    /// Has the follower join the cluster; returns its registration.
    async fn register_follower(&self) -> BrokerEpoch {
        let directory = DirectoryId::from_bytes([9; 16]);
        let listeners = vec![Listener::for_clients("127.0.0.1", 1)];
        let join = JoinClusterRequest {
            directory,
            node_id: Some(FOLLOWER),
            listeners: listeners.clone(),
            metadata_versions: MetadataVersions::KNOWN,
            may_replace: false,
            returns: false,
        };
        call(self.shared(), &join).await;
        self.shared().cluster.quorum.pretend_stored(FOLLOWER);
        let register = RegisterBrokerRequest {
            node_id: FOLLOWER,
            directory,
            incarnation: IncarnationId::random(),
            start: StartNumber::FIRST,
            listeners,
            metadata_versions: MetadataVersions::KNOWN,
            rack: None,
            version: String::new(),
            session_end: SessionEnd::Unclean,
            last_broker_epoch: None,
            abandoned_starts: Vec::new(),
            damaged: Vec::new(),
        };
        let registered = call(self.shared(), &register).await;
        let broker_epoch = registered.broker_epoch.unwrap();
        let mut published = self.shared().cluster.metadata.watch();
        let is_known = || {
            let image = self.shared().cluster.metadata.image();
            let broker = image.broker(FOLLOWER);
            broker.is_some_and(|broker| broker.epoch() == Some(broker_epoch))
        };
        while !is_known() {
            published.changed().await.unwrap();
        }
        broker_epoch
    }

    async fn produce(&self, acks: Acks, timeout_ms: u32) -> ProducePartitionResult {
        let request = requests::produce(self.topic_id, acks, timeout_ms, batch(1, "x"));
        let mut response = call(self.shared(), &request).await;
        response.topics[0].partitions.remove(0)
    }

    async fn list(&self, spec: OffsetSpec) -> ListOffsetsPartitionResult {
        let request = requests::list_offsets(self.topic_id, spec);
        let mut response = call(self.shared(), &request).await;
        response.topics[0].partitions.remove(0)
    }

    async fn fetch(&self, request: FetchRequest) -> FetchPartitionResult {
        let node = request.replica.as_ref().map(|replica| replica.node_id);
        let mut response = call_as(node, self.shared(), &request).await.unwrap();
        response.topics[0].partitions.remove(0)
    }

    async fn write_markers(&self, markers: Vec<TransactionMarker>) -> Vec<ErrorCode> {
        let request = WriteMarkersRequest {
            coordinator: PartitionId::ZERO,
            markers,
            fence: None,
        };
        let written = call(self.shared(), &request).await.markers.into_iter();
        written
            .map(|one| one.topics[0].partitions[0].error)
            .collect()
    }

    fn consumer(&self, offset: u64) -> FetchRequest {
        requests::fetch(self.topic_id, offset, 1 << 20)
    }

    fn follower(&self, offset: u64) -> FetchRequest {
        let mut request = self.consumer(offset);
        request.replica = Some(FetchReplica {
            node_id: FOLLOWER,
            broker_epoch: REGISTRATION,
            session: None,
        });
        let requested = &mut request.topics[0].partitions[0];
        requested.leader_epoch = Some(EPOCH);
        requested.last_epoch = (offset > 0).then_some(EPOCH);
        requested.durable_end = Some(Offset::new(offset));
        request
    }
}

#[tokio::test]
async fn a_broker_whose_leader_lease_has_ended_returns_not_leader_to_clients() {
    let broker = Broker::start().await;
    let produced = broker.produce(Acks::Leader, 1000).await;
    assert_eq!(produced.error, ErrorCode::None);
    let fetched = broker.fetch(broker.consumer(0)).await;
    assert_eq!(fetched.error, ErrorCode::None);
    let lease = &broker.shared().cluster.lease;
    // Heartbeats give it back now and then.
    let mut refused = [false; 3];
    let deadline = Instant::now() + Duration::from_secs(60);
    while refused != [true; 3] {
        assert!(Instant::now() < deadline, "{refused:?}");
        lease.end();
        refused[0] |= broker.produce(Acks::Leader, 1000).await.error == ErrorCode::NotLeader;
        lease.end();
        let fetched = broker.fetch(broker.consumer(0)).await;
        if fetched.error == ErrorCode::NotLeader {
            assert!(fetched.records.is_empty());
            refused[1] = true;
        }
        lease.end();
        refused[2] |= broker.list(OffsetSpec::Latest).await.error == ErrorCode::NotLeader;
    }
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_begun_with_an_expired_leader_lease_returns_not_leader_even_if_the_lease_is_renewed()
 {
    let broker = Broker::start().await;
    let shared = broker.shared();
    let mut request = broker.consumer(0);
    (request.bytes_min, request.wait_ms_max) = (1, 60_000);
    for _ in 0..100 {
        shared.cluster.lease.lapse();
        let mut waiting = std::pin::pin!(broker.fetch(request.clone()));
        assert!(waiting.as_mut().now_or_never().is_none());
        if shared.cluster.lease.is_valid() {
            // A heartbeat may have been answered before the read.
            continue;
        }
        shared.cluster.lease.on_granted(lease::BootTime::now());
        // Ends the wait without another read.
        shared.draining.cancel();
        assert_eq!(waiting.await.error, ErrorCode::NotLeader);
        return;
    }
    panic!("the lease never lapsed");
}

/// The errors of an append that finds the lease lapsed. `meanwhile` runs before the next grant.
async fn errors_after_lapse(broker: &Broker, meanwhile: impl Fn()) -> Vec<ErrorCode> {
    let (shared, partition) = (broker.shared(), broker.find().unwrap());
    let wait = Wait {
        epoch: partition.leads_in().unwrap(),
        partition,
        when: AckWhen::Now,
        place: (),
    };
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    for _ in 0..100 {
        shared.cluster.lease.lapse();
        let mut waiting =
            std::pin::pin!(acknowledged(&shared.cluster, vec![wait.clone()], deadline));
        if let Some(failed) = waiting.as_mut().now_or_never() {
            assert!(failed.is_empty(), "only a heartbeat ends the wait at once");
            continue;
        }
        meanwhile();
        shared.cluster.lease.on_granted(lease::BootTime::now());
        return waiting
            .await
            .iter()
            .map(|(_, failed)| failed.code())
            .collect();
    }
    panic!("appends are acknowledged without a lease");
}

#[tokio::test]
async fn a_produce_interrupted_by_a_lapse_in_heartbeats_succeeds_only_if_leadership_is_unchanged() {
    let broker = Broker::start().await;
    assert!(errors_after_lapse(&broker, || {}).await.is_empty());
    let errors = errors_after_lapse(&broker, || drop(broker.lead_with_follower())).await;
    assert_eq!(errors, [ErrorCode::NotLeader]);
    let shared = broker.shared();
    let errors = errors_after_lapse(&broker, || {
        shared.membership.heartbeats.end(&shared.cluster.lease);
    })
    .await;
    assert_eq!(errors, [ErrorCode::NotLeader]);
}

/// The new leader may have the records, so the error must not mean "not stored".
#[tokio::test]
async fn a_pending_acks_all_produce_gets_not_leader_when_the_replica_is_moved_away() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    let moves_away = async {
        let is_appended = || partition.log().end() > Offset::ZERO;
        until("the records are appended", is_appended).await;
        partition.retire();
    };
    let (waited, ()) = tokio::join!(broker.produce(Acks::All, 60_000), moves_away);
    assert_eq!(waited.error, ErrorCode::NotLeader);
}

#[tokio::test]
async fn only_followers_can_fetch_uncommitted_records() {
    let broker = Broker::start().await;
    assert_eq!(broker.produce(Acks::All, 1000).await.error, ErrorCode::None);
    let partition = broker.lead_with_follower();
    // The follower was not heard in this epoch: what is committed is known up to here, as it happens.
    let produced = broker.produce(Acks::Leader, 1000).await;
    assert_eq!(produced.error, ErrorCode::None);
    let waits = broker.produce(Acks::All, 20).await;
    assert_eq!(waits.error, ErrorCode::RequestTimedOut);
    assert_eq!(partition.log().end(), Offset::new(3));

    let beyond = broker.fetch(broker.consumer(2)).await;
    assert_eq!((beyond.error, beyond.records.len()), (ErrorCode::None, 0));
    assert_eq!(beyond.high_watermark, Offset::new(1));
    let fetched = broker.fetch(broker.consumer(4)).await;
    assert_eq!(fetched.error, ErrorCode::OffsetOutOfRange);

    let all = broker.fetch(broker.follower(0)).await;
    assert_eq!(all.error, ErrorCode::None, "{:?}", all.message);
    assert!(!all.records.is_empty());
    // It tells that it has everything, and asks for nothing.
    let mut report = broker.follower(3);
    report.bytes_max = 0;
    let reported = broker.fetch(report).await;
    assert_eq!(reported.error, ErrorCode::None);
    assert_eq!(reported.records.len(), 0);
    assert_eq!(partition.high_watermark(), Offset::new(3));
    let listed = broker.list(OffsetSpec::Latest).await;
    assert_eq!(listed.offset, Some(Offset::new(3)));
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_append_wakes_a_followers_long_poll_without_advancing_the_high_watermark() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    let mut poll = broker.follower(0);
    poll.wait_ms_max = 60_000;
    let (polled, appended) = tokio::join!(broker.fetch(poll), broker.produce(Acks::Leader, 1000));
    assert_eq!(appended.error, ErrorCode::None);
    assert!(!polled.records.is_empty());
    let committed = partition.high_watermark();
    assert_eq!(committed, Offset::ZERO, "it has not said that it has it");
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_from_a_non_replica_or_with_a_wrong_epoch_gets_the_matching_error() {
    let broker = Broker::start().await;
    broker.lead_with_follower();
    let answered = async |change: fn(&mut FetchRequest)| {
        let mut request = broker.follower(0);
        change(&mut request);
        broker.fetch(request).await.error
    };
    let non_member =
        answered(|request| request.replica.as_mut().unwrap().node_id = NodeId::new(99));
    assert_eq!(non_member.await, ErrorCode::UnknownLeaderEpoch);
    let earlier = answered(|request| {
        request.replica.as_mut().unwrap().broker_epoch = BrokerEpoch::new(1);
    });
    assert_eq!(earlier.await, ErrorCode::StaleBrokerEpoch);
    let fenced = answered(|request| {
        request.topics[0].partitions[0].leader_epoch = Some(LeaderEpoch::new(999));
    });
    assert_eq!(fenced.await, ErrorCode::FencedLeaderEpoch);
    let ahead = answered(|request| {
        request.topics[0].partitions[0].leader_epoch = Some(LeaderEpoch::new(1001));
    });
    assert_eq!(ahead.await, ErrorCode::UnknownLeaderEpoch);
    let unsaid = answered(|request| request.topics[0].partitions[0].leader_epoch = None);
    assert_eq!(unsaid.await, ErrorCode::InvalidRequest);
    let later = answered(|request| {
        request.topics[0].partitions[0].last_epoch = Some(LeaderEpoch::new(5000));
    });
    assert_eq!(later.await, ErrorCode::EpochAhead);
    broker.broker.shutdown().await.unwrap();
}

/// A fetch of a session, of which the response comes at once.
fn in_session(mut request: FetchRequest, epoch: BrokerEpoch, id: u64, round: u32) -> FetchRequest {
    let replica = request.replica.as_mut().unwrap();
    replica.broker_epoch = epoch;
    replica.session = Some(FetchSession { id, round });
    request
}

/// Tells nothing new.
fn as_before(mut request: FetchRequest) -> FetchRequest {
    request.topics.clear();
    request
}

/// What a response says of the only partition, if anything.
fn news(mut response: FetchResponse) -> Option<FetchPartitionResult> {
    let mut topic = response.topics.pop()?;
    topic.partitions.pop()
}

#[tokio::test]
async fn requests_and_responses_of_a_follower_session_omit_unchanged_partitions() {
    let broker = Broker::start().await;
    let epoch = broker.register_follower().await;
    let partition = broker.lead_with_follower();
    let fetch = async |request: FetchRequest, round| {
        let request = in_session(request, epoch, 1, round);
        let response = call_as(Some(FOLLOWER), broker.shared(), &request).await;
        response.map(news)
    };
    let first = fetch(broker.follower(0), 0).await.unwrap().unwrap();
    assert_eq!(first.error, ErrorCode::None);
    assert_eq!(first.high_watermark, Offset::ZERO);
    assert_eq!(fetch(as_before(broker.follower(0)), 1).await, Ok(None));

    let mut poll = as_before(broker.follower(0));
    poll.wait_ms_max = 60_000;
    let appended = broker.produce(Acks::Leader, 1000);
    let (polled, _) = tokio::join!(fetch(poll, 2), appended);
    assert!(!polled.unwrap().unwrap().records.is_empty());
    let committed = partition.high_watermark();
    assert_eq!(committed, Offset::ZERO, "it has not said that it has it");
    // The follower has not reported its progress since.
    let again = fetch(as_before(broker.follower(0)), 3).await.unwrap();
    assert!(again.is_none_or(|again| again.high_watermark == Offset::ZERO));

    let told = fetch(broker.follower(1), 4).await.unwrap().unwrap();
    assert_eq!(told.records.len(), 0);
    assert_eq!(told.high_watermark, Offset::new(1));
    assert_eq!(partition.high_watermark(), Offset::new(1));
    assert_eq!(fetch(as_before(broker.follower(1)), 5).await, Ok(None));

    // The partition has no leader any more. The waiting follower gets the error at once, although its last
    // request omitted the partition.
    let mut poll = as_before(broker.follower(1));
    poll.wait_ms_max = 60_000;
    let over = async { partition.become_idle(LeaderEpoch::new(EPOCH.get() + 1)) };
    let (told, ()) = tokio::join!(fetch(poll, 6), over);
    assert_eq!(told.unwrap().unwrap().error, ErrorCode::NotLeader);
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_out_of_sequence_fetch_in_a_follower_session_is_refused() {
    let broker = Broker::start().await;
    let epoch = broker.register_follower().await;
    broker.lead_with_follower();
    let fetch = async |epoch, id, round| {
        let request = in_session(broker.follower(0), epoch, id, round);
        let response = call_as(Some(FOLLOWER), broker.shared(), &request).await;
        response.map(|_| ())
    };
    let refused = Err(ErrorCode::PreconditionFailed);
    assert_eq!(fetch(epoch, 1, 1).await, refused, "there is none");
    assert_eq!(fetch(epoch, 1, 0).await, Ok(()));
    assert_eq!(fetch(epoch, 1, 2).await, refused, "one was lost");
    assert_eq!(fetch(epoch, 1, 1).await, Ok(()));
    assert_eq!(fetch(epoch, 1, 1).await, refused, "it came twice");
    assert_eq!(fetch(epoch, 2, 2).await, refused, "another session");
    assert_eq!(fetch(epoch, 2, 0).await, Ok(()));
    assert_eq!(fetch(epoch, 1, 2).await, refused, "the session before");
    // Only brokers in the metadata get a session.
    let unknown = BrokerEpoch::new(epoch.get() + 1);
    assert_eq!(fetch(unknown, 3, 0).await, Ok(()));
    assert_eq!(fetch(epoch, 3, 1).await, refused);
    assert_eq!(fetch(epoch, 2, 1).await, Ok(()));
    broker.broker.shutdown().await.unwrap();
}

/// What a follower says of itself commits records, so nothing that cannot be so counts.
#[tokio::test]
async fn a_follower_fetch_with_a_false_node_id_or_offset_does_not_corrupt_the_high_watermark() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    for _ in 0..3 {
        let appended = broker.produce(Acks::Leader, 1000).await;
        assert_eq!(appended.error, ErrorCode::None);
    }
    // In the name of another.
    let stolen = broker.follower(3);
    let refused = call_as(Some(NodeId::new(99)), broker.shared(), &stolen).await;
    assert_eq!(refused.unwrap_err(), ErrorCode::InvalidRequest);
    assert_eq!(partition.high_watermark(), Offset::ZERO);
    // The offset is beyond the end of the leader's log: the response has the leader's log end, or says that the
    // offset is out of range.
    let beyond = broker.fetch(broker.follower(1000)).await;
    assert_eq!(beyond.diverging.unwrap().end, Offset::new(3));
    assert_eq!(beyond.high_watermark, Offset::ZERO);
    let mut without_epoch = broker.follower(1000);
    without_epoch.topics[0].partitions[0].last_epoch = None;
    let without_epoch = broker.fetch(without_epoch).await;
    assert_eq!(without_epoch.error, ErrorCode::OffsetOutOfRange);
    assert_eq!(partition.high_watermark(), Offset::ZERO);
    // More on its disk than in its log: what it has counts.
    let mut durable = broker.follower(1);
    durable.topics[0].partitions[0].durable_end = Some(Offset::MAX);
    assert_eq!(broker.fetch(durable).await.error, ErrorCode::None);
    assert_eq!(partition.high_watermark(), Offset::new(1));
    // Backwards: what was committed stays so.
    let fetched = broker.fetch(broker.follower(0)).await;
    assert_eq!(fetched.error, ErrorCode::None);
    assert_eq!(partition.high_watermark(), Offset::new(1));
    broker.broker.shutdown().await.unwrap();
}

/// A marker has few bytes, and can make many records readable.
#[tokio::test]
async fn the_end_of_a_transaction_wakes_readers_of_committed_records() {
    let broker = Broker::start().await;
    let partition = broker.find().unwrap();
    let batch = transactional(7, 0, 100);
    let guard = guard_for(&partition, &batch);
    begin_transaction(&partition, &batch, guard).unwrap();
    let listed = broker.list(OffsetSpec::LastStable).await;
    assert_eq!(listed.offset, Some(Offset::ZERO));
    let mut poll = broker.consumer(0);
    poll.isolation = Isolation::ReadCommitted;
    poll.wait_ms_max = 60_000;
    poll.bytes_min = u32::try_from(batch.len()).unwrap();
    let began = Instant::now();
    let (polled, _) = tokio::join!(broker.fetch(poll), async {
        end_transaction(&partition, 7, 1, TransactionResult::Abort)
    });
    assert!(began.elapsed() < Duration::from_secs(30));
    assert!(polled.records.len() > batch.len());
    assert_eq!(polled.last_stable, Offset::new(101));
    assert_eq!(polled.aborted[0].first_offset, Offset::ZERO);
    let stable = broker.list(OffsetSpec::LastStable).await.offset;
    assert_eq!(stable, Some(Offset::new(101)));
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_of_version_one_gets_no_aborted_records_and_is_not_counted_as_delivered() {
    let broker = Broker::start().await;
    let (shared, partition) = (broker.shared(), broker.find().unwrap());
    let batch = transactional(7, 0, 100);
    begin_transaction(&partition, &batch, guard_for(&partition, &batch)).unwrap();
    end_transaction(&partition, 7, 1, TransactionResult::Abort);
    let mut request = broker.consumer(0);
    request.isolation = Isolation::ReadCommitted;
    request.wait_ms_max = 60_000;
    request.bytes_min = 1;
    let frame = encode_request(&request, ApiVersion(1), CorrelationId::ZERO);
    let frame = Bytes::from(frame.concat()).slice(4..);
    let mut client = peer(Caller::default(), None);
    let response = dispatch(shared, &mut client, frame, Instant::now()).await;
    let response = Bytes::from(response.into_slices().concat()).slice(4..);
    let (code, _) = decoded::<FetchRequest>(response).unwrap_err();
    assert_eq!(code, ErrorCode::UnsupportedVersion);
    assert_eq!(shared.metrics.fetched_bytes(), 0);
    let records = broker.fetch(request).await.records;
    // The aborted transaction takes 16 bytes of the response too.
    assert_eq!(shared.metrics.fetched_bytes(), records.len() as u64 + 16);
    broker.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn listing_the_open_transactions_of_a_partition_omits_committed_ones() {
    let broker = Broker::start().await;
    let partition = broker.find().unwrap();
    for producer in [7, 8] {
        let batch = transactional(producer, 0, 1);
        let guard = guard_for(&partition, &batch);
        begin_transaction(&partition, &batch, guard).unwrap();
    }
    end_transaction(&partition, 7, 1, TransactionResult::Commit);
    let request = OpenTransactionsRequest {
        topics: vec![PartitionsOfTopic {
            topic_id: broker.topic_id,
            partitions: vec![PartitionId::new(0)],
        }],
    };
    let listed = call(broker.shared(), &request).await;
    let listed = &listed.topics[0].partitions[0];
    assert_eq!(listed.error, ErrorCode::None);
    assert_eq!(listed.transactions.len(), 1);
    assert_eq!(listed.transactions[0].identity.producer_id.get(), 8);
    assert_eq!(listed.transactions[0].first_offset, Offset::new(1));
    broker.broker.shutdown().await.unwrap();
}

/// A partition that cannot commit its marker must not hold up the transactions in all others.
#[tokio::test]
async fn writing_a_transaction_marker_times_out_quickly_if_it_is_not_replicated() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    let batch = transactional(7, 0, 1);
    let guard = guard_for(&partition, &batch);
    begin_transaction(&partition, &batch, guard).unwrap();
    let (version, result) = (TransactionVersion::Two, TransactionResult::Commit);
    let marker = requests::marker(broker.topic_id, 7, EPOCH, version, result);
    let began = Instant::now();
    for _ in 0..2 {
        let errors = broker.write_markers(vec![marker.clone()]).await;
        assert_eq!(errors, [ErrorCode::RequestTimedOut]);
    }
    assert!(began.elapsed() < Duration::from_secs(5));
    assert_eq!(partition.log().end(), Offset::new(2), "one marker");
    broker.broker.shutdown().await.unwrap();
}

/// Its repetition would be written again, and would need as long.
#[tokio::test]
async fn writing_a_marker_with_transaction_version_one_waits_for_a_slow_follower() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    let (version, result) = (TransactionVersion::One, TransactionResult::Commit);
    let markers = [7, 8].map(|producer| {
        let mut marker = requests::marker(broker.topic_id, producer, EPOCH, version, result);
        marker.identity.producer_epoch = ProducerEpoch::ZERO;
        marker
    });
    let fetch_first_marker = async {
        tokio::time::sleep(Duration::from_millis(600)).await;
        // On a busy disk, the marker may take longer than that to reach the log.
        let deadline = Instant::now() + Duration::from_secs(5);
        while partition.log().end() == Offset::new(0) {
            assert!(Instant::now() < deadline, "no marker was appended");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let fetch = FollowerFetch {
            follower: FOLLOWER,
            broker_epoch: REGISTRATION,
            leader_epoch: EPOCH,
            offset: Offset::new(1),
            last_epoch: Some(EPOCH),
            durable_end: Offset::new(1),
            clean_end: None,
            is_report: false,
        };
        let fetched = partition.on_follower_fetch(&fetch, true, lease::now());
        assert!(fetched.is_ok());
    };
    let began = Instant::now();
    let (errors, ()) = tokio::join!(broker.write_markers(markers.to_vec()), fetch_first_marker);
    assert_eq!(errors, [ErrorCode::None, ErrorCode::RequestTimedOut]);
    assert!(began.elapsed() < Duration::from_secs(5));
    broker.broker.shutdown().await.unwrap();
}

/// A backup recognizes the parts of a transaction by that time.
#[tokio::test]
async fn a_transaction_marker_has_the_time_of_its_decision() {
    let broker = Broker::start().await;
    let decided = Timestamp::from_millis(1_700_000_000_000);
    let (version, result) = (TransactionVersion::One, TransactionResult::Commit);
    let mut marker = requests::marker(broker.topic_id, 7, LeaderEpoch::ZERO, version, result);
    marker.decided = Some(decided);
    assert_eq!(broker.write_markers(vec![marker]).await, [ErrorCode::None]);
    let fetched = broker.fetch(broker.consumer(0)).await;
    let header = verify_batch(&fetched.records).unwrap();
    assert_eq!(header.max_timestamp, decided);
    broker.broker.shutdown().await.unwrap();
}

/// A marker with an epoch that no coordinator can have must not stop the broker.
#[tokio::test]
async fn a_transaction_marker_with_an_impossible_coordinator_epoch_is_refused() {
    let broker = Broker::start().await;
    let partition = broker.lead_with_follower();
    let invented = LeaderEpoch::new(1 << 31);
    let (version, result) = (TransactionVersion::Two, TransactionResult::Abort);
    let marker = requests::marker(broker.topic_id, 7, invented, version, result);
    let errors = broker.write_markers(vec![marker]).await;
    assert_eq!(errors, [ErrorCode::NotCoordinator]);
    assert_eq!(partition.log().end(), Offset::ZERO);
    broker.broker.shutdown().await.unwrap();
}

/// Polls a fetch until it can only be waiting. The runtime does not run meanwhile, so no timer fires however long this takes.
fn without_timers<F: Future + Unpin>(fetch: &mut F) -> Option<F::Output> {
    (0..8).find_map(|_| tokio::task::unconstrained(&mut *fetch).now_or_never())
}

/// Appends like a crowd, and checks one hold. Returns `false` if the engine did not ask for a hold from start to end, as before
/// the journal has begun or after this thread was suspended.
fn check_hold(broker: &Broker, partition: &Partition) -> bool {
    let (shared, record) = (broker.shared(), batch(1, "x"));
    let append = || {
        let appended = partition.append_as_leader(&record, Acks::Leader, shared.clock.stamp());
        appended.unwrap();
    };
    let append_patiently = || {
        let gathering = shared.replicas.engine.gather();
        append();
        gathering.allow_commit_delay();
    };
    let is_holding = || shared.replicas.engine.hold_followers().is_some();
    (0..8).for_each(|_| append_patiently());
    if !is_holding() {
        return false;
    }
    let end = partition.log().end().get();
    let fetch = |bytes_max: u32| {
        let mut request = broker.follower(end);
        (request.wait_ms_max, request.bytes_max) = (60_000, bytes_max);
        Box::pin(broker.fetch(request))
    };
    // One fetch is woken by the record, and the others find it when they arrive.
    let mut early = fetch(1 << 20);
    assert!(without_timers(&mut early).is_none());
    append_patiently();
    let was_holding = is_holding();
    let mut held = [early, fetch(1 << 20)];
    let are_held = held.each_mut().map(|one| without_timers(one).is_none());
    let full = without_timers(&mut fetch(record.len() as u32));
    if !(was_holding && is_holding()) {
        return false;
    }
    assert_eq!(are_held, [true, true]);
    let full = full.expect("a response without capacity for more is not held");
    assert_eq!(full.records.len(), record.len());

    append();
    for one in &mut held {
        let fetched = without_timers(one).expect("an urgent append ends the hold");
        assert_eq!(fetched.records.len(), 2 * record.len());
    }
    true
}

#[tokio::test]
async fn a_crowd_holds_small_responses_to_followers_until_an_urgent_append() {
    let linger = Duration::from_millis(100);
    let broker = EmbeddedBroker::start_with(|config| config.storage.journal_linger_max = linger);
    let broker = Broker::with_topic(broker.await.unwrap(), "synced").await;
    let engine = &broker.shared().replicas.engine;
    if !engine.disk().suits_journal(engine.dir()) {
        eprintln!("skipped: the file system of the temporary directory gets no journal");
        return;
    }
    let partition = broker.lead_with_follower();
    until("followers are held", || check_hold(&broker, &partition)).await;
}
