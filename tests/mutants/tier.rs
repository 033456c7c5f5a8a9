//! The tests that must detect each mutant of tiered storage.

use highwater_coordination::controller::tier::mutant::Mutant as PointerMutant;
use highwater_tier::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        UploadBeyondStable | UploadBeyondDurable => {
            &["a_round_ends_before_open_transactions_and_unsynced_records"]
        }
        NamesRepeat | SweepRunningRound => &["a_late_commit_finds_its_objects_unchanged"],
        VerifiedWithoutReading => &["a_follower_evicts_only_after_it_has_read_the_manifest"],
        SweepWithoutDelay | TrimMakesNoRound => {
            &["deleted_records_leave_the_store_of_an_idle_partition"]
        }
        CopyAppendedPastSettled => &["a_copy_is_replaced_when_it_may_have_missed_a_tombstone"],
        CopyAppendedToOtherLog | CopyReplacedWhileLocked => {
            &["a_copy_is_replaced_from_another_log_but_not_while_that_is_filled"]
        }
        StalePointerTrusted | AdoptedWithoutAgreement => {
            &["a_restored_directory_changes_nothing_until_the_operator_decides"]
        }
        SlowPartitionsHurry => {
            &["ten_thousand_slow_partitions_stay_under_half_a_million_puts_a_day"]
        }
        RetentionCountsTwice => &["retention_counts_both_tiers_once_and_needs_no_store"],
        WrongBytesAreDamage => &["bytes_that_change_on_the_way_are_no_damage"],
        BlockNotVerified => &["every_changed_or_missing_byte_is_noticed"],
        ForeignObjectAccepted => &["an_envelope_is_bound_to_its_name_and_version"],
        TiedClaimOwns => &["only_the_highest_claim_without_a_rival_owns_the_store"],
        LiveQuorumSucceeded => &["a_recovered_quorum_succeeds_only_a_silent_one"],
        CatalogSortedByClaimAlone => {
            &["the_newest_catalog_sorts_last_after_the_claims_were_deleted"]
        }
        TwinUnnoticed => &["a_twin_suspends_the_claim_but_a_change_of_controllers_does_not"],
        FooterUnchecked => &["a_damaged_footer_costs_no_record"],
        FormerOwnersCatalogPruned => &["a_day_of_catalogs_is_kept_and_the_last_of_each_owner"],
        RecoveryForgetsDeletions => &["a_recovery_has_the_last_round_and_the_last_deletion"],
        RecoveryKeepsAborted => &["a_copy_comes_back_without_aborted_records"],
        RecoverySkipsWork => &["groups_go_back_to_a_time_whose_records_are_all_stored"],
        CacheForgetsResponses | CacheDropsUnread => {
            &["unread_blocks_and_those_in_responses_keep_their_memory"]
        }
        LoadsNotInTurns => &["connections_take_turns_at_loading"],
        ReadersWaitForEver => &["readers_get_an_error_while_the_store_hangs"],
        TierHidesAborted => &["stored_records_come_with_their_aborted_transactions"],
        LookupBelowStart => &["a_lookup_finds_no_deleted_record"],
        DamagedOrphanPreferred => &["a_head_that_failed_its_read_back_is_passed_over"],
        LostPieceEvicted => &["lost_pieces_are_kept_locally_until_they_are_repaired"],
    }
}

pub(crate) fn of_pointers(mutant: PointerMutant) -> &'static [&'static str] {
    use PointerMutant::*;
    match mutant {
        RoundSkipped | StoredEndGoesBack => {
            &["one_attempt_of_a_round_wins_and_a_former_leader_is_refused"]
        }
        RoundUndoesTrim => &["a_trim_outlasts_the_round_that_it_overtakes"],
        SettingDropsRecords | CommitAfterDrop => &["only_a_drop_gives_stored_records_up"],
        OverrideKeepsLogs => &["an_override_begins_an_unclean_epoch_that_no_log_has"],
        DroppedDuringRecovery => &["a_topic_keeps_its_tier_while_it_is_recovered"],
    }
}
