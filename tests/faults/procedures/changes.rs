//! Steps that form and change a cluster.

use std::fs::{self, File};
use std::io::Write as _;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, MoveThrottle, ThrottleKind};
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::metadata_version::MetadataVersions;
use serde_json::{Value, json};

use super::page::{Mode, Script};
use super::site::{Site, all_have, items, nodes_where};

pub(super) const FORM: &str = "Form a cluster";
pub(super) const ADD: &str = "Add a node";
pub(super) const RESTART: &str = "Rolling restart";

const NEWEST: MetadataVersion = MetadataVersions::KNOWN.highest;
const ORDERS: &str = "partition list orders";

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(future)
}

/// Runs the commands of "Form a cluster". For a closed one, the page shows only the first broker.
fn start_three(site: &mut Site, script: &mut Script) {
    for line in script.rest() {
        site.run(&line);
        if line.contains("pki/node-1/") {
            site.run(&line.replace("node-1", "node-2"));
            site.run(&line.replace("node-1", "node-3"));
        }
    }
}

fn voters(list: &Value) -> Vec<u32> {
    nodes_where(list, |node| node["voter"] == true)
}

pub(super) fn form(site: &mut Site, script: &mut Script) {
    start_three(site, script);
    site.until("node list", |list| voters(list) == [1, 2, 3]);
    site.until_healthy();
    site.run("highwater topic create orders -p 4");
    site.until(ORDERS, |list| all_have(list, 3));
}

/// The broker begins with the formats of the previous build, so that there is something to upgrade later.
pub(super) fn grow(site: &mut Site, script: &mut Script) {
    block_on(async {
        let previous = MetadataVersion::new(NEWEST.get() - 1);
        let mut old = EmbeddedBroker::start_build(previous).await.unwrap();
        old.stop().await.unwrap();
        let mut copy = std::process::Command::new("cp");
        copy.arg("-a").arg(old.data_dir()).arg(site.path("data-1"));
        assert!(copy.status().unwrap().success());
    });
    let alone = "highwater broker --node-id 1 --data-dir /data --listen 10.0.0.1:7171";
    match site.mode {
        Mode::Open => site.run(alone),
        Mode::Closed => {
            site.run(&format!("{alone} --secure"));
            site.run("export HIGHWATER_CLIENT_CONFIG=data-1/security/user-admin/client.toml")
        }
    };
    site.run("highwater topic create orders -p 4");
    site.write_and_check_records();
    site.run("highwater consume orders -g billing -o start -e");
    let mut form = Script::of(FORM, site.mode);
    if site.mode == Mode::Closed {
        site.run("cp -a data-1/security/user-admin early-client");
    }
    site.stop(1);

    let grow = script.take("cluster grow");
    if site.mode == Mode::Closed {
        form.take(&script.quoted("security init"));
        script.fill("/data", "data-1");
        site.run_all(&script.rest());
    }
    start_three(site, &mut form);
    site.run(&grow);
    for topic in ["orders", "__offsets"] {
        let subcommand = format!("partition list {topic}");
        site.until(&subcommand, |list| all_have(list, 3));
    }
    site.until("node list", |list| {
        voters(list) == [1, 2, 3] && nodes_where(list, |node| node["leaders"] == 0).is_empty()
    });
    assert_eq!(
        site.json("cluster grow")["raised"],
        json!([]),
        "a repetition"
    );
    let too_many = site.attempt("highwater cluster grow --replicas 4 --timeout 1s", "");
    too_many.fails(3);
    if site.mode == Mode::Closed {
        site.run("highwater topic list --client-config early-client/client.toml");
    }
}

pub(super) fn add(site: &mut Site, script: &mut Script) {
    site.run_all(&script.rest());
    site.until("node list", |list| {
        nodes_where(list, |node| node["replicas"] != 0) == [1, 2, 3, 4]
    });
    site.run("highwater balance status -w");
}

/// A throttle of 0 holds the moves, so that they can be cancelled. The next step removes it.
pub(super) fn move_partitions(site: &mut Site, script: &mut Script) {
    site.run("highwater partition move orders/0=4,1,2 --wait");
    block_on(async {
        let client = Client::builder().config(site.client_config()).connect();
        let admin = client.await.unwrap().admin();
        let pause = MoveThrottle {
            node_id: None,
            kind: ThrottleKind::Follower,
            bytes_per_second: Some(0),
        };
        admin.alter_throttles([pause]).await.unwrap();
    });
    site.run(&script.take("orders/0="));
    site.until(ORDERS, |list| list[0]["adding"] == json!([3]));
    site.run(&script.take("--cancel"));
    site.until(ORDERS, |list| list[0]["replicas"] == json!([1, 2, 4]));
    site.run(&script.take("elect"));
    site.until(ORDERS, |list| list[0]["leader"] == 1);
    site.run(&script.take("--to"));
    site.until(ORDERS, |list| list[0]["leader"] == 2);
    site.run_all(&script.rest());
    site.until(ORDERS, |list| all_have(list, 3));
}

pub(super) fn unthrottle(site: &mut Site, script: &mut Script) {
    let status = site.run(&script.take("status"));
    assert!(status.contains("receiving"), "{status}");
    site.run_all(&script.rest());
    site.until("balance status", |now| now["throttles"] == json!([]));
}

pub(super) fn set_replicas(site: &mut Site, script: &mut Script) {
    site.run("highwater topic set-replicas orders --to 2");
    site.until(ORDERS, |list| all_have(list, 2));
    site.run_all(&script.rest());
    site.until(ORDERS, |list| all_have(list, 3));
}

pub(super) fn take_away(site: &mut Site, script: &mut Script) {
    site.run_all(&script.rest());
    site.until("node list", |list| {
        items(list).len() == 3 && voters(list) == [1, 2, 3]
    });
    site.until_healthy();
    site.until(ORDERS, |list| all_have(list, 3));
}

pub(super) fn change_address(site: &mut Site, script: &mut Script) {
    site.stop(3);
    match site.mode {
        Mode::Open => {
            let line = site.launches[&3].replace("--listen 10.0.0.3", "--listen 10.0.0.6");
            site.launches.insert(3, line);
        }
        Mode::Closed => {
            site.run(&script.quoted("highwater security issue"));
            let file = site.path(&site.config_file(3));
            let address = |host| site.localize(&format!("listen = \"{host}:7171\""));
            let text = fs::read_to_string(&file).unwrap();
            let text = text.replace(&address("10.0.0.3"), &address("10.0.0.6"));
            fs::write(file, text).unwrap();
        }
    }
    site.start(3);
    site.until_healthy();
    let host = site.localize("10.0.0.6");
    site.until("node list", |list| {
        nodes_where(list, |node| node["host"] == host) == [3]
    });
    let quorum = site.run("highwater cluster quorum");
    assert!(quorum.contains(&format!("{host}:7171")), "{quorum}");
    // So that the next records go to the new address.
    site.run("highwater partition elect orders/0 --to 3");
}

fn restart_one(site: &mut Site, lines: &[String], node: u32) {
    for line in lines {
        site.run(&line.replace("node1", &format!("node{node}")));
    }
}

pub(super) fn restart(site: &mut Site, script: &mut Script) {
    let lines = script.rest();
    let epochs =
        |list: &Value| Vec::from_iter(items(list).iter().map(|node| node["broker_epoch"].clone()));
    let before = epochs(&site.json("node list"));
    for node in 1..=3 {
        restart_one(site, &lines, node);
    }
    site.until("node list", |list| {
        epochs(list).iter().all(|epoch| !before.contains(epoch))
    });
}

/// The rolling restart is the previous step.
pub(super) fn upgrade(site: &mut Site, script: &mut Script) {
    let before = site.json("cluster info");
    assert_eq!(before["metadata_version"], NEWEST.get() - 1);
    site.run(&script.quoted("highwater cluster upgrade"));
    site.until("cluster info", |now| {
        now["metadata_version"] == NEWEST.get()
    });
}

pub(super) fn change_setting(site: &mut Site, script: &mut Script) {
    let (check, compare) = (script.take("config check"), script.take("cluster settings"));
    let restart = Script::of(RESTART, site.mode).rest();
    for node in 1..=3 {
        let name = site.config_file(node);
        let path = site.path(&name);
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        writeln!(file, "heal.after = \"47m\"").unwrap();
        site.run(&check.replace("highwater.toml", &name));
        restart_one(site, &restart, node);
        if node == 1 {
            site.attempt(&compare, "").fails(2);
        }
    }
    let agreed = site.run(&compare);
    assert!(agreed.contains("47m"), "{agreed}");
}
