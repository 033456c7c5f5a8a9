//! An idempotent producer with `acks=all`.

use std::cell::RefCell;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use highwater_client::moment;
use highwater_kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::client::Client;
use super::connection::{Connection, REQUEST_TIMEOUT_MS, Requests, Responses, Ticket};
use super::report::Work;
use super::topic::Topic;
use super::workloads::Shape;
use crate::pace::{Pace, Schedule};
use crate::payload::Payload;

/// Space for the fields of a record besides its key and value.
const RECORD_FIELDS_BYTES: u64 = 16;

/// When batches are sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// Each partition gets this many batches in all, whatever the limits say.
    batches_min: u64,
    request_batches: usize,
    until: Instant,
    /// The run also ends when the topic holds this many records.
    held_max: u64,
    /// Without one, a batch is due as soon as it may be in flight.
    schedule: Option<Schedule>,
}

impl Plan {
    /// One batch for each partition, which creates its files and makes the producer known to it.
    pub(super) fn first_batches() -> Plan {
        Plan {
            batches_min: 1,
            request_batches: 1,
            until: Instant::now(),
            held_max: 0,
            schedule: None,
        }
    }

    /// The run that follows [`Self::first_batches`].
    pub(super) fn run(
        shape: &Shape,
        until: Instant,
        held_max: u64,
        schedule: Option<Schedule>,
    ) -> Plan {
        Plan {
            batches_min: 2,
            request_batches: shape.request_batches,
            until,
            held_max,
            schedule,
        }
    }

    /// When the batch at `offset` of partition `index` is due; `None` if the run is over. Each partition has fixed times in
    /// the schedule, so that other leaders cannot make up for one that stalls.
    fn due(
        &self,
        shape: &Shape,
        (index, offset): (usize, u64),
        held: u64,
        now: Instant,
    ) -> Option<Instant> {
        let rounds = offset.saturating_sub(shape.batch_records) * shape.partitions as u64;
        let earlier = rounds + index as u64 * shape.batch_records;
        let due = self.schedule.map_or(now, |schedule| schedule.due(earlier));
        let goes_on = due.max(now) < self.until && held < self.held_max;
        (goes_on || offset < self.batches_min * shape.batch_records).then_some(due)
    }
}

/// Writes to the topic until the plan ends and every batch is acknowledged.
pub(super) async fn produce(client: &Client, topic: &Topic, plan: Plan) -> Result<Work> {
    let producer = Producer {
        topic,
        plan,
        work: RefCell::new(Work::new()),
    };
    let write = |connection, led| producer.write(connection, led);
    let writing = client.on_leaders(&topic.name, topic.shape.partitions, write);
    writing.await?;
    Ok(producer.work.into_inner())
}

pub(super) fn produce_request(
    topic: &str,
    partition_data: Vec<PartitionProduceData>,
) -> ProduceRequest {
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT_MS,
        topic_data: vec![TopicProduceData {
            name: topic.to_owned(),
            partition_data,
            ..TopicProduceData::default()
        }],
    }
}

struct Producer<'a> {
    topic: &'a Topic,
    plan: Plan,
    work: RefCell<Work>,
}

/// A request in flight: its ticket, its number of batches, and its place among those in flight.
type InFlight<'a> = (Ticket, usize, SemaphorePermit<'a>);

impl Producer<'_> {
    /// Writes to the partitions of one leader.
    async fn write(&self, mut connection: Connection, led: Vec<usize>) -> Result<()> {
        let window = Semaphore::new(self.topic.shape.in_flight);
        let (sent, awaited) = unbounded_channel();
        let sending = self.send(&mut connection.requests, &led, &window, sent);
        let receiving = self.receive(&mut connection.responses, awaited);
        tokio::try_join!(sending, receiving)?;
        Ok(())
    }

    /// Sends the batches that an earlier connection left unacknowledged, and then new ones. Both count against the window,
    /// so a partition never has more pending batches than a broker recognizes as repeated.
    async fn send<'w>(
        &self,
        requests: &mut Requests,
        led: &[usize],
        window: &'w Semaphore,
        sent: UnboundedSender<InFlight<'w>>,
    ) -> Result<()> {
        let (topic, shape) = (self.topic, &self.topic.shape);
        let mut again = self.unacknowledged(led).into_iter();
        let chunk_bytes = shape.batch_records * (shape.record_bytes() + RECORD_FIELDS_BYTES);
        let mut builder =
            BatchBuilder::with_chunk_bytes(Compression::None, None, chunk_bytes as usize);
        let (mut payload, pace) = (topic.payload.clone(), Pace::new()?);
        loop {
            let permit = window.acquire().await?;
            let partition_data = if let Some(batch) = again.next() {
                vec![batch]
            } else if let Some((turn, due)) = self.next_turn(led) {
                pace.wait_until(due).await?;
                let build = |index| self.new_batch(index, due, &mut builder, &mut payload);
                turn.iter().copied().map(build).collect()
            } else {
                return Ok(());
            };
            let batches = partition_data.len();
            let request = produce_request(&topic.name, partition_data);
            let ticket = requests.send(&request).await?;
            // The receiver only ends early with an error, which ends this as well.
            let _ = sent.send((ticket, batches, permit));
        }
    }

    fn unacknowledged(&self, led: &[usize]) -> Vec<PartitionProduceData> {
        let mut batches = Vec::new();
        for &index in led {
            let pending = self.topic.with(index, |one| one.pending.clone());
            batches.extend(pending.into_iter().map(|(batch, _)| PartitionProduceData {
                index: index as i32,
                records: Some(batch),
            }));
        }
        batches
    }

    /// The partitions of the next request, and when it is due.
    fn next_turn<'l>(&self, led: &'l [usize]) -> Option<(&'l [usize], Instant)> {
        let (topic, plan) = (self.topic, &self.plan);
        let turns = led.chunks(plan.request_batches);
        let turns = turns.map(|turn| (topic.with(turn[0], |one| one.next), turn));
        let (offset, turn) = turns.min()?;
        let place = (turn[0], offset);
        let due = plan.due(&topic.shape, place, topic.held(), Instant::now())?;
        Some((turn, due))
    }

    /// Builds the next batch of a partition, which is pending from now on.
    fn new_batch(
        &self,
        index: usize,
        due: Instant,
        builder: &mut BatchBuilder,
        payload: &mut Payload,
    ) -> PartitionProduceData {
        let (topic, shape) = (self.topic, &self.topic.shape);
        let (base, time) = (topic.with(index, |one| one.next), moment::now());
        builder.set_producer(Some(topic.stamp(base)));
        let values = payload.next_many(shape.batch_records as usize);
        for (offset, value) in (base..).zip(values) {
            let key = (((index as u128) << 64) | u128::from(offset)).to_be_bytes();
            let key = shape.has_keys.then_some(key.as_slice());
            builder.push(time, key, Some(value), &[]);
        }
        let batch = builder.build();
        self.work.borrow_mut().stored_bytes += batch.len() as u64;
        topic.with(index, |partition| {
            partition.next += shape.batch_records;
            partition.pending.push_back((batch.clone(), due));
        });
        PartitionProduceData {
            index: index as i32,
            records: Some(batch),
        }
    }

    async fn receive(
        &self,
        responses: &mut Responses,
        mut awaited: UnboundedReceiver<InFlight<'_>>,
    ) -> Result<()> {
        while let Some((ticket, batches, _permit)) = awaited.recv().await {
            let response = responses.receive::<ProduceRequest>(ticket).await?;
            let arrived = Instant::now();
            let mut work = self.work.borrow_mut();
            let mut answered = 0;
            for topic in &response.responses {
                for result in &topic.partition_responses {
                    let due = self.topic.acknowledge(result);
                    let due = due.with_context(|| format!("writing partition {}", result.index))?;
                    work.latencies.record(arrived.duration_since(due));
                    work.records += self.topic.shape.batch_records;
                    answered += 1;
                }
            }
            ensure!(
                answered == batches,
                "a response answers {answered} of {batches} batches"
            );
            work.requests += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::suite::workloads::LARGE;

    #[test]
    fn a_delayed_batch_keeps_its_originally_scheduled_send_time() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        // One batch a second, for six partitions in turn.
        let schedule = Schedule::new(start, LARGE.batch_records);
        let plan = Plan::run(&LARGE, after(10), u64::MAX, Some(schedule));
        let due = |place, now| plan.due(&LARGE, place, 0, now);
        assert_eq!(due((0, 1000), start), Some(start));
        assert_eq!(due((2, 2000), start), Some(after(8)));
        assert_eq!(due((2, 2000), after(9)), Some(after(8)));
        assert_eq!(due((2, 2000), after(10)), None);
        assert_eq!(due((4, 2000), start), None);
    }

    #[test]
    fn the_benchmark_producer_stops_sending_at_the_topic_size_limit() {
        let now = Instant::now();
        let plan = Plan::run(&LARGE, now + Duration::from_secs(1), 50, None);
        let due = |offset, held| plan.due(&LARGE, (0, offset), held, now);
        assert_eq!((due(2000, 49), due(2000, 50)), (Some(now), None));
        assert_eq!(due(1000, 50), Some(now));
    }
}
