//! Who is answered while a broker recovers, and who is refused.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_protocol::ids::{BrokerEpoch, TopicId};
use highwater_protocol::messages::{
    DescribeQuorumRequest, FetchReplica, FetchRequest, MetadataRequest, ReplicaLogsRequest,
};

use super::super::test_peer::{FOLLOWER, call_as};
use super::*;
use crate::EmbeddedBroker;
use crate::api::test_requests as requests;
use crate::shared::readiness::Phase;

fn fetch(replica: Option<NodeId>) -> FetchRequest {
    FetchRequest {
        replica: replica.map(|node_id| FetchReplica {
            node_id,
            broker_epoch: BrokerEpoch::new(1),
            session: None,
        }),
        ..requests::fetch(TopicId::from_bytes([7; 16]), 0, 1)
    }
}

/// A consumer that hears `UnknownTopicId` takes its topic for deleted; one that hears `Busy` waits.
#[tokio::test]
async fn a_recovering_broker_refuses_client_requests_as_busy_but_serves_other_brokers() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    shared.readiness.set(Phase::Recovering {
        partitions_done: 1,
        partitions_total: 2,
    });
    let busy = Some(ErrorCode::Busy);
    let topics = MetadataRequest { topics: None };
    assert_eq!(call_as(None, shared, &topics).await.err(), busy);
    assert_eq!(call_as(None, shared, &fetch(None)).await.err(), busy);

    let followed = call_as(Some(FOLLOWER), shared, &fetch(Some(FOLLOWER))).await;
    let error = followed.unwrap().topics[0].partitions[0].error;
    assert_eq!(error, ErrorCode::UnknownTopicId);
    let quorum = DescribeQuorumRequest { reserved: false };
    assert!(call_as(None, shared, &quorum).await.is_ok());
    // Passed on to this broker, which is the controller.
    let create = requests::create_topic("orders", 1, &[]);
    assert_eq!(call_as(None, shared, &create).await.err(), busy);
    let created = call_as(Some(FOLLOWER), shared, &create).await.unwrap();
    assert_eq!(created.topics[0].error, ErrorCode::None);

    shared.readiness.set(Phase::Serving);
    assert!(call_as(None, shared, &topics).await.is_ok());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn clients_cannot_call_broker_apis_and_brokers_cannot_call_client_apis() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let refused = Some(ErrorCode::InvalidRequest);
    let logs = ReplicaLogsRequest { topics: Vec::new() };
    assert_eq!(call_as(None, shared, &logs).await.err(), refused);
    assert!(call_as(Some(FOLLOWER), shared, &logs).await.is_ok());
    let topics = MetadataRequest { topics: None };
    assert_eq!(
        call_as(Some(FOLLOWER), shared, &topics).await.err(),
        refused
    );
    // In the name of another, or of none.
    let follower = fetch(Some(FOLLOWER));
    for node in [None, Some(NodeId::new(99))] {
        assert_eq!(call_as(node, shared, &follower).await.err(), refused);
    }
    broker.shutdown().await.unwrap();
}
