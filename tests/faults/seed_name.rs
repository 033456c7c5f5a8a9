//! One host name as the only seed of all brokers, as a headless Service gives. Each broker has its own `/etc/hosts`, in a
//! mount namespace, so no look-up leaves the machine.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use highwater_broker::free_loopback_addresses;
use highwater_rig::{ClusterPlan, node_of};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{run, start_cluster};
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::{retry, until};

const NAME: &str = "brokers.test";

const SETTINGS: [&str; 3] = [
    "heal.disk.max.percent=100",
    "kafka.listeners=off",
    "storage.journal.bytes=1MiB",
];

/// Three free addresses with the same port, because a seed has only one.
fn addresses_with_one_port() -> io::Result<Vec<SocketAddr>> {
    let mut addresses = free_loopback_addresses(3)?;
    let port = addresses[0].port();
    for address in &mut addresses {
        address.set_port(port);
        drop(TcpListener::bind(*address)?);
    }
    Ok(addresses)
}

/// The command prefix for a broker whose hosts file, at `path`, gives the name these addresses.
fn resolving_to(addresses: &[SocketAddr], path: &Path) -> Vec<String> {
    let line = |address: &SocketAddr| format!("{} {NAME}\n", address.ip());
    let lines: String = addresses.iter().map(line).collect();
    std::fs::write(path, format!("127.0.0.1 localhost\n{lines}")).unwrap();
    // Without the variable, `/etc/host.conf` decides whether glibc reads on after the first line with the name.
    let script = "mount --bind \"$0\" /etc/hosts && exec env RESOLV_MULTI=on \"$@\"";
    let path = path.to_str().unwrap();
    let prefix = ["unshare", "--mount", "sh", "-c", script, path];
    prefix.map(str::to_owned).to_vec()
}

#[test]
fn three_brokers_seeded_with_a_single_dns_name_form_one_healthy_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = retry("one port is free three times", addresses_with_one_port);
    let plan = ClusterPlan {
        program: binary(),
        dir: dir.path(),
        seeds: &[format!("{NAME}:{}", addresses[0].port())],
        settings: &SETTINGS.map(str::to_owned),
    };
    let launches = addresses.iter().enumerate().map(|(index, address)| {
        // Its own address comes first, so a broker that asked only that one would take itself for the first seed.
        let mut response = addresses.clone();
        response.rotate_left(index);
        let prefix = resolving_to(&response, &dir.path().join(format!("hosts-{index}")));
        let launch = plan.launch(node_of(index).get(), &address.to_string());
        launch.behind(&prefix)
    });
    let _cluster = start_cluster(launches.collect());

    let describe = |address: SocketAddr| RawClient::hello(address).describe_cluster();
    let cluster_id = describe(addresses[0]).cluster_id;
    for &address in &addresses {
        assert_eq!(describe(address).cluster_id, cluster_id, "{address}");
        until("three brokers vote", || {
            let brokers = describe(address).brokers;
            brokers.iter().filter(|broker| broker.voter).count() == 3
        });
    }
    let wait = "cluster health --wait healthy --timeout 55s -o json";
    let health = run(&format!("{wait} -b {}", addresses[0])).json();
    assert_eq!(health["brokers"], 3, "{health}");
}
