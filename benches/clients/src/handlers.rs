//! The rate of concurrent handlers that wait, on one partition and in the order of keys.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::{Client, OrderBy, ProducerRecord, ReadRecord, Start};
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};

use crate::highwater::CLOSE_WITHIN;
use crate::{ROUNDS, median, new_topic};

const HANDLERS: usize = 64;
const WAIT: Duration = Duration::from_millis(10);
const KEYS: u32 = 10_000;
const RECORDS: usize = 25_600;

#[derive(Default)]
struct Progress {
    first_start: OnceLock<Instant>,
    last_end: OnceLock<Instant>,
    handled: AtomicUsize,
    all_handled: Notify,
}

impl Progress {
    async fn handle(&self) {
        self.first_start.get_or_init(Instant::now);
        // Tokio's timer would round the wait up to 11 ms.
        let slept = spawn_blocking(|| std::thread::sleep(WAIT)).await;
        slept.expect("sleeping does not panic");
        if self.handled.fetch_add(1, Ordering::Relaxed) + 1 == RECORDS {
            self.last_end.get_or_init(Instant::now);
            self.all_handled.notify_one();
        }
    }

    /// Records a second, from the start of the first handler to the end of the last.
    fn rate(&self) -> Result<f64> {
        let handled = self.handled.load(Ordering::Relaxed);
        ensure!(
            handled == RECORDS,
            "{handled} of {RECORDS} records were handled"
        );
        let start = *self.first_start.get().context("no handler has started")?;
        let end = *self
            .last_end
            .get()
            .context("the last handler has not ended")?;
        Ok(RECORDS as f64 / (end - start).as_secs_f64())
    }
}

pub(crate) async fn measure(client: &Client) -> Result<()> {
    let topic = new_topic(client).await?;
    fill(client, &topic).await?;
    let mut rates = Vec::new();
    for round in 0..ROUNDS {
        rates.push(with_consumer(client, &topic, round).await?);
    }
    client.admin().delete_topic(&topic).await?;

    let ideal = HANDLERS as f64 / WAIT.as_secs_f64();
    println!(
        "\nRecords a second of {HANDLERS} handlers of {WAIT:?}, and their share of {ideal:.0}"
    );
    for (name, rate) in [
        ("ordered by key", median(rates)),
        ("without a client", without_client().await?),
    ] {
        println!("{name:16}{rate:10.0}{:10.3}", rate / ideal);
    }
    Ok(())
}

async fn fill(client: &Client, topic: &str) -> Result<()> {
    let producer = client.producer().build();
    let mut random = fastrand::Rng::with_seed(1);
    let mut pending = Vec::new();
    for _ in 0..RECORDS {
        let key = random.u32(..KEYS).to_string();
        let record = ProducerRecord::new(topic, vec![b'x'; 100]).key(key);
        pending.push(producer.enqueue(record).await?);
    }
    for ack in pending {
        ack.await?;
    }
    producer.close(CLOSE_WITHIN).await?;
    Ok(())
}

async fn with_consumer(client: &Client, topic: &str, round: usize) -> Result<f64> {
    let progress = Arc::new(Progress::default());
    let (for_stop, for_handlers) = (Arc::clone(&progress), Arc::clone(&progress));
    client
        .consumer(format!("{topic}-{round}"))
        .topics([topic])
        .start(Start::Beginning)
        .concurrently(HANDLERS, OrderBy::Key)
        .stop_on(async move { for_stop.all_handled.notified().await })
        .run(move |_record: ReadRecord| {
            let progress = Arc::clone(&for_handlers);
            async move {
                progress.handle().await;
                Ok::<(), std::io::Error>(())
            }
        })
        .await?;
    progress.rate()
}

/// The same handlers in plain loops, which no consumer can beat.
async fn without_client() -> Result<f64> {
    let progress = Arc::new(Progress::default());
    let mut loops = JoinSet::new();
    for _ in 0..HANDLERS {
        let progress = Arc::clone(&progress);
        loops.spawn(async move {
            for _ in 0..RECORDS / HANDLERS {
                progress.handle().await;
            }
        });
    }
    loops.join_all().await;
    progress.rate()
}
