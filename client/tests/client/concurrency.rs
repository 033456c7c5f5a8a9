//! Concurrent consumers: the order and number of their handlers, what they commit, and how they stop.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::{
    Client, Commit, ConcurrentConsumer, ConsumeError, OrderBy, OutOfRange, PartitionId,
    ProducerRecord, ReadRecord,
};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::consuming::{SESSION, committed, consumer, fill, filled, until_committed};
use crate::support::{assert_matches, eventually, quick, soon, start};

/// The key of a record is its offset modulo this.
const KEYS: u64 = 4;

/// A time in which a consumer would do what it must not.
const MOMENT: Duration = Duration::from_millis(30);

/// The partition and the offset of a record.
type Place = (u32, u64);

/// What the handler of a record does.
#[derive(Clone, Copy)]
enum Step {
    Return,
    /// Takes so many milliseconds.
    Sleep(u64),
    /// Waits for [`Service::release`], and then takes a time that differs from its neighbours'.
    Wait,
    Fail,
    Panic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Started,
    Finished,
}

/// What the handlers of a service have done. Each handler keeps it while it exists.
#[derive(Default)]
struct Journal {
    events: Mutex<Vec<(Event, Place)>>,
    is_released: watch::Sender<bool>,
}

async fn handle(journal: Arc<Journal>, place: Place, step: Step) -> io::Result<()> {
    match step {
        Step::Return => {}
        Step::Sleep(millis) => sleep(Duration::from_millis(millis)).await,
        Step::Wait => {
            let mut is_released = journal.is_released.subscribe();
            is_released.wait_for(|is| *is).await.unwrap();
            sleep(Duration::from_millis(2 - place.1 % 3)).await;
        }
        Step::Fail => return Err(io::Error::other("the database is down")),
        Step::Panic => panic!("the handler has a bug"),
    }
    journal.events.lock().push((Event::Finished, place));
    Ok(())
}

/// A concurrent consumer that runs in a task.
struct Service {
    journal: Arc<Journal>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), ConsumeError>>,
}

impl Service {
    fn start(consumer: ConcurrentConsumer, step: impl Fn(Place) -> Step + Send + 'static) -> Self {
        let journal = Arc::<Journal>::default();
        let shared = Arc::clone(&journal);
        let handler = move |record: ReadRecord| {
            let place = (record.partition.get(), record.offset.get());
            shared.events.lock().push((Event::Started, place));
            handle(Arc::clone(&shared), place, step(place))
        };
        let (stop, stopped) = oneshot::channel::<()>();
        Self {
            journal,
            stop: Some(stop),
            task: tokio::spawn(consumer.stop_on(stopped).run(handler)),
        }
    }

    fn events(&self) -> Vec<(Event, Place)> {
        self.journal.events.lock().clone()
    }

    fn places(&self, wanted: Event) -> Vec<Place> {
        let events = self.events().into_iter();
        let events = events.filter(|(event, _)| *event == wanted);
        events.map(|(_, place)| place).collect()
    }

    fn count(&self, event: Event) -> usize {
        self.places(event).len()
    }

    async fn until(&self, event: Event, count: usize) {
        let what = format!("{count} handlers have {event:?}");
        let has_come = || self.count(event) >= count || self.task.is_finished();
        eventually(&what, has_come).await;
        assert!(self.count(event) >= count, "it has ended before {what}");
    }

    fn most_at_once(&self) -> usize {
        let (mut running, mut most) = (0_usize, 0_usize);
        for (event, _) in self.events() {
            match event {
                Event::Started => running += 1,
                Event::Finished => running -= 1,
            }
            most = most.max(running);
        }
        most
    }

    fn release(&self) {
        self.journal.is_released.send_replace(true);
    }

    fn tell_to_stop(&mut self) {
        drop(self.stop.take());
    }

    async fn result(&mut self) -> Result<(), ConsumeError> {
        soon(&mut self.task).await.unwrap()
    }

    async fn stop(&mut self) -> Result<(), ConsumeError> {
        self.tell_to_stop();
        self.result().await
    }

    async fn until_no_handler_is_left(&self) {
        let are_gone = || Arc::strong_count(&self.journal) == 1;
        eventually("all handlers are cancelled", are_gone).await;
    }
}

/// One record of partition 0 takes this step, and all others return.
fn only_at(offset: u64, step: Step) -> impl Fn(Place) -> Step + Send + 'static {
    move |place| {
        if place == (0, offset) {
            step
        } else {
            Step::Return
        }
    }
}

/// Adds records with keys to a partition. Their number is a multiple of [`KEYS`].
async fn fill_with_keys(client: &Client, partition: u32, count: u64) {
    let producer = client.producer().batch_records(10).build();
    let records = (0..count).map(|number| {
        let record = ProducerRecord::new("t", "x").key((number % KEYS).to_string());
        record.partition(PartitionId::new(partition))
    });
    let sent = soon(producer.send_all(records)).await;
    assert!(sent.iter().all(Result::is_ok));
}

/// Checks that in each key queue of a partition, a record starts after the one before has finished.
fn assert_in_order(service: &Service, key_queues: u64) {
    let mut by_key_queue = BTreeMap::<Place, Vec<(Event, u64)>>::new();
    for (event, (partition, offset)) in service.events() {
        let key_queue = by_key_queue
            .entry((partition, offset % key_queues))
            .or_default();
        key_queue.push((event, offset));
    }
    for ((_, first), events) in by_key_queue {
        let offsets = (0_u64..).map(|number| first + number * key_queues);
        let expected = offsets.flat_map(|at| [(Event::Started, at), (Event::Finished, at)]);
        assert_eq!(events, Vec::from_iter(expected.take(events.len())));
    }
}

#[tokio::test]
async fn as_many_handlers_run_at_a_time_as_the_order_and_the_limit_allow() {
    for (order, limit, at_once) in [
        (OrderBy::Partition, 1, 1),
        (OrderBy::Partition, 2, 2),
        (OrderBy::Partition, 16, 2),
        (OrderBy::Key, 3, 3),
        (OrderBy::Key, 16, 8),
        (OrderBy::Nothing, 16, 16),
    ] {
        let (_broker, client) = start(2).await;
        for partition in 0..2 {
            fill_with_keys(&client, partition, 48).await;
        }
        let consumer = consumer(&client).concurrently(limit, order);
        let mut service = Service::start(consumer, |_| Step::Wait);
        service.until(Event::Started, at_once).await;
        service.release();
        service.until(Event::Finished, 96).await;
        service.stop().await.unwrap();
        assert_eq!(service.most_at_once(), at_once, "{order:?} {limit}");
        match order {
            OrderBy::Partition => assert_in_order(&service, 1),
            OrderBy::Key => assert_in_order(&service, KEYS),
            _ => assert_eq!(service.count(Event::Started), 96),
        }
        for partition in 0..2 {
            assert_eq!(committed(&client, partition).await, Some(48));
        }
    }
}

#[tokio::test]
async fn records_without_a_key_do_not_wait_for_each_other() {
    let (_broker, client) = filled(1, 10).await;
    let consumer = consumer(&client).concurrently(5, OrderBy::Key);
    let mut service = Service::start(consumer, |_| Step::Wait);
    service.until(Event::Started, 5).await;
    service.release();
    service.stop().await.unwrap();
}

#[tokio::test]
async fn no_commit_passes_a_record_whose_handler_has_not_finished() {
    let (_broker, client) = filled(1, 100).await;
    let builder = consumer(&client).commit(Commit::Handled);
    let mut service = Service::start(
        builder.concurrently(8, OrderBy::Nothing),
        only_at(37, Step::Wait),
    );
    service.until(Event::Finished, 99).await;
    until_committed(&client, 0, 37).await;
    sleep(MOMENT).await;
    assert_eq!(committed(&client, 0).await, Some(37));
    service.release();
    until_committed(&client, 0, 100).await;
    service.stop().await.unwrap();
}

#[tokio::test]
async fn a_stop_waits_for_the_running_handlers_and_starts_no_later_record() {
    let (_broker, client) = filled(1, 30).await;
    let consumer = consumer(&client).concurrently(4, OrderBy::Nothing);
    let mut service = Service::start(consumer, |_| Step::Wait);
    service.until(Event::Started, 4).await;
    service.tell_to_stop();
    sleep(MOMENT).await;
    assert!(!service.task.is_finished());
    service.release();
    service.result().await.unwrap();
    assert_eq!(service.count(Event::Started), 4);
    assert_eq!(committed(&client, 0).await, Some(4));
}

/// Otherwise the next owner would repeat the records of the other keys.
#[tokio::test]
async fn a_stop_first_handles_the_records_that_later_ones_have_overtaken() {
    let (_broker, client) = start(1).await;
    fill_with_keys(&client, 0, 20).await;
    let consumer = consumer(&client).concurrently(4, OrderBy::Key);
    let mut service = Service::start(consumer, only_at(0, Step::Wait));
    service.until(Event::Finished, 15).await;
    service.tell_to_stop();
    sleep(MOMENT).await;
    service.release();
    service.result().await.unwrap();
    assert_in_order(&service, KEYS);
    assert_eq!(service.count(Event::Finished), 20);
    assert_eq!(committed(&client, 0).await, Some(20));
}

#[tokio::test]
async fn other_keys_do_not_run_further_ahead_of_a_slow_one_than_a_stop_can_drain() {
    let (_broker, client) = start(1).await;
    fill_with_keys(&client, 0, 800).await;
    let step = |(_, offset): Place| match offset % KEYS {
        0 => Step::Wait,
        _ => Step::Return,
    };
    let mut service = Service::start(consumer(&client).concurrently(64, OrderBy::Key), step);
    service.until(Event::Finished, 48).await;
    sleep(MOMENT).await;
    let ahead = service.count(Event::Finished);
    assert!(ahead <= 60, "{ahead}");
    service.release();
    service.until(Event::Finished, 800).await;
    service.stop().await.unwrap();
    assert_in_order(&service, KEYS);
}

#[tokio::test]
async fn no_record_is_handled_twice_across_a_rebalance_and_a_stop() {
    let (_broker, client) = start(4).await;
    // One key is slow, so the others are always ahead of it.
    let step = |(_, offset): Place| match offset % KEYS {
        0 => Step::Sleep(5),
        _ => Step::Return,
    };
    let join = || Service::start(consumer(&client).concurrently(8, OrderBy::Key), step);
    let feed = async || {
        for partition in 0..4 {
            fill_with_keys(&client, partition, 40).await;
        }
        40_u64
    };
    let mut end = feed().await + feed().await;
    let mut first = join();
    first.until(Event::Finished, 20).await;
    let mut second = join();
    let backlog = |end: u64, first: &Service, second: &Service| {
        let finished = first.count(Event::Finished) + second.count(Event::Finished);
        (4 * end).saturating_sub(finished as u64)
    };
    // Both changes meet a backlog, however long they take.
    let feeding = async {
        while second.count(Event::Finished) < 20 {
            if backlog(end, &first, &second) < 320 {
                end += feed().await;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    soon(feeding).await;
    first.stop().await.unwrap();
    eventually("all is handled", || backlog(end, &first, &second) == 0).await;
    second.stop().await.unwrap();

    let mut started = [first.places(Event::Started), second.places(Event::Started)].concat();
    started.sort_unstable();
    let all = (0..4).flat_map(|partition| (0..end).map(move |offset| (partition, offset)));
    assert_eq!(started, Vec::<Place>::from_iter(all));
    for partition in 0..4 {
        assert_eq!(committed(&client, partition).await, Some(end));
    }
}

#[tokio::test]
async fn a_handler_that_fails_or_panics_stops_the_consumer_before_its_record() {
    for (step, cause) in [(Step::Fail, "the database is down"), (Step::Panic, "panic")] {
        let (_broker, client) = filled(1, 30).await;
        let consumer = consumer(&client).concurrently(4, OrderBy::Partition);
        let mut service = Service::start(consumer, only_at(13, step));
        let error = service.result().await.unwrap_err();
        assert_matches!(error, ConsumeError::HandlerFailed { offset, .. } if offset.get() == 13);
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(service.count(Event::Started), 14, "no successor starts");
        assert_eq!(committed(&client, 0).await, Some(13));
    }
}

#[tokio::test]
async fn after_a_failure_the_running_handlers_finish_and_are_committed() {
    let (_broker, client) = filled(1, 30).await;
    let step = |(_, offset): Place| if offset == 2 { Step::Fail } else { Step::Wait };
    let mut service = Service::start(consumer(&client).concurrently(4, OrderBy::Nothing), step);
    service.until(Event::Started, 3).await;
    sleep(MOMENT).await;
    assert!(!service.task.is_finished());
    service.release();
    assert_eq!(service.result().await.unwrap_err().code(), "HandlerFailed");
    assert_eq!(committed(&client, 0).await, Some(2));
}

#[tokio::test]
async fn a_handler_that_hangs_is_cancelled_after_the_rebalance_timeout() {
    let (_broker, client) = filled(1, 30).await;
    let builder = consumer(&client).rebalance_timeout(SESSION);
    let consumer = builder
        .commit(Commit::Handled)
        .concurrently(4, OrderBy::Nothing);
    let mut service = Service::start(consumer, only_at(5, Step::Wait));
    let error = service.result().await.unwrap_err();
    assert_matches!(error, ConsumeError::HandlerTimedOut { offset, .. } if offset.get() == 5);
    service.until_no_handler_is_left().await;
    assert_eq!(committed(&client, 0).await, Some(5));
}

#[tokio::test]
async fn handlers_that_outlast_the_drain_timeout_are_cancelled_and_reported() {
    for timeout in [Duration::ZERO, MOMENT] {
        let (_broker, client) = filled(1, 30).await;
        let consumer = consumer(&client).concurrently(4, OrderBy::Nothing);
        let mut service = Service::start(consumer.drain_timeout(timeout), only_at(5, Step::Wait));
        service.until(Event::Finished, 29).await;
        let error = service.stop().await.unwrap_err();
        assert_matches!(error, ConsumeError::ClosedUnfinished { records: 1, .. });
        service.until_no_handler_is_left().await;
        assert_eq!(committed(&client, 0).await, Some(5));
    }
}

#[tokio::test]
async fn dropping_the_future_cancels_the_handlers_and_commits_what_is_finished() {
    let (_broker, client) = filled(1, 30).await;
    // Only the drop can commit.
    let builder = || consumer(&client).commit(Commit::Every(Duration::MAX));
    let join = || builder().concurrently(4, OrderBy::Nothing);
    let dropped = Service::start(join(), only_at(5, Step::Wait));
    dropped.until(Event::Finished, 29).await;
    until_marked().await;
    dropped.task.abort();
    dropped.until_no_handler_is_left().await;

    let mut successor = Service::start(join(), |_| Step::Return);
    successor.until(Event::Finished, 25).await;
    successor.stop().await.unwrap();
    assert_eq!(successor.places(Event::Started)[0], (0, 5));
}

/// Lets the consumer's task see the handlers that have ended. It runs on the same thread, and is woken already.
async fn until_marked() {
    sleep(Duration::from_millis(1)).await;
}

#[tokio::test]
async fn one_stuck_record_bounds_the_reading_of_its_partition_and_not_of_the_others() {
    let (_broker, client) = filled(2, 500).await;
    // A record costs a few hundred bytes, so that is capacity for about a hundred.
    let consumer = consumer(&client).concurrently(8, OrderBy::Nothing);
    let mut service = Service::start(consumer.buffer_bytes(26_000), only_at(0, Step::Wait));
    let started_in = |service: &Service, partition: u32| {
        let started = service.places(Event::Started).into_iter();
        started.filter(|place| place.0 == partition).count()
    };
    let has_read_on = || started_in(&service, 1) == 500 && started_in(&service, 0) > 10;
    eventually("the other partition is handled", has_read_on).await;
    sleep(MOMENT).await;
    let ahead = started_in(&service, 0);
    assert!(ahead <= 60, "{ahead}");
    service.release();
    service.until(Event::Finished, 1000).await;
    service.stop().await.unwrap();
    assert_eq!(service.count(Event::Started), 1000);
}

#[tokio::test]
async fn a_concurrent_consumer_works_with_the_smallest_and_largest_limits() {
    for (handlers, bytes) in [(0, usize::MAX), (usize::MAX, 0), (usize::MAX, usize::MAX)] {
        let (_broker, client) = filled(2, 30).await;
        let consumer = consumer(&client).concurrently(handlers, OrderBy::Key);
        let consumer = consumer.buffer_bytes(bytes).drain_timeout(Duration::MAX);
        let mut service = Service::start(consumer, |_| Step::Return);
        service.until(Event::Finished, 60).await;
        service.stop().await.unwrap();
        assert_eq!(committed(&client, 1).await, Some(30));
    }
}

#[tokio::test]
async fn a_concurrent_consumer_starts_before_its_broker_and_outlasts_an_outage() {
    let timeout = Duration::from_millis(400);
    let (mut broker, other) = filled(1, 10).await;
    broker.stop().await;
    let client = quick(&broker).request_timeout(timeout).connect_lazily();
    let builder = consumer(&client.unwrap()).commit(Commit::Handled);
    let mut service = Service::start(builder.concurrently(4, OrderBy::Nothing), |_| Step::Return);
    sleep(timeout * 2).await;
    broker.restart().await;
    service.until(Event::Finished, 10).await;

    broker.stop().await;
    sleep(timeout * 2).await;
    broker.restart().await;
    fill(&other, 0, 10).await;
    service.until(Event::Finished, 20).await;
    until_committed(&other, 0, 20).await;
    service.stop().await.unwrap();
    assert_eq!(service.count(Event::Started), 20);
}

#[tokio::test]
async fn a_concurrent_consumer_that_waits_for_its_broker_can_be_stopped_or_given_a_limit() {
    let (mut broker, _client) = start(1).await;
    broker.stop().await;
    let client = quick(&broker).request_timeout(MOMENT).connect_lazily();
    let client = client.unwrap();
    let builder = || consumer(&client).session_timeout(SESSION);
    let mut patient = Service::start(builder().concurrently(1, OrderBy::Nothing), |_| {
        Step::Return
    });
    let limited = builder().retry_timeout(MOMENT * 3);
    let mut limited = Service::start(limited.concurrently(1, OrderBy::Nothing), |_| Step::Return);
    let error = limited.result().await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    assert!(!patient.task.is_finished());
    patient.stop().await.unwrap();
}

#[tokio::test]
async fn a_concurrent_consumer_goes_on_after_a_damaged_batch_only_if_it_may_skip_it() {
    for skips in [false, true] {
        let (broker, client) = filled(1, 30).await;
        // That damages the last batch of a response.
        broker.corrupt_fetches(true);
        let builder = consumer(&client).skip_damaged(skips);
        let mut service =
            Service::start(builder.concurrently(1, OrderBy::Nothing), |_| Step::Return);
        if skips {
            service.until(Event::Finished, 20).await;
            broker.corrupt_fetches(false);
            fill(&client, 0, 10).await;
            service.until(Event::Finished, 30).await;
            service.stop().await.unwrap();
            assert_eq!(committed(&client, 0).await, Some(40));
        } else {
            assert_eq!(service.result().await.unwrap_err().code(), "CorruptBatch");
            assert_eq!(committed(&client, 0).await, Some(20));
        }
    }
}

#[tokio::test]
async fn a_position_that_was_reset_to_the_end_is_committed_so_that_a_restart_skips_nothing() {
    let (broker, client) = filled(1, 10).await;
    let join = || {
        let builder = consumer(&client).on_out_of_range(OutOfRange::End);
        let builder = builder.commit(Commit::Handled);
        Service::start(builder.concurrently(4, OrderBy::Nothing), |_| Step::Return)
    };
    let mut service = join();
    service.until(Event::Finished, 10).await;
    service.stop().await.unwrap();
    fill(&client, 0, 20).await;
    broker.trim("t", 0, 20);

    let mut service = join();
    until_committed(&client, 0, 30).await;
    service.stop().await.unwrap();
    fill(&client, 0, 10).await;
    let mut service = join();
    service.until(Event::Finished, 10).await;
    service.stop().await.unwrap();
    assert_eq!(service.places(Event::Started)[0], (0, 30));
}

#[tokio::test]
async fn a_topic_that_is_created_again_is_handled_from_its_first_record() {
    let (broker, client) = filled(1, 10).await;
    let builder = consumer(&client).commit(Commit::Handled);
    let builder = builder.concurrently(4, OrderBy::Partition);
    let mut service = Service::start(builder, |_| Step::Return);
    until_committed(&client, 0, 10).await;
    // The new topic reaches beyond the position in the old one.
    broker.topic("t", 1);
    fill(&client, 0, 20).await;
    service.until(Event::Finished, 30).await;
    service.stop().await.unwrap();
    let expected: Vec<Place> = (0..10).chain(0..20).map(|offset| (0, offset)).collect();
    assert_eq!(service.places(Event::Finished), expected);
    assert_eq!(committed(&client, 0).await, Some(20));
}

#[tokio::test]
async fn a_concurrent_consumer_cannot_commit_before_handling() {
    let (_broker, client) = filled(1, 10).await;
    let builder = consumer(&client).commit(Commit::BeforeHandling);
    let mut service = Service::start(builder.concurrently(1, OrderBy::Nothing), |_| Step::Return);
    assert_eq!(service.result().await.unwrap_err().code(), "CommitsBatches");
    assert_eq!(committed(&client, 0).await, None);
}
