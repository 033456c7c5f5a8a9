//! The CPU time that each client needs for a record.

use std::time::Duration;

use anyhow::{Result, ensure};
use highwater_client::Client;
use rustix::time::{ClockId, clock_gettime};

use crate::{ROUNDS, highwater, kafka, median, new_topic};

/// The most records that a producer has sent and not yet seen acknowledged.
pub(crate) const WINDOW: usize = 10_000;
// These are librdkafka's defaults, and both clients get them.
pub(crate) const LINGER: Duration = Duration::from_millis(5);
pub(crate) const BATCH_BYTES: usize = 1_000_000;
pub(crate) const BATCH_RECORDS: u32 = 10_000;
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

static VALUE: [u8; 1024] = [b'x'; 1024];

/// The records of one run.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) records: usize,
    pub(crate) value: &'static [u8],
}

impl Load {
    /// Checks the numbers of records and of bytes that a consumer has got.
    pub(crate) fn check(self, records: usize, bytes: usize) -> Result<()> {
        let expected = (self.records, self.records * self.value.len());
        let got = (records, bytes);
        ensure!(
            got == expected,
            "got {got:?} records and bytes instead of {expected:?}"
        );
        Ok(())
    }
}

/// The time of all threads of this process, in user space and in the kernel, including threads that have ended.
fn cpu_time() -> Result<Duration> {
    Ok(Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?)
}

async fn nanoseconds_per_record(load: Load, work: impl Future<Output = Result<()>>) -> Result<f64> {
    let before = cpu_time()?;
    work.await?;
    Ok((cpu_time()? - before).as_secs_f64() * 1e9 / load.records as f64)
}

pub(crate) async fn compare(client: &Client, address: &str, kafka_address: &str) -> Result<()> {
    let (_, version) = rdkafka::util::get_rdkafka_version();
    println!("CPU time for each record in ns, median of {ROUNDS}, with librdkafka {version}");
    println!(
        "{:16}{:>10}{:>10}{:>7}",
        "", "highwater", "rdkafka", "ratio"
    );
    for (bytes, records) in [(100, 500_000), (1024, 200_000)] {
        let value = &VALUE[..bytes];
        let load = Load { records, value };
        let (mut producing, mut consuming) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let (ours, theirs) = (new_topic(client).await?, new_topic(client).await?);
            producing.push((
                nanoseconds_per_record(load, highwater::produce(address, &ours, load)).await?,
                nanoseconds_per_record(load, kafka::produce(kafka_address, &theirs, load)).await?,
            ));
            // Both read the same batches.
            consuming.push((
                nanoseconds_per_record(load, highwater::consume(address, &theirs, load)).await?,
                nanoseconds_per_record(load, kafka::consume(kafka_address, &theirs, load)).await?,
            ));
            client.admin().delete_topic(&ours).await?;
            client.admin().delete_topic(&theirs).await?;
        }
        for (verb, pairs) in [("produce", producing), ("consume", consuming)] {
            let (ours, theirs): (Vec<f64>, Vec<f64>) = pairs.into_iter().unzip();
            let (ours, theirs) = (median(ours), median(theirs));
            let (name, ratio) = (format!("{verb} {bytes} B"), ours / theirs);
            println!("{name:16}{ours:10.0}{theirs:10.0}{ratio:7.2}");
        }
    }
    Ok(())
}
