//! For each mutant of the rules about brokers that are half alive, the tests that must detect it.

use highwater_coordination::health::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        FormerLeaderStaysUnseen => &[
            "a_former_leader_that_rejoins_the_isr_stays_in_it_even_if_the_controller_cannot_reach_it",
            "an_unreachable_former_leader_leaves_the_isr_even_if_its_link_flaps",
        ],
        NoWayForEligibleReplicas => {
            &["a_leader_cut_off_from_its_followers_is_replaced_by_an_elr_replica"]
        }
        BalancerIgnoresTeams => &[
            "the_preferred_leader_is_restored_only_after_its_network_connectivity_is_stable_again",
        ],
        FirstVerdictMovesLeaders => &["a_brief_link_failure_moves_no_leader"],
        UnheardBrokerLeads => {
            &["a_new_controller_moves_leadership_only_to_brokers_that_have_sent_it_a_heartbeat"]
        }
        AbsenceCountsAfterReturn => &[
            "a_leader_that_has_just_returned_is_not_replaced_for_its_absence",
            "a_follower_that_has_just_returned_is_not_dropped_for_its_absence",
        ],
        SilentBrokerIsSound => &[
            "the_only_reachable_replica_takes_over_even_if_it_reports_a_network_split_first",
            "a_leader_does_not_make_way_for_elr_replicas_that_send_no_heartbeats",
        ],
        ShutdownTrustsOldHeartbeats => {
            &["the_only_reachable_replica_stays_eligible_if_it_shuts_down_during_a_network_split"]
        }
        ReplacesLastCopy => {
            &["a_new_directory_waits_while_the_old_one_may_have_the_last_copy_of_a_record"]
        }
        ReplacesFromAnywhere => {
            &["a_new_directory_replaces_a_node_only_at_the_address_of_that_node"]
        }
        DeputyAnswersSuspect => &["a_broker_that_a_decision_may_fence_gets_no_answer_during_it"],
        DeputyRenewsNoSession => {
            &["a_heartbeat_during_a_decision_gets_the_usual_answer_and_renews_the_session"]
        }
        CutOffBrokerPings => &["a_broker_keeps_sending_heartbeats_when_it_gets_no_responses"],
        ShutOutBrokerPings => &[
            "a_broker_cut_off_from_the_controller_stops_pinging_its_peers_unless_they_are_cut_off_too",
        ],
        OldPositionGuidesClients => {
            &["a_broker_that_was_cut_off_serves_metadata_only_after_catching_up"]
        }
        ProbesAreSmall => {
            &["a_link_that_drops_only_large_messages_is_reported_as_down_without_flapping"]
        }
        BusyBrokerIsAccused => {
            &["a_rise_in_link_latency_is_reported_but_a_distant_or_busy_broker_is_not"]
        }
        BusyDiskIsAccused => {
            &["a_disk_that_is_saturated_by_its_own_broker_is_not_reported_as_faulty"]
        }
        SlowDiskHidesCut => {
            &["a_broker_with_a_slow_disk_detects_two_simultaneous_link_failures_together"]
        }
        SilenceIsRecovery => &["a_hung_disk_stays_marked_down_when_its_broker_is_isolated"],
        StallingPartRecovers => {
            &["a_slow_disk_is_still_reported_while_another_brokers_disk_is_briefly_just_as_slow"]
        }
        RelapseIsForgiven => {
            &["the_hold_down_time_of_a_flapping_link_doubles_with_each_failure_up_to_a_limit"]
        }
        TeamOutranksDeletion => {
            &["leader_election_avoids_a_preferred_replica_that_would_bring_back_deleted_records"]
        }
        AwaitedReplicaThrottled => {
            &["the_catch_up_throttle_exempts_a_replica_that_holds_back_the_high_watermark"]
        }
        GrowthEarnsNoCredit => {
            &["the_replication_throttle_applies_to_the_backlog_but_not_to_newly_produced_bytes"]
        }
    }
}
