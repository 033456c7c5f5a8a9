//! `highwater cluster`, `node` and `partition`.

use highwater_tests::command_line::{Broker, launches, run, start_cluster};

use crate::output::{Outcome as _, len};
use crate::shell::{Cli as _, SESSION_FOR_SLOW_DISK, with_topic};

#[test]
fn a_new_cluster_is_healthy_only_with_all_its_brokers_and_voters() {
    let dir = tempfile::tempdir().unwrap();
    let launches = launches(dir.path(), 3, &[]);
    let first = launches[0].listen().to_owned();
    let at = first.as_str();
    let starting = std::thread::spawn(move || start_cluster(launches));
    let health = run(&format!(
        "cluster health --wait healthy --timeout 55s -b {at}"
    ));
    let quorum = run(&format!("cluster quorum -o json -b {at}"));
    let created = run(&format!("topic create t -r 3 -b {at}"));
    let _cluster = starting.join().unwrap();
    health.ok();
    created.ok();
    let quorum = quorum.json();
    let members = quorum["members"].as_array().unwrap();
    let voters = members.iter().filter(|member| member["voter"] == true);
    assert_eq!(voters.count(), 3, "{quorum}");
}

#[test]
fn cluster_health_reports_a_single_broker_cluster_as_healthy() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--set", SESSION_FOR_SLOW_DISK]);
    broker.ok("topic create orders -p 3");
    let health = broker.json("cluster health -o json");
    assert_eq!(health["state"], "healthy", "{health}");
    assert_eq!(health["partitions"], 3);
    assert_eq!(health["under_replicated"], 0);
    let text = broker.ok("cluster health --wait healthy --timeout 10s");
    assert!(text.starts_with("state             healthy\n"), "{text}");
}

#[test]
fn waiting_for_a_cluster_that_is_not_there_times_out() {
    let run = run("cluster health --wait healthy --timeout 1s -b 127.0.0.1:1");
    run.fails_with(1, "127.0.0.1:1");
}

#[test]
fn node_list_and_node_describe_show_a_broker_and_its_partitions() {
    let broker = with_topic("orders -p 2");
    let nodes = broker.json("node list -o json");
    assert_eq!(len(&nodes), 1);
    let id = nodes[0]["node_id"].to_string();
    let node = broker.json(&format!("node describe {id} -o json"));
    assert_eq!(len(&node["partitions"]), 2, "{node}");
    assert_eq!(node["partitions"][0]["leads"], true);
    broker.prints(&format!("node describe {id}"), "orders/1   leader  yes");
    broker.refuses("node describe 99", 5, "node 99");
}

#[test]
fn partition_elect_names_the_leader() {
    let broker = with_topic("orders -p 1");
    for how in ["--preferred", "--to 1"] {
        let line = format!("partition elect orders/0 {how}");
        assert_eq!(broker.ok(&line), "orders/0 has its leader: node 1\n");
    }
}

#[test]
fn partition_list_filters_by_topic_and_by_health_condition() {
    let broker = with_topic("a b -p 2");
    let all = broker.json("partition list -o json");
    assert_eq!(len(&all), 4);
    let of_b = broker.json("partition list b -o json");
    assert_eq!(of_b[0]["topic"], "b");
    assert_eq!(of_b[0]["condition"], "healthy");
    for only in ["under-replicated", "offline", "at-min-isr", "moving"] {
        let none = broker.run(&format!("partition list --only {only} -o json"));
        assert_eq!(len(&none.json()), 0, "{only}");
    }
    broker.fails("partition list nowhere", 5);
}
