use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::server::embedded::EmbeddedBroker;

#[test]
fn the_wrong_protocol_warning_is_logged_once_per_client_address() {
    let mut state = State::default();
    let now = Instant::now();
    let address = |number: u32| IpAddr::from(number.to_be_bytes());
    assert_eq!(state.note(address(0), now), Some(0));
    assert_eq!(state.note(address(0), now), None);
    assert_eq!(state.note(address(1), now), Some(1));
    for number in 2..1000 {
        let noted = state.note(address(number), now);
        assert_eq!(noted.is_some(), (number as usize) < ADDRESSES_MAX);
    }
    assert_eq!(state.warned.len(), ADDRESSES_MAX);
    assert_eq!(state.note(address(0), now + QUIET), Some(950));
}

/// The usual log level says why their connections are closed.
#[tokio::test]
async fn a_kafka_client_on_the_native_port_or_vice_versa_triggers_a_warning() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let foreign = &broker.running().shared().telemetry.foreign;
    // ApiVersions of Kafka, and a request that begins like Hello.
    let of_kafka = [0, 0, 0, 10, 0, 18, 0, 3, 0, 0, 0, 1, 0xff, 0xff];
    let hello = [0, 0, 0, 10, 0, 0, 0, 1, 0, 0, 0, 1, 0xff, 0xff];
    for (address, request) in [
        (broker.address(), of_kafka),
        (broker.kafka_address(), hello),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&request).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        let warned = std::mem::take(&mut foreign.state.lock().warned);
        assert_eq!(warned.len(), 1, "{request:?}");
    }
    broker.shutdown().await.unwrap();
}
