//! Searches and followers against real brokers.

mod decoding;
mod following;
mod requests;
mod searching;

use std::time::Duration;

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, PartitionId, RecordSlices};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::follow::Follower;
use super::lines::Output;
use super::plan::Plan;
use super::query::Query;
use super::search::{Budget, Search};
use crate::address::encode;
use crate::shares::Pools;
use crate::tests::{create, one_broker};
use crate::visit::Fields;

const TOPIC: &str = "t";
const DEADLINE: Duration = Duration::from_secs(60);

async fn broker_with(topic: NewTopic) -> (EmbeddedBroker, Client) {
    let (broker, client) = one_broker().await;
    create(&client, topic).await;
    (broker, client)
}

/// Writes values to a partition, in batches of 50.
async fn write(client: &Client, partition: u32, values: impl IntoIterator<Item = String>) {
    let values: Vec<_> = values.into_iter().collect();
    let records = values.iter().map(String::as_str).map(RecordSlices::from);
    let producer = client.producer().batch_records(50).build();
    let pending = producer.enqueue_many(TOPIC, Some(PartitionId::new(partition)), records);
    pending.await.unwrap().await.unwrap();
}

/// A response that is being read.
struct Lines {
    chunks: mpsc::Receiver<Bytes>,
    ready: std::vec::IntoIter<Value>,
    _task: JoinSet<()>,
}

impl Lines {
    async fn open(client: &Client, budget: &Budget, parameters: &[(&str, &str)]) -> Self {
        let mut fields = Fields::new(&["next"]);
        for (name, value) in parameters {
            let field = format!("{name}={}", encode(value));
            fields.read(field.as_bytes()).unwrap();
        }
        Self::of(client, budget, Query::parse(TOPIC, &fields).unwrap()).await
    }

    async fn of(client: &Client, budget: &Budget, query: Query) -> Self {
        let plan = Plan::new(&client.admin(), &query).await.unwrap();
        let (sender, chunks) = mpsc::channel(1);
        let (client, output, mut task) = (client.clone(), Output::new(sender), JoinSet::new());
        let threads = Pools::default().threads.share(None);
        if query.follow {
            task.spawn(Follower::new(client, threads, query, plan, output).run());
        } else {
            task.spawn(Search::new(client, threads, query, plan, budget.clone(), output).run());
        }
        Self {
            chunks,
            ready: Vec::new().into_iter(),
            _task: task,
        }
    }

    async fn next(&mut self) -> Option<Value> {
        if self.ready.len() == 0 {
            let received = tokio::time::timeout(DEADLINE, self.chunks.recv()).await;
            let chunk = received.unwrap()?;
            self.ready = parse(&chunk).into_iter();
        }
        self.ready.next()
    }

    /// The lines up to the first one for which `is_last` holds.
    async fn until(&mut self, mut is_last: impl FnMut(&Value) -> bool) -> Vec<Value> {
        let (mut lines, began) = (Vec::new(), tokio::time::Instant::now());
        while lines.last().is_none_or(|line| !is_last(line)) {
            assert!(began.elapsed() < DEADLINE, "{:?}", lines.last());
            let line = self.next().await;
            lines.push(line.unwrap_or_else(|| panic!("it ended: {lines:?}")));
        }
        lines
    }

    async fn finish(mut self) -> Vec<Value> {
        self.until(|line| line.get("end").is_some()).await
    }
}

fn parse(body: &[u8]) -> Vec<Value> {
    let lines = std::str::from_utf8(body).unwrap().lines();
    let values = lines.map(|line| serde_json::from_str(line).unwrap());
    values.collect()
}

/// The partition and the offset of each record.
fn places(lines: &[Value]) -> Vec<(u64, u64)> {
    let place = |line: &Value| Some((line["partition"].as_u64()?, line["offset"].as_u64()?));
    lines.iter().filter_map(place).collect()
}

/// The value of `next` in the last line.
fn next_of(lines: &[Value]) -> &str {
    lines.last().unwrap()["next"].as_str().unwrap()
}

/// The sum of a field over all lines.
fn total(lines: &[Value], field: &str) -> u64 {
    lines.iter().filter_map(|line| line[field].as_u64()).sum()
}
