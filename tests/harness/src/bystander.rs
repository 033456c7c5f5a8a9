//! A well-behaved client during an attack. It writes, reads and sends health checks, and measures
//! how well it is served.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::Acks;

use crate::broker_process::{BrokerProcess, start_connected_in};
use crate::contention::Contention;
use crate::http::get_blocking;
use crate::raw::{RawClient, batch_of};
use crate::waiting::DEADLINE;

/// Number of restarts after an attack, each of which must find all records.
const RESTARTS: usize = 2;

/// Pause between two rounds of the client.
const PAUSE: Duration = Duration::from_millis(5);

/// A client that runs on its own thread until [`Bystander::end`].
#[derive(Debug)]
pub struct Bystander {
    stop: Arc<AtomicBool>,
    contention: Contention,
    thread: JoinHandle<Served>,
}

/// Measurements of the client.
#[derive(Debug)]
pub struct Served {
    /// Rounds of writing, reading and a health check.
    pub rounds: usize,
    /// Longest time of a write and the read that follows it, including retries.
    pub slowest_round: Duration,
    /// Longest time of a health check.
    pub slowest_check: Duration,
    /// See [`Contention::slowdown`].
    slowdown: f64,
    topic_id: TopicId,
    written: Vec<(Offset, Vec<u8>)>,
}

impl Bystander {
    /// Creates a topic and starts the client. Each value has `value_bytes` bytes.
    ///
    /// # Panics
    /// If the topic cannot be created.
    #[must_use]
    pub fn start(broker: &BrokerProcess, topic: &str, value_bytes: usize) -> Self {
        let (address, admin) = (broker.address(), broker.admin_address());
        let topic_id = RawClient::hello(address).create_topic(topic, 1);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut served = Served {
                rounds: 0,
                slowest_round: Duration::ZERO,
                slowest_check: Duration::ZERO,
                slowdown: 1.0,
                topic_id,
                written: Vec::new(),
            };
            while !stopped.load(Ordering::Acquire) {
                served.round(address, value_bytes);
                let began = Instant::now();
                let status = get_blocking(admin, "/healthz", "localhost").map(|(status, _)| status);
                assert_eq!(status.expect("the health check is answered"), 200);
                served.slowest_check = served.slowest_check.max(began.elapsed());
                served.rounds += 1;
                std::thread::sleep(PAUSE);
            }
            served
        });
        Self {
            stop,
            contention: Contention::of(broker.pid()),
            thread,
        }
    }

    /// Like [`Self::end`], with the check of [`Served::assert_within`] for limits in seconds.
    pub fn end_within(self, round_secs: u64, check_secs: u64) -> Served {
        let served = self.end();
        let [round_max, check_max] = [round_secs, check_secs].map(Duration::from_secs);
        served.assert_within(round_max, check_max);
        served
    }

    /// Completes the current round, and returns the measurements.
    ///
    /// # Panics
    /// If a response was wrong.
    #[must_use]
    pub fn end(self) -> Served {
        self.stop.store(true, Ordering::Release);
        let served = self.thread.join().expect("the client was served");
        Served {
            slowdown: self.contention.slowdown(),
            ..served
        }
    }
}

impl Served {
    /// Uses a new connection every time, because an attack may prevent new connections.
    fn round(&mut self, address: SocketAddr, value_bytes: usize) {
        let began = Instant::now();
        let mut value = self.rounds.to_le_bytes().to_vec();
        value.resize(value_bytes.max(8), b'.');
        let batch = batch_of([value.as_slice()]);
        loop {
            let written = RawClient::try_hello(address).and_then(|mut client| {
                let zero = PartitionId::ZERO;
                match client.produce(self.topic_id, zero, Acks::All, batch.clone())? {
                    Ok(offset) => {
                        let fetched = client.fetch(self.topic_id, zero, offset);
                        let (bytes, _) = fetched.expect("acknowledged records can be read");
                        assert!(bytes.len() > value_bytes, "{offset} can be read");
                        Ok(Some(offset))
                    }
                    Err(refused) if refused.code.is_retriable() => Ok(None),
                    Err(refused) => panic!("{refused:?}"),
                }
            });
            if let Ok(Some(offset)) = written {
                self.written.push((offset, value));
                break;
            }
            let is_in_time = began.elapsed() < DEADLINE;
            assert!(is_in_time, "not served for a minute: {written:?}");
        }
        self.slowest_round = self.slowest_round.max(began.elapsed());
    }

    /// Asserts that every round and every health check was faster than these limits, which hold for an idle machine.
    ///
    /// # Panics
    /// If one was slower, or there was none.
    pub fn assert_within(&self, round_max: Duration, check_max: Duration) {
        assert!(self.rounds > 0, "the client completed no round");
        let slowest = (self.slowest_round, self.slowest_check);
        let told = format!(
            "of {} rounds and health checks the slowest took {slowest:?}; other processes slowed them down by a factor \
             of {:.1}",
            self.rounds, self.slowdown
        );
        println!("{told}");
        let limits = [round_max, check_max].map(|max| max.mul_f64(self.slowdown));
        assert!(slowest.0 < limits[0] && slowest.1 < limits[1], "{told}");
    }

    /// Stops the broker and restarts it [`RESTARTS`] times. Every acknowledged record must be there
    /// each time.
    ///
    /// # Panics
    /// If a record is missing.
    pub fn assert_survives_restarts(&self, broker: BrokerProcess, dir: &Path, settings: &[&str]) {
        broker.terminate();
        for _ in 0..RESTARTS {
            let (broker, mut client) = start_connected_in(dir, settings);
            let found = client.read_all(self.topic_id, PartitionId::ZERO, Offset::ZERO);
            for (offset, value) in &self.written {
                let place = found.binary_search_by_key(offset, |(offset, _)| *offset);
                let place = place.unwrap_or_else(|_| panic!("the record at {offset} is missing"));
                let is_same = found[place].1 == *value;
                assert!(is_same, "the record at {offset} has another value");
            }
            broker.terminate();
        }
    }
}
