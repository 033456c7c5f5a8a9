//! Data and brokers of releases before 0.4.0.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::{decode_request_header, encode_response};
use highwater_protocol::ids::{ClusterId, DirectoryId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{ApiRange, DiscoverResponse, HelloResponse};
use highwater_tests::broker_process::refused;
use highwater_tests::cluster_process::free_addresses;

use super::fixtures::{Fixture, files};
use super::releases_dir;

/// Answers the first request of a connection as node 2 does with release 0.3.0.
fn answer_as_older_broker(mut socket: TcpStream, cluster_id: ClusterId) -> std::io::Result<()> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame)?;
    let header = decode_request_header(&mut Decoder::new(frame.into())).unwrap();
    let node_id = NodeId::new(2);
    let answer = if header.api == Api::Discover.code() {
        let found = DiscoverResponse {
            incarnation: IncarnationId::from_bytes([2; 16]),
            directory: DirectoryId::from_bytes([2; 16]),
            cluster_id: Some(cluster_id),
            node_id: Some(node_id),
            controller: Some(node_id),
            quorum: QuorumGeneration::ZERO,
        };
        encode_response(&found, header.version, header.correlation)
    } else {
        let hello = HelloResponse {
            cluster_id,
            node_id,
            broker_version: "0.3.0".to_owned(),
            apis: vec![ApiRange {
                api: Api::BrokerHeartbeat.code(),
                version_min: 1,
                version_max: 3,
            }],
            frame_bytes_max: 1 << 20,
            in_flight_bytes_max: 1 << 20,
            in_flight_requests_max: 16,
            auth_mechanisms: Vec::new(),
        };
        encode_response(&hello, header.version, header.correlation)
    };
    socket.write_all(&answer.concat())
}

fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
    files(dir).into_iter().map(read).collect()
}

#[test]
fn a_broker_that_meets_one_of_release_0_3_names_the_way_and_writes_nothing() {
    let fixture = Fixture::unpack(&releases_dir().join("40ac0fc3"), "cluster");
    let node = fixture.work.path().join("node-1");
    let identity = std::fs::read_to_string(node.join("identity")).unwrap();
    let cluster = identity
        .lines()
        .find_map(|line| line.strip_prefix("cluster = "));
    let cluster: ClusterId = cluster.unwrap().parse().unwrap();
    let older = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = older.local_addr().unwrap();
    std::thread::spawn(move || {
        for socket in older.incoming().flatten() {
            // The broker may have given up already.
            let _ = answer_as_older_broker(socket, cluster);
        }
    });
    let before = content(&node);
    // An empty directory does not join either.
    for name in ["node-1", "empty"] {
        let launch = fixture.work.launch(name, &free_addresses(1)[0]);
        let log = refused(&launch.settings([format!("cluster.seeds={address}")]));
        let names_it = log.contains(&format!("{address} runs release 0.3.0"));
        assert!(
            names_it && log.contains("upgrade all of them to 0.4.0"),
            "{log}"
        );
    }
    assert!(content(&node) == before);
}
