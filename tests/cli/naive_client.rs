//! A naive client, which only works without failures.
//!
//! It retries at once with new sequence numbers and with the same broker. It derives its position
//! from the number of records, and trusts every response.

use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::ProducerStamp;

use crate::wire::{
    Connection, Failed, RESPONSE_MAX, Report, batch, fetch_request, is_success, produce_request,
    values_from,
};

/// Number of attempts before the client silently gives up.
const ATTEMPTS: usize = 300;
/// The repetitions that it sends at once to a busy broker.
const BURST: usize = 60;
const WAIT_TIMEOUT: Duration = Duration::from_secs(6);
/// Time limit for each response.
const IMPATIENCE: Duration = Duration::from_millis(300);
/// Retries without a pause until an attempt succeeds.
fn insist<T>(mut attempt: impl FnMut() -> Result<T, Failed>) -> Option<T> {
    let begin = Instant::now();
    while begin.elapsed() < WAIT_TIMEOUT {
        if let Ok(done) = attempt() {
            return Some(done);
        }
    }
    None
}

/// Connects, with endless retries.
pub(crate) fn connect(addresses: &[String]) {
    for _ in 0..50 {
        let _ = Connection::open(&addresses[0], IMPATIENCE);
    }
}

fn request(
    topic_id: TopicId,
    producer: Option<(ProducerId, u32)>,
    values: &[String],
) -> m::ProduceRequest {
    let stamp = producer.map(|(id, sequence)| ProducerStamp {
        id,
        epoch: ProducerEpoch::ZERO,
        base_sequence: Some(Sequence::new(sequence)),
    });
    produce_request(topic_id, None, batch(stamp, values))
}

/// Writes the report. If the time of the scenario is over, there is none.
fn report(addresses: &[String], lines: &[String]) {
    if let Ok(mut report) = Report::open(addresses) {
        report.write(lines);
    }
}

/// Writes the numbers in two batches, one after the other.
pub(crate) fn produce(addresses: &[String]) {
    let open = || Connection::open(&addresses[0], IMPATIENCE);
    let Some(mut connection) = insist(open) else {
        return;
    };
    let topic_id = insist(|| connection.topic_id("numbers")).unwrap();
    let producer = insist(|| connection.producer_id()).unwrap();
    let numbers: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    let mut sequence = 0;
    let mut waiting: Vec<&[String]> = numbers.chunks(25).collect();
    for _ in 0..ATTEMPTS {
        let requests = waiting.iter().map(|batch| {
            let request = request(topic_id, Some((producer, sequence)), batch);
            sequence += 25;
            request
        });
        let requests: Vec<_> = requests.collect();
        let sent = requests
            .iter()
            .try_for_each(|request| connection.send(request));
        let (mut failed, mut is_busy) = (Vec::new(), false);
        for batch in waiting {
            let reply = connection.receive::<m::ProduceRequest>();
            is_busy |= matches!(reply, Err(Failed(Some(ErrorCode::Busy))));
            if !reply.is_ok_and(|response| is_success(&response)) {
                failed.push(batch);
            }
        }
        if is_busy {
            // On a slow machine, round trips would pass for pauses.
            let sent = (0..BURST).take_while(|_| connection.send(&requests[0]).is_ok());
            for _ in 0..sent.count() {
                let _ = connection.receive::<m::ProduceRequest>();
            }
        }
        waiting = failed;
        if waiting.is_empty() {
            break;
        }
        let probe = m::MetadataRequest { topics: None };
        if sent.is_err() || connection.call(&probe).is_err() {
            // Perhaps the connection has failed: try another one.
            let Ok(another) = open() else { break };
            connection = another;
        }
    }
    report(addresses, &["done".to_owned()]);
}

/// Writes the numbers, one batch after the other, without the faults of [`produce`]. After an error it
/// asks the next broker for the leader. It believes outdated metadata, too, unless it
/// `compares_epochs`.
pub(crate) fn produce_in_rotation(addresses: &[String], compares_epochs: bool) {
    let open = |address: &String| Connection::open(address, RESPONSE_MAX).unwrap();
    let mut brokers: Vec<_> = addresses.iter().map(open).collect();
    let topic_id = brokers[0].topic_id("numbers").unwrap();
    let producer = brokers[0].producer_id().unwrap();
    let numbers: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    let mut known = (LeaderEpoch::ZERO, 0);
    let mut turns = (0..addresses.len()).cycle();
    for (sequence, batch) in (0..).step_by(5).zip(numbers.chunks(5)) {
        let request = request(topic_id, Some((producer, sequence)), batch);
        while !is_success(&brokers[known.1].call(&request).unwrap()) {
            std::thread::sleep(Duration::from_millis(50));
            let topics = Some(vec!["numbers".to_owned()]);
            let broker = &mut brokers[turns.next().unwrap()];
            let metadata = broker.call(&m::MetadataRequest { topics }).unwrap();
            let partition = &metadata.topics[0].partitions[0];
            let leader = partition.leader.unwrap().get() as usize - 1;
            if partition.leader_epoch >= known.0 || !compares_epochs {
                known = (partition.leader_epoch, leader);
            }
        }
    }
    report(addresses, &["done".to_owned()]);
}

/// Reads from offset 2 up to the value `end`.
pub(crate) fn consume(addresses: &[String]) {
    let mut connection = Connection::open(&addresses[0], IMPATIENCE).unwrap();
    let mut topic_id = connection.topic_id("numbers").unwrap();
    let mut position = 2;
    let mut seen = Vec::new();
    for _ in 0..60 {
        let response = connection.call(&fetch_request(topic_id, position)).unwrap();
        let result = &response.topics[0].partitions[0];
        if result.error != ErrorCode::None {
            topic_id = connection.topic_id("numbers").unwrap();
            continue;
        }
        for value in values_from(position, &result.records) {
            position += 1;
            seen.push(value);
        }
        if seen.last().is_some_and(|value| value == "end") {
            break;
        }
    }
    seen.push("done".to_owned());
    report(addresses, &seen);
}
