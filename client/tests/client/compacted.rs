//! Reading compacted logs: batches without records, or with fewer records than offsets, and control batches.

use highwater_client::{Client, Commit, Offset, Reader, Start, Until};

use crate::consuming::{CLOSE, consumer};
use crate::consuming_habits::{idle_until_committed, mark_all, offsets, take};
use crate::support::{FakeBroker, build_reader, name, read_rest, send_many, soon, start};

/// Ten batches of ten records, of which these are left.
async fn compacted() -> (FakeBroker, Client, Vec<u64>) {
    let (broker, client) = start(1).await;
    let producer = client.producer().batch_records(10).build();
    send_many(&producer, None, vec!["x"; 100]).await;
    let kept = [0, 10, 4, 0, 0, 1, 10, 0, 10, 0];
    let mut left = Vec::new();
    for (batch, kept) in kept.into_iter().enumerate() {
        if kept < 10 {
            broker.compact("t", 0, batch, kept);
        }
        let first = batch as u64 * 10;
        if batch == 6 {
            broker.make_control("t", 0, batch);
        } else {
            left.extend(first..first + kept as u64);
        }
    }
    (broker, client, left)
}

async fn in_batches(reader: &mut Reader) -> Vec<u64> {
    let mut offsets = Vec::new();
    while let Some(batch) = soon(reader.next_batch()).await.unwrap() {
        let before = offsets.len();
        offsets.extend(batch.records().map(|record| record.unwrap().offset.get()));
        assert!(offsets.len() > before, "a batch without records");
    }
    offsets
}

async fn one_by_one(reader: &mut Reader) -> Vec<u64> {
    let records = read_rest(reader).await;
    records.iter().map(|record| record.offset.get()).collect()
}

async fn in_threes(reader: &mut Reader) -> Vec<u64> {
    let mut offsets = Vec::new();
    loop {
        let records = soon(reader.next_records(3)).await.unwrap();
        if records.is_empty() {
            return offsets;
        }
        offsets.extend(records.iter().map(|record| record.offset.get()));
    }
}

#[tokio::test]
async fn a_reader_skips_compaction_gaps_from_any_start_offset() {
    let (_broker, client, left) = compacted().await;
    let end = Offset::new(100);
    for start in (0..=100).step_by(3) {
        let expected: Vec<u64> = left.iter().copied().filter(|o| *o >= start).collect();
        let builder = client.reader("t").start(Start::Offset(Offset::new(start)));
        let builder = builder.until(Until::End).fetch_bytes_max(1);
        let mut reader = build_reader(builder.clone()).await;
        assert_eq!(in_batches(&mut reader).await, expected, "from {start}");
        assert_eq!(reader.positions()[&name(0)], end);
        assert!(reader.is_at_end());
        let mut reader = build_reader(builder.clone()).await;
        assert_eq!(in_threes(&mut reader).await, expected, "from {start}");
        let mut reader = build_reader(builder).await;
        assert_eq!(one_by_one(&mut reader).await, expected, "from {start}");
    }
}

#[tokio::test]
async fn marks_of_single_records_commit_past_compaction_gaps() {
    let (_broker, client, left) = compacted().await;
    let builder = consumer(&client).commit(Commit::Handled);
    let mut consumer = soon(builder.build()).await.unwrap();
    let mut records = take(&mut consumer, left.len()).await;
    assert_eq!(offsets(&records), left);
    // It is the only one that is left of its batch, and has gaps on both sides.
    let lonely = records.remove(14);
    assert_eq!(lonely.offset.get(), 50);
    mark_all(records);
    idle_until_committed(&mut consumer, &client, 50).await;
    assert!(lonely.mark());
    idle_until_committed(&mut consumer, &client, 100).await;
    soon(consumer.close(CLOSE)).await.unwrap();
}
