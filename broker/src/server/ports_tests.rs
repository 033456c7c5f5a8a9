//! Which ports are open in which state of a broker.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::net::{SocketAddr, TcpStream};

use highwater_config::Origins;

use crate::EmbeddedBroker;
use crate::access::tests::eventually;
use crate::net::port::reserve;
use crate::net::port::tests::is_closed_and_reserved;
use crate::server::Broker;
use crate::server::embedded::{config_in, temporary};
use crate::shared::readiness::{Phase, StartProgress};

#[tokio::test]
async fn a_starting_broker_refuses_applications_but_not_brokers_and_operators() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let held = [any; 6].map(|address| reserve(address).unwrap());
    let [native, admin, kafka, schemas, http, absent] = held
        .each_ref()
        .map(|socket| socket.local_addr().unwrap().as_socket().unwrap());
    let data_dir = temporary().unwrap();
    let mut config = config_in(&data_dir);
    config.listen = native.to_string();
    config.seeds = vec![native.to_string(), absent.to_string()];
    config.admin.listen = Some(admin.to_string());
    config.kafka.listeners = Some(vec![format!("kafka://{kafka}")]);
    config.schemas.listen = Some(schemas.to_string());
    config.http.listen = Some(http.to_string());
    let progress = StartProgress::default();
    let starting = Broker::start_with(config, Origins::default(), progress.clone());
    let checks = async {
        let is_joining = async || matches!(progress.0.phase(), Phase::Joining { .. });
        eventually("it waits for the other seed", is_joining).await;
        assert_eq!(
            [kafka, schemas, http].map(is_closed_and_reserved),
            [true; 3]
        );
        TcpStream::connect(native).unwrap();
        TcpStream::connect(admin).unwrap();
    };
    tokio::select! {
        started = starting => panic!("the start has ended: {:?}", started.err()),
        () = checks => {}
    }
}

#[tokio::test]
async fn a_broker_whose_membership_has_ended_refuses_applications() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let kafka = broker.kafka_address();
    TcpStream::connect(kafka).unwrap();
    let readiness = &broker.running().shared().readiness;
    readiness.waits_for("its quorum was replaced");
    eventually("the port is closed", async || is_closed_and_reserved(kafka)).await;
    broker.shutdown().await.unwrap();
}
