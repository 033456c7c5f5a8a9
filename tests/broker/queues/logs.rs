//! Queues on logs with transactions, compression, compaction, retention and tiers.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use highwater_client::{Commit, Compression, DescribeQueueRequest, Redrive, Start};
use highwater_protocol::queue_settings::{UNFINISHED_MAX, header};
use highwater_protocol::record_batch::{BatchHeader, batch_crc};
use highwater_tests::embedded::read_texts;
use highwater_tests::rot::{dir_of_topic, files};
use highwater_tests::tier::until_evicted;
use highwater_tests::waiting::eventually;

use super::dead_letters::assert_redrives;
use super::{QUEUE, TOPIC, accept, assert_idle, header_of, record, soon, start, start_with, take};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_does_not_deliver_records_of_open_or_aborted_transactions() {
    let (_broker, scene) = start(&[]).await;
    let jobs = &mut scene.worker(5).await;
    let mut producer = scene.client.transactional("w").build().await.unwrap();
    for value in ["aborted", "committed", "aborted"] {
        let transaction = producer.begin().await.unwrap();
        transaction.send(record(value)).await.unwrap();
        assert_idle(jobs, 50).await;
        if value == "aborted" {
            transaction.abort().await.unwrap();
        } else {
            transaction.commit().await.unwrap();
            accept(jobs, &[value]).await;
        }
    }
    scene.write(&["last"]).await;
    accept(jobs, &["last"]).await;
    scene.drained().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_worker_gets_all_records_in_order_when_it_fetches_parts_of_compressed_batches() {
    let (_broker, scene) = start(&[]).await;
    let jobs = &mut scene.worker(150).await;
    let values: Vec<_> = (0..1000_u64).map(|n| (n.pow(6) + 7).to_string()).collect();
    for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
        let producer = scene.client.producer().compression(codec).build();
        let sent = producer.enqueue_many(TOPIC, None, values.iter().map(String::as_str));
        sent.await.unwrap().await.unwrap();
        let mut got = Vec::new();
        while got.len() < values.len() {
            let some = soon(jobs.next_many(100)).await.unwrap();
            got.extend(
                some.iter()
                    .map(|job| job.record().text().unwrap().to_owned()),
            );
            jobs.accept_all(some).await.unwrap();
        }
        assert_eq!(got, values);
    }
    scene.drained().await;
}

/// The worker would not notice: a part of a batch is sent with a new checksum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_has_changed_in_the_page_cache_is_not_delivered() {
    let (broker, scene) = start(&[]).await;
    let producer = scene
        .client
        .producer()
        .compression(Compression::None)
        .build();
    let sent = producer.enqueue_many(TOPIC, None, std::iter::repeat_n("pay 1000", 1000));
    sent.await.unwrap().await.unwrap();
    let path = files(&dir_of_topic(broker.data_dir(), "\"orders\""), ".log").remove(0);
    let content = std::fs::read(&path).unwrap();
    let at = content.windows(8).position(|bytes| bytes == b"pay 1000");
    let at = at.unwrap() as u64;
    let file = std::fs::File::options().write(true).open(path).unwrap();

    file.write_all_at(b"pay 9000", at).unwrap();
    let jobs = &mut scene.worker(1).await;
    assert_idle(jobs, 500).await;
    file.write_all_at(b"pay 1000", at).unwrap();
    accept(jobs, &["pay 1000"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_that_compaction_has_removed_are_counted_as_expired() {
    let topic = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("max.message.bytes", "32KiB"),
        ("segment.bytes", "64KiB"),
    ];
    let (_broker, scene) = start_with(|_| {}, &topic, &[]).await;
    let keyed = |value: &'static str| record(value).key(&value[..1]);
    scene.send(["a1", "b1", "c1", "d1", "e1"].map(keyed)).await;
    let mut jobs = scene.worker(1).await;
    take(&mut jobs, "a1", 1).await.reject("bad").await.unwrap();
    let job = take(&mut jobs, "b1", 1).await;
    jobs.close().await;
    job.retry().await.unwrap();
    scene.letters(1).await;
    scene.send(["a2", "b2", "d2"].map(keyed)).await;
    let filler = "x".repeat(30_000);
    for key in ["x", "y", "z"] {
        scene.send([record(&filler).key(key)]).await;
    }
    eventually("it is compacted", || async {
        read_texts(&scene.client, TOPIC).await.len() == 8
    })
    .await;
    let jobs = &mut scene.worker(4).await;
    accept(jobs, &["c1", "e1", "a2", "b2", "d2"]).await;
    accept(jobs, &[filler.as_str(); 3]).await;
    assert_eq!(scene.drained().await.counts.expired_total, 2);
    let letter = &scene.letters(2).await[1];
    assert_eq!(
        [header::OFFSET, header::MESSAGE].map(|name| header_of(letter, name).unwrap()),
        [
            "1",
            "the job expired: compaction or a repair removed its record"
        ]
    );
    assert_redrives(&scene, Redrive::default().skip_gone(true), [0, 0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_deleted_before_a_worker_finishes_them_are_counted_as_expired() {
    let (_broker, scene) = start(&[("backoff", "1h")]).await;
    scene.write(&["a", "b", "c", "d"]).await;
    scene.trim(2).await;
    // No worker has come yet.
    scene.letters(2).await;
    let unread = scene.until(|_| true).await.counts;
    assert_eq!((unread.expired_total, unread.ready), (2, 2));
    let jobs = &mut scene.worker(1).await;
    take(jobs, "c", 1).await.retry().await.unwrap();
    accept(jobs, &["d"]).await;
    scene.trim(4).await;
    assert_eq!(scene.drained().await.counts.expired_total, 3);
    let letters = scene.letters(3).await;
    let names = [header::OFFSET, header::DELIVERY_COUNT, header::EXPIRED];
    let told = letters
        .iter()
        .map(|letter| names.map(|name| header_of(letter, name).unwrap()));
    assert_eq!(
        told.collect::<Vec<_>>(),
        [["0", "0", "1"], ["1", "0", "1"], ["2", "1", "1"]]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_fits_its_topic_only_when_compressed_keeps_its_value_in_the_dead_letter() {
    let (_broker, scene) = start(&[]).await;
    let value = "x".repeat(3 << 20);
    let producer = scene
        .client
        .producer()
        .compression(Compression::Lz4)
        .build();
    producer.send(record(&value)).await.unwrap();
    let jobs = &mut scene.worker(1).await;
    take(jobs, &value, 1).await.reject("bad").await.unwrap();
    assert_eq!(
        scene.letters(1).await[0].text().map(str::len),
        Some(value.len())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_delivers_new_jobs_while_the_store_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = Some(format!("file://{}", path.display()));
    let topic = [
        ("tiered", "on"),
        ("tier.upload.interval", "10ms"),
        ("local.retention.ms", "1ms"),
    ];
    let (mut broker, scene) = start_with(|config| config.tier.store = store, &topic, &[]).await;
    scene.write(&["old"]).await;
    let mut jobs = scene.worker(1).await;
    accept(&mut jobs, &["old"]).await;
    jobs.close().await;
    until_evicted(&scene.admin, TOPIC, 1).await;
    broker.stop().await.unwrap();
    std::fs::rename(&path, dir.path().join("away")).unwrap();
    std::fs::write(&path, "no directory").unwrap();
    broker.restart().await.unwrap();
    scene.write(&["new"]).await;
    accept(&mut scene.worker(1).await, &["new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_delivers_records_that_exist_only_in_tiered_storage() {
    let dir = tempfile::tempdir().unwrap();
    let store = Some(format!("file://{}/store", dir.path().display()));
    let topic = [
        ("tiered", "on"),
        ("tier.upload.interval", "10ms"),
        ("local.retention.ms", "1ms"),
    ];
    let (_broker, scene) = start_with(|config| config.tier.store = store, &topic, &[]).await;
    scene.write(&["a", "b", "c"]).await;
    until_evicted(&scene.admin, TOPIC, 3).await;
    let jobs = &mut scene.worker(1).await;
    take(jobs, "a", 1).await.reject("bad").await.unwrap();
    accept(jobs, &["b", "c"]).await;
    assert_eq!(scene.letters(1).await[0].text(), Some("a"));
    assert_redrives(&scene, Redrive::default(), [1, 0, 0]).await;
    accept(jobs, &["a"]).await;
    assert_eq!(scene.drained().await.counts.expired_total, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_at_its_unfinished_job_limit_stalls_without_blocking_consumer_groups() {
    let (_broker, scene) = start(&[("order", "key")]).await;
    let producer = scene.client.producer().build();
    let same = std::iter::repeat_n((&b"k"[..], &b"v"[..]), UNFINISHED_MAX as usize);
    let sent = producer.enqueue_many(TOPIC, None, same).await;
    sent.unwrap().await.unwrap();
    scene.write(&["beyond"]).await;
    let jobs = &mut scene.worker(5).await;
    let head = take(jobs, "v", 1).await;
    let blocked = u64::from(UNFINISHED_MAX - 1);
    let full = scene
        .until(|view| view.counts.blocked == blocked && view.counts.leased == 1)
        .await
        .counts;
    assert!(full.is_full && full.ready == 1, "{full:?}");

    let group = scene.client.consumer("group").topics([TOPIC]);
    let group = group.start(Start::Beginning).commit(Commit::Handled);
    let mut group = group.build().await.unwrap();
    let batch = soon(group.next_batch()).await.unwrap().unwrap();
    group.mark(&batch);
    group.close(Duration::from_secs(30)).await.unwrap();
    assert_eq!(scene.admin.group_offsets("group").await.unwrap().len(), 1);

    assert_idle(jobs, 50).await;
    head.accept().await.unwrap();
    let _second = take(jobs, "v", 1).await;
    accept(jobs, &["beyond"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_default_queue_waits_for_delayed_jobs_and_tracks_no_others_before_they_are_leased() {
    let (_broker, scene) = start(&[]).await;
    let producer = scene.client.producer().build();
    let sent = producer.enqueue_many(TOPIC, None, std::iter::repeat_n("plain", 50));
    sent.await.unwrap().await.unwrap();
    let later = record("later").delay(Duration::from_secs(3600));
    scene.send([record("before"), later, record("after")]).await;

    let jobs = &mut scene.worker(1).await;
    accept(jobs, &["plain"]).await;
    let (queue, pages_of) = (QUEUE.to_owned(), Vec::new());
    let request = DescribeQueueRequest {
        queue,
        pages_of,
        with_handled: false,
    };
    let state = scene.admin.queue_state(request).await.unwrap();
    assert!(state.partitions[0].next.get() < 10, "{state:?}");
    accept(jobs, &["plain"; 49]).await;
    accept(jobs, &["before", "after"]).await;
    assert_idle(jobs, 200).await;
}

/// A broker refuses such a batch, so the test changes a stored one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_jobs_of_an_unreadable_batch_are_dead_because_their_keys_and_times_are_unknown() {
    const CRC_AT: usize = 17;
    for settings in [&[][..], &[("order", "key"), ("delay", "none")]] {
        let (broker, scene) = start(settings).await;
        let producer = scene.client.producer().compression(Compression::Zstd);
        let producer = producer.build();
        let value = "x".repeat(1000);
        let sent = producer.enqueue_many(TOPIC, None, [value.as_str(); 3]);
        sent.await.unwrap().await.unwrap();
        let path = files(&dir_of_topic(broker.data_dir(), "\"orders\""), ".log").remove(0);
        let mut batch = std::fs::read(&path).unwrap();
        batch.truncate(BatchHeader::parse(&batch).unwrap().batch_bytes as usize);
        let length = batch.len();
        batch[length - 20..].fill(0xff);
        let crc = batch_crc(&batch).to_be_bytes();
        batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc);
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&batch, 0).unwrap();

        scene.write(&["readable"]).await;
        accept(&mut scene.worker(1).await, &["readable"]).await;
        for letter in scene.letters(3).await {
            assert_eq!(header_of(&letter, header::DELIVERY_COUNT), Some("0"));
            let reason = header_of(&letter, header::MESSAGE).unwrap();
            assert!(reason.contains("its batch cannot be read"), "{reason}");
        }
    }
}
