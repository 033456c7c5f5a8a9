//! The tests that must detect each mutant of tiered storage.

use highwater_coordination::controller::tier::mutant::Mutant as PointerMutant;
use highwater_tier::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        UploadBeyondStable | UploadBeyondDurable => {
            &["a_round_ends_before_open_transactions_and_unsynced_records"]
        }
        NamesRepeat | SweepRunningRound => {
            &["the_objects_of_a_delayed_commit_are_neither_overwritten_nor_deleted"]
        }
        VerifiedWithoutReading => &["a_follower_evicts_only_after_it_has_read_the_manifest"],
        SweepWithoutDelay | TrimMakesNoRound => {
            &["deleted_records_leave_the_store_of_an_idle_partition"]
        }
        CopyAppendedPastSettled => {
            &["a_compacted_copy_is_replaced_when_it_may_have_missed_a_tombstone"]
        }
        CopyAppendedToOtherLog | CopyReplacedWhileLocked => {
            &["a_new_log_replaces_the_stored_copy_only_after_its_restore_has_ended"]
        }
        StalePointerTrusted | AdoptedWithoutAgreement => {
            &["a_log_that_conflicts_with_the_store_changes_nothing_until_the_operator_decides"]
        }
        SlowPartitionsHurry => {
            &["ten_thousand_slow_partitions_stay_under_half_a_million_puts_a_day"]
        }
        RetentionCountsTwice => &["retention_counts_both_tiers_once_and_needs_no_store"],
        WrongBytesAreDamage => &["bytes_corrupted_in_transit_do_not_count_as_damage_in_the_store"],
        BlockNotVerified => &["a_changed_byte_or_a_truncation_of_an_object_is_detected"],
        ForeignObjectAccepted => &["an_envelope_is_bound_to_its_name_and_version"],
        TiedClaimOwns => &["only_the_highest_claim_without_a_rival_owns_the_store"],
        LiveQuorumSucceeded => {
            &["a_recovered_quorum_takes_over_only_if_the_old_one_writes_no_more_catalogs"]
        }
        CatalogSortedByClaimAlone => {
            &["the_newest_catalog_sorts_last_after_the_claims_were_deleted"]
        }
        TwinUnnoticed => {
            &["a_concurrent_catalog_writer_suspends_the_claim_but_a_controller_change_does_not"]
        }
        FooterUnchecked => &["a_damaged_footer_costs_no_record"],
        FormerOwnersCatalogPruned => &["a_day_of_catalogs_is_kept_and_the_last_of_each_owner"],
        RecoveryForgetsDeletions => &["recovery_finds_the_latest_upload_and_the_latest_trim"],
        RecoveryKeepsAborted => &["a_compacted_copy_is_restored_without_aborted_records"],
        RecoverySkipsWork => {
            &["group_offsets_are_rewound_to_a_catalog_whose_records_are_all_stored"]
        }
        CacheForgetsResponses | CacheDropsUnread => {
            &["unread_blocks_and_those_in_responses_keep_their_memory"]
        }
        LoadsNotInTurns => &["a_connection_with_many_pending_loads_does_not_starve_another"],
        ReadersWaitForEver => &["readers_get_an_error_while_the_store_hangs"],
        TierHidesAborted => &["stored_records_come_with_their_aborted_transactions"],
        LookupBelowStart => &["a_lookup_finds_no_deleted_record"],
        DamagedOrphanPreferred => {
            &["recovery_skips_a_damaged_head_object_that_was_never_committed"]
        }
        LostPieceEvicted => &["lost_pieces_are_kept_locally_until_they_are_repaired"],
    }
}

pub(crate) fn of_pointers(mutant: PointerMutant) -> &'static [&'static str] {
    use PointerMutant::*;
    match mutant {
        RoundSkipped | StoredEndGoesBack => {
            &["only_one_tier_commit_per_round_is_accepted_and_none_from_a_former_leader"]
        }
        RoundUndoesTrim => &["a_late_tier_commit_does_not_undo_a_trim"],
        SettingDropsRecords | CommitAfterDrop => {
            &["tiered_records_are_discarded_by_drop_tier_but_not_by_a_config_change"]
        }
        OverrideKeepsLogs => {
            &["a_tier_override_starts_an_unclean_leader_epoch_far_above_earlier_ones"]
        }
        DroppedDuringRecovery => &["a_topic_keeps_its_tier_while_it_is_recovered"],
    }
}
