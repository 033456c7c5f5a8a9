//! Odd headers of batches and requests, and what Kafka makes of them.

use highwater_kafka::error::codes::*;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::{Compression, compress};
use highwater_protocol::ids::Timestamp;
use highwater_protocol::record_batch::{
    BATCH_HEADER_BYTES, LOG_OVERHEAD, set_max_timestamp, set_producer, verify_batch,
};

use super::refusals::{COUNT_AT, FLAGS_AT, LAST_DELTA_AT};
use super::{append, batch, fetch, latest, produce, with_topic};

const TIME: i64 = 1_700_000_000_000;

/// Erlang's clients send an empty one in every request.
#[tokio::test]
async fn the_transactional_id_of_a_request_without_a_transaction_is_ignored() {
    let (broker, mut client, id) = with_topic().await;
    for (transactional_id, acks) in [("", -1), ("", 1), ("copy", -1), ("copy", 1)] {
        let mut request = produce(id, 7, acks, &batch(&["a"]));
        request.transactional_id = Some(transactional_id.to_owned());
        let result = append(&mut client, &request, 7);
        assert_eq!(result.error_code, NONE, "{transactional_id:?} {acks}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_produce_without_a_timeout_still_waits_for_the_disk_of_its_leader() {
    let (broker, mut client, id) = with_topic().await;
    let records = batch(&["a".repeat(500_000).as_str()]);
    for (timeout_ms, acks) in [(0, -1), (0, 1), (-1, -1), (-1, 1)] {
        let mut request = produce(id, 7, acks, &records);
        request.timeout_ms = timeout_ms;
        let result = append(&mut client, &request, 7);
        assert_eq!(result.error_code, NONE, "{timeout_ms} {acks}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_times_in_a_header_are_those_of_the_records() {
    const LOG_APPEND: u8 = 8;
    const HORIZON: u8 = 64;
    let (broker, mut client, id) = with_topic().await;
    let mut time = TIME;
    for codec in Compression::ALL {
        for (flags, claimed) in [(0, 10), (0, 9000), (0, -1), (LOG_APPEND, 0), (HORIZON, 90)] {
            time += 100;
            let mut builder = BatchBuilder::new(*codec, None);
            for later in [0, 90, 10] {
                builder.push(Timestamp::from_millis(time + later), None, None, &[]);
            }
            let mut records = builder.build().to_vec();
            records[FLAGS_AT] |= flags;
            set_max_timestamp(&mut records, Timestamp::from_millis(time + claimed));
            let result = append(&mut client, &produce(id, 9, -1, &records.into()), 9);
            let case = format!("{codec} {flags} {claimed}");
            let told = (result.error_code, result.log_append_time_ms);
            assert_eq!(told, (NONE, -1), "{case}");

            let fetched = client.ask(&fetch(id, 12, result.base_offset, 0), 12);
            let stored = fetched.responses[0].partitions[0].records.clone().unwrap();
            let header = verify_batch(&stored).unwrap();
            assert_eq!(header.max_timestamp.millis(), time + 90, "{case}");
            assert_eq!(stored[FLAGS_AT] & !7, flags & HORIZON, "{case}");
            assert_eq!(header.delete_horizon(), None, "{case}");
            let found = client.ask(&latest(time + 50), 7);
            let offset = found.topics[0].partitions[0].offset;
            assert_eq!(offset, result.base_offset + 1, "{case}");
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_batch_that_contradicts_its_header_gets_the_error_of_kafka() {
    let (broker, mut client, id) = with_topic().await;
    // The offset deltas of the records, the last one and the count in the header, and the errors without and with a codec.
    let cases: [(&[u8], u8, u8, [i16; 2]); 6] = [
        (&[0, 1, 2], 3, 4, [INVALID_RECORD; 2]),
        (&[0, 1, 2], 1, 2, [INVALID_RECORD; 2]),
        (&[0, 1, 2], 0, 3, [INVALID_RECORD; 2]),
        (&[0, 2, 4], 4, 3, [INVALID_RECORD; 2]),
        (&[], 0, 0, [INVALID_RECORD; 2]),
        (&[0, 0, 0], 2, 3, [CORRUPT_MESSAGE, UNKNOWN_SERVER_ERROR]),
    ];
    for (deltas, last, count, codes) in cases {
        for (codec, code) in [Compression::None, Compression::Gzip]
            .into_iter()
            .zip(codes)
        {
            let plain = deltas
                .iter()
                .flat_map(|delta| [12, 0, 0, *delta * 2, 1, 1, 0]);
            let plain: Vec<u8> = plain.collect();
            let mut records = batch(&["a"])[..BATCH_HEADER_BYTES].to_vec();
            records.extend(compress(codec, &plain));
            let length = i32::try_from(records.len() - LOG_OVERHEAD).unwrap();
            records[8..LOG_OVERHEAD].copy_from_slice(&length.to_be_bytes());
            records[FLAGS_AT] = codec.code();
            (records[LAST_DELTA_AT], records[COUNT_AT]) = (last, count);
            set_producer(&mut records, None);
            let result = append(&mut client, &produce(id, 9, -1, &records.into()), 9);
            let log_start = if code == CORRUPT_MESSAGE { -1 } else { 0 };
            let told = (result.error_code, result.log_start_offset);
            assert_eq!(told, (code, log_start), "{codec} {deltas:?} {last} {count}");
        }
    }
    broker.shutdown().await.unwrap();
}
