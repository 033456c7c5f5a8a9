//! Producers that need more memory than the broker has for requests.

use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use highwater_client::PartitionId;
use highwater_diagnosis::ClusterSnapshot;
use highwater_protocol::messages::Acks;
use highwater_tests::raw::{RawClient, batch_of, frame_of, hello};
use highwater_tests::requests::produce_request;

use super::{PAUSE, Patient};

const MEMORY_BYTES: u32 = 4 << 20;

/// Sends a request over a slow link, which is still ten times as fast as the broker demands.
fn upload(source: IpAddr, broker: SocketAddr, frame: &[u8]) -> io::Result<()> {
    let mut client = RawClient::connect_from(source, broker)?;
    let greeting = client.try_call(&hello(None, None))?;
    greeting.map_err(|refused| io::Error::other(format!("{refused:?}")))?;
    for piece in frame.chunks(32 << 10) {
        client.write_all(piece)?;
        thread::sleep(Duration::from_millis(100));
    }
    client.receive().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_overload_when_slow_large_requests_exhaust_request_memory() {
    let (mut broker, patient) = Patient::start(|config| {
        config.network.frame_bytes_max = MEMORY_BYTES;
        config.network.connection_in_flight_bytes_max = MEMORY_BYTES.into();
        config.network.in_flight_bytes_max = Some(MEMORY_BYTES.into());
    })
    .await;
    let (address, operator) = (broker.address(), &patient.operator);
    let topic = RawClient::hello(address).create_topic("uploads", 1);
    let value = vec![7; 1_000_000];
    let batch = batch_of([value.as_slice()]);
    let request = produce_request(topic, PartitionId::new(0), Acks::All, batch);
    let frame = Arc::new(frame_of(&request));
    // Each has an address of its own, because one address gets only a share of the memory. They end with `frame`.
    for host in 1..=12 {
        let (source, frame) = (IpAddr::from([127, 24, 2, host]), Arc::downgrade(&frame));
        thread::spawn(move || {
            while let Some(frame) = frame.upgrade().map(|shared| shared.to_vec()) {
                if upload(source, address, &frame).is_err() {
                    thread::sleep(PAUSE);
                }
            }
        });
    }
    let finding = operator.finds("overloaded", "wait for memory").await;

    finding.advises("raise network.in.flight.bytes.max");
    broker.configure(|config| config.network.in_flight_bytes_max = Some(64 << 20));
    broker.restart().await.unwrap();
    let uses_more = |snapshot: &ClusterSnapshot| {
        let readings = snapshot.readings();
        let mut used = readings.flat_map(|(_, one)| one.load.metric("in_flight_bytes"));
        used.any(|bytes| bytes.number() > 2.0 * f64::from(MEMORY_BYTES))
    };
    patient.until("the producers are back", uses_more).await;
    operator.sees_cured("overloaded").await;
}
