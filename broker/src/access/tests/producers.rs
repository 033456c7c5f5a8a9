//! The owners of producer ids.

use highwater_kafka::error::codes::{NONE, TOPIC_AUTHORIZATION_FAILED};
use highwater_kafka::messages as k;
use highwater_protocol::ids::Sequence;
use highwater_protocol::messages::AclOperation::Write;
use highwater_protocol::messages::ResourceKind::{Topic, TransactionalId};
use highwater_protocol::record_batch::{ProducerStamp, set_producer, set_transactional};

use super::kafka::{ask_kafka, produce};
use super::*;

const NEW_ID: m::InitProducerIdRequest = m::InitProducerIdRequest { reserved: false };

/// A request with one batch of a producer.
fn stamped(
    world: &World,
    transactional_id: Option<&str>,
    (id, epoch): (ProducerId, ProducerEpoch),
    sequence: u32,
) -> m::ProduceRequest {
    let mut request = world.produce(transactional_id);
    let records = &mut request.topics[0].partitions[0].records;
    let mut batch = records.to_vec();
    let base_sequence = Some(Sequence::new(sequence));
    let stamp = ProducerStamp {
        id,
        epoch,
        base_sequence,
    };
    set_producer(&mut batch, Some(stamp));
    if transactional_id.is_some() {
        set_transactional(&mut batch);
    }
    *records = batch.into();
    request
}

/// The result of a request on a connection, once the broker is ready for it.
async fn written(world: &World, peer: &mut Peer, request: &m::ProduceRequest) -> ErrorCode {
    let deadline = Instant::now() + TIME_LIMIT;
    loop {
        let reply = dispatch(world.shared(), peer, frame(request), Instant::now());
        let response = decoded::<m::ProduceRequest>(awaited(reply).await).unwrap();
        let error = response.topics[0].partitions[0].error;
        if !error.is_retriable() || Instant::now() > deadline {
            return error;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn new_producer(world: &World, caller: Caller) -> (ProducerId, ProducerEpoch) {
    let given = ask(world.shared(), caller, &NEW_ID).await.unwrap();
    (given.producer_id, given.producer_epoch)
}

#[tokio::test]
async fn a_producer_id_belongs_to_its_user_also_after_a_restart() {
    let mut world = World::with_rules(vec![Acl::allow("User:*", Write, Topic, "*")]).await;
    let (id, epoch) = new_producer(&world, user("alice")).await;
    let [mut alice, mut mallory] = ["alice", "mallory"].map(|name| peer(user(name), None));
    let later = ProducerEpoch::new(9);
    // The first round is an attempt to claim the id before its owner writes.
    for sequence in 0..3 {
        let before = world.state();
        for foreign in [
            stamped(&world, None, (id, epoch), sequence),
            stamped(&world, None, (id, later), 0),
            stamped(&world, None, (world.producer.producer_id, later), 0),
        ] {
            let error = written(&world, &mut mallory, &foreign).await;
            assert_eq!(error, ErrorCode::NotAuthorized);
        }
        assert!(world.state() == before);
        let own = stamped(&world, None, (id, epoch), sequence);
        assert_eq!(written(&world, &mut alice, &own).await, ErrorCode::None);
        if sequence == 1 {
            world.broker.restart().await.unwrap();
        }
    }
    // An id from the time when the cluster was open.
    let unowned = stamped(&world, None, (id.serial(), epoch), 0);
    let error = written(&world, &mut mallory, &unowned).await;
    assert_eq!(error, ErrorCode::None);

    let new = k::init_producer_id::InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    let id = ask_kafka(&world, user("alice"), &new).await.producer_id;
    let request = stamped(&world, None, (ProducerId::new(id.unsigned_abs()), epoch), 0);
    let records = request.topics[0].partitions[0].records.clone();
    let request = produce(PRESENT.topic.to_owned(), records);
    for (name, expected) in [("mallory", TOPIC_AUTHORIZATION_FAILED), ("alice", NONE)] {
        let response = ask_kafka(&world, user(name), &request).await;
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            expected
        );
    }
    let is_foreign = |line: &serde_json::Value| line["reason"] == "foreign producer id";
    world.audited("the denials are recorded", is_foreign).await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn producer_id_ownership_is_not_enforced_with_security_off_or_permissive() {
    for mode in [SecurityMode::Off, SecurityMode::Permissive] {
        let world = World::start(mode, |_| {}).await;
        let producer = new_producer(&world, user("alice")).await;
        assert_eq!(producer.0.has_owner(), mode != SecurityMode::Off);
        assert!(!new_producer(&world, Caller::default()).await.0.has_owner());
        let request = stamped(&world, None, producer, 0);
        let error = written(&world, &mut peer(user("bob"), None), &request).await;
        assert_eq!(error, ErrorCode::None);
        world.broker.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn transactional_produce_requires_the_transactional_id_that_owns_the_producer_id() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let other = Names {
        transaction: "other",
        ..PRESENT
    };
    let rules = [
        ("User:*", Topic, "*"),
        ("User:alice", TransactionalId, PRESENT.transaction),
        ("User:bob", TransactionalId, "*"),
        ("User:mallory", TransactionalId, other.transaction),
    ];
    let rules = rules.map(|(user, kind, name)| Acl::allow(user, Write, kind, name));
    world.add(rules.into()).await;
    let own = world.insist(&initialize(other)).await.identity;
    let [mut alice, mut bob, mut mallory] =
        ["alice", "bob", "mallory"].map(|name| peer(user(name), None));
    let producer = (world.producer.producer_id, world.producer.producer_epoch);
    let batch =
        |names: Names, sequence| stamped(&world, Some(names.transaction), producer, sequence);

    let error = written(&world, &mut alice, &batch(PRESENT, 0)).await;
    assert_eq!(error, ErrorCode::None);
    let error = written(&world, &mut bob, &batch(PRESENT, 1)).await;
    assert_eq!(error, ErrorCode::None);
    let honest = (own.producer_id, own.producer_epoch);
    let honest = stamped(&world, Some(other.transaction), honest, 0);
    let error = written(&world, &mut mallory, &honest).await;
    assert_eq!(error, ErrorCode::None);
    let before = world.state();
    // A confirmation holds for one pair of ids only, and a denial is no confirmation.
    for _ in 0..2 {
        for peer in [&mut mallory, &mut bob] {
            let error = written(&world, peer, &batch(other, 2)).await;
            assert_ne!(error, ErrorCode::None);
        }
    }
    assert!(world.state() == before);
    let error = written(&world, &mut alice, &batch(PRESENT, 2)).await;
    assert_eq!(error, ErrorCode::None);
    world.broker.shutdown().await.unwrap();
}
