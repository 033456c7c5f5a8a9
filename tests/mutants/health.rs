//! For each mutant of the rules about brokers that are half alive, the tests that must detect it.

use highwater_coordination::health::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        FormerLeaderStaysUnseen => &[
            "a_replaced_leader_whose_verdicts_do_not_arrive_leaves_the_isr_once",
            "a_replaced_leader_is_remembered_while_the_verdicts_change",
        ],
        NoWayForEligibleReplicas => {
            &["a_leader_makes_way_for_eligible_replicas_whose_logs_are_then_compared"]
        }
        BalancerIgnoresTeams => &["a_leadership_returns_only_to_a_broker_that_is_trusted_again"],
        FirstVerdictMovesLeaders => &["a_brief_link_failure_moves_no_leader"],
        UnheardBrokerLeads => {
            &["a_new_controller_gives_no_leadership_to_a_broker_that_it_has_not_heard"]
        }
        CutOffBrokerPings => &["a_broker_keeps_sending_heartbeats_when_it_gets_no_responses"],
        ShutOutBrokerPings => {
            &["a_broker_that_cannot_reach_the_controller_stops_pinging_unless_no_broker_can"]
        }
        OldPositionGuidesClients => {
            &["a_broker_that_was_cut_off_serves_metadata_only_after_catching_up"]
        }
        ProbesAreSmall => &["a_link_that_loses_only_jumbo_frames_stays_down"],
        BusyBrokerIsAccused => {
            &["a_broker_with_slow_links_is_found_but_not_one_that_is_distant_or_only_busy"]
        }
        SilenceIsRecovery => &["a_hung_disk_stays_down_when_the_other_brokers_fall_silent"],
        StallingPartRecovers => &["a_slow_disk_stays_slow_while_another_one_stalls_for_a_moment"],
        RelapseIsForgiven => &["each_relapse_doubles_the_hold_until_the_link_has_worked_for_long"],
        TeamOutranksDeletion => &["a_better_rank_does_not_bring_deleted_records_back"],
        AwaitedReplicaThrottled => {
            &["a_replica_for_which_the_high_watermark_waits_is_not_throttled"]
        }
        GrowthEarnsNoCredit => &["only_bytes_beyond_the_growth_of_the_partition_are_throttled"],
    }
}
