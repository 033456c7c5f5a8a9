//! A request with Kafka's protocol needs no more system calls than one with Highwater's own. Unlike speed, their number does
//! not depend on the machine.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use highwater_broker::free_loopback_addresses;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use highwater_kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::Acks;
use highwater_tests::broker_process::BrokerProcess;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::{RawClient, batch_of};
use rustix::process::{Pid, Signal, kill_process};

const ROUNDS: u64 = 1000;
const TOPIC: &str = "orders";

/// The system calls of the broker's network thread in each round. Calls that wait for a socket or read the clock do not count:
/// their number depends on timing and on the machine.
fn calls_per_round(broker: &BrokerProcess, mut round: impl FnMut()) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    let thread = threads.flatten().find(|thread| {
        std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "hw-net-0\n")
    });
    let mut strace = Command::new("strace");
    strace.args([
        "--summary-only",
        "--summary-columns=calls,name",
        "--trace=!/^epoll_p?wait|^clock_gettime|^sched_yield",
    ]);
    strace.arg("-p").arg(thread.unwrap().file_name());
    let mut strace = strace.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(strace.stderr.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    assert!(first.ends_with("attached"), "{first}");
    (0..ROUNDS).for_each(|_| round());
    kill_process(Pid::from_child(&strace), Signal::TERM).unwrap();
    let summary: Vec<String> = lines.map(Result::unwrap).collect();
    strace.wait().unwrap();
    println!("{}", summary.join("\n"));
    let total = summary.iter().find_map(|line| line.strip_suffix("total"));
    total.unwrap().trim().parse::<f64>().unwrap() / ROUNDS as f64
}

#[test]
fn the_kafka_protocol_needs_about_as_many_system_calls_as_the_native_protocol() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_loopback_addresses(1).unwrap()[0];
    let listener = format!("kafka.listeners={address}");
    let broker = BrokerProcess::start(
        dir.path(),
        &[&listener, "network.threads=1", "durability=replicated"],
    );
    let records = batch_of([&[7; 100][..]]);

    let mut client = RawClient::hello(broker.address());
    let topic_id = client.create_topic(TOPIC, 1);
    let own = calls_per_round(&broker, || {
        let appended = client.produce(topic_id, PartitionId::ZERO, Acks::All, records.clone());
        let offset: Offset = appended.unwrap().unwrap();
        client.fetch(topic_id, PartitionId::ZERO, offset).unwrap();
    });

    let produce = ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.to_owned(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(records.clone()),
            }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    };
    let mut fetch = FetchRequest {
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![FetchPartition::default()],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    let mut client = KafkaConnection::open(address);
    let kafka = calls_per_round(&broker, || {
        let offset = client.ask(&produce, 12).responses[0].partition_responses[0].base_offset;
        fetch.topics[0].partitions[0].fetch_offset = offset;
        let fetched = &client.ask(&fetch, 12).responses[0].partitions[0];
        assert_eq!(fetched.records.as_ref().unwrap().len(), records.len());
    });

    // Each of the two requests is one read and one write. The rest is the growth of the log.
    for calls in [own, kafka] {
        assert!((3.9..4.5).contains(&calls), "own {own}, Kafka's {kafka}");
    }
}
