//! Brokers that run, but cannot reach each other. These tests need root for the network namespaces.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::process::Stdio;

use futures_util::FutureExt as _;
use highwater_diagnosis::{ClusterSnapshot, State};
use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::command_line::command_at;
use highwater_tests::http;
use highwater_tests::namespaces::Link;
use highwater_tests::waiting::{DEADLINE, retry};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{Operator, Patient, has};

async fn start() -> (ClusterProcess, Patient) {
    let cluster =
        ClusterProcess::start_in_namespaces(3, &["groups.partitions=1", "kafka.listeners=off"]);
    let patient = Patient::at(cluster.address(0)).await;
    patient.create_with("orders", 3, 3).await;
    patient.becomes(State::Healthy).await;
    (cluster, patient)
}

/// Waits until the overview of a console has this text.
async fn console_shows(broker: SocketAddr, text: &'static str) {
    let mut console = Command::from(command_at(
        &broker.to_string(),
        "console --listen 127.0.0.1:0",
    ));
    let mut console = console
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(console.stdout.take().unwrap()).lines();
    let ready = timeout(DEADLINE, lines.next_line())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let address = ready.split('/').nth(2).unwrap().to_owned();
    let has_text = move || {
        let page = http::request(&address, "GET /", &[("Host", &address)], "").unwrap();
        page.body.contains(text).then_some(()).ok_or(page.body)
    };
    spawn_blocking(|| retry("the console names the link", has_text))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_link_between_brokers_that_is_cut_in_one_direction() {
    let (cluster, patient) = start().await;
    cluster.network().set_path(1, 2, Link::Cut);
    let evidence = "Broker 2 gets no answer to its calls to broker 3";
    for index in 0..3 {
        let operator = Operator::at(cluster.address(index));
        let finding = operator.finds("link-down", evidence).await;
        finding.advises("Repair the network between these brokers");
        operator.sees_unhealthy("link-down").await;
    }
    console_shows(cluster.address(0), evidence).await;

    cluster.network().set_path(1, 2, Link::Up);
    patient.operator.sees_cured("link-down").await;
    patient.becomes(State::Healthy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_suggests_removing_a_dead_broker_but_not_an_isolated_one() {
    let (mut cluster, patient) = start().await;
    let operator = &patient.operator;
    cluster.network().set_brokers_link(2, Link::Cut);
    let evidence = "Broker 3 is fenced, but it runs";
    let down = operator.finds("broker-down", evidence).await;
    assert!(down.fixes().is_empty(), "{down:?}");
    let evidence = "Broker 3 gets no answer to its calls to broker 1 and broker 2";
    for index in 0..3 {
        let operator = Operator::at(cluster.address(index));
        operator.finds("link-down", evidence).await;
    }

    cluster.kill(2);
    let evidence = "Broker 3 serves no clients";
    let down = operator.finds("broker-down", evidence).await;
    assert!(down.fixes()[0].contains("node remove 3"), "{down:?}");
    let is_only_down = |s: &ClusterSnapshot| has(s, "broker-down") && !has(s, "link-down");
    patient.until("only down", is_only_down).await;

    // It cannot register during the cut, and must name the links all the same.
    let mut restarted = cluster.spawn(2);
    let evidence = "Broker 3 gets no answer to its calls to broker 1 and broker 2";
    let named = AssertUnwindSafe(operator.finds("link-down", evidence))
        .catch_unwind()
        .await;
    restarted.kill().unwrap();
    restarted.wait().unwrap();
    assert!(named.is_ok());

    cluster.network().set_brokers_link(2, Link::Up);
    cluster.restart(2);
    operator.sees_cured("broker-down").await;
    operator.sees_cured("link-down").await;
}
