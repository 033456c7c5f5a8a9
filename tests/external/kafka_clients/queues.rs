//! Share consumers on queues, alone and beside native workers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Child;
use std::time::Duration;

use highwater_broker::EmbeddedCluster;
use highwater_client::{Client, NewQueue, ProducerRecord};
use highwater_tests::embedded;
use highwater_tests::waiting::{eventually, retry_async, until_topic};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;
use tokio::sync::oneshot;

use super::{BROKERS, Runtime, driver, finish, requests, start, start_with};

const JOBS: &str = "jobs";
const KINDS: [&str; BROKERS] = ["java", "librdkafka", "native"];

#[tokio::test(flavor = "multi_thread")]
async fn the_java_client_consumes_from_and_administers_share_groups() {
    assert_eq!(run(Runtime::Java4, "Queues.java").await, [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_consumes_from_a_queue_as_a_share_consumer() {
    assert_eq!(run(Runtime::Python, "queues.py").await, [1]);
}

/// Runs a driver, and returns the versions of ShareFetch that it has used.
async fn run(runtime: Runtime, name: &str) -> Vec<u32> {
    let cluster = start().await;
    finish(driver(runtime, name, &cluster)).await;
    let versions = requests(&cluster, "ShareFetch").await.into_keys().collect();
    cluster.shutdown().await.unwrap();
    versions
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_client_libraries_finish_a_queue_despite_worker_and_broker_kills() {
    let mut cluster = start_with(|config| embedded::quick(0, config)).await;
    let client = embedded::client(&cluster).await;
    embedded::create_replicated(&client, JOBS, 3).await;
    let queue = NewQueue::new(JOBS).topic(JOBS).config("attempts", "100");
    let queue = queue.config("backoff", "50ms").config("lease", "3s");
    client.admin().create_queue(queue).await.unwrap();
    let history = History(tempfile::Builder::new().append(true).tempfile().unwrap());
    let mut workers = KINDS.map(|kind| Worker::start(kind, 1, &cluster, &history));
    let (stop, stopped) = oneshot::channel();
    let producing = tokio::spawn(produce(client.clone(), stopped));

    history.until_each_progresses(&workers).await;
    for (index, kind) in KINDS.into_iter().enumerate() {
        workers[index] = Worker::start(kind, 2, &cluster, &history);
        cluster.kill(index).await.unwrap();
        history.until_each_progresses(&workers).await;
        cluster.restart(index).await.unwrap();
        until_in_sync(&client).await;
    }
    stop.send(()).unwrap();
    let sent = producing.await.unwrap();
    drop(workers);

    // Whatever the stored state has lost goes to the last worker.
    for index in 0..BROKERS {
        cluster.kill(index).await.unwrap();
    }
    cluster.restart_all().await.unwrap();
    let last = Worker::start("native", 3, &cluster, &history);
    retry_async("every record is done", || async {
        let queue = client.admin().describe_queue(JOBS).await;
        let partitions = queue.iter().flat_map(|queue| &queue.partitions);
        let done = partitions.filter_map(|one| Some(one.first_unfinished_offset?.get()));
        (done.sum::<u64>() == sent).then_some(()).ok_or(queue)
    })
    .await;
    drop(last);
    history.check(sent);
    cluster.shutdown().await.unwrap();
}

/// Waits until another broker can fail.
async fn until_in_sync(client: &Client) {
    for topic in [JOBS, "__offsets"] {
        until_topic(&client.admin(), topic, "all are in sync", |topic| {
            topic.partitions.iter().all(|one| one.isr.len() == BROKERS)
        })
        .await;
    }
}

/// Sends the numbers from 0 on, and returns how many.
async fn produce(client: Client, mut stopped: oneshot::Receiver<()>) -> u64 {
    let producer = client.producer().build();
    let mut sent = 0;
    while stopped.try_recv().is_err() {
        let numbers = (sent..sent + 30).map(|number: u64| number.to_string());
        let records = numbers.map(|text| ProducerRecord::new(JOBS, text.clone()).key(text));
        for result in producer.send_all(Vec::from_iter(records)).await {
            result.unwrap();
            sent += 1;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    sent
}

/// Dropping it kills it.
struct Worker {
    name: String,
    process: Option<Child>,
    native: Option<tokio::runtime::Runtime>,
}

impl Worker {
    fn start(kind: &str, life: u32, cluster: &EmbeddedCluster, history: &History) -> Self {
        let name = format!("{kind}-{life}");
        let file = history.0.as_file().try_clone().unwrap();
        note(&file, &name, "begins", "0");
        let spawn = |runtime, program, file: File| {
            let mut command = driver(runtime, &format!("{program} {name}"), cluster);
            command.process_group(0).stdout(file).spawn().unwrap()
        };
        let (process, native) = match kind {
            "java" => (Some(spawn(Runtime::Java4, "Worker.java", file)), None),
            "librdkafka" => (Some(spawn(Runtime::Python, "queues.py", file)), None),
            _ => {
                let runtime = tokio::runtime::Runtime::new().unwrap();
                runtime.spawn(serve(name.clone(), cluster.addresses().to_vec(), file));
                (None, Some(runtime))
            }
        };
        Self {
            name,
            process,
            native,
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            kill_process_group(Pid::from_child(process), Signal::KILL).unwrap();
            process.wait().unwrap();
        }
        if let Some(runtime) = self.native.take() {
            runtime.shutdown_background();
        }
    }
}

async fn serve(name: String, seeds: Vec<String>, history: File) {
    // Without a thread of its own, the worker ends with its runtime, like a process that is killed.
    let client = highwater_client::Client::builder()
        .seeds(seeds)
        .own_thread(false);
    let client = client.connect().await.unwrap();
    let mut jobs = client.queue(JOBS).prefetch(20).build().await.unwrap();
    while let Some(job) = jobs.next().await.unwrap() {
        let (name, history) = (name.clone(), history.try_clone().unwrap());
        tokio::spawn(async move {
            let number = String::from_utf8(job.record().value.clone().unwrap().to_vec()).unwrap();
            note(&history, &name, "accepts", &number);
            if job.accept().await.is_ok() {
                note(&history, &name, "confirmed", &number);
            }
        });
    }
}

fn note(mut history: &File, worker: &str, event: &str, number: &str) {
    let line = format!("{worker} {event} {number}\n");
    history.write_all(line.as_bytes()).unwrap();
}

/// Lines of `WORKER EVENT NUMBER`, each appended in one write, so their order is that of time. A worker notes `accepts` or
/// `releases` before it sends the verdict, and `confirmed` after an accept has succeeded.
struct History(NamedTempFile);

impl History {
    fn text(&self) -> String {
        std::fs::read_to_string(&self.0).unwrap()
    }

    /// Waits until each has more accepts confirmed than four polls return.
    async fn until_each_progresses(&self, workers: &[Worker]) {
        let from = self.text().len();
        for worker in workers {
            let event = format!("{} confirmed", worker.name);
            eventually(&event, || async {
                self.text()[from..].matches(&event).count() > 80
            })
            .await;
        }
    }

    /// No record is skipped, and none is leased after its accept was confirmed.
    ///
    /// A late delivery alone proves nothing, since a client may have buffered it under an earlier lease. It does if the worker
    /// began after the confirmation, or if a share consumer's accept succeeds, which needs a current lease.
    fn check(&self, sent: u64) {
        let text = self.text();
        let (mut began, mut delivered) = (BTreeMap::new(), BTreeMap::new());
        let (mut confirmed, mut by_lease) = (BTreeMap::new(), BTreeSet::new());
        let mut skipped: BTreeSet<_> = (0..sent).collect();
        for (now, line) in text.lines().enumerate() {
            let [worker, event, number] = Vec::from_iter(line.split(' ')).try_into().unwrap();
            let events = || {
                Vec::from_iter(
                    text.lines()
                        .filter(|one| one.rsplit(' ').next() == Some(number)),
                )
            };
            let is_possible = match event {
                "begins" => began.insert(worker, now).is_none(),
                "confirmed" => {
                    let first = *confirmed.entry(number).or_insert(now);
                    worker.starts_with("native")
                        || (delivered[&(worker, number)] < first && by_lease.insert(number))
                }
                _ => {
                    delivered.insert((worker, number), now);
                    confirmed.get(number).is_none_or(|at| began[worker] < *at)
                }
            };
            assert!(is_possible, "leased after its accept: {:?}", events());
            if event == "accepts" {
                skipped.remove(&number.parse().unwrap());
            }
        }
        assert!(skipped.is_empty(), "skipped: {skipped:?}");
        println!(
            "{sent} records, {} confirmed, {} accepts",
            confirmed.len(),
            text.matches("accepts").count()
        );
    }
}
