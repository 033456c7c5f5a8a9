//! Addresses that fail only from where the snapshot is taken are no findings.

use std::time::Duration;

use super::{Patient, find};
use crate::ClusterSnapshot;
use crate::report::{Report, State};
use crate::snapshot::addresses::Step;

fn codes(snapshot: &ClusterSnapshot) -> Vec<&'static str> {
    let all = [
        "dns-failing",
        "address-unreachable",
        "address-wrong",
        "certificate-unfit",
    ];
    all.into_iter()
        .filter(|code| find(snapshot, code).is_some())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_listener_for_another_network_is_no_finding_while_one_works() {
    let (_broker, patient) = Patient::start(|_| {}).await;
    let mut well = patient.is_well().await;
    for reading in well.loads.values_mut().flatten() {
        reading.load.is_loopback = false;
    }
    let with = |step: Step, is_loopback: bool, is_alone: bool| {
        let mut snapshot = well.clone();
        let probes = snapshot.addresses.as_mut().unwrap();
        if !is_alone {
            probes.push(probes[1].clone());
        }
        probes[1].outcome = Err((step, String::new()));
        probes[1].is_loopback = is_loopback;
        let is_healthy = Report::of(&snapshot).verdict.state == State::Healthy;
        assert_eq!(is_healthy, codes(&snapshot).is_empty());
        codes(&snapshot)
    };
    for step in [Step::LookUp, Step::Connection, Step::Response] {
        assert!(with(step, false, false).is_empty());
        assert!(with(step, false, true).contains(&"address-unreachable"));
    }
    for (step, code) in [
        (Step::Identity, "address-wrong"),
        (Step::Certificate, "certificate-unfit"),
    ] {
        assert!(with(step, true, false).is_empty());
        assert_eq!(with(step, true, true), [code]);
        assert_eq!(with(step, false, false), [code]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_look_ups_are_reported_for_this_machine_and_for_brokers() {
    let (_broker, patient) = Patient::start(|_| {}).await;
    let mut snapshot = patient.is_well().await;
    let evidence = |snapshot: &ClusterSnapshot| find(snapshot, "dns-failing").unwrap().evidence;
    snapshot.addresses.as_mut().unwrap()[0].look_up = Duration::from_secs(3);
    assert!(evidence(&snapshot).contains("on this machine takes 3s"));
    for reading in snapshot.loads.values_mut().flatten() {
        let mut metrics = reading.load.metrics.iter_mut();
        let failing = metrics.find(|one| one.name == "dns_failing_names");
        failing.unwrap().value = "2".to_owned();
    }
    assert!(evidence(&snapshot).contains("dials 2 names"));
}
