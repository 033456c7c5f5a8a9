//! Elections from an empty ISR, and the joint fencing that keeps their candidates.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    LogHistory, ReplicaLog, ReplicaLogsResponse, ReportDeathRequest,
};

use super::*;
use crate::controller::Registered;
use crate::controller::test_cluster::replay;
use crate::metadata::image::PartitionImage;
use crate::replication::log_comparison::LogOutline;
use crate::replication::log_comparison::tests::outline;

const TOPIC: &str = "synced-orders";
const HEAL_AFTER: u64 = 10 * SESSION;

type Responses = Vec<(LogQuestion, ReplicaLogsResponse)>;

impl Bed {
    /// The controller on broker 1, and a partition on the brokers 2, 3 and 4.
    pub(super) fn with_partition(heal_after_ms: Option<u64>) -> Self {
        let mut settings = settings();
        settings.healing.after_ms = heal_after_ms;
        let mut bed = Self::new(4, settings);
        bed.cluster.topic(TOPIC, &[2, 3, 4], 2);
        bed.pass(TICK);
        bed
    }

    /// The same after all three brokers of the partition have failed at once.
    fn after_outage(heal_after_ms: Option<u64>) -> Self {
        let mut bed = Self::with_partition(heal_after_ms);
        bed.alive = [1].into();
        bed.pass(SESSION + TICK);
        assert_eq!(bed.orders().elr, nodes(&[2, 3, 4]));
        bed
    }

    pub(super) fn orders(&self) -> &PartitionImage {
        self.cluster.partition(TOPIC)
    }

    fn try_to_register(&mut self, id: u32, end: SessionEnd) -> Registered {
        let request = self.cluster.register_request(id, end, &[]);
        let decision =
            self.ask(|policy, now| policy.decide_registration(now, &request, &is_synced));
        let registered = self.cluster.apply(decision);
        if matches!(registered, Registered::As(_)) {
            self.policy.registered(node(id), self.now_ms);
        }
        registered
    }

    fn bring_back(&mut self, id: u32, end: SessionEnd) {
        assert!(matches!(self.try_to_register(id, end), Registered::As(_)));
        self.alive.insert(id);
        self.pass(TICK);
    }

    /// Broker 3 leads in epoch 2, and fails before broker 2 has followed it.
    fn let_logs_diverge(&mut self) {
        self.bring_back(2, SessionEnd::Unclean);
        self.bring_back(3, SessionEnd::Unclean);
        let first = outline(0, &[(0, 10)]);
        self.compare(&[(2, &outline(0, &[(0, 9)])), (3, &first)]);
        self.bring_back(3, SessionEnd::ProcessCrash);
    }

    /// The broker returns, and reports that its replica is damaged.
    fn register_damaged(&mut self, id: u32) {
        let request = self
            .cluster
            .register_request(id, SessionEnd::Unclean, &[(TOPIC, 0)]);
        let decision =
            self.ask(|policy, now| policy.decide_registration(now, &request, &is_synced));
        self.cluster.apply(decision);
    }

    fn report_death_of(&mut self, id: u32) {
        let report = ReportDeathRequest {
            node_id: node(id),
            directory: directory(id),
            broker_epoch: self.cluster.epoch(id),
        };
        let decision = self.ask(|policy, now| policy.decide_death(now, &report));
        assert!(self.cluster.apply(decision).is_registered);
    }

    /// The responses of those brokers that are asked and have one of these logs.
    fn responses(&self, logs: &[(u32, &LogOutline)]) -> Responses {
        let reply = |question: LogQuestion| {
            let (id, log) = logs.iter().find(|(id, _)| node(*id) == question.node)?;
            let topic = question.topics().remove(0);
            let response = ReplicaLogsResponse {
                broker_epoch: self.cluster.epoch(*id),
                logs: vec![ReplicaLog {
                    topic_id: topic.topic_id,
                    partition: topic.partitions[0],
                    error: ErrorCode::None,
                    last_epoch: log.last_epoch(),
                    end: log.end,
                    high_watermark: log.high_watermark,
                }],
                histories: vec![LogHistory {
                    start: log.start,
                    epochs: log.epochs.clone(),
                }],
            };
            Some((question, response))
        };
        let questions = log_questions(&self.cluster.image);
        questions.into_iter().filter_map(reply).collect()
    }

    fn decide_by(&mut self, responses: &Responses) -> Option<(u32, Grounds)> {
        self.decide_while_open(responses, &[])
    }

    /// Decides while the other active candidates may still answer.
    fn compare_early(&mut self, logs: &[(u32, &LogOutline)]) -> Option<(u32, Grounds)> {
        let responses = self.responses(logs);
        let mut open = log_questions(&self.cluster.image);
        open.retain(|question| responses.iter().all(|(answered, _)| answered != question));
        self.decide_while_open(&responses, &open)
    }

    fn decide_while_open(
        &mut self,
        responses: &Responses,
        open: &[LogQuestion],
    ) -> Option<(u32, Grounds)> {
        let decision = self.ask(|policy, now| policy.decide_comparisons(now, responses, open));
        let election = self.cluster.apply(decision).pop()?;
        assert_eq!(self.orders().leader, Some(election.leader));
        assert!(!self.orders().recovering);
        Some((election.leader.get(), election.grounds))
    }

    pub(super) fn compare(&mut self, logs: &[(u32, &LogOutline)]) -> Option<(u32, Grounds)> {
        self.decide_by(&self.responses(logs))
    }

    fn awaited(&self, id: u32) -> Option<Awaited> {
        let awaited = self.policy.awaited_brokers(&self.cluster.image);
        awaited.get(&node(id)).copied()
    }
}

#[test]
fn after_an_outage_the_replica_with_the_longer_log_is_elected_for_any_kind_of_shutdown() {
    let (short, whole) = (outline(0, &[(0, 9)]), outline(0, &[(0, 10)]));
    for end in [
        SessionEnd::Clean,
        SessionEnd::ProcessCrash,
        SessionEnd::Unclean,
    ] {
        let mut bed = Bed::after_outage(None);
        bed.bring_back(2, end);
        assert_eq!(bed.compare(&[(2, &short)]), None, "{end:?}");
        bed.bring_back(3, end);
        let elected = bed.compare(&[(2, &short), (3, &whole)]);
        assert_eq!(elected, Some((3, Grounds::Confirmed)), "{end:?}");
        assert_eq!(bed.orders().elr, nodes(&[2, 4]));
        assert_eq!(bed.orders().unproven, nodes(&[2]));
        assert_eq!(bed.awaited(4), None);
    }
}

#[test]
fn leader_election_after_an_outage_waits_for_a_replica_only_if_it_could_change_the_winner() {
    let mut bed = Bed::after_outage(Some(HEAL_AFTER));
    for id in 2..=4 {
        bed.bring_back(id, SessionEnd::Unclean);
    }
    let (whole, trimmed) = (outline(0, &[(0, 10)]), outline(5, &[(0, 9)]));
    assert_eq!(bed.compare(&[(2, &whole)]), None);
    let awaited = bed.awaited(4);
    assert!(awaited.is_some());
    bed.pass(2 * HEAL_AFTER);
    assert_eq!(bed.compare_early(&[(2, &whole)]), None, "the wait is over");
    assert_eq!(bed.awaited(4), awaited);
    assert_eq!(bed.compare_early(&[(2, &whole), (3, &trimmed)]), None);
    let elected = bed.compare_early(&[(2, &whole), (3, &whole)]);
    assert_eq!(elected, Some((2, Grounds::Confirmed)));
}

#[test]
fn an_intact_elr_replica_is_elected_if_the_other_replicas_stay_down_for_a_session_timeout() {
    let mut bed = Bed::after_outage(None);
    let log = outline(0, &[(0, 10)]);
    bed.bring_back(2, SessionEnd::ProcessCrash);
    bed.pass(SESSION - TICK);
    assert_eq!(bed.compare(&[(2, &log)]), None);
    let until_ms = Some(bed.now_ms + TICK);
    let awaited = Awaited {
        partitions: 1,
        until_ms,
    };
    assert_eq!([bed.awaited(3), bed.awaited(4)], [Some(awaited); 2]);
    bed.pass(TICK);
    let grounds = Grounds::WaitEnded(nodes(&[3, 4]));
    assert_eq!(bed.compare(&[(2, &log)]), Some((2, grounds)));
}

#[test]
fn an_election_waits_anew_for_offline_eligible_replicas_if_the_only_live_replica_restarts() {
    let mut bed = Bed::after_outage(None);
    let log = outline(0, &[(0, 10)]);
    bed.bring_back(2, SessionEnd::ProcessCrash);
    assert_eq!(bed.compare(&[(2, &log)]), None);
    bed.alive.remove(&2);
    bed.pass(2 * SESSION);
    assert_eq!(log_questions(&bed.cluster.image), []);
    assert_eq!(bed.compare(&[]), None);
    assert_eq!(bed.awaited(3), None);
    bed.bring_back(2, SessionEnd::ProcessCrash);
    assert_eq!(bed.compare(&[(2, &log)]), None);
    assert_eq!(bed.awaited(3).unwrap().until_ms, Some(bed.now_ms + SESSION));
}

#[test]
fn an_elr_election_waits_beyond_the_session_timeout_for_a_restarting_replica() {
    let mut bed = Bed::after_outage(None);
    let log = outline(0, &[(0, 10)]);
    bed.bring_back(2, SessionEnd::ProcessCrash);
    bed.report_death_of(3);
    bed.pass(2 * SESSION);
    assert_eq!(bed.compare(&[(2, &log)]), None, "broker 3 opens its logs");
    bed.bring_back(3, SessionEnd::ProcessCrash);
    assert_eq!(bed.compare(&[(2, &log)]), None);
}

#[test]
fn an_elr_election_waits_for_a_fenced_replica_only_if_its_broker_still_sends_heartbeats() {
    for is_heard in [false, true] {
        let mut bed = Bed::after_outage(None);
        bed.bring_back(2, SessionEnd::ProcessCrash);
        bed.bring_back(3, SessionEnd::ProcessCrash);
        bed.pass(2 * SESSION);
        bed.alive.remove(&3);
        bed.pass(SESSION / 5);
        let mut suspects = bed.ask(|policy, now| policy.suspects(now, SESSION / 5));
        let suspicion = suspects.remove(0);
        let responses = [(suspicion.clone(), suspicion.grantors)];
        let decision = bed.ask(|policy, now| policy.decide_silence(now, &responses));
        assert_eq!(bed.cluster.apply(decision), [node(3)].into());
        if is_heard {
            let request = BrokerHeartbeatRequest {
                wants_fence: true,
                ..bed.heartbeat(3)
            };
            assert!(bed.beat(&request).fenced);
        }
        let elected = bed.compare(&[(2, &outline(0, &[(0, 10)]))]);
        assert_eq!(elected.is_none(), is_heard);
    }
}

#[test]
fn a_crash_looping_replica_does_not_postpone_the_leader_election_after_an_outage() {
    let mut bed = Bed::after_outage(None);
    let log = outline(0, &[(0, 10)]);
    bed.bring_back(2, SessionEnd::ProcessCrash);
    let until_ms = bed.now_ms + 20 * SESSION;
    while bed.now_ms < until_ms {
        bed.report_death_of(3);
        assert_eq!(bed.compare(&[(2, &log)]), None);
        assert_eq!(bed.awaited(3).unwrap().until_ms, Some(until_ms));
        bed.pass(SESSION);
    }
    let grounds = Grounds::WaitEnded(nodes(&[3, 4]));
    assert_eq!(bed.compare(&[(2, &log)]), Some((2, grounds)));
}

#[test]
fn an_uncleanly_shut_down_elr_replica_is_elected_once_the_wait_for_other_replicas_times_out() {
    let mut bed = Bed::after_outage(Some(HEAL_AFTER));
    let log = outline(0, &[(0, 10)]);
    bed.bring_back(2, SessionEnd::Unclean);
    // A later start with a proof does not undo the doubt, and a snapshot keeps it.
    bed.bring_back(2, SessionEnd::Clean);
    assert_eq!(bed.orders().unproven, nodes(&[2]));
    assert_eq!(replay(&bed.cluster.image.snapshot()), bed.cluster.image);
    bed.pass(HEAL_AFTER - SESSION);
    assert_eq!(bed.compare(&[(2, &log)]), None);
    bed.pass(SESSION);
    let grounds = Grounds::WaitEnded(nodes(&[3, 4]));
    assert_eq!(bed.compare(&[(2, &log)]), Some((2, grounds)));
    assert_eq!(bed.orders().unproven, []);
}

#[test]
fn a_lone_replica_back_from_an_unclean_shutdown_is_not_auto_elected_if_self_healing_is_off() {
    let mut bed = Bed::after_outage(None);
    bed.bring_back(2, SessionEnd::Unclean);
    bed.pass(2 * HEAL_AFTER);
    assert_eq!(bed.compare(&[(2, &outline(0, &[(0, 10)]))]), None);
    assert_eq!(bed.awaited(3).unwrap().until_ms, None);
    bed.cluster.elect_unclean(TOPIC, 2);
    assert_eq!(bed.orders().leader, Some(node(2)));
    assert_eq!(bed.awaited(3), None);
}

#[test]
fn the_replica_with_the_later_epoch_becomes_leader_if_two_diverge_and_the_third_is_corrupt() {
    let mut bed = Bed::after_outage(None);
    let (older, newer) = (outline(0, &[(0, 12)]), outline(0, &[(0, 10), (2, 11)]));
    bed.let_logs_diverge();
    assert_eq!(bed.compare(&[(2, &older), (3, &newer)]), None);
    bed.register_damaged(4);
    let elected = bed.compare(&[(2, &older), (3, &newer)]);
    assert_eq!(elected, Some((3, Grounds::Longest)));
}

/// The disk of broker 3 may have undone a truncation. Both logs have the first 10 records.
#[test]
fn of_two_diverging_logs_the_longer_one_loses_if_it_lacks_committed_records() {
    for (committed, leader) in [(0, 3), (10, 3), (11, 2)] {
        let mut bed = Bed::after_outage(None);
        let (mut older, newer) = (outline(0, &[(0, 12)]), outline(0, &[(0, 10), (2, 15)]));
        older.high_watermark = Offset::new(committed);
        bed.let_logs_diverge();
        bed.register_damaged(4);
        let elected = bed.compare(&[(2, &older), (3, &newer)]);
        assert_eq!(elected, Some((leader, Grounds::Longest)), "{committed}");
    }
}

#[test]
fn a_replica_that_reports_a_future_leader_epoch_is_not_elected_leader() {
    let mut bed = Bed::after_outage(None);
    let (flipped, right) = (outline(0, &[(0, 10), (64, 11)]), outline(0, &[(0, 10)]));
    for id in [2, 3] {
        bed.bring_back(id, SessionEnd::Unclean);
    }
    let elected = bed.compare(&[(2, &flipped), (3, &right)]);
    assert_eq!(elected, Some((3, Grounds::Confirmed)));
}

#[test]
fn an_election_ignores_log_end_offsets_reported_under_an_old_broker_or_leader_epoch() {
    let log = outline(0, &[(0, 10)]);
    let logs = [(2, &log), (3, &log)];
    let mut bed = Bed::after_outage(None);
    bed.bring_back(2, SessionEnd::Unclean);
    bed.bring_back(3, SessionEnd::Unclean);
    let before_restart = bed.responses(&logs);
    bed.bring_back(3, SessionEnd::ProcessCrash);
    assert_eq!(bed.decide_by(&before_restart), None);
    let before_election = bed.responses(&logs);
    assert_eq!(
        bed.decide_by(&before_election),
        Some((2, Grounds::Confirmed))
    );
    bed.cluster.fence(2);
    bed.cluster.unfence(2);
    assert_eq!(bed.decide_by(&before_election), None);
}

#[test]
fn the_only_undamaged_replica_is_elected_without_comparing_logs() {
    let mut bed = Bed::after_outage(None);
    for id in [3, 4] {
        bed.cluster.register(id, SessionEnd::Clean, &[(TOPIC, 0)]);
    }
    bed.cluster.start(2, SessionEnd::Unclean);
    assert_eq!(bed.orders().leader, Some(node(2)));
}

#[test]
fn replicas_all_join_the_elr_if_their_broker_sessions_expire_in_quick_succession() {
    let mut bed = Bed::with_partition(None);
    for id in 2..=4 {
        bed.alive.remove(&id);
        bed.pass(2 * TICK);
    }
    bed.pass(SESSION);
    assert_eq!(bed.orders().elr, nodes(&[2, 3, 4]));
}

#[test]
fn a_new_controller_does_not_fence_a_dead_broker_until_it_knows_which_other_brokers_are_alive() {
    for are_dead in [false, true] {
        let mut bed = Bed::with_partition(None);
        bed.term = Some(2);
        bed.report_death_of(2);
        assert_eq!(
            bed.try_to_register(2, SessionEnd::ProcessCrash),
            Registered::Deferred
        );
        assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
        assert!(bed.policy.is_deferring_fencing());
        if are_dead {
            bed.report_death_of(3);
            bed.report_death_of(4);
            assert_eq!(bed.orders().elr, nodes(&[2, 3, 4]));
        } else {
            bed.alive.remove(&2);
            bed.pass(TICK);
            assert_eq!(bed.orders().isr, nodes(&[3, 4]));
        }
        assert!(!bed.policy.is_deferring_fencing());
        bed.bring_back(2, SessionEnd::ProcessCrash);
    }
}

#[test]
fn the_controller_can_skip_other_periodic_work_while_it_waits_to_fence_a_broker() {
    let mut bed = Bed::with_partition(None);
    bed.term = Some(2);
    bed.report_death_of(2);
    let has_observed = |bed: &Bed| bed.policy.memory.active_since.contains_key(&node(3));
    bed.finish_round(bed.begin_tick().brief());
    assert!(bed.policy.is_deferring_fencing() && !has_observed(&bed));
    for id in [3, 4] {
        bed.beat(&bed.heartbeat(id));
    }
    bed.finish_round(bed.begin_tick().brief());
    assert_eq!(bed.orders().isr, nodes(&[3, 4]));
    assert!(has_observed(&bed));
}

#[test]
fn late_heartbeats_of_other_brokers_delay_fencing_a_dead_broker_by_at_most_a_session_timeout() {
    let mut bed = Bed::with_partition(None);
    bed.alive = [1].into();
    // The others stay alive, and one of them is always overdue.
    for id in [3, 4, 3, 4, 3, 4] {
        assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
        bed.beat(&bed.heartbeat(id));
        bed.pass(3 * TICK);
    }
    bed.beat(&bed.heartbeat(3));
    bed.pass(2 * TICK);
    assert_eq!(bed.orders().isr, nodes(&[3, 4]));
}
