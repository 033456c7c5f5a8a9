//! Tests of the embedded broker.

use std::io::ErrorKind;

use tokio::net::TcpSocket;

use super::*;

#[tokio::test]
async fn a_killed_embedded_broker_keeps_its_port_reserved_for_the_restart() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let address = broker.kafka_address();
    broker.kill().await.unwrap();
    let bound = TcpSocket::new_v4().unwrap().bind(address);
    assert_eq!(bound.unwrap_err().kind(), ErrorKind::AddrInUse);
    let connected = std::net::TcpStream::connect(address);
    assert_eq!(connected.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    broker.restart().await.unwrap();
    assert_eq!(broker.kafka_address(), address);
}

#[tokio::test]
async fn the_ports_of_an_embedded_broker_are_reserved_while_it_stops() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    for _ in 0..2 {
        let addresses = [broker.address(), broker.kafka_address()];
        broker.take_running().unwrap().kill().await.unwrap();
        for address in addresses {
            let bound = TcpSocket::new_v4().unwrap().bind(address);
            assert_eq!(bound.unwrap_err().kind(), ErrorKind::AddrInUse);
        }
        broker.restart().await.unwrap();
    }
}

#[tokio::test]
async fn settings_that_are_given_by_name_reach_the_broker_at_its_start_and_its_restart() {
    let builder = EmbeddedBroker::builder().set("delete.topic.enable", "false");
    let mut broker = builder.start().await.unwrap();
    assert!(!broker.running().shared().config.deletes_topics);
    broker.set("delete.topic.enable", "true").unwrap();
    broker.restart().await.unwrap();
    assert!(broker.running().shared().config.deletes_topics);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_broker_of_a_cluster_has_the_settings_of_its_builder() {
    let in_rack = |rack: &str| EmbeddedBroker::builder().set("rack", rack);
    let mut cluster = in_rack("a").start_cluster(2).await.unwrap();
    assert_eq!(in_rack("b").join(&mut cluster).await.unwrap(), 2);
    for (index, rack) in ["a", "a", "b"].into_iter().enumerate() {
        let shared = cluster.broker(index).running().shared();
        assert_eq!(shared.config.rack.as_deref(), Some(rack));
    }
    cluster.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_misspelled_setting_fails_the_start_with_a_suggestion() {
    let builder = EmbeddedBroker::builder().set("retension.ms", "9d");
    let error = builder.start().await.unwrap_err().to_string();
    assert!(error.contains("retention.ms"), "{error}");
}
