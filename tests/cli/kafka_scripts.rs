//! The stand-ins for the scripts of Kafka's image. `tests/packages/test_kafka_image.py` runs them in containers.

use std::net::{TcpListener, TcpStream};

use highwater_tests::command_line::{Broker, run};

use crate::output::Outcome as _;

#[test]
fn kafkas_scripts_create_list_and_describe_topics() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--set", "kafka.listeners=127.0.0.1:0"]);
    let mut words = broker
        .ready_line
        .split(' ')
        .skip_while(|word| *word != "kafka");
    let address = words.nth(1).unwrap();
    let script = |line: &str| run(&format!("kafka-script {line} --bootstrap-server {address}"));
    let topics = |options: &str| script(&format!("kafka-topics.sh {options}"));

    let create = "--create --topic orders --partitions 2 --config cleanup.policy=compact";
    assert_eq!(topics(create).ok(), "Created topic orders.\n");
    topics(create).fails_with(1, "cannot create the topic orders");
    assert_eq!(topics(&format!("{create} --if-not-exists")).ok(), "");
    topics("--create --topic wide --replication-factor 3 --timeout 2s").fails(1);
    topics("--list --topic o.*").fails_with(64, "not a pattern");
    topics("--delete --topic orders").fails_with(64, "--delete");

    assert_eq!(topics("--list").ok(), "orders\n");
    topics("--describe --topic orders").ok_with("Partition: 1  Leader: 1  Replicas: 1  Isr: 1");
    topics("--describe --topic other").fails_with(1, "does not exist");
    broker.run("topic config orders").ok_with(" compact ");
    script("kafka-broker-api-versions.sh").ok_with("Metadata(3): 0 to ");
    script("kafka-broker-api-versions.sh").ok_with(&format!("{address} (id: 1 rack: null)"));
    script("kafka-cluster.sh cluster-id").ok_with("Cluster ID: ");

    let cub = |numbers: &str| {
        run(&format!(
            "kafka-script cub kafka-ready -b {address} {numbers}"
        ))
    };
    assert_eq!(cub("1 30").ok(), "");
    cub("2 1").fails_with(1, "only 1 of 2 brokers");
}

#[test]
fn a_health_check_fails_if_the_broker_does_not_answer() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let line = "kafka-script kafka-broker-api-versions.sh --timeout 300ms --bootstrap-server";
    run(&format!("{line} {address}")).fails_with(3, "no response from");
    run(&format!("{line} localhost")).fails_with(64, "HOST:PORT");
}

#[test]
fn the_stand_in_for_nc_only_tells_whether_a_port_is_open() {
    let open = TcpListener::bind("127.0.0.1:0").unwrap();
    // The port of a connected socket is taken, and accepts nothing.
    let closed = TcpStream::connect(open.local_addr().unwrap()).unwrap();
    let nc = |options: &str, port: u16| run(&format!("kafka-script nc {options} 127.0.0.1 {port}"));
    let port = open.local_addr().unwrap().port();
    assert_eq!(nc("-z", port).ok(), "");
    nc("-vz -w2", port).ok_with("succeeded");
    nc("-v", port).fails_with(64, "-z");
    nc("-z", closed.local_addr().unwrap().port()).fails_with(1, "cannot connect");
}
