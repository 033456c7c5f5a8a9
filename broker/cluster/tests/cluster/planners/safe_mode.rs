//! When safe mode holds back moves.

use highwater_cluster::controller::safe_mode::SafeMode;
use highwater_protocol::metadata_record::MetadataRecord;

use super::cluster::*;

const SESSION_MS: u64 = 6_000;

/// Whether safe mode is on after it has observed the cluster at this time.
fn holds(mode: &mut SafeMode, cluster: &Cluster, now_ms: u64) -> bool {
    mode.observe(&cluster.image, &cluster.loads, now_ms);
    mode.reason().is_some()
}

/// A cluster whose controller has left safe mode.
fn settled(brokers: usize) -> (Cluster, SafeMode) {
    let cluster = Cluster::without_racks(brokers);
    let mut mode = SafeMode::at_activation(0, SESSION_MS);
    mode.observe(&cluster.image, &cluster.loads, 0);
    assert!(!holds(&mut mode, &cluster, SESSION_MS));
    (cluster, mode)
}

#[test]
fn a_new_controller_defers_replica_moves_until_brokers_are_stable_for_a_session_timeout() {
    let mut cluster = Cluster::without_racks(3);
    cluster.set(3, FENCED);
    let mut mode = SafeMode::at_activation(1_000, SESSION_MS);
    assert!(mode.reason().is_some());
    mode.observe(&cluster.image, &cluster.loads, 1_000);
    cluster.set(3, UP);
    mode.observe(&cluster.image, &cluster.loads, 5_000);
    mode.observe(&cluster.image, &cluster.loads, 5_000 + SESSION_MS - 1);
    assert_eq!(
        mode.reason().unwrap(),
        "safe mode: the controller became active a short while ago"
    );
    assert!(!holds(&mut mode, &cluster, 5_000 + SESSION_MS));
}

#[test]
fn a_new_controller_postpones_automatic_reassignments_while_a_broker_is_still_starting() {
    let mut cluster = Cluster::without_racks(3);
    cluster.set(3, FENCED);
    let mut mode = SafeMode::at_activation(0, SESSION_MS);
    mode.observe(&cluster.image, &cluster.loads, 0);
    // Node 3 is fenced but not silent: it is starting.
    mode.observe(&cluster.image, &cluster.loads, 10 * SESSION_MS);
    assert_eq!(
        mode.reason().unwrap(),
        "safe mode: the controller became active a short while ago; waiting for node 3"
    );
    cluster.load(3).absent_since_ms = Some(11 * SESSION_MS);
    assert!(holds(&mut mode, &cluster, 12 * SESSION_MS));
    assert!(!holds(&mut mode, &cluster, 12 * SESSION_MS + 1));
}

#[test]
fn automatic_reassignments_pause_if_more_than_a_third_of_the_brokers_fail_at_once() {
    let (mut cluster, mut mode) = settled(6);
    for id in [1, 2] {
        cluster.lose(id, 20_000);
        assert!(!holds(&mut mode, &cluster, 20_000));
    }
    // A third broker is lost, but more than a session timeout later.
    cluster.lose(3, 20_001 + SESSION_MS);
    assert!(!holds(&mut mode, &cluster, 20_001 + SESSION_MS));

    let (mut cluster, mut mode) = settled(6);
    for (id, now_ms) in [(1, 20_000), (2, 22_000), (3, 20_000 + SESSION_MS)] {
        cluster.lose(id, now_ms);
        mode.observe(&cluster.image, &cluster.loads, now_ms);
    }
    assert_eq!(
        mode.reason().unwrap(),
        "safe mode: 3 of 6 brokers were lost at once; waiting for node 1, 2, 3"
    );
    for id in [1, 2, 3] {
        cluster.comes_back(id);
    }
    assert!(holds(&mut mode, &cluster, 30_000));
    assert!(!holds(&mut mode, &cluster, 30_000 + SESSION_MS));
}

#[test]
fn controlled_shutdowns_do_not_pause_automatic_reassignments() {
    let (mut cluster, mut mode) = settled(3);
    for id in 1..=3 {
        cluster.set(id, STOPPING);
        mode.observe(&cluster.image, &cluster.loads, 20_000);
        let stopped = Flags {
            fenced: true,
            ..STOPPING
        };
        cluster.set(id, stopped);
        mode.observe(&cluster.image, &cluster.loads, 20_001);
    }
    assert_eq!(mode.reason(), None);
}

#[test]
fn removing_a_dead_broker_does_not_start_or_extend_a_pause_of_automatic_reassignments() {
    for (brokers, is_held) in [(3, false), (2, true)] {
        let (mut cluster, mut mode) = settled(brokers);
        cluster.lose(2, 20_000);
        assert_eq!(holds(&mut mode, &cluster, 20_000), is_held);
        cluster.apply(&MetadataRecord::NodeRemoved { node_id: node(2) });
        assert_eq!(holds(&mut mode, &cluster, 21_000), is_held);
        assert!(!holds(&mut mode, &cluster, 20_000 + SESSION_MS));
    }
}
