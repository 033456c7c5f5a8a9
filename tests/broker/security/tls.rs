//! TLS on the listeners of one broker, and its start.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, ClientConfig, ClientTls, NewTopic, NodeId, ProducerRecord, Start, Until,
};
use highwater_config::{BrokerConfig, ClientCertificates, SecurityMode};
use highwater_kafka::messages::api_versions::ApiVersionsRequest;
use highwater_security::pki::Holder;
use highwater_tests::embedded::assert_fails;
use highwater_tests::http::{self, get};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use highwater_tests::secured::{Secured, admin};
use rustls::{ClientConnection, StreamOwned};

async fn start(
    mode: SecurityMode,
    change: impl FnOnce(&mut BrokerConfig),
) -> (Secured, EmbeddedBroker) {
    let secured = Secured::default();
    let broker = EmbeddedBroker::start_with(|config| {
        secured.configure(config, mode);
        change(config);
    });
    let broker = broker.await.unwrap();
    (secured, broker)
}

async fn connect(address: impl ToString, config: ClientConfig) -> Result<Client, String> {
    let client = Client::builder().seed(address.to_string()).config(config);
    client.connect().await.map_err(|error| error.to_string())
}

async fn administrator(broker: &EmbeddedBroker, secured: &Secured) -> Client {
    let connected = connect(broker.address(), secured.client(&admin()));
    connected.await.unwrap()
}

fn encrypted(address: SocketAddr, secured: &Secured) -> StreamOwned<ClientConnection, TcpStream> {
    let config = secured.client(&admin()).tls.unwrap().config();
    let tls = ClientConnection::new(config, address.ip().into()).unwrap();
    StreamOwned::new(tls, TcpStream::connect(address).unwrap())
}

/// The value of the metric with this name and labels.
pub(crate) async fn metric(broker: &EmbeddedBroker, name: &str) -> i64 {
    let value = http::metric(broker.admin_address(), name).await;
    value.expect(name)
}

/// Sizes around those of a TLS record and of a write, and more at once than the socket holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_various_sizes_round_trip_over_tls() {
    let (secured, broker) = start(SecurityMode::On, |_| {}).await;
    let client = administrator(&broker, &secured).await;
    let topic = NewTopic::new("t");
    client.admin().create_topic(topic).await.unwrap();
    let sizes = [0, 1, 2047, 4096, 16_300, 16_384, 16_385, 131_000, 131_073].into_iter();
    let sizes = sizes.chain([1_000_003; 16]);
    let value = |(number, size): (usize, usize)| -> Bytes {
        (0..size).map(|at| (at % 251 + number) as u8).collect()
    };
    let values: Vec<_> = sizes.enumerate().map(value).collect();
    let producer = client.producer().build();
    let mut acks = Vec::new();
    for value in &values {
        let record = ProducerRecord::new("t", value.clone());
        acks.push(producer.enqueue(record).await.unwrap());
    }
    for ack in acks {
        ack.await.unwrap();
    }
    let reader = client.reader("t").start(Start::Beginning).until(Until::End);
    let (mut reader, mut expected) = (reader.build().await.unwrap(), values.iter());
    while let Some(batch) = reader.next_batch().await.unwrap() {
        for record in &batch {
            assert!(record.unwrap().value.unwrap()[..] == expected.next().unwrap()[..]);
        }
    }
    assert_eq!(expected.count(), 0);
}

#[tokio::test]
async fn a_tls_mismatch_gives_the_client_an_error_that_names_the_cause() {
    let demanded =
        |config: &mut BrokerConfig| config.tls.client_certificates = ClientCertificates::Demanded;
    let (secured, broker) = start(SecurityMode::On, demanded).await;
    let open = EmbeddedBroker::start().await.unwrap();
    let other = Secured::default();
    let trusting = |own| {
        let mut config = ClientConfig::default();
        let trust = secured.pki.broker_files(NodeId::new(1)).node_trust;
        config.tls = Some(ClientTls::from_files(trust, own).unwrap());
        config
    };
    let assert_told = async |address: &str, config: ClientConfig, words: &str| {
        assert_fails(connect(address, config).await, &[words]);
    };
    let (here, plain) = (broker.address().to_string(), open.address().to_string());
    let by_name = format!("localhost:{}", broker.address().port());
    assert_told(&here, ClientConfig::default(), "this port needs TLS").await;
    assert_told(&plain, secured.client(&admin()), "does not use TLS").await;
    let unsigned = "not signed by an authority in the trust file";
    assert_told(&here, other.client(&admin()), unsigned).await;
    assert_told(&by_name, secured.client(&admin()), "not valid for name").await;
    assert_told(&here, trusting(None), "demands a client certificate").await;
    let foreign = trusting(Some(other.pki.key_files(&admin())));
    assert_told(&here, foreign, "does not trust the authority").await;
}

#[tokio::test]
async fn listeners_accept_plaintext_as_well_as_tls_only_in_permissive_security_mode() {
    for mode in [SecurityMode::Permissive, SecurityMode::On] {
        let (secured, broker) = start(mode, |_| {}).await;
        let tls = secured.client(&admin()).tls.unwrap();
        let mut kafka = KafkaConnection::open(broker.kafka_address()).with_tls(&tls);
        let request = ApiVersionsRequest::default();
        assert!(!kafka.ask(&request, 0).api_keys.is_empty());

        let (mut https, mut response) =
            (encrypted(broker.admin_address(), &secured), String::new());
        let sent = b"GET /v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        https.write_all(sent).unwrap();
        https.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(get(broker.admin_address(), "/readyz").await.0, 200);

        let url = broker.schemas_url();
        let (scheme, registry) = url.split_once("://").unwrap();
        assert_eq!(scheme == "https", mode == SecurityMode::On);
        let mut https = encrypted(registry.parse().unwrap(), &secured);
        https
            .write_all(b"GET /subjects HTTP/1.1\r\nConnection: close\r\n\r\n")
            .unwrap();
        let response = std::io::read_to_string(https).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");

        let is_permissive = mode == SecurityMode::Permissive;
        let mut plain = KafkaConnection::open(broker.kafka_address());
        plain.send(&request, 0);
        assert_eq!(plain.frame().is_some(), is_permissive);
        let connected = connect(broker.address(), ClientConfig::default()).await;
        assert_eq!(connected.is_ok(), is_permissive);
        administrator(&broker, &secured).await;
        if is_permissive {
            assert_eq!(metric(&broker, "plain_text_connections_total").await, 2);
            let expiry = "tls_certificate_expiry_seconds{certificate=\"node\"}";
            let left = metric(&broker, expiry).await;
            assert_eq!(left / (24 * 3600), 372, "a year and a week");
        }
    }
}

#[tokio::test]
async fn slow_tls_handshakes_time_out_and_do_not_block_other_clients() {
    let limit = Duration::from_secs(3);
    let (secured, broker) = start(SecurityMode::On, |config| {
        config.network.handshake_timeout = limit;
    })
    .await;
    let stranger = [127, 0, 0, 9].into();
    let connect = |_| RawClient::connect_from(stranger, broker.address()).unwrap();
    let mut slow: Vec<_> = (0..100).map(connect).collect();
    let began = Instant::now();
    for one in &mut slow {
        // The start of a record of 512 bytes.
        one.stream().write_all(&[0x16, 3, 1, 2, 0]).unwrap();
    }
    administrator(&broker, &secured).await;
    let last = slow.last_mut().unwrap().stream();
    last.set_nonblocking(true).unwrap();
    let is_open = last.peek(&mut [0]).is_err();
    assert!(is_open, "the client had to wait for the slow ones");
    while !slow.is_empty() {
        let is_in_time = began.elapsed() < limit * 10;
        assert!(is_in_time, "a byte now and then keeps a handshake open");
        slow.retain_mut(|one| one.stream().write_all(&[1]).is_ok());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test]
async fn a_flood_of_tls_key_updates_closes_the_connection() {
    let patient =
        |config: &mut BrokerConfig| config.network.handshake_timeout = Duration::from_secs(600);
    let (secured, broker) = start(SecurityMode::On, patient).await;
    let mut stream = encrypted(broker.address(), &secured);
    // The start of a frame that never ends. rustls alone ends a connection after 32 updates without any data.
    stream.write_all(&[0, 3, 0, 0]).unwrap();
    let is_cut_off = (0..5000).any(|_| {
        for _ in 0..20 {
            stream.conn.refresh_traffic_keys().unwrap();
        }
        stream.write_all(&[0]).is_err() || stream.flush().is_err()
    });
    let wait_timeout = Some(Duration::from_secs(5));
    stream.sock.set_read_timeout(wait_timeout).unwrap();
    let end = stream.read(&mut [0]).map_err(|error| error.kind());
    assert!(is_cut_off || !matches!(end, Ok(1) | Err(std::io::ErrorKind::WouldBlock)));
}

#[tokio::test]
async fn a_non_loopback_listener_requires_an_explicit_security_mode() {
    let start = |mode| {
        EmbeddedBroker::start_with(move |config| {
            config.listen = "0.0.0.0:0".to_owned();
            config.security.mode = mode;
        })
    };
    assert_fails(start(None).await, &["--secure", "security.mode=off"]);
    let open = start(Some(SecurityMode::Off)).await.unwrap();
    assert_eq!(metric(&open, "security_mode{mode=\"off\"}").await, 1);
}

#[tokio::test]
async fn tls_startup_fails_with_another_nodes_certificate() {
    let secured = Secured::default();
    let mut broker = EmbeddedBroker::start().await.unwrap();
    broker.stop().await.unwrap();
    broker.configure(|config| {
        secured.configure(config, SecurityMode::Permissive);
        config.tls.broker_listen = Some("127.0.0.1:0".to_owned());
    });
    let two = Holder::Node(NodeId::new(2));
    secured.issue(&two, "127.0.0.1:1");
    let files = secured.pki.key_files(&two);
    broker.configure(|config| {
        config.tls.node_certificate = Some(files.certificate);
        config.tls.node_key = Some(files.key);
    });
    assert_fails(broker.restart().await, &["node"]);
}
