//! A search finds what a plain reader finds, whatever its limits are.

use std::sync::{Arc, LazyLock};

use highwater_client::moment::now;
use highwater_client::{Compression, Offset, ProducerRecord, Timestamp, Until};
use tokio::sync::Semaphore;

use super::*;

/// So small that windows are given up, lines are read again, and responses end early.
fn tiny_budget() -> Budget {
    Budget {
        response_bytes: 100_000,
        window_bytes: 4000,
        line_bytes: 1000,
        ..Budget::default()
    }
}

/// The lines of one response.
async fn search_once(client: &Client, budget: &Budget, parameters: &[(&str, &str)]) -> Vec<Value> {
    Lines::open(client, budget, parameters).await.finish().await
}

/// Follows `next` to the end. Returns all lines, and the last line of each response.
async fn search_all(
    client: &Client,
    budget: &Budget,
    parameters: &[(&str, &str)],
) -> (Vec<Value>, Vec<Value>) {
    let (mut lines, mut ends) = (Vec::new(), Vec::<Value>::new());
    loop {
        let next = match ends.last() {
            None => "",
            Some(end) if end["end"] == "range" => return (lines, ends),
            Some(end) => end["next"].as_str().unwrap(),
        };
        let parameters = [parameters, &[("next", next)]].concat();
        lines.extend(search_once(client, budget, &parameters).await);
        ends.extend(lines.last().cloned());
        let has_error = lines.iter().any(|line| line.get("error").is_some());
        assert!(ends.len() < 1000 && !has_error, "{ends:?}");
    }
}

/// The places of the records with a field `n` of at least `least`, oldest first, and the number of values that are not JSON.
async fn read_plainly(client: &Client, least: u64) -> (Vec<(u64, u64)>, u64) {
    let builder = client.reader(TOPIC).until(Until::End);
    let mut reader = builder.build().await.unwrap();
    let (mut hits, mut not_json) = (Vec::new(), 0);
    while let Some(record) = reader.next().await.unwrap() {
        match record.value.as_deref().map(serde_json::from_slice::<Value>) {
            Some(Ok(value)) if value["n"].as_u64() >= Some(least) => {
                let place = (u64::from(record.partition.get()), record.offset.get());
                hits.push((record.timestamp, place));
            }
            Some(Err(_)) => not_json += 1,
            _ => {}
        }
    }
    hits.sort_unstable();
    (hits.into_iter().map(|(_, place)| place).collect(), not_json)
}

#[tokio::test]
async fn a_search_in_a_range_of_times_finds_late_records_and_no_others() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(1)).await;
    let began = now().millis();
    let minutes_ago = [25, 40, 5, 24].into_iter().chain([5; 3000]).chain([23, 5]);
    let records = minutes_ago.map(|minutes: i64| {
        let time = Timestamp::from_millis(began - minutes * 60_000);
        ProducerRecord::new(TOPIC, "x").timestamp(time)
    });
    let producer = client.producer().build();
    for ack in producer.send_all(records).await {
        ack.unwrap();
    }
    // A search for the newest does not begin with the records far behind the range.
    for (order, offsets) in [("oldest", [0, 3, 3004]), ("newest", [3, 0, 3004])] {
        for limit in ["1", "100"] {
            let parameters = [
                ("from", "@-30m"),
                ("until", "@-20m"),
                ("order", order),
                ("limit", limit),
            ];
            let (lines, ends) = search_all(&client, &Budget::default(), &parameters).await;
            assert_eq!(places(&lines), offsets.map(|at| (0, at)), "{order} {limit}");
            assert_eq!(total(&ends, "read"), 3006, "{order} {limit}");
        }
    }
}

#[tokio::test]
async fn a_search_for_a_rare_record_does_not_fetch_large_batches_again_and_again() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(12)).await;
    let producer = client.producer().build();
    for partition in 0..12 {
        let values = (0..2000).map(|n| if n == 1000 { "rare" } else { "usual" });
        let records = values.map(RecordSlices::from);
        let pending = producer.enqueue_many(TOPIC, Some(PartitionId::new(partition)), records);
        pending.await.unwrap().await.unwrap();
    }
    let mut stored = 0;
    let builder = client.reader(TOPIC).until(Until::End);
    let mut reader = builder.build().await.unwrap();
    while let Some(batch) = reader.next_batch().await.unwrap() {
        stored += batch.unpacked_bytes() as u64;
    }
    for order in ["oldest", "newest"] {
        let parameters = [("where", "rare"), ("order", order)];
        let (lines, ends) = search_all(&client, &Budget::default(), &parameters).await;
        let mut found = places(&lines);
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((0..12_u64).map(|at| (at, 1000))));
        let fetched = total(&ends, "bytes");
        assert!(fetched <= 3 * stored, "{order}: {fetched} of {stored}");
    }
}

/// Compares searches with many settings to the plain reader.
async fn assert_exact(client: &Client) {
    for (least, limit) in [(0, "400"), (97, "7"), (97, "10000"), (100, "1")] {
        let (oldest_first, not_json) = read_plainly(client, least).await;
        let filter = format!("$.n >= {least}");
        let orders = |is_tiny| [("oldest", is_tiny), ("newest", is_tiny)];
        for (order, is_tiny) in [orders(false), orders(true)].concat() {
            let case = format!("{filter}, limit {limit}, {order}, tiny budget: {is_tiny}");
            // With a tiny budget, every hit of a dense search would need a fetch of its own.
            let budget = match is_tiny {
                true if least > 0 => tiny_budget(),
                true => continue,
                false => Budget::default(),
            };
            let parameters = [("where", &*filter), ("order", order), ("limit", limit)];
            let (lines, ends) = search_all(client, &budget, &parameters).await;
            let mut found = places(&lines);
            if order == "newest" {
                found.reverse();
            }
            let mut expected = oldest_first.clone();
            if ends.iter().any(|end| end["end"] == "budget") {
                // The order across partitions holds only within the budget.
                found.sort_by_key(|place| place.0);
                expected.sort_by_key(|place| place.0);
            }
            assert_eq!(found, expected, "{case}");
            let read = total(&ends, "read");
            assert_eq!(read, ends[0]["of"], "each offset counts once: {case}");
            assert_eq!(total(&ends, "not_json"), not_json, "{case}");
            let is_limited = |end: &Value| end["hits"].as_u64() <= limit.parse().ok();
            assert!(ends.iter().all(is_limited), "{case}");
        }
    }
}

/// Later numbers have later timestamps.
fn record(number: u64) -> ProducerRecord {
    static BEGAN: LazyLock<i64> = LazyLock::new(|| now().millis() - 60_000);
    let key = format!("k{}", number % 400);
    let json = format!(r#"{{"n":{},"pad":"{:40}"}}"#, number * 37 % 100, "");
    let record = match number % 41 {
        0 => ProducerRecord::tombstone(TOPIC, key),
        1 | 2 => ProducerRecord::new(TOPIC, "not JSON").key(key),
        _ => ProducerRecord::new(TOPIC, json).key(key),
    };
    record.timestamp(Timestamp::from_millis(*BEGAN + number as i64))
}

#[tokio::test]
async fn a_search_of_a_transactional_topic_returns_the_same_records_as_a_consumer() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(4)).await;
    let producer = client.producer().batch_records(23);
    let producer = producer.compression(Compression::Lz4);
    let mut producer = producer.transactional("x").build().await.unwrap();
    for round in 0..6 {
        let transaction = producer.begin().await.unwrap();
        for number in round * 300..(round + 1) * 300 {
            // Partition 1 is slow, partition 2 has only old records, and partition 3 has none.
            let partition = match number {
                _ if number % 17 == 0 => 1,
                ..200 if number % 2 == 0 => 2,
                _ => 0,
            };
            let record = record(number).partition(PartitionId::new(partition));
            drop(transaction.enqueue(record).await.unwrap());
        }
        transaction.producer().flush().await.unwrap();
        match round {
            2 | 5 => transaction.abort().await.unwrap(),
            _ => transaction.commit().await.unwrap(),
        }
    }
    // The markers of the last transaction are written when the next one has a record.
    let open = producer.begin().await.unwrap();
    let last = record(1803).partition(PartitionId::ZERO);
    open.send(last).await.unwrap();
    let committed = (0..1500).filter(|n| n / 300 != 2 && n % 41 > 2).count();
    assert_eq!(read_plainly(&client, 0).await.0.len(), committed);
    assert_exact(&client).await;
    let (lines, _) = search_all(&client, &Budget::default(), &[("from", "end")]).await;
    assert_eq!((places(&lines).len(), total(&lines, "held")), (0, 1));
}

#[tokio::test]
async fn a_search_of_a_compacted_topic_returns_the_same_records_as_a_consumer() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.storage.retention_check_interval = Duration::from_millis(100);
    });
    let mut broker = broker.await.unwrap();
    let client = Client::connect(broker.address().to_string()).await.unwrap();
    let topic = NewTopic::new(TOPIC)
        .partitions(1)
        .config("cleanup.policy", "compact")
        .config("max.message.bytes", "16KiB")
        .config("segment.bytes", "64KiB");
    client.admin().create_topic(topic).await.unwrap();
    let producer = client.producer().batch_records(50).build();
    let sent = producer.send_all((0..4000).map(record)).await;
    assert!(sent.iter().all(Result::is_ok));
    let began = tokio::time::Instant::now();
    while read_plainly(&client, 0).await.0.len() > 2000 {
        assert!(began.elapsed() < DEADLINE, "no compaction");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // A pass that is under way must not change the log between two readers.
    let frozen = [("min.compaction.lag.ms", Some("1d"))];
    client.admin().alter_configs(TOPIC, frozen).await.unwrap();
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    assert_exact(&client).await;
}

#[tokio::test]
async fn a_search_reports_how_many_records_were_deleted_before_it_could_read_them() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(1)).await;
    write(&client, 0, (0..1000).map(|n| n.to_string())).await;
    // Without a permit, each search stops after its first round.
    let permits = Arc::new(Semaphore::new(0));
    let budget = Budget {
        permits: Arc::clone(&permits),
        free_bytes: 0,
        ..Budget::default()
    };
    let mut searches = Vec::new();
    for order in ["newest", "oldest"] {
        let parameters = [("order", order), ("where", "0"), ("limit", "300")];
        let mut search = Lines::open(&client, &budget, &parameters).await;
        let lines = search.until(|line| line["waiting"] == true).await;
        assert_eq!(places(&lines), []);
        searches.push(search);
    }
    write(&client, 0, ["0".to_owned()]).await;
    let before = [(PartitionId::ZERO, Some(Offset::new(600)))];
    client.admin().delete_records(TOPIC, &before).await.unwrap();
    permits.add_permits(1);
    // The first windows have 300 offsets, and the oldest one was read in time.
    for (search, gone) in searches.into_iter().zip([0..600, 300..600]) {
        let lines = search.finish().await;
        let mut found = places(&lines);
        found.sort_unstable();
        let expected = (0..1000).filter(|n| !gone.contains(n) && n.to_string().contains('0'));
        assert_eq!(found, expected.map(|n| (0, n)).collect::<Vec<_>>());
        assert_eq!(total(&lines, "gone"), gone.end - gone.start);
        assert_eq!(lines.last().unwrap()["end"], "range");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_search_reports_an_offline_partition_and_still_reads_the_others() {
    let (mut cluster, client) = crate::tests::three_brokers().await;
    let admin = client.admin();
    create(&client, NewTopic::new(TOPIC).partitions(3).replicas(1)).await;
    for partition in 0..3 {
        write(&client, partition, (0..10).map(|n| n.to_string())).await;
    }
    let partitions = admin.describe_topic(TOPIC).await.unwrap().partitions;
    let down = partitions.iter().position(|p| p.leader.unwrap().get() == 3);
    let down = down.unwrap() as u64;
    let budget = Budget::default();
    let first = search_once(&client, &budget, &[("limit", "1"), ("order", "oldest")]).await;
    cluster.stop(2).await.unwrap();

    let next = [("next", next_of(&first))];
    let (continued, fresh) = tokio::join!(
        search_once(&client, &budget, &next),
        search_once(&client, &budget, &[]),
    );
    for lines in [&continued, &fresh] {
        let is_error = |line: &&Value| line.get("error").is_some();
        let errors: Vec<_> = lines.iter().filter(is_error).collect();
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert_eq!(errors[0]["partition"], down);
        assert_eq!(lines.last().unwrap()["end"], "error");
    }
    assert_eq!(places(&fresh).len(), 20);
    let page = search_once(&client, &budget, &[("limit", "15")]).await;
    let page = search_once(&client, &budget, &[("next", next_of(&page))]).await;
    let why = "a continuation knows that a partition is missing";
    assert_eq!(page.last().unwrap()["end"], "error", "{why}");

    cluster.restart(2).await.unwrap();
    write(&client, down as u32, ["later".to_owned()]).await;
    let next = [("next", next_of(&continued))];
    let rest = search_once(&client, &budget, &next).await;
    let mut all = places(&[first, continued, rest].concat());
    all.sort_unstable();
    assert_eq!(all, (0..30).map(|n| (n / 10, n % 10)).collect::<Vec<_>>());
}
