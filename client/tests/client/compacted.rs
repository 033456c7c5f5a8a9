//! Reading compacted logs: batches without records, or with fewer records than offsets, and control batches.

use highwater_client::{Client, Offset, Reader, Start, Until};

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
        let mut reader = build_reader(builder).await;
        assert_eq!(one_by_one(&mut reader).await, expected, "from {start}");
    }
}
