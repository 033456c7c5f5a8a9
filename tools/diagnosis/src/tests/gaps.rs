//! A check that has not seen the whole cluster does not pass.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use highwater_client::{NewQueue, NewTopic, NodeId, Offset};

use super::{Patient, WITHIN, find, partition};
use crate::{ClusterSnapshot, Gap, Groups, Report, Scope, State, Subject, TopicLimits};

const LATE: Gap = Gap::TimedOut(Duration::from_secs(2));

const OF_GROUPS: [&str; 5] = [
    "group-abandoned",
    "group-stuck",
    "group-behind",
    "group-overtaken",
    "group-left-topic",
];

/// The checks that are not made after a change.
fn unchecked(
    snapshot: &ClusterSnapshot,
    change: impl FnOnce(&mut ClusterSnapshot),
) -> Vec<&'static str> {
    let mut snapshot = snapshot.clone();
    change(&mut snapshot);
    let report = Report::of(&snapshot);
    let codes: Vec<_> = report.unchecked.iter().map(|one| one.code).collect();
    assert!(report.passed.iter().all(|code| !codes.contains(code)));
    codes
}

async fn commit(patient: &Patient, groups: &[String], offset: u64) {
    let admin = patient.client.admin();
    let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(offset))]);
    for some in groups.chunks(50) {
        let commits = some.iter().map(|g| admin.set_group_offsets(g, &offsets));
        try_join_all(commits).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_is_reported_as_not_run_if_a_response_it_needs_is_missing() {
    let (_broker, patient) =
        Patient::start(|config| config.coordinators.group_partitions = 1).await;
    patient.create(NewTopic::new("orders")).await;
    commit(&patient, &["billing".to_owned()], 0).await;
    let mail = NewQueue::new("mail").topic("orders");
    patient.client.admin().create_queue(mail).await.unwrap();
    patient.write("orders", 1).await;
    let well = patient.is_well().await;

    let of_queues = crate::checks().map(|check| check.code);
    let of_queues = Vec::from_iter(of_queues.filter(|code| code.starts_with("queue-")));
    let codes = unchecked(&well, |s| s.queues.as_mut().unwrap().views.clear());
    assert_eq!(codes, of_queues);
    let codes = unchecked(&well, |s| {
        s.queues.as_mut().unwrap().limits = TopicLimits::default();
    });
    assert_eq!(
        codes,
        ["queue-loses-jobs", "queue-expiring", "queue-holds-records"]
    );

    let of_groups = |change: fn(&mut Groups)| {
        unchecked(&well, |snapshot| change(snapshot.groups.as_mut().unwrap()))
    };
    let without_list = of_groups(|all| all.missing.push((NodeId::new(2), LATE)));
    assert_eq!(without_list, OF_GROUPS);
    assert_eq!(of_groups(|all| all.loading = 1), OF_GROUPS);
    let without_offsets = of_groups(|all| all.groups[0].positions = Err(LATE));
    assert_eq!(without_offsets, OF_GROUPS);
    let without_age = of_groups(|all| all.groups[0].positions.as_mut().unwrap()[0].waiting = None);
    assert_eq!(without_age, OF_GROUPS);

    let codes = unchecked(&well, |s| s.transactions.as_mut().unwrap().loading = 1);
    assert_eq!(codes, ["transaction-stuck"]);
    let codes = unchecked(&well, |s| {
        let tiers = s.tiers.as_mut().unwrap();
        tiers.missing.push((NodeId::new(2), LATE));
    });
    let of_tiers = crate::checks().map(|check| check.code);
    assert_eq!(
        codes,
        Vec::from_iter(of_tiers.filter(|code| code.starts_with("tier-")))
    );
    let codes = unchecked(&well, |s| s.isr_mins_gap = Some(LATE));
    assert_eq!(codes, ["below-min-isr"]);
    let codes = unchecked(&well, |s| s.loads.extend([(NodeId::new(2), Err(LATE))]));
    assert!(codes.contains(&"clock-skew"), "{codes:?}");
    let codes = unchecked(&well, |s| s.cluster = Err(LATE));
    assert!(codes.contains(&"no-controller"), "{codes:?}");
    assert!(codes.contains(&"partition-offline"), "{codes:?}");

    let mut snapshot = well;
    snapshot.cluster = Err(LATE);
    assert_eq!(Report::of(&snapshot).verdict.state, State::Unknown);
    for reading in snapshot.loads.values_mut().flatten() {
        let mut metrics = reading.load.metrics.iter_mut();
        let known = metrics.find(|one| one.name == "quorum_leader_known");
        known.unwrap().value = "0".to_owned();
    }
    assert!(find(&snapshot, "no-controller").is_some());
    assert_eq!(Report::of(&snapshot).verdict.state, State::Impaired);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_group_is_detected_among_a_thousand_caught_up_groups() {
    let (broker, patient) = Patient::start(|config| config.coordinators.group_partitions = 1).await;
    patient.create(NewTopic::new("orders")).await;
    patient.write("orders", 1).await;
    commit(&patient, &["last".to_owned()], 0).await;
    let finished: Vec<_> = (0..1000).map(|n| format!("finished-{n}")).collect();
    commit(&patient, &finished, 1).await;
    broker.running().jump_clock(6 * 60_000);
    let finding = patient.has("group-abandoned", "1 record behind").await;
    assert_eq!(finding.subjects, [Subject::Group("last".to_owned())]);

    let mut scope = Scope::OVERVIEW;
    scope.deadline = WITHIN;
    let report = Report::of(&patient.snapshot_taker.snapshot(&scope).await);
    let mut unchecked = report.unchecked.iter();
    let abandoned = unchecked.find(|one| one.code == "group-abandoned");
    let reason = &abandoned.unwrap().reason;
    assert_eq!(reason, "the lag of 1 group was not measured");
}
