use highwater_protocol::ids::{BrokerEpoch, TopicName};

use super::*;
use crate::controller::test_cluster::{TestCluster, incarnation, node, registered, set_fenced};
use crate::metadata::image::PartitionImage;

const SESSION: u64 = 6_000;

/// Registered and unfenced brokers, in the incarnation of their id.
fn image(ids: &[u32]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for id in ids {
        image.apply(&registered(*id, 1, "h")).unwrap();
        set_fenced(&mut image, *id, false);
    }
    image
}

/// The brokers whose session of the usual length is over.
fn expired(registry: &BrokerRegistry, image: &ClusterImage, now_ms: u64) -> Vec<u32> {
    let expired = registry.expired(image, now_ms, SESSION);
    expired.iter().map(|id| id.get()).collect()
}

fn beat(id: u32) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        node_id: node(id),
        broker_epoch: BrokerEpoch::new(1),
        metadata_index: 10,
        wants_fence: false,
        wants_shutdown: false,
        offline: Vec::new(),
        to_rebuild: Vec::new(),
        log_bytes: 5,
        disk_free_bytes: 6,
        disk_total_bytes: 7,
        clock: None,
        disk: None,
        settings: None,
    }
}

fn active(image: &ClusterImage, now_ms: u64) -> BrokerRegistry {
    let mut registry = BrokerRegistry::default();
    registry.activate(image, node(1), incarnation(1), now_ms);
    registry
}

#[test]
fn a_disk_that_is_not_measured_yet_is_unknown_rather_than_full() {
    let mut registry = active(&image(&[1, 2]), 0);
    let first = BrokerHeartbeatRequest {
        disk_free_bytes: 0,
        disk_total_bytes: 0,
        ..beat(2)
    };
    registry.touch(&first, 1);
    let vitals = registry.vitals(node(2)).unwrap();
    assert_eq!(
        (vitals.disk_free_bytes, vitals.disk_total_bytes),
        (None, None)
    );
}

#[test]
fn a_new_controller_gives_every_broker_a_full_session_timeout() {
    let image = image(&[1, 2, 3]);
    let mut registry = active(&image, 100_000);
    assert!(expired(&registry, &image, 100_000 + SESSION - 1).is_empty());
    assert_eq!(
        registry.silent_ms(node(2), 100_500),
        None,
        "no heartbeat yet"
    );
    registry.touch(&beat(2), 100_500);
    assert_eq!(expired(&registry, &image, 100_000 + SESSION), [1, 3]);
    assert_eq!(expired(&registry, &image, 100_500 + SESSION), [1, 2, 3]);
    assert_eq!(registry.silent_ms(node(2), 101_000), Some(500));
    let vitals = registry.vitals(node(2)).unwrap();
    assert_eq!((vitals.log_bytes, vitals.disk_free_bytes), (5, Some(6)));

    // A late heartbeat does not shorten the session.
    registry.touch(&beat(2), 100_200);
    assert_eq!(registry.silent_ms(node(2), 101_000), Some(500));
}

#[test]
fn session_expiry_skips_brokers_that_are_already_fenced() {
    let mut image = image(&[1, 2]);
    let registry = active(&image, 0);
    set_fenced(&mut image, 2, true);
    assert_eq!(expired(&registry, &image, SESSION), [1]);
    set_fenced(&mut image, 1, true);
    assert_eq!(registry.expired(&image, SESSION, SESSION), []);
}

#[test]
fn broker_sessions_do_not_expire_because_the_controller_process_was_paused() {
    let mut image = image(&[1, 2, 3]);
    set_fenced(&mut image, 3, true);
    let mut registry = active(&image, 0);
    registry.ended(node(3));
    assert_eq!(registry.expired(&image, 5000, 1000), [node(1), node(2)]);
    registry.stood_still(5000);
    assert!(registry.expired(&image, 5999, 1000).is_empty());
    assert_eq!(registry.expired(&image, 6000, 1000), [node(1), node(2)]);
    assert!(registry.is_alive(node(1), 5999, 1000));
    assert!(
        !registry.is_alive(node(3), 5999, 1000),
        "a session that was over stays over"
    );
}

#[test]
fn a_heartbeat_from_a_broker_that_is_being_fenced_does_not_cancel_the_fencing() {
    let image = image(&[1, 2]);
    let mut registry = active(&image, 1_000);
    registry.fencing(node(2));
    assert!(registry.is_being_fenced(node(2)) && !registry.is_being_fenced(node(1)));
    assert!(!registry.is_alive(node(2), 1_000, SESSION));
    // The broker sends a heartbeat while the decision is made durable. That is too late, and the broker still
    // counts as being fenced.
    registry.touch(&beat(2), 1_001);
    assert!(registry.is_being_fenced(node(2)));
    assert!(registry.is_alive(node(2), 1_002, SESSION));
    registry.nothing_in_flight();
    assert!(!registry.is_being_fenced(node(2)));
    assert!(registry.is_alive(node(2), 1_002, SESSION));
    registry.fencing(node(2));
    registry.registered(node(2), 1_020);
    assert!(!registry.is_being_fenced(node(2)));
}

#[test]
fn unfencing_requires_a_broker_to_apply_metadata_only_up_to_its_fencing_record() {
    let image = image(&[1, 2]);
    let mut registry = active(&image, 0);
    assert!(!registry.has_applied_fence(node(1), 19, 20));
    assert!(!registry.has_applied_fence(node(1), 19, 30));
    assert!(
        registry.has_applied_fence(node(1), 20, 40),
        "what came later is no reason to keep it out"
    );
    registry.is_unfenced(node(1));
    assert!(!registry.has_applied_fence(node(1), 40, 50), "fenced again");
    registry.fencing(node(1));
    assert!(!registry.has_applied_fence(node(1), 50, 60), "and again");
    registry.registered(node(1), 200);
    assert!(registry.has_applied_fence(node(1), 60, 60), "another life");
    assert!(
        !registry.has_applied_fence(node(2), 10, 11),
        "each for itself"
    );
}

#[test]
fn a_restarted_broker_cannot_register_until_its_previous_session_ends() {
    let image = image(&[1, 2]);
    let mut registry = active(&image, 0);
    let waits = |registry: &BrokerRegistry, id, life, now| {
        registry.has_live_session_of_another(&image, node(id), incarnation(life), now, SESSION)
    };
    assert!(waits(&registry, 2, 9, SESSION - 1));
    assert!(!waits(&registry, 2, 9, SESSION), "expired");
    assert!(!waits(&registry, 2, 2, 0), "a retry of the same");
    assert!(!waits(&registry, 7, 9, 0), "unknown");

    // The broker may stop. Its next incarnation need not wait, although this one sends heartbeats until it
    // exits.
    let mut last = beat(2);
    last.wants_shutdown = true;
    registry.touch(&last, 10);
    assert!(waits(&registry, 2, 9, 20));
    registry.ended(node(2));
    registry.touch(&last, 20);
    assert!(!waits(&registry, 2, 9, 30));
    assert!(!registry.is_alive(node(2), 30, SESSION));
    assert_eq!(
        expired(&registry, &image, 20 + SESSION),
        [1, 2],
        "it is fenced all the same"
    );

    registry.registered(node(2), 40);
    assert!(registry.is_alive(node(2), 50, SESSION));
}

#[test]
fn a_restarted_broker_that_becomes_controller_treats_its_previous_process_as_dead() {
    let image = image(&[1, 2]);
    let mut registry = BrokerRegistry::default();
    registry.activate(&image, node(1), incarnation(99), 0);
    assert!(!registry.is_alive(node(1), 0, SESSION));
    assert!(registry.is_alive(node(2), 0, SESSION));
}

#[test]
fn controlled_shutdown_waits_until_all_unfenced_brokers_have_applied_the_leader_changes() {
    let mut image = image(&[1, 2, 3]);
    let mut registry = active(&image, 0);
    registry.touch(&beat(1), 0);
    assert!(
        !registry.have_applied(&image, node(3), 10),
        "2 has sent no heartbeat"
    );
    registry.touch(&beat(2), 0);
    assert!(registry.have_applied(&image, node(3), 10));
    assert!(!registry.have_applied(&image, node(3), 11));
    assert!(
        !registry.have_applied(&image, node(3), 0),
        "its next heartbeat changes nothing, and still they must know of the last"
    );
    set_fenced(&mut image, 2, true);
    set_fenced(&mut image, 1, true);
    assert!(registry.have_applied(&image, node(3), 0));
    assert!(!registry.have_applied(&image, node(9), 0));
}

#[test]
fn switching_a_topic_to_fsynced_writes_waits_until_all_replicas_have_the_new_setting() {
    let image = image(&[1, 2, 3]);
    let mut registry = active(&image, 0);
    let topic = TopicImage {
        id: TopicId::from_bytes([1; 16]),
        name: TopicName::new("orders").unwrap(),
        replicas: 2,
        isr_min: 1,
        configs: BTreeMap::new(),
        is_settled: false,
        partitions: vec![PartitionImage {
            replicas: vec![node(1), node(2)],
            ..PartitionImage::default()
        }]
        .into(),
    };
    let heard = |registry: &mut BrokerRegistry, id, metadata_index| {
        let heartbeat = BrokerHeartbeatRequest {
            metadata_index,
            ..beat(id)
        };
        registry.touch(&heartbeat, 1);
    };
    assert!(!registry.holders_have_applied(&topic, 20));
    heard(&mut registry, 1, 20);
    heard(&mut registry, 3, 20);
    assert!(!registry.holders_have_applied(&topic, 30));
    heard(&mut registry, 2, 20);
    // The topic was `replicated` again in between.
    registry.becomes_synced(topic.id);
    assert!(!registry.holders_have_applied(&topic, 40));
    heard(&mut registry, 1, 40);
    heard(&mut registry, 2, 41);
    assert!(registry.holders_have_applied(&topic, 50));
}

#[test]
fn a_topic_that_is_deleted_before_it_is_settled_is_forgotten() {
    let with_topic = TestCluster::of(2).with_topic("orders", &[1, 2], 1).image;
    let topic = with_topic.topic("orders").unwrap();
    let mut registry = active(&with_topic, 0);
    assert!(!registry.holders_have_applied(topic, 20));
    registry.forget_deleted_topics(&with_topic);
    assert_eq!(registry.to_settle.get(&topic.id), Some(&20));
    registry.forget_deleted_topics(&image(&[1, 2]));
    assert!(registry.to_settle.is_empty());
}
