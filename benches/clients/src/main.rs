//! Compares the CPU time of `highwater-client` with that of the crate `rdkafka`, and measures the rate of concurrent handlers.
//! The README has the commands and the settings.

mod cpu;
mod handlers;
mod highwater;
mod kafka;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use highwater_client::{Client, NewTopic};
use highwater_rig::{BrokerProcess, Cleanup, Launch};

/// Every figure is the median of this many runs.
const ROUNDS: usize = 3;
/// A client that loses a record would wait for ever.
const TIME_LIMIT: Duration = Duration::from_secs(600);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [binary] if Path::new(binary).is_file() => with_own_broker(Path::new(binary)).await,
        [address, kafka_address] => measure(address, kafka_address).await,
        _ => {
            bail!("give the path of the binary highwater, or a broker's ADDRESS and KAFKA_ADDRESS")
        }
    }
}

async fn with_own_broker(binary: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let launch = Launch::new(binary, "127.0.0.1:0", &directory.path().join("data"))
        .settings(["kafka.listeners=kafka://127.0.0.1:0"])
        .log_to(&directory.path().join("log"));
    let broker = BrokerProcess::start(&launch, &Cleanup::default())?;
    let mut words = broker
        .ready_line()
        .split(' ')
        .skip_while(|word| *word != "kafka");
    let kafka_address = words
        .nth(1)
        .context("the broker has no listener for Kafka")?;
    measure(&broker.address().to_string(), kafka_address).await
}

async fn measure(address: &str, kafka_address: &str) -> Result<()> {
    let all = async {
        let client = Client::connect(address).await?;
        cpu::compare(&client, address, kafka_address).await?;
        handlers::measure(&client).await
    };
    tokio::select! {
        outcome = all => outcome,
        () = tokio::time::sleep(TIME_LIMIT) => bail!("the run has not ended after {TIME_LIMIT:?}"),
        _ = tokio::signal::ctrl_c() => bail!("the run was interrupted"),
    }
}

/// Creates a topic with one partition and a new name. The group that reads it begins with the same name.
async fn new_topic(client: &Client) -> Result<String> {
    let name = format!("bench-clients-{:016x}", fastrand::u64(..));
    let topic = NewTopic::new(name.as_str()).partitions(1);
    client.admin().create_topic(topic).await?;
    Ok(name)
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}
