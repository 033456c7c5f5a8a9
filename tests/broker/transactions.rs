//! Transactions with real brokers, at the level of the protocol.

use highwater_broker::EmbeddedBroker;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::decode_body;
use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{
    AbortHangingTransactionRequest, AbortTransactionRequest, Acks, CommitInTransaction,
    CoordinatorKind, ListTransactionsRequest, OffsetFetchGroup, OffsetFetchPartition,
    OffsetFetchRequest, OpenTransaction, OpenTransactionsRequest, PartitionsOfTopic,
    ProduceResponse, VerifyTransactionRequest,
};
use highwater_protocol::record_batch::set_producer;
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionState, TransactionTopic, TransactionVersion,
};
use highwater_tests::embedded::{connected, create_replicated, quick, start_cluster};
use highwater_tests::raw::{RawClient, assert_refused, batch_of, stamp_of};
use highwater_tests::requests::commit_request;
use highwater_tests::transactions::{Brokers, Entry, RawProducer, after};
use highwater_tests::waiting::retry;

const ABORT: TransactionResult = TransactionResult::Abort;
const COMMIT: TransactionResult = TransactionResult::Commit;
const KIND: CoordinatorKind = CoordinatorKind::Transaction;

fn part_of(topic_id: TopicId) -> Vec<TransactionTopic> {
    vec![TransactionTopic {
        topic_id,
        partitions: vec![PartitionId::ZERO],
    }]
}

fn first_partition(topic_id: TopicId) -> Vec<PartitionsOfTopic> {
    vec![PartitionsOfTopic {
        topic_id,
        partitions: vec![PartitionId::ZERO],
    }]
}

/// One broker with the topic `orders`, and a connection to it.
async fn alone(partitions: u32) -> (EmbeddedBroker, RawClient, TopicId, Brokers) {
    let (broker, mut client) = connected().await;
    let orders = client.create_topic("orders", partitions);
    let addresses = vec![broker.address()];
    (broker, client, orders, Brokers { addresses })
}

fn value(value: &str) -> Entry {
    Entry::Value(value.to_owned())
}

/// Waits until all partitions of the last transaction have the marker.
fn wait_for_end(brokers: &Brokers, transactional_id: &str, result: TransactionResult) {
    retry("the transaction has ended", || {
        let state = brokers.describe(transactional_id).state;
        let has_ended = state.result() == Some(result) && !state.is_prepared();
        has_ended.then_some(()).ok_or(state)
    });
}

/// The open transactions of partition 0.
fn open(brokers: &Brokers, topic: &str, topic_id: TopicId) -> Vec<OpenTransaction> {
    let topics = first_partition(topic_id);
    let request = OpenTransactionsRequest { topics };
    let response = brokers.ask_leader(topic, PartitionId::ZERO, &request);
    let partition = response.unwrap().topics[0].partitions.remove(0);
    assert_eq!(partition.error, ErrorCode::None);
    partition.transactions
}

#[tokio::test]
async fn the_coordinator_assigns_producer_epochs_and_aborts_transactions() {
    let (broker, mut client, topic_id, brokers) = alone(1).await;
    let too_long = RawProducer::start(&brokers, "billing", 15 * 60 * 1000 + 1).unwrap_err();
    assert_eq!(too_long.code, ErrorCode::InvalidTransactionTimeout);
    let mut old = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    let mut new = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    assert_eq!(new.identity, after(&old.identity, 1));
    assert_eq!(old.end(COMMIT), Err(ErrorCode::ProducerFenced));
    assert_eq!(new.end(COMMIT), Err(ErrorCode::InvalidTransactionState));
    let first = new.identity.clone();
    for _ in 0..2 {
        new.identity = first.clone();
        assert_eq!(new.end(ABORT), Ok(()));
        assert_eq!(new.identity, after(&first, 1), "also if it is repeated");
    }

    // The leader of a partition is about to append the first records.
    let cluster_id = Some(broker.running().cluster_id());
    let mut leader = RawClient::hello_as(broker.address(), NodeId::new(7), cluster_id).unwrap();
    let mut verify = VerifyTransactionRequest {
        transactional_id: "billing".to_owned(),
        identity: new.identity.clone(),
        version: TransactionVersion::Two,
        is_addition: false,
        topics: part_of(topic_id),
    };
    assert_refused(leader.call(&verify), ErrorCode::InvalidTransactionState);
    verify.is_addition = true;
    leader.call(&verify).unwrap();
    let refused = client.call(&verify).unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidRequest, "clients must not");
    let described = brokers.describe("billing");
    assert_eq!(described.state, TransactionState::Ongoing);
    assert_eq!(described.topics, part_of(topic_id));
    let unknown = brokers.describe("shipping");
    assert_eq!(unknown.error, ErrorCode::TransactionNotFound);
    RawProducer::start(&brokers, "shipping", 60_000).unwrap();
    let mut listed = |open_ms_min| {
        let request = ListTransactionsRequest {
            producer_id: None,
            open_ms_min,
            after: None,
        };
        let list = client.call(&request).unwrap();
        assert_eq!((list.has_more, list.unavailable), (false, 0));
        let ids = list.transactions.into_iter();
        ids.map(|one| one.transactional_id).collect::<Vec<_>>()
    };
    assert_eq!(listed(None), ["billing", "shipping"]);
    assert_eq!(listed(Some(0)), ["billing"]);

    let abort = AbortTransactionRequest {
        transactional_id: "billing".to_owned(),
        identity: new.identity.clone(),
    };
    brokers.ask_coordinator(KIND, "billing", &abort).unwrap();
    wait_for_end(&brokers, "billing", ABORT);
    assert_eq!(new.end(COMMIT), Err(ErrorCode::TransactionAbortable));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn ending_a_transaction_takes_effect_in_all_of_its_partitions() {
    let (broker, mut client, orders, brokers) = alone(3).await;
    let mut producer = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    // The first request waits for the coordinator, and the next ones wait for the first.
    for number in 0..20 {
        let partition = PartitionId::new(number % 2);
        client.send(&producer.next(orders, partition, &number.to_string()));
    }
    let mut errors = std::collections::BTreeMap::new();
    for _ in 0..20 {
        let ((correlation, error), body) = client.receive().unwrap();
        let body: ProduceResponse = decode_body(body, Api::Produce.versions().1).unwrap();
        errors.insert(correlation, (error, body.topics[0].partitions[0].error));
    }
    let accepted = (ErrorCode::None, ErrorCode::None);
    assert!(errors.values().all(|one| *one == accepted), "{errors:?}");
    assert_eq!(open(&brokers, "orders", orders).len(), 1);
    let first = producer.identity.clone();
    producer.end(COMMIT).unwrap();
    // The next transaction begins at once. Its records come after the marker of the first.
    producer.send("orders", orders, 0, "next").unwrap();
    producer.end(ABORT).unwrap();
    wait_for_end(&brokers, "billing", ABORT);
    assert!(open(&brokers, "orders", orders).is_empty());
    let read = |partition| brokers.read("orders", orders, PartitionId::new(partition));
    let numbers = |from: u32| (from..20).step_by(2).map(|one| value(&one.to_string()));
    let committed = [Entry::End(COMMIT)];
    let aborted = [value("next"), Entry::End(ABORT)];
    let expected = numbers(0).chain(committed.clone()).chain(aborted);
    assert_eq!(read(0), expected.collect::<Vec<_>>());
    assert_eq!(read(1), numbers(1).chain(committed).collect::<Vec<_>>());

    // A record that comes long after the end of its transaction opens none.
    let present = std::mem::replace(&mut producer.identity, first);
    for partition in [0, 2] {
        let late = producer.send("orders", orders, partition, "late");
        assert_eq!(late, Err(ErrorCode::ProducerFenced));
    }
    assert_eq!(read(0).last(), Some(&Entry::End(ABORT)));
    assert!(read(2).is_empty());

    // A transaction that nobody ends is aborted, and its producer goes on.
    producer.identity = present;
    // Long enough for the next transaction of this producer, even on a busy machine.
    let mut slow = RawProducer::start(&brokers, "slow", 3_000).unwrap();
    slow.send("orders", orders, 2, "slow").unwrap();
    wait_for_end(&brokers, "slow", ABORT);
    assert_eq!(slow.end(COMMIT), Err(ErrorCode::TransactionAbortable));
    slow.end(ABORT).unwrap();
    slow.send("orders", orders, 2, "again").unwrap();
    slow.end(COMMIT).unwrap();
    wait_for_end(&brokers, "slow", COMMIT);
    let (aborted, committed) = (Entry::End(ABORT), Entry::End(COMMIT));
    let expected = [value("slow"), aborted, value("again"), committed];
    assert_eq!(read(2), expected);

    // Another client writes with the producer's id and the last epoch. That keeps no transaction from beginning.
    let mut invented = batch_of([b"invented".as_slice()]).to_vec();
    let stamp = stamp_of(producer.identity.producer_id, 32_767, 0);
    set_producer(&mut invented, Some(stamp));
    let appended = client.produce(orders, PartitionId::ZERO, Acks::All, invented.into());
    // A closed cluster knows the owner of the id.
    let rejection = highwater_tests::secured::switched_on().map(|_| ErrorCode::NotAuthorized);
    assert_eq!(
        appended.unwrap().err().map(|refused| refused.code),
        rejection
    );

    // An administrator cannot end a part of a transaction that has a coordinator.
    producer.send("orders", orders, 0, "open").unwrap();
    let mut hanging = AbortHangingTransactionRequest {
        topic_id: orders,
        partition: PartitionId::ZERO,
        identity: producer.identity.clone(),
    };
    assert_refused(client.call(&hanging), ErrorCode::PreconditionFailed);
    hanging.partition = PartitionId::new(1);
    assert_refused(client.call(&hanging), ErrorCode::InvalidTransactionState);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn transactional_offsets_become_visible_only_when_the_transaction_commits() {
    let (broker, _, orders, brokers) = alone(1).await;
    let group = CoordinatorKind::Group;
    let commit = |producer: &RawProducer, offset| {
        let mut request = commit_request("readers", orders, offset);
        request.transaction = Some(CommitInTransaction {
            transactional_id: "billing".to_owned(),
            producer_id: producer.identity.producer_id,
            producer_epoch: producer.identity.producer_epoch,
        });
        let response = brokers.ask_coordinator(group, "readers", &request);
        let error = response.map(|response| response.topics[0].partitions[0].error);
        error.map_err(|refused| refused.code)
    };
    let fetch = || -> OffsetFetchPartition {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchGroup {
                group_id: "readers".to_owned(),
                topics: Some(first_partition(orders)),
            }],
            stable_only: true,
        };
        let mut response = brokers.ask_coordinator(group, "readers", &request).unwrap();
        response.groups[0].topics[0].partitions.remove(0)
    };
    let committed = || fetch().committed.map(|committed| committed.offset.get());

    let mut producer = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    for (offset, result, expected) in [(5, ABORT, None), (6, COMMIT, Some(6)), (7, ABORT, Some(6))]
    {
        assert_eq!(commit(&producer, offset), Ok(ErrorCode::None));
        assert_eq!(fetch().error, ErrorCode::UnstableOffset);
        producer.end(result).unwrap();
        wait_for_end(&brokers, "billing", result);
        assert_eq!(committed(), expected);
    }
    let zombie = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    RawProducer::start(&brokers, "billing", 60_000).unwrap();
    assert_eq!(commit(&zombie, 9), Err(ErrorCode::ProducerFenced));
    assert_eq!(committed(), Some(6));
    broker.shutdown().await.unwrap();
}

/// The coordinator is killed before, between and after the steps of a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_go_on_when_their_coordinator_is_killed() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let addresses = (0..3).map(|at| cluster.broker(at).address()).collect();
    let brokers = Brokers { addresses };
    let client = highwater_tests::embedded::client(&cluster).await;
    create_replicated(&client, "orders", 2).await;
    let orders = client.admin().describe_topic("orders").await;
    let orders = orders.unwrap().topic_id;
    let mut producer = RawProducer::start(&brokers, "billing", 60_000).unwrap();
    for step in 0..3 {
        let mut kill = async |at| {
            if step == at {
                let address = brokers.coordinator(KIND, "billing");
                let killed = brokers.addresses.iter().position(|one| *one == address);
                cluster.kill(killed.unwrap()).await.unwrap();
                return killed;
            }
            None
        };
        let (a, b) = (format!("a{step}"), format!("b{step}"));
        let before = kill(0).await;
        producer.send("orders", orders, 0, &a).unwrap();
        let between = kill(1).await;
        producer.send("orders", orders, 1, &b).unwrap();
        producer.end(COMMIT).unwrap();
        let after = kill(2).await;
        wait_for_end(&brokers, "billing", COMMIT);
        let killed = before.or(between).or(after).unwrap();
        cluster.restart(killed).await.unwrap();
    }
    for (partition, name) in [(0, "a"), (1, "b")] {
        let expected =
            (0..3).flat_map(|step| [value(&format!("{name}{step}")), Entry::End(COMMIT)]);
        let read = brokers.read("orders", orders, PartitionId::new(partition));
        assert_eq!(read, expected.collect::<Vec<_>>());
    }
    cluster.shutdown().await.unwrap();
}
