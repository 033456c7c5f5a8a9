//! Data and brokers of releases before 0.4.0.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::{decode_request_header, encode_response};
use highwater_protocol::ids::{ClusterId, DirectoryId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{ApiRange, BrokerEndpoint, DiscoverResponse, HelloResponse};
use highwater_protocol::metadata_version::FLOOR;
use highwater_rig::{Cleanup, Cluster, Launch};
use highwater_tests::broker_process::refused;
use highwater_tests::cluster_process::free_addresses;

use super::fixtures::{Fixture, files, for_all};
use super::releases_dir;
use super::workdir::reach;

/// The lines of the log before and after the raise.
const RAISING: &str = "raising metadata.version";
const RAISED: &str = "the raised metadata.version is in force";

/// Answers the first request of a connection as node 2 does with release 0.3.0.
fn respond_as_older_broker(mut socket: TcpStream, cluster_id: ClusterId) -> std::io::Result<()> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame)?;
    let header = decode_request_header(&mut Decoder::new(frame.into())).unwrap();
    let node_id = NodeId::new(2);
    let response = if header.api == Api::Discover.code() {
        let found = DiscoverResponse {
            incarnation: IncarnationId::from_bytes([2; 16]),
            directory: DirectoryId::from_bytes([2; 16]),
            cluster_id: Some(cluster_id),
            node_id: Some(node_id),
            controller: Some(BrokerEndpoint {
                node_id,
                host: "127.0.0.1".to_owned(),
                port: socket.local_addr()?.port(),
                rack: None,
            }),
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
    socket.write_all(&response.concat())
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
            let _ = respond_as_older_broker(socket, cluster);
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

/// Starts brokers, and kills all when the first logs `words`. Returns false if one has served without that.
fn kill_at(launches: &[Launch], words: &'static str) -> bool {
    let (sender, seen) = mpsc::channel();
    let mut children = Vec::new();
    for launch in launches {
        let mut command = launch.command();
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (log, sender) = (BufReader::new(child.stderr.take().unwrap()), sender.clone());
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                if line.contains(words) || line.contains("broker serves clients") {
                    // Only the first one is awaited.
                    let _ = sender.send(line.contains(words));
                }
            }
        });
        children.push(child);
    }
    drop(sender);
    let outcome = seen.recv_timeout(Duration::from_secs(60));
    for child in &mut children {
        child.kill().unwrap();
    }
    for child in &mut children {
        child.wait().unwrap();
    }
    outcome.expect("a broker raises the version or serves")
}

/// Brings a fixture to the floor although its brokers are killed when one logs `words`, and although the last broker of a
/// cluster is missing until the others serve. Returns the version then; `None` if the fixture needs no raise.
fn raise_under_faults(fixture: &Fixture, words: &'static str) -> Option<u16> {
    let mut launches = fixture.launches();
    let missing = if launches.len() > 2 {
        launches.pop()
    } else {
        None
    };
    if launches.is_empty() || !kill_at(&launches, words) {
        return None;
    }
    let cluster = Cluster::start(launches, &Cleanup::default());
    let mut cluster = cluster.unwrap_or_else(|error| panic!("{}: {error}", fixture.name));
    let reach = reach(&cluster);
    let version = fixture.version(&reach);
    if let Some(missing) = missing {
        let added = cluster.add(missing);
        added.unwrap_or_else(|error| panic!("{}: {error}", fixture.name));
    }
    fixture.work.await_health(&cluster);
    fixture.assert("preparation", &fixture.expected["prepare"], &reach);
    fixture.assert_whole("after the kill", &reach);
    fixture.assert("new records", &fixture.expected["then"], &reach);
    Some(version)
}

#[test]
fn old_data_reaches_the_floor_despite_a_kill_and_a_missing_broker() {
    for (name, words) in [("cluster", RAISING), ("clean", RAISED)] {
        let fixture = Fixture::unpack(&releases_dir().join("07874dc"), name);
        assert_eq!(raise_under_faults(&fixture, words), Some(FLOOR.get()));
    }
}

#[test]
#[ignore = "starts every fixture four times; .ci/rolling-upgrade runs it"]
fn every_fixture_reaches_the_floor_despite_a_kill_and_a_missing_broker() {
    for words in [RAISING, RAISED] {
        for_all(|fixture| {
            let expected = FLOOR.get() + u16::from(fixture.name.ends_with("/reserved"));
            if let Some(version) = raise_under_faults(fixture, words) {
                assert_eq!(version, expected, "{}", fixture.name);
            }
        });
    }
}
