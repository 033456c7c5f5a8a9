//! For each mutant, the random or model test that must detect it; `None` leaves that to the simulation of the cluster. The
//! tests are unit tests of the mutant's own crate: in a dependency, the switch is not compiled.

use highwater_coordinator::groups::mutant::Mutant as GroupMutant;
use highwater_coordinator::queues::mutant::Mutant as QueueMutant;
use highwater_coordinator::transactions::mutant::Mutant as TransactionMutant;
use highwater_storage::mutant::Mutant as StorageMutant;

/// Most of these tests have fixed operations, and draw at random what a loss of power leaves of them.
pub(crate) fn of_storage(mutant: StorageMutant) -> Option<&'static str> {
    use StorageMutant::*;
    Some(match mutant {
        LastRecordGoes | LastSegmentStays | TombstonesAwaitRecords => {
            "records_stay_readable_as_long_as_retention_and_compaction_settings_require"
        }
        DirectoryNotSynced => "the_log_recovers_from_a_crash_at_any_disk_operation",
        CheckpointBeforeEpochs | UsedEpochNotWritten => {
            "leader_epochs_below_the_recovery_point_survive_a_crash_at_any_step"
        }
        TrimBeforeEpochs => "a_crash_while_advancing_the_log_start_leaves_no_stale_leader_epoch",
        NewLogNotSynced => {
            "a_crash_at_any_step_of_log_creation_or_the_first_append_loses_no_synced_record"
        }
        KnownLogNotSynced => {
            "a_log_that_is_named_in_a_slot_stays_known_after_a_power_loss_at_any_step"
        }
        EpochFileBelieved => {
            "leader_epochs_stay_correct_after_a_crash_while_truncating_a_rolled_segment"
        }
        MarkerByExistence => "a_stale_clean_shutdown_marker_does_not_hide_a_later_unclean_shutdown",
        SegmentNamedEarly => {
            "a_crash_after_a_failed_segment_roll_on_a_full_disk_loses_no_synced_records"
        }
        SealBeforeSync => "the_log_recovers_from_a_crash_at_any_step_of_compaction",
        CrashForgetsArrival => "a_late_record_outlasts_crashes_before_its_first_checkpoint",
        TrimmedSegmentStays => "an_expired_segment_that_reappears_after_a_crash_is_deleted_again",
        SealForgetsAborted => {
            "the_list_of_aborted_transactions_survives_a_crash_right_after_a_segment_roll"
        }
        JournalNotSynced | JournalNotReplayed => {
            "a_block_that_wraps_around_the_journal_end_is_replayed_fully_or_not_at_all"
        }
        SpaceFromUnsyncedTail => "a_crash_while_the_journal_wraps_around_loses_no_durable_records",
        JournalSkipsGap | JournalBeyondSyncedSpace => {
            "records_synced_through_the_journal_survive_a_crash_at_any_step_of_a_mixed_workload"
        }
        TruncationNotFenced => "journal_replay_does_not_restore_truncated_records",
        RestartNotFenced | FenceBeforeSync => {
            "emptying_a_log_that_has_journal_entries_is_crash_safe"
        }
        TrimByDurableEnd => {
            "deleting_records_that_are_durable_only_in_the_write_ahead_journal_is_crash_safe"
        }
        NewLogNotFenced => "journal_entries_of_a_removed_log_are_not_replayed_into_a_recreated_log",
        JournalEndedBeforeSync => "logs_recover_from_a_crash_at_any_step_of_journal_replay",
        JournalIdIgnored => "replay_ignores_a_forged_journal_block_header_inside_a_record_value",
        CommitOvertakes => {
            "a_journal_commit_makes_nothing_durable_before_the_earlier_ones_have_landed"
        }
        FlightsNotNamed | BlockAfterTornCounts => {
            "a_power_loss_may_leave_any_pages_of_the_journal_blocks_in_flight"
        }
        SyncedSpaceOutlastsCut => "the_journal_does_not_rely_on_space_that_was_given_back",
        FailedCommitRepeated => {
            "partition_logs_stay_online_after_an_fsync_of_the_write_ahead_journal_fails"
        }
        HeadAfterWrite => {
            "truncated_records_do_not_reappear_on_restart_after_a_failed_journal_fsync"
        }
        PinReleasedAtSyncBegin | TailIgnoresPins | ReplaySkipsEqualBytes => {
            "the_journal_keeps_the_records_of_a_log_whose_sync_has_failed"
        }
        UnpinnedBeforeRename => {
            "journal_entries_of_a_deleted_log_are_kept_until_the_deletion_is_durable"
        }
        KeptJournalCountsForAll => {
            "keeping_the_journal_to_recover_one_log_does_not_undo_later_changes_to_other_logs"
        }
        JournalEndedBeforeDoubt => {
            "recovery_still_detects_journal_corruption_after_a_crash_during_startup"
        }
        RestartLacksProducers => {
            "resetting_a_tiered_log_to_a_new_start_offset_and_producer_state_is_crash_atomic"
        }
        CutBeforeMarker => {
            "recovery_still_reports_data_loss_from_a_corrupt_batch_after_a_power_loss_during_startup"
        }
        SharedCheckpointLacksEpochs => {
            "a_crash_at_any_step_after_a_shared_checkpoint_loses_nothing"
        }
        NewLogInheritsCheckpoint => "a_new_log_does_not_inherit_the_checkpoint_of_its_predecessor",
        RoundDropsError => {
            "a_crash_or_a_failed_write_at_any_step_of_a_round_loses_no_durable_record"
        }
        CloseForgotten => "recovery_still_reports_lost_records_after_a_crash_during_startup",
        CopyProvesDeath
        | TombstonesNotSettled
        | ArrivalIgnored
        | CopyForgetsArrival
        | FillerOverEpochs
        | LastBatchClean
        | EpochOfTransactionIgnored
        | DecidedIsStable
        | AbortedKeyCounts
        | MarkerGoesFirst
        | EntryOutlivesMarker
        | GuardNotCompared
        | MarkerNotRepeated => return None,
    })
}

pub(crate) fn of_groups(mutant: GroupMutant) -> Option<&'static str> {
    use GroupMutant::*;
    match mutant {
        AdvancedUnheard | LateCommitCounts => None,
        _ => Some("no_partition_has_two_readers_under_random_faults"),
    }
}

pub(crate) fn of_transactions(mutant: TransactionMutant) -> Option<&'static str> {
    match mutant {
        TransactionMutant::EmptyAbortKeepsEpoch => None,
        _ => Some("transactions_are_atomic_and_complete_under_random_faults"),
    }
}

pub(crate) fn of_queues(mutant: QueueMutant) -> Option<&'static str> {
    use QueueMutant::*;
    match mutant {
        NextSurvivesTruncation
        | ExpiredNotCounted
        | CompactedNotCounted
        | ExpiredWithoutLetter
        | LettersNotHeld => None,
        _ => Some("a_queue_matches_its_reference_model_under_random_operations"),
    }
}
