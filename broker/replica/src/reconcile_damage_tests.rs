//! Replicas whose disk is wrong.

use highwater_storage::log::cold_read;
use highwater_storage::log::suspicion;

use super::*;
use crate::fetch::look::without_records;

/// A broker whose log has lost its checkpoint and its first segment, and which is about to start again.
fn with_lost_start(replicas: &[NodeId]) -> Broker {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, ME, replicas, &[ME])]);
    broker.engine.begin_life(BrokerEpoch::new(10)).unwrap();
    broker.append();
    broker.held().unwrap().log().roll().unwrap();
    broker.append();
    let dir = broker.dir_of_log();
    disk.lose_file(&dir.join("checkpoint"));
    disk.lose_file(&dir.join("00000000000000000000.log"));
    disk.restart();
    broker
}

/// What the registration says of the damaged partitions and of the last incarnation.
fn report(engine: &Engine) -> (usize, Option<BrokerEpoch>) {
    let opened = engine.logs().into_iter().map(|log| OpenedPartition {
        meta: log.meta().clone(),
        log: Ok(log),
    });
    let opened: Vec<_> = opened.collect();
    let damaged = crate::suspect_logs::to_report(engine, &opened);
    (damaged.len(), engine.session_evidence().last_broker_epoch)
}

#[test]
fn a_replica_that_lost_the_start_of_its_log_is_reported_and_rebuilt() {
    let mut broker = with_lost_start(&[ME, OTHER]);
    broker.record(&[partition(2, OTHER, &[ME, OTHER], &[OTHER])]);
    let mut broker = broker.restart_after(true, |engine| {
        assert_eq!(report(engine), (1, Some(BrokerEpoch::new(10))));
    });
    let held = broker.held().unwrap();
    let (ask, _) = held.ask().unwrap();
    assert!(ask.position.last_epoch > Some(ask.epoch), "no progress");
    let mut response = without_records(key().1, Offset::ZERO, Offset::ZERO, Offset::ZERO);
    for error in [ErrorCode::NotLeader, ErrorCode::EpochAhead] {
        assert!(!held.is_offline());
        response.error = error;
        held.on_followed(&ask, &response, Timestamp::from_millis(1));
    }
    assert!(held.is_offline());
    assert_eq!(held.high_watermark(), Offset::ZERO);
    broker.reconcile.note_unused(&broker.image);
    broker.change(&[partition(3, OTHER, &[ME, OTHER], &[OTHER])]);
    assert_eq!(broker.reconcile.rebuild_all(&broker.image, &now), 1);
    let rebuilt = broker.held().unwrap();
    assert_eq!(rebuilt.log().log_start(), Offset::ZERO);
    assert!(broker.is_followed());
}

#[test]
fn a_sole_replica_becomes_leader_even_if_its_oldest_records_were_lost_from_disk() {
    let mut broker = with_lost_start(&[ME]);
    broker.record(&[partition(2, ME, &[ME], &[ME])]);
    let broker = broker.restart_after(true, |engine| {
        assert_eq!(report(engine), (1, Some(BrokerEpoch::new(10))));
    });
    let held = broker.held().unwrap();
    assert_eq!(held.leads_in(), Some(LeaderEpoch::new(2)));
    assert_eq!(held.log().log_start(), Offset::new(1));
    assert!(held.high_watermark() >= Offset::new(1));
    assert!(!suspicion::is_suspect(held.log()));
}

/// A leader whose first record has changed in a sealed segment while it was down.
fn leading_with_changed_record(isr: &[NodeId]) -> Broker {
    let (mut broker, disk) = Broker::simulated();
    broker.change(&[topic(), partition(1, ME, &[ME, OTHER], isr)]);
    broker.append();
    let path = broker.dir_of_log().join("00000000000000000000.log");
    broker.held().unwrap().log().roll().unwrap();
    broker.append();
    broker.engine.close().unwrap();
    disk.corrupt(&path, batch(1, "x").len() - 2, 1).unwrap();
    broker.record(&[partition(2, ME, &[ME, OTHER], isr)]);
    broker.restart(true)
}

#[test]
fn a_leader_with_a_corrupt_record_goes_offline_only_if_another_replica_is_in_sync() {
    for isr in [&[ME][..], &[ME, OTHER]] {
        let broker = leading_with_changed_record(isr);
        let held = broker.held().unwrap();
        let slice = held.log().read(Offset::ZERO, Offset::new(1), 1).unwrap();
        let error = cold_read::bring_in(held.log(), &slice).unwrap_err();
        let rejection = crate::storage_error::read_error(&held, &error);
        assert_eq!(rejection.code, ErrorCode::PartitionOffline);
        let offline = broker.reconcile.deps.partitions.offline();
        assert_eq!(offline.len(), isr.len() - 1);
    }
}

#[test]
fn a_leader_with_a_corrupt_record_stays_online_while_the_other_replica_is_fenced() {
    let mut broker = leading_with_changed_record(&[ME, OTHER]);
    for fenced in [true, false] {
        broker.change(&[MetadataRecord::BrokerChanged {
            node_id: OTHER,
            broker_epoch: BrokerEpoch::new(20),
            fenced,
            shutting_down: false,
            draining: false,
            last_active: None,
        }]);
        let held = broker.held().unwrap();
        if fenced {
            let slice = held.log().read(Offset::ZERO, Offset::new(1), 1).unwrap();
            cold_read::bring_in(held.log(), &slice).unwrap_err();
        }
        assert_eq!(held.is_offline(), !fenced);
    }
}

/// The broker starts while the metadata still has the lost replica as the leader.
#[test]
fn a_log_that_went_offline_with_damage_leads_if_the_other_replica_is_lost() {
    let mut broker = leading_with_changed_record(&[ME, OTHER]);
    let held = broker.held().unwrap();
    let slice = held.log().read(Offset::ZERO, Offset::new(1), 1).unwrap();
    cold_read::bring_in(held.log(), &slice).unwrap_err();
    assert!(held.is_offline());
    drop((slice, held));
    broker.record(&[partition(3, OTHER, &[ME, OTHER], &[OTHER])]);
    let mut broker = broker.restart_after(true, |engine| {
        assert_eq!(
            suspicion::incomplete_logs(engine).len(),
            1,
            "it is reported"
        );
    });
    assert!(!broker.held().unwrap().is_offline());

    broker.change(&[partition(4, ME, &[ME, OTHER], &[ME])]);
    assert_eq!(broker.held().unwrap().leads_in(), Some(LeaderEpoch::new(4)));
    broker.append();
    assert_eq!(broker.held().unwrap().log().end(), Offset::new(3));
    broker.restart_after(true, |engine| {
        assert!(
            suspicion::incomplete_logs(engine).is_empty(),
            "it stays eligible"
        );
    });
}

#[test]
fn a_new_leader_sets_aside_a_log_that_does_not_continue_the_tier() {
    let mut broker = Broker::holding(partition(1, ME, &[ME, OTHER], &[ME, OTHER]));
    broker.append();
    let kept = broker.dir_of_log().with_extension("damaged-1");
    broker.change(&[partition(2, OTHER, &[ME, OTHER], &[OTHER])]);
    broker.change(&[MetadataRecord::TierChanged {
        topic_id: key().0,
        partition: key().1,
        pointer: crate::partition::tier_tests::pointer(0, 9, 2),
    }]);
    assert!(!kept.exists());

    broker.change(&[partition(3, ME, &[ME, OTHER], &[ME])]);
    assert!(kept.exists(), "{}", kept.display());
    let appended = append_to(&broker.held().unwrap(), Acks::Leader).unwrap();
    assert_eq!(appended.base_offset, Some(Offset::new(9)));
}
