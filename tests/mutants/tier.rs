//! The tests that must detect each mutant of tiered storage.

use highwater_coordination::controller::tier::mutant::Mutant as PointerMutant;
use highwater_tier::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        UploadBeyondStable | UploadBeyondDurable => {
            &["an_upload_stops_before_open_transactions_and_unsynced_records"]
        }
        FlushTrustsPointer => {
            &["a_new_leader_does_not_call_records_flushed_whose_object_is_missing"]
        }
        NamesRepeat | SweepRunningRound => {
            &["uploaded_objects_are_kept_intact_while_their_metadata_commit_is_delayed"]
        }
        VerifiedWithoutReading => &[
            "a_follower_deletes_local_segments_only_after_verifying_that_they_are_in_tiered_storage",
        ],
        SweepWithoutDelay | TrimMakesNoRound => {
            &["deleted_records_are_removed_from_the_store_even_if_the_partition_is_idle"]
        }
        CopyAppendedPastSettled => {
            &["a_compacted_log_is_uploaded_again_if_the_remote_copy_may_lack_a_tombstone"]
        }
        CopyAppendedToOtherLog | CopyReplacedWhileLocked => {
            &["a_compacted_log_is_not_uploaded_to_remote_storage_while_it_is_being_restored"]
        }
        StalePointerTrusted | AdoptedWithoutAgreement => {
            &["a_conflict_between_local_and_remote_log_halts_tiering_until_an_operator_resolves_it"]
        }
        CatalogHidesTopics => &["catalogs_keep_what_restored_metadata_lacks_and_name_the_remedy"],
        RestoredMetadataTrusted => &["a_restored_shorter_retention_waits_until_it_is_set_again"],
        RetentionCountsTwice => {
            &["retention_advances_the_log_start_offset_during_an_object_store_outage"]
        }
        WrongBytesAreDamage => &["bytes_corrupted_in_transit_do_not_count_as_damage_in_the_store"],
        OneAnswerProvesLoss => &["a_listed_object_is_not_given_up_because_reads_of_it_fail"],
        OneListingIsComplete => {
            &["a_recovery_does_not_lose_the_newest_round_to_an_incomplete_listing"]
        }
        BlockNotVerified => &["a_changed_byte_or_a_truncation_of_an_object_is_detected"],
        ForeignObjectAccepted => &[
            "a_remote_manifest_fails_to_decode_if_it_was_renamed_or_has_an_unknown_format_version",
        ],
        TiedClaimOwns => &["a_remote_store_belongs_to_the_cluster_that_took_it_over_last"],
        LiveQuorumSucceeded => &[
            "after_quorum_recovery_the_object_store_is_taken_over_only_if_the_old_quorum_stopped_writing",
        ],
        CatalogSortedByClaimAlone => {
            &["metadata_backups_are_listed_in_write_order_even_if_the_writers_epoch_goes_backwards"]
        }
        TwinUnnoticed => {
            &["a_cluster_gives_up_its_object_store_when_it_detects_a_concurrent_writer"]
        }
        FooterUnchecked => &["a_corrupt_object_footer_is_repaired_without_losing_records"],
        FormerOwnersCatalogPruned => {
            &["remote_metadata_backups_expire_after_a_day_except_the_newest_from_each_cluster"]
        }
        RecoveryForgetsDeletions => {
            &["recovery_from_remote_storage_finds_the_latest_start_and_end_offsets_of_a_partition"]
        }
        RecoveryKeepsAborted => &["restoring_a_compacted_log_from_the_store_omits_aborted_records"],
        RecoverySkipsWork => &[
            "recovery_from_tiered_storage_rewinds_group_offsets_that_are_past_the_uploaded_records",
        ],
        CacheForgetsResponses | CacheDropsUnread => {
            &["the_cache_does_not_evict_blocks_that_are_unread_or_used_by_a_response"]
        }
        LoadsNotInTurns => {
            &["a_connection_with_many_pending_remote_reads_does_not_starve_another_connection"]
        }
        ReadersWaitForEver => {
            &["a_remote_read_fails_as_unavailable_if_the_object_store_does_not_respond"]
        }
        TierHidesAborted => {
            &["a_read_from_tiered_storage_also_returns_the_list_of_aborted_transactions"]
        }
        LookupBelowStart => &["a_timestamp_lookup_skips_records_before_the_log_start_offset"],
        DamagedOrphanPreferred => {
            &["recovery_from_object_storage_skips_a_corrupt_manifest_that_was_never_committed"]
        }
        LostPieceEvicted => {
            &["local_records_are_not_evicted_until_their_damaged_remote_objects_are_repaired"]
        }
    }
}

pub(crate) fn of_pointers(mutant: PointerMutant) -> &'static [&'static str] {
    use PointerMutant::*;
    match mutant {
        RoundSkipped | StoredEndGoesBack => {
            &["the_controller_refuses_to_record_conflicting_out_of_order_or_former_leader_uploads"]
        }
        RoundUndoesTrim => {
            &["committing_a_late_upload_does_not_move_the_remote_log_start_offset_backward"]
        }
        SettingDropsRecords | CommitAfterDrop => {
            &["a_topic_config_change_that_would_discard_records_in_remote_storage_is_refused"]
        }
        OverrideKeepsLogs => &[
            "discarding_local_logs_for_a_newer_remote_log_bumps_the_leader_epoch_and_shrinks_the_isr",
        ],
        DroppedDuringRecovery => {
            &["tiering_cannot_be_disabled_while_a_topic_is_being_recovered_from_remote_storage"]
        }
    }
}
