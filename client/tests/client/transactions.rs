//! Transactions: what readers see, and what producers are told, whatever the network and the coordinator do.

use std::time::Duration;

use highwater_client::{
    Client, Commit, Consumer, ErrorCode, Isolation, PartitionId, ProducerRecord, ReadBatch, Start,
    Transaction, TransactionError, TransactionResult, TransactionalProducer, Until,
};
use highwater_protocol::api::Api;

use crate::consuming::{SESSION, idle_for, on_commits, session_ends};
use crate::support::{
    BrokerAction, CoordinatorAction, FakeBroker, assert_matches, fails, next, quick, send,
    send_error, send_many_to, soon, sorted_values, start, succeeds, text,
};

async fn producer(client: &Client) -> TransactionalProducer {
    succeeds(client.transactional("billing-7").build()).await
}

/// A broker that has the topic `t`, a client of it, and its producer.
async fn with_producer(partitions: usize) -> (FakeBroker, Client, TransactionalProducer) {
    let (broker, client) = start(partitions).await;
    let producer = producer(&client).await;
    (broker, client, producer)
}

fn record(partition: u32, value: &str) -> ProducerRecord {
    ProducerRecord::new("t", value.to_owned()).partition(PartitionId::new(partition))
}

async fn read(client: &Client, isolation: Isolation) -> Vec<String> {
    let reader = client.reader("t").until(Until::End).isolation(isolation);
    // Many responses, each with its own list of aborted transactions.
    sorted_values(reader.fetch_bytes_max(1)).await
}

async fn committed(client: &Client) -> Vec<String> {
    read(client, Isolation::ReadCommitted).await
}

/// Begins a transaction, and sends a value to partition 0.
async fn begin_with<'a>(producer: &'a mut TransactionalProducer, value: &str) -> Transaction<'a> {
    let transaction = soon(producer.begin()).await.unwrap();
    soon(transaction.send(record(0, value))).await.unwrap();
    transaction
}

/// Commits a transaction with these values, in all partitions.
async fn commit(producer: &mut TransactionalProducer, partitions: u32, value: &str) {
    let transaction = soon(producer.begin()).await.unwrap();
    for partition in 0..partitions {
        let sent = transaction.enqueue(record(partition, value));
        let _pending = soon(sent).await.unwrap();
    }
    soon(transaction.commit()).await.unwrap();
}

#[tokio::test]
async fn a_transaction_is_atomic_across_partitions() {
    let (_broker, client, mut producer) = with_producer(3).await;
    let plain = client.producer().build();
    for round in 0..4_usize {
        let transaction = soon(producer.begin()).await.unwrap();
        for partition in 0..3 {
            let value = format!("{round}-{partition}");
            succeeds(transaction.send(record(partition, &value))).await;
        }
        // An open transaction holds back what comes after it.
        send(&plain, record(0, &format!("plain {round}"))).await;
        let visible = committed(&client).await;
        assert_eq!(visible.len(), round.div_ceil(2) * 3 + round);
        if round % 2 == 0 {
            soon(transaction.commit()).await.unwrap();
        } else {
            soon(transaction.abort()).await.unwrap();
        }
    }
    let expected = [
        "0-0", "0-1", "0-2", "2-0", "2-1", "2-2", "plain 0", "plain 1", "plain 2", "plain 3",
    ];
    assert_eq!(committed(&client).await, expected);
    assert_eq!(read(&client, Isolation::ReadUncommitted).await.len(), 16);
}

#[tokio::test]
async fn a_transaction_without_records_needs_no_coordinator() {
    let (broker, client, mut producer) = with_producer(1).await;
    assert_eq!(soon(producer.settle()).await.unwrap(), None);
    succeeds(succeeds(producer.begin()).await.commit()).await;
    succeeds(succeeds(producer.begin()).await.abort()).await;
    assert_eq!(broker.requests(Api::EndTransaction), 0);
    commit(&mut producer, 1, "a").await;
    assert_eq!(committed(&client).await, ["a"]);
}

#[tokio::test]
async fn a_new_producer_fences_the_old_one_with_the_same_transactional_id() {
    let (_broker, client) = start(1).await;
    let mut first = producer(&client).await;
    let transaction = begin_with(&mut first, "first").await;

    let mut second = producer(&client).await;
    commit(&mut second, 1, "second").await;
    let late = soon(transaction.send(record(0, "late"))).await;
    assert!(late.is_err());
    let fenced = soon(transaction.commit()).await.unwrap_err();
    assert_matches!(fenced, TransactionError::Fenced { .. });
    assert!(!fenced.is_retriable() && !fenced.may_have_committed());
    let again = soon(first.begin()).await.unwrap_err();
    assert_eq!(again.code(), "ProducerFenced");

    commit(&mut second, 1, "third").await;
    assert_eq!(committed(&client).await, ["second", "third"]);
}

#[tokio::test]
async fn a_transactional_producer_follows_a_topic_that_is_created_again() {
    let (broker, client, mut producer) = with_producer(1).await;
    commit(&mut producer, 1, "old").await;
    broker.topic("t", 1);
    commit(&mut producer, 1, "new").await;
    assert_eq!(committed(&client).await, ["new"]);
}

/// They are deleted with their topic, as they would be just after the commit.
#[tokio::test]
async fn a_transaction_commits_without_the_records_of_a_topic_that_was_deleted_meanwhile() {
    let (broker, client, mut producer) = with_producer(1).await;
    let transaction = begin_with(&mut producer, "old").await;
    broker.topic("t", 1);
    succeeds(transaction.send(record(0, "new"))).await;
    assert_eq!(committed(&client).await, [""; 0]);
    succeeds(transaction.commit()).await;
    assert_eq!(committed(&client).await, ["new"]);
}

#[tokio::test]
async fn a_failed_send_aborts_the_transaction() {
    let (broker, client, mut producer) = with_producer(2).await;
    let transaction = begin_with(&mut producer, "a").await;
    broker.on_first_produces(vec![BrokerAction::Refuse(ErrorCode::BatchTooLarge)]);
    let pending = soon(transaction.enqueue(record(1, "b"))).await.unwrap();
    let error = soon(pending).await.unwrap_err();
    assert_eq!(error.code(), "BatchTooLarge");
    // Later records of the partition are not even sent.
    let calls = broker.produce_calls();
    let error = soon(transaction.send(record(1, "c"))).await.unwrap_err();
    assert_eq!(error.broker_code(), Some(ErrorCode::BatchTooLarge));
    assert_eq!(broker.produce_calls(), calls);
    let error = soon(transaction.commit()).await.unwrap_err();
    assert_matches!(error, TransactionError::Undelivered { .. });
    assert!(!error.is_retriable() && !error.may_have_committed());
    assert_eq!(committed(&client).await, [""; 0]);
    commit(&mut producer, 2, "d").await;

    // A record that could not even be enqueued is missing, too.
    let transaction = begin_with(&mut producer, "e").await;
    let nowhere = ProducerRecord::new("nowhere", "f");
    assert!(soon(transaction.send(nowhere)).await.is_err());
    let error = soon(transaction.commit()).await.unwrap_err();
    assert_eq!(error.code(), "UnknownTopic");
    assert_eq!(committed(&client).await, ["d", "d"]);
}

#[tokio::test]
async fn a_transactional_producer_retries_batches_without_writing_duplicates() {
    let (broker, client, mut producer) = with_producer(1).await;
    broker.on_first_produces(vec![
        BrokerAction::AppendAndHangUp,
        BrokerAction::Refuse(ErrorCode::Busy),
        BrokerAction::HangUp,
        BrokerAction::Append,
        BrokerAction::AppendAndRefuse(ErrorCode::RequestTimedOut),
    ]);
    for value in ["a", "b", "c"] {
        commit(&mut producer, 1, value).await;
    }
    assert_eq!(committed(&client).await, ["a", "b", "c"]);
    assert_eq!(broker.records("t", 0).len(), 3);
}

#[tokio::test]
async fn commit_and_abort_are_retried_after_a_disconnect_or_coordinator_loading() {
    let loading = CoordinatorAction::Refuse(ErrorCode::CoordinatorLoading);
    for lost in [CoordinatorAction::HangUp, loading] {
        let (broker, client, mut producer) = with_producer(2).await;
        let mut ends = 0;
        broker.on_group_request(move |call| {
            ends += usize::from(call.api == Api::EndTransaction);
            // Two of three attempts fail.
            match call.api {
                Api::EndTransaction if ends % 3 != 0 => lost,
                _ => CoordinatorAction::Respond,
            }
        });
        commit(&mut producer, 2, "a").await;
        let transaction = begin_with(&mut producer, "b").await;
        soon(transaction.abort()).await.unwrap();
        commit(&mut producer, 2, "c").await;
        assert_eq!(committed(&client).await, ["a", "a", "c", "c"]);
        assert_eq!(broker.requests(Api::EndTransaction), 9);
    }
}

#[tokio::test]
async fn a_commit_completes_although_its_future_is_dropped() {
    let (broker, client, mut producer) = with_producer(1).await;
    for value in ["a", "b"] {
        let transaction = begin_with(&mut producer, value).await;
        let mut is_first = true;
        broker.on_group_request(move |_| match std::mem::take(&mut is_first) {
            true => CoordinatorAction::HangUp,
            false => CoordinatorAction::Respond,
        });
        let ended = broker.requests(Api::EndTransaction);
        let committing = transaction.commit();
        tokio::select! {
            biased;
            committed = committing => panic!("{committed:?}"),
            () = broker.more_requests_than(Api::EndTransaction, ended) => {}
        }
        if value == "a" {
            let result = soon(producer.settle()).await.unwrap();
            assert_eq!(result, Some(TransactionResult::Commit));
        }
    }
    commit(&mut producer, 1, "c").await;
    assert_eq!(committed(&client).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_dropped_or_leaked_transaction_is_aborted() {
    let (_broker, client, mut producer) = with_producer(1).await;
    for is_leaked in [false, true] {
        let transaction = begin_with(&mut producer, "a").await;
        let _pending = soon(transaction.enqueue(record(0, "b"))).await.unwrap();
        if is_leaked {
            std::mem::forget(transaction);
        } else {
            drop(transaction);
        }
        let result = soon(producer.settle()).await.unwrap();
        assert_eq!(result, Some(TransactionResult::Abort));
    }
    commit(&mut producer, 1, "c").await;
    assert_eq!(committed(&client).await, ["c"]);
}

#[tokio::test]
async fn records_outside_of_a_transaction_fail() {
    let (_broker, client, mut producer) = with_producer(2).await;
    let transaction = soon(producer.begin()).await.unwrap();
    let other_task = transaction.producer().clone();
    send(&other_task, record(0, "a")).await;
    soon(transaction.commit()).await.unwrap();
    // The producer has used the first partition, but not the second.
    for partition in 0..2 {
        let error = send_error(&other_task, record(partition, "b")).await;
        assert_eq!(error.code(), "TransactionOver");
    }
    commit(&mut producer, 2, "c").await;
    assert_eq!(committed(&client).await, ["a", "c", "c"]);
}

#[tokio::test]
async fn a_transaction_that_is_open_for_too_long_is_aborted() {
    let (broker, client) = start(1).await;
    let timeout = Duration::from_secs(30);
    let builder = client.transactional("billing-7").timeout(timeout);
    let mut producer = soon(builder.build()).await.unwrap();
    for is_noticed in [false, true] {
        let transaction = begin_with(&mut producer, "a").await;
        broker.skip(timeout);
        if is_noticed {
            let late = soon(transaction.send(record(0, "b"))).await.unwrap_err();
            assert!(late.is_retriable(), "{late:?}");
        }
        let error = soon(transaction.commit()).await.unwrap_err();
        assert_matches!(error, TransactionError::Expired { .. });
        assert!(error.is_retriable() && !error.may_have_committed());
    }
    commit(&mut producer, 1, "c").await;
    assert_eq!(committed(&client).await, ["c"]);
}

#[tokio::test]
async fn the_outcome_of_a_commit_is_unknown_until_the_coordinator_is_available_again() {
    let (broker, _) = start(1).await;
    let builder = quick(&broker).request_timeout(Duration::from_millis(300));
    let client = soon(builder.connect()).await.unwrap();
    let mut producer = producer(&client).await;
    let transaction = begin_with(&mut producer, "a").await;
    let lost = CoordinatorAction::Refuse(ErrorCode::CoordinatorUnavailable);
    broker.on_group_request(move |_| lost);
    let error = soon(transaction.commit()).await.unwrap_err();
    assert_matches!(error, TransactionError::InDoubt { .. });
    assert!(error.may_have_committed());
    assert_eq!(fails(producer.begin()).await.code(), "TransactionInDoubt");
    broker.on_group_request(|_| CoordinatorAction::Respond);
    let result = loop {
        if let Ok(result) = soon(producer.settle()).await {
            break result;
        }
    };
    assert_eq!(result, Some(TransactionResult::Commit));
    assert_eq!(committed(&client).await, ["a"]);
}

async fn consumer(client: &Client) -> Consumer {
    let builder = client.consumer("g").topics(["in"]).start(Start::End);
    // The broker closes a connection when all requests are answered, also a heartbeat that waits for news.
    let builder = builder.session_timeout(Duration::from_secs(1));
    soon(builder.build()).await.unwrap()
}

/// Copies a batch, and commits the position behind it.
async fn copy(
    producer: &mut TransactionalProducer,
    consumer: &Consumer,
    batch: &ReadBatch,
) -> Result<(), TransactionError> {
    let transaction = producer.begin().await?;
    for record in batch {
        let value = text(record.unwrap().value);
        let _pending = transaction.enqueue(self::record(0, &value)).await?;
    }
    transaction.commit_offsets(consumer, batch).await?;
    transaction.commit().await
}

#[tokio::test]
async fn consume_transform_produce_processes_each_record_exactly_once() {
    let (broker, client) = start(1).await;
    broker.topic("in", 1);
    let mut consumer = consumer(&client).await;
    // The group begins at the end, and must not go to another end when it goes back.
    idle_for(&mut consumer, 50).await;
    let input = client.producer().batch_records(1).build();
    let values: Vec<String> = (100..120).map(|n| n.to_string()).collect();
    send_many_to(&input, "in", None, values.iter().map(String::as_str)).await;

    let mut calls = 0;
    broker.on_group_request(move |call| {
        let is_counted = matches!(call.api, Api::OffsetCommit | Api::EndTransaction);
        calls += usize::from(is_counted);
        match (call.api, calls) {
            (Api::OffsetCommit, 5) | (Api::EndTransaction, 12) => CoordinatorAction::HangUp,
            (Api::OffsetCommit, n) if n % 7 == 0 => {
                CoordinatorAction::Refuse(ErrorCode::InvalidRequest)
            }
            _ => CoordinatorAction::Respond,
        }
    });
    let mut producer = producer(&client).await;
    let (mut done, mut failures) = (0, 0);
    while done < values.len() {
        let batch = next(&mut consumer).await;
        match soon(copy(&mut producer, &consumer, &batch)).await {
            Ok(()) => done += 1,
            Err(error) => {
                assert_eq!(error.broker_code(), Some(ErrorCode::InvalidRequest));
                failures += 1;
                soon(consumer.rewind()).await.unwrap();
            }
        }
    }
    assert!(failures > 0);
    assert_eq!(committed(&client).await, values);
}

/// A partition whose next offset is part of an open transaction must not hold back those assigned with it.
#[tokio::test]
async fn a_pending_transactional_offset_commit_does_not_delay_reading_other_partitions() {
    let (broker, client) = start(1).await;
    broker.topic("in", 2);
    let input = client.producer().build();
    let send_to = async |partition| {
        let record = ProducerRecord::new("in", "a").partition(PartitionId::new(partition));
        send(&input, record).await;
    };
    send_to(0).await;
    let builder = || client.consumer("g").topics(["in"]).start(Start::Beginning);
    let mut first = soon(builder().build()).await.unwrap();
    let batch = next(&mut first).await;
    let mut producer = producer(&client).await;
    let transaction = soon(producer.begin()).await.unwrap();
    succeeds(transaction.commit_offsets(&first, &batch)).await;
    soon(first.close(Duration::from_secs(5))).await.unwrap();

    send_to(0).await;
    send_to(1).await;
    let mut second = soon(builder().build()).await.unwrap();
    let read = next(&mut second).await;
    assert_eq!(read.partition().get(), 1);
    soon(transaction.commit()).await.unwrap();
    let read = next(&mut second).await;
    assert_eq!((read.partition().get(), read.base_offset().get()), (0, 1));
}

/// Otherwise the records that are read again would count twice.
#[tokio::test]
async fn a_partition_that_is_lost_and_assigned_again_aborts_the_open_transaction() {
    let (broker, client) = start(1).await;
    broker.topic("in", 1);
    send(&client.producer().build(), ProducerRecord::new("in", "a")).await;
    let builder = client.consumer("g").topics(["in"]).start(Start::Beginning);
    let mut consumer = succeeds(builder.session_timeout(SESSION).build()).await;
    let mut producer = producer(&client).await;
    let first = next(&mut consumer).await;
    let transaction = begin_with(&mut producer, "a").await;

    broker.on_group_request(|_| CoordinatorAction::Lose);
    session_ends(&consumer).await;
    broker.on_group_request(|_| CoordinatorAction::Respond);
    let again = next(&mut consumer).await;
    assert_eq!(again.base_offset(), first.base_offset());
    succeeds(transaction.send(record(0, "a"))).await;
    let error = fails(transaction.commit_offsets(&consumer, &again)).await;
    assert_eq!(error.code(), "PartitionLost");
    assert!(error.is_retriable());
    fails(transaction.commit()).await;

    succeeds(consumer.rewind()).await;
    let batch = next(&mut consumer).await;
    succeeds(copy(&mut producer, &consumer, &batch)).await;
    assert_eq!(committed(&client).await, ["a"]);
}

#[tokio::test]
async fn an_offset_commit_with_an_unknown_outcome_aborts_the_transaction() {
    let (broker, client) = start(1).await;
    broker.topic("in", 1);
    let input = client.producer().build();
    send(&input, ProducerRecord::new("in", "a")).await;
    let mut producer = producer(&client).await;

    let builder = client.consumer("other").topics(["in"]);
    let builder = builder.start(Start::Beginning).commit(Commit::Handled);
    let mut by_itself = soon(builder.build()).await.unwrap();
    let batch = next(&mut by_itself).await;
    let error = soon(copy(&mut producer, &by_itself, &batch)).await;
    assert_eq!(error.unwrap_err().code(), "CommitsByItself");

    let builder = client.consumer("g").topics(["in"]).start(Start::Beginning);
    let mut consumer = soon(builder.build()).await.unwrap();
    let batch = next(&mut consumer).await;
    let transaction = begin_with(&mut producer, "a").await;
    {
        let commits = broker.requests(Api::OffsetCommit);
        let committing = transaction.commit_offsets(&consumer, &batch);
        on_commits(&broker, CoordinatorAction::RespondToNobody);
        tokio::select! {
            biased;
            committed = committing => panic!("{committed:?}"),
            () = broker.more_requests_than(Api::OffsetCommit, commits) => {}
        }
    }
    broker.on_group_request(|_| CoordinatorAction::Respond);
    let error = soon(transaction.commit()).await.unwrap_err();
    assert_eq!(error.code(), "OffsetsInDoubt");
    soon(consumer.rewind()).await.unwrap();
    let batch = next(&mut consumer).await;
    soon(copy(&mut producer, &consumer, &batch)).await.unwrap();
    assert_eq!(committed(&client).await, ["a"]);
}
