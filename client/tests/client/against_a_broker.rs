//! The client with a real broker: administration, reading from a timestamp, restarts.

use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Acks, AdminError, Client, ConfigSource, ErrorCode, NewTopic, Offset, OffsetSpec, PartitionId,
    PartitionName, ProducerRecord, RecordSlices, Start, Timestamp, TransactionState, Until,
};

use crate::consuming::{CLOSE, consumer, range};
use crate::support::{
    QUICK_BACKOFF, assert_matches, build_reader, fails, next, next_offset, next_record,
    reader_to_end, send, send_error, send_many, soon, succeeds,
};

async fn start() -> (EmbeddedBroker, Client) {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let builder = Client::builder().seeds([broker.address().to_string()]);
    let client = succeeds(builder.backoff(QUICK_BACKOFF).connect()).await;
    (broker, client)
}

async fn with_topic(partitions: u32) -> (EmbeddedBroker, Client) {
    let (broker, client) = start().await;
    let topic = NewTopic::new("t").partitions(partitions);
    soon(client.admin().create_topic(topic)).await.unwrap();
    (broker, client)
}

#[track_caller]
fn assert_refused(error: &AdminError, code: ErrorCode) {
    assert_eq!(error.broker_code(), Some(code), "{error}");
}

#[tokio::test]
async fn topics_are_created_described_changed_and_deleted() {
    let (_broker, client) = start().await;
    let admin = client.admin();
    let orders = NewTopic::new("orders").partitions(3);
    let new = || orders.clone().config("retention.ms", "16m40s");
    let checked = succeeds(admin.create_topic(new().validate_only())).await;
    assert_eq!((checked.partitions, checked.topic_id), (3, None));
    assert!(soon(admin.list_topics()).await.unwrap().is_empty());

    let created = soon(admin.create_topic(new())).await.unwrap();
    assert!(created.created);
    let error = soon(admin.create_topic(new())).await.unwrap_err();
    assert_refused(&error, ErrorCode::TopicAlreadyExists);
    assert!(!error.is_retriable() && !error.may_have_committed());
    let again = succeeds(admin.create_topic(new().if_not_exists())).await;
    assert_eq!((again.created, again.topic_id), (false, created.topic_id));

    let described = soon(admin.describe_topic("orders")).await.unwrap();
    assert_eq!(Some(described.topic_id), created.topic_id);
    assert_eq!(described.partitions.len(), 3);
    soon(admin.add_partitions("orders", 5)).await.unwrap();
    let grown = succeeds(admin.describe_topic("orders")).await;
    assert_eq!(grown.partitions.len(), 5);

    let configs = succeeds(admin.describe_configs("orders", Some(&["retention.ms"]))).await;
    let [retention] = &configs[..] else {
        panic!("{configs:?}")
    };
    assert_eq!(&*retention.value, "16m40s");
    assert_eq!(retention.source, ConfigSource::Topic);
    succeeds(admin.validate_configs("orders", [("retention.ms", Some("7"))])).await;
    succeeds(admin.alter_configs("orders", [("retention.ms", None::<String>)])).await;
    let configs = succeeds(admin.describe_configs("orders", Some(&["retention.ms"]))).await;
    assert_ne!(configs[0].source, ConfigSource::Topic);
    let error = fails(admin.alter_configs("orders", [("retention.mss", Some("1"))])).await;
    assert_refused(&error, ErrorCode::InvalidConfig);

    soon(admin.delete_topic("orders")).await.unwrap();
    let error = soon(admin.describe_topic("orders")).await.unwrap_err();
    assert_matches!(error, AdminError::Refused { .. });
    let cluster = soon(admin.describe_cluster()).await.unwrap();
    assert_eq!(cluster.cluster_id, client.cluster_id());
    assert_eq!(cluster.brokers.len(), 1);
}

#[tokio::test]
async fn invalid_admin_and_produce_requests_fail_with_specific_error_codes() {
    let (_broker, client) = start().await;
    let admin = client.admin();
    let error = fails(admin.create_topic(NewTopic::new("a/b"))).await;
    assert_refused(&error, ErrorCode::InvalidTopic);
    let error = fails(admin.create_topic(NewTopic::new("t").replicas(3))).await;
    assert_refused(&error, ErrorCode::InvalidReplicationFactor);
    let error = soon(admin.delete_topic("nope")).await.unwrap_err();
    assert_refused(&error, ErrorCode::UnknownTopicOrPartition);
    let error = fails(admin.list_offsets("nope", OffsetSpec::Latest)).await;
    assert_refused(&error, ErrorCode::UnknownTopicOrPartition);
    succeeds(admin.create_topic(NewTopic::new("t").partitions(1))).await;
    let wanted = [(PartitionId::new(7), OffsetSpec::Latest)];
    let error = fails(admin.list_partition_offsets("t", &wanted)).await;
    assert_refused(&error, ErrorCode::UnknownTopicOrPartition);
    let producer = client.producer().batch_bytes(8 << 20).build();
    let large = ProducerRecord::new("t", vec![0; 2 << 20]);
    let error = send_error(&producer, large).await;
    let code = error.broker_code();
    assert_eq!(code, Some(ErrorCode::BatchTooLarge), "{error}");
}

#[tokio::test]
async fn the_client_lists_offsets_reads_a_time_range_and_deletes_records() {
    let (_broker, client) = with_topic(1).await;
    let admin = client.admin();
    let base = highwater_client::moment::now().millis() - 100_000;
    let at = |ms: i64| Timestamp::from_millis(base + ms);
    let producer = client.producer().batch_records(10).build();
    let records = (0..100).map(|n| RecordSlices {
        value: Some(b"x"),
        timestamp: Some(at(n)),
        ..RecordSlices::default()
    });
    send_many(&producer, None, records).await;

    for (spec, expected) in [
        (OffsetSpec::Earliest, Some(0)),
        (OffsetSpec::Latest, Some(100)),
        (OffsetSpec::At(at(42)), Some(42)),
        (OffsetSpec::At(at(1000)), None),
        (OffsetSpec::MaxTimestamp, Some(99)),
    ] {
        let found = soon(admin.list_offsets("t", spec)).await.unwrap();
        assert_eq!(found[0].offset.map(Offset::get), expected, "{spec:?}");
    }
    let builder = client.reader("t").start(Start::Time(at(33)));
    let mut reader = build_reader(builder.until(Until::Time(at(55)))).await;
    for offset in 33..55 {
        assert_eq!(next_offset(&mut reader).await, offset);
    }
    assert!(soon(reader.next()).await.unwrap().is_none());

    let before = [(PartitionId::new(0), Some(Offset::new(30)))];
    let trimmed = soon(admin.delete_records("t", &before)).await.unwrap();
    assert_eq!(trimmed[0].log_start.get(), 30);
    let mut reader = reader_to_end(&client).await;
    assert_eq!(next_offset(&mut reader).await, 30);
}

#[tokio::test]
async fn producer_and_reader_continue_after_the_broker_is_killed_and_restarted() {
    let (mut broker, client) = with_topic(2).await;
    let producer = client.producer().acks(Acks::All).build();
    let mut reader = build_reader(client.reader("t")).await;
    for round in 0..3 {
        for n in 0..50 {
            let record = ProducerRecord::new("t", format!("{round} {n}"));
            send(&producer, record).await;
        }
        for _ in 0..50 {
            next_record(&mut reader).await;
        }
        soon(broker.kill()).await.unwrap();
        soon(broker.restart()).await.unwrap();
    }
    soon(producer.close(Duration::from_secs(10))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_sent_in_bulk_are_read_back_once_and_unchanged() {
    let (_broker, client) = with_topic(3).await;
    let producer = client.producer().build();
    let value = |n: u32| n.to_be_bytes().repeat(20);
    let values: Vec<Vec<u8>> = (0..200_000).map(value).collect();
    assert_eq!(send_many(&producer, None, &values).await.records(), 200_000);
    let mut seen = vec![false; values.len()];
    let mut reader = reader_to_end(&client).await;
    while let Some(batch) = soon(reader.next_batch()).await.unwrap() {
        for record in &batch {
            let value = record.unwrap().value.unwrap();
            let n = u32::from_be_bytes(value[..4].try_into().unwrap()) as usize;
            assert_eq!(value, values[n]);
            assert!(!std::mem::replace(&mut seen[n], true), "{n} twice");
        }
    }
    assert!(seen.iter().all(|seen| *seen));
}

#[tokio::test]
async fn a_reader_distinguishes_an_empty_value_from_a_tombstone() {
    let (_broker, client) = with_topic(1).await;
    let producer = client.producer().build();
    send(&producer, ProducerRecord::new("t", "").key("k")).await;
    send(&producer, ProducerRecord::tombstone("t", "k")).await;
    let mut reader = reader_to_end(&client).await;
    for expected in [Some(&b""[..]), None] {
        let record = next_record(&mut reader).await;
        assert_eq!(record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(record.value.as_deref(), expected);
    }
}

#[tokio::test]
async fn transactions_are_listed_described_and_aborted() {
    let (_broker, client) = start().await;
    let admin = client.admin();
    succeeds(admin.create_topic(NewTopic::new("orders").partitions(2))).await;
    let unknown = fails(admin.describe_transaction("billing")).await;
    assert_eq!(unknown.code(), "TransactionNotFound", "{unknown}");

    let mut producer = succeeds(client.transactional("billing").build()).await;
    let old = Some(Duration::from_secs(3600));
    for is_partition_known in [false, true] {
        let transaction = soon(producer.begin()).await.unwrap();
        let record = ProducerRecord::new("orders", "5 apples").partition(PartitionId::new(1));
        soon(transaction.send(record)).await.unwrap();

        let open = soon(admin.list_transactions(Some(Duration::ZERO))).await;
        let open = open.unwrap().transactions;
        assert_eq!(open.len(), 1);
        assert_eq!(open[0].transactional_id, "billing");
        let hours_old = soon(admin.list_transactions(old)).await.unwrap();
        assert_eq!(hours_old.transactions, []);
        let described = soon(admin.describe_transaction("billing")).await.unwrap();
        assert_eq!(described.state, TransactionState::Ongoing);
        let partition = PartitionName::new("orders", PartitionId::new(1));
        assert_eq!(described.partitions, std::slice::from_ref(&partition));
        assert_eq!(described.timeout, Duration::from_secs(60));

        let open = soon(admin.open_transactions(None)).await.unwrap();
        assert_eq!(open.transactions.len(), 1);
        assert_eq!(open.unavailable, []);
        let open = &open.transactions[0];
        assert_eq!(open.partition, partition);
        assert_eq!(open.producer_id, described.producer_id);
        assert_eq!(open.transactional_id.as_deref(), Some("billing"));
        assert!(!open.is_hanging());
        if is_partition_known {
            soon(admin.abort_open_transaction(open)).await.unwrap();
        } else {
            soon(admin.abort_transaction("billing")).await.unwrap();
        }
        let error = soon(transaction.commit()).await.unwrap_err();
        assert_eq!(error.code(), "TransactionExpired", "{error}");
        soon(producer.settle()).await.unwrap();
    }
    let mut reader = build_reader(client.reader("orders").until(Until::End)).await;
    assert!(soon(reader.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn a_group_that_began_at_the_end_reads_a_partition_that_was_added_while_no_member_ran() {
    let (_broker, client) = with_topic(1).await;
    let to = |partition| ProducerRecord::new("t", "x").partition(PartitionId::new(partition));
    let join = || succeeds(consumer(&client).start(Start::End).build());
    let mut first = join().await;
    send(&client.producer().build(), to(0)).await;
    let batch = next(&mut first).await;
    succeeds(first.commit(&batch)).await;
    succeeds(first.close(CLOSE)).await;

    succeeds(client.admin().add_partitions("t", 2)).await;
    let producer = client.producer().build();
    // This stands for the history of a partition in which the group has never committed, which must not be read.
    let yesterday =
        Timestamp::from_millis(send(&producer, to(0)).await.timestamp.millis() - 86_400_000);
    send(&producer, to(1).timestamp(yesterday)).await;
    send(&producer, to(1)).await;
    let mut second = join().await;
    let mut read = [
        range(&next(&mut second).await),
        range(&next(&mut second).await),
    ];
    read.sort_by_key(|(partition, _)| *partition);
    assert_eq!(read, [(0, 1..2), (1, 1..2)]);
    succeeds(second.close(CLOSE)).await;
}
