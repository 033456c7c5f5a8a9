//! Two logs that diverged agree again after at most as many rounds as there are epochs.

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::follower::{
    FollowerStep, LeaderResponse, LogPosition, PartitionFollower, Quarantine,
};
use highwater_cluster::replication::leader::{
    Departure, FetchOutcome, FollowerFetch, FollowerFetchError, PartitionLeader, PartitionView,
    ReplicaView, TakeOver, WrittenMeans,
};
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::EpochEnd;
use proptest::prelude::*;

use super::model_log::{ModelLog, Record};

const LEADER: NodeId = NodeId::new(1);
const FOLLOWER: NodeId = NodeId::new(2);

fn leader_of(log: &ModelLog, epoch: u32) -> PartitionLeader {
    let view = |epoch| ReplicaView {
        epoch: Some(BrokerEpoch::new(epoch)),
        is_active: true,
    };
    PartitionLeader::new(TakeOver {
        node: LEADER,
        epoch: LeaderEpoch::new(epoch),
        view: PartitionView {
            partition_epoch: 1,
            recovering: false,
            departure: Departure::default(),
            isr: [LEADER].into(),
            isr_min: 1,
            written_means: WrittenMeans::Appended,
            replicas: [(LEADER, view(1)), (FOLLOWER, view(2))].into(),
        },
        lag_ms_max: 1000,
        session_ms: 0,
        log_end: log.end(),
        durable_end: log.end(),
        high_watermark: Offset::ZERO,
        now: Moment::from_millis(0),
    })
}

/// Follows until the logs agree. Returns the number of truncations, or why the log was quarantined.
fn follow(
    leader_log: &ModelLog,
    log: &mut ModelLog,
    epoch: u32,
    high_watermark: Offset,
    is_unclean: bool,
) -> Result<usize, Quarantine> {
    let mut leader = leader_of(leader_log, epoch);
    let mut follower =
        PartitionFollower::new(LEADER, LeaderEpoch::new(epoch), is_unclean, high_watermark);
    for cuts in 0.. {
        assert!(cuts < 1000, "the logs never agree");
        let ask = follower.ask(log.position());
        let fetch = FollowerFetch {
            follower: FOLLOWER,
            broker_epoch: BrokerEpoch::new(2),
            leader_epoch: ask.epoch,
            offset: ask.position.log_end,
            last_epoch: ask.position.last_epoch,
            durable_end: ask.position.log_end,
            clean_end: None,
            is_report: false,
        };
        let epoch_end = |epoch| leader_log.epoch_end(epoch);
        let response =
            match leader.on_fetch(&fetch, Offset::ZERO, epoch_end, Moment::from_millis(1)) {
                Ok(FetchOutcome::Records) => LeaderResponse::Agrees,
                Ok(FetchOutcome::Diverging(end)) => LeaderResponse::Diverges(end),
                Err(FollowerFetchError::OutOfRange) => LeaderResponse::OutOfRange {
                    log_start: Offset::ZERO,
                },
                Err(FollowerFetchError::EpochAhead) => LeaderResponse::EpochAhead,
                Err(other) => panic!("{other:?}"),
            };
        let before = (log.end(), log.position().last_epoch);
        let high_watermark = Offset::ZERO;
        match follower.on_response(&ask, response, high_watermark, log.position(), |epoch| {
            log.epoch_end(epoch)
        }) {
            FollowerStep::Append => return Ok(cuts),
            FollowerStep::Truncate { to } => {
                assert!(to >= high_watermark, "cut below what is committed");
                log.truncate(to);
                follower.on_cut(log.end());
                assert!(
                    (log.end(), log.position().last_epoch) < before,
                    "a round got nowhere"
                );
            }
            FollowerStep::Restart { at } => {
                assert_eq!(at, Offset::ZERO);
                log.truncate(at);
                follower.on_restarted(at);
            }
            FollowerStep::Quarantine(why) => return Err(why),
            FollowerStep::Trim { .. } => panic!("the leader has trimmed nothing"),
            FollowerStep::Drop => panic!("nothing else was asked meanwhile"),
        }
    }
    unreachable!()
}

fn one_record(epoch: u32) -> ModelLog {
    let mut log = ModelLog::default();
    log.append(Record { epoch, value: 1 });
    log
}

/// Two logs with alternating leaders. From some point on, neither gets the records of the other.
fn two_logs(history: &[(bool, u8, u8)]) -> (ModelLog, ModelLog) {
    let mut logs = [ModelLog::default(), ModelLog::default()];
    let mut value = 0;
    for ((second_leads, appended, copied), epoch) in history.iter().zip(1..) {
        let (leader, other) = (usize::from(*second_leads), usize::from(!second_leads));
        let together = logs[0].records == logs[1].records;
        logs[leader].assign(epoch);
        for n in 0..*appended {
            value += 1;
            let record = Record { epoch, value };
            logs[leader].append(record);
            if together && n < *copied {
                logs[other].append(record);
            }
        }
    }
    let [first, second] = logs;
    (first, second)
}

proptest! {
    #[test]
    fn a_follower_truncates_to_the_common_prefix_in_at_most_one_fetch_per_epoch(
        history in proptest::collection::vec((any::<bool>(), 0..4u8, 0..4u8), 0..12),
        committed in 0..100usize,
    ) {
        let (mut leader_log, mut log) = two_logs(&history);
        let common = leader_log.common_with(&log);
        let committed = Offset::new(committed.min(common) as u64);
        let epoch = history.len() as u32 + 1;
        leader_log.assign(epoch);
        let rounds = follow(&leader_log, &mut log, epoch, committed, false).unwrap();
        prop_assert!(rounds <= history.len() + 1, "{} rounds, {} epochs", rounds, history.len());
        prop_assert_eq!(log.records.len(), common, "everything that is shared stays");
        prop_assert_eq!(log.common_with(&leader_log), common);
    }

    #[test]
    fn a_log_with_diverging_committed_records_is_quarantined_instead_of_truncated(
        history in proptest::collection::vec((any::<bool>(), 1..4u8, 0..4u8), 1..12),
    ) {
        let (mut leader_log, mut log) = two_logs(&history);
        let common = leader_log.common_with(&log);
        prop_assume!(log.records.len() > common);
        let epoch = history.len() as u32 + 1;
        leader_log.assign(epoch);
        let before = log.clone();
        let committed = Offset::new(log.records.len() as u64);
        for is_unclean in [false, true] {
            let outcome = follow(&leader_log, &mut log, epoch, committed, is_unclean);
            prop_assert!(outcome.is_err());
            prop_assert_eq!(&log, &before, "not a record of it is gone");
        }
    }
}

#[test]
fn a_follower_log_with_a_later_epoch_than_its_leader_is_quarantined() {
    let mut leader_log = ModelLog::default();
    leader_log.assign(3);
    let mut log = one_record(7);
    let why = follow(&leader_log, &mut log, 3, Offset::ZERO, false).unwrap_err();
    let expected = Quarantine::EpochAhead {
        last_epoch: LeaderEpoch::new(7),
    };
    assert_eq!(why, expected);
    assert_eq!(log.records.len(), 1);
}

#[test]
fn a_follower_drops_an_empty_epoch_that_its_leader_does_not_have() {
    let mut leader_log = one_record(1);
    let mut log = leader_log.clone();
    log.assign(2);
    leader_log.assign(3);
    assert_eq!(
        follow(&leader_log, &mut log, 3, Offset::new(1), false),
        Ok(1)
    );
    assert_eq!(log.records.len(), 1);
    assert_eq!(log.position().last_epoch, Some(LeaderEpoch::new(1)));
}

#[test]
fn a_follower_does_not_advance_its_high_watermark_over_divergent_or_missing_records() {
    let mut log = ModelLog::default();
    for value in 0..4 {
        log.append(Record { epoch: 1, value });
    }
    let mut follower = PartitionFollower::new(LEADER, LeaderEpoch::new(4), false, Offset::new(2));
    let ask = follower.ask(log.position());
    let parts = LeaderResponse::Diverges(EpochEnd {
        epoch: LeaderEpoch::new(1),
        end: Offset::new(3),
    });
    let high_watermark = Offset::new(9);
    let step = follower.on_response(&ask, parts, high_watermark, log.position(), |epoch| {
        log.epoch_end(epoch)
    });
    let to = Offset::new(3);
    assert_eq!(step, FollowerStep::Truncate { to });
    follower.on_cut(to);
    assert_eq!(follower.high_watermark(), Offset::new(2), "the logs parted");

    let mut agrees = |high_watermark| {
        let ask = follower.ask(log.position());
        let (response, told) = (LeaderResponse::Agrees, Offset::new(high_watermark));
        let step = follower.on_response(&ask, response, told, log.position(), |_| None);
        assert_eq!(step, FollowerStep::Append);
        follower.on_appended(log.end());
        follower.high_watermark()
    };
    assert_eq!(agrees(9), Offset::new(4));
    assert_eq!(agrees(3), Offset::new(4), "it never goes back");
}

#[test]
fn a_response_to_an_outdated_fetch_is_dropped() {
    let mut log = one_record(1);
    let mut follower = PartitionFollower::new(LEADER, LeaderEpoch::new(4), false, Offset::ZERO);
    let ask = follower.ask(log.position());
    let mut later = PartitionFollower::new(FOLLOWER, LeaderEpoch::new(5), false, Offset::ZERO);
    let agrees = LeaderResponse::Agrees;
    let high_watermark = Offset::ZERO;
    let step = later.on_response(&ask, agrees.clone(), high_watermark, log.position(), |_| {
        None
    });
    assert_eq!(step, FollowerStep::Drop);
    log.append(Record { epoch: 1, value: 2 });
    let step = follower.on_response(&ask, agrees, high_watermark, log.position(), |_| None);
    assert_eq!(step, FollowerStep::Drop, "the log has grown since");
}

#[test]
fn a_follower_behind_the_leaders_log_start_restarts_its_log_there() {
    let log = one_record(1);
    let mut follower = PartitionFollower::new(LEADER, LeaderEpoch::new(4), false, Offset::new(1));
    let ask = follower.ask(log.position());
    let trimmed = LeaderResponse::OutOfRange {
        log_start: Offset::new(500),
    };
    let step = follower.on_response(&ask, trimmed, Offset::ZERO, log.position(), |_| None);
    let at = Offset::new(500);
    assert_eq!(step, FollowerStep::Restart { at });
}

/// Retention deletes up to the middle of a batch, where no log can be truncated.
#[test]
fn a_follower_that_diverges_at_its_log_start_restarts_with_an_empty_log() {
    let start = Offset::new(50);
    let mut follower = PartitionFollower::new(LEADER, LeaderEpoch::new(4), false, start);
    let log = LogPosition {
        log_start: start,
        log_end: Offset::new(55),
        last_epoch: Some(LeaderEpoch::new(1)),
    };
    let end = EpochEnd {
        epoch: LeaderEpoch::new(1),
        end: start,
    };
    let ask = follower.ask(log);
    let parted = LeaderResponse::Diverges(end.clone());
    let step = follower.on_response(&ask, parted, Offset::ZERO, log, |_| Some(end));
    assert_eq!(step, FollowerStep::Restart { at: start });
}
