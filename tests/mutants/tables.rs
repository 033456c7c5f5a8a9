//! For each mutant, the tests that must detect it. They are unit tests of the mutant's own crate: in a dependency, the
//! switch is not compiled. A test goes by its name, or by its path if the crate has another of that name.

use highwater_broker::mutant::Mutant as BrokerMutant;
use highwater_broker::mutant::internal::Mutant as InternalMutant;
use highwater_config::mutant::Mutant as ConfigMutant;
use highwater_coordination::groups::mutant::Mutant as GroupMutant;
use highwater_coordination::transactions::mutant::Mutant as TransactionMutant;
use highwater_quorum::mutant::Mutant as QuorumMutant;
use highwater_replica::mutant::Mutant as ReplicaMutant;
use highwater_storage::mutant::Mutant as StorageMutant;

/// The model of retention and compaction, with random runs.
const LIFETIMES: &str =
    "records_stay_readable_as_long_as_retention_and_compaction_settings_require";

/// The tests that must detect a mutant of the storage engine.
pub(crate) fn of_storage(mutant: StorageMutant) -> &'static [&'static str] {
    use StorageMutant::*;
    match mutant {
        MarkerNotRepeated => {
            &["with_transaction_version_1_a_marker_is_appended_even_without_an_open_transaction"]
        }
        ReopenedFileNotCompared => {
            &["an_append_never_goes_to_another_file_that_has_taken_the_name_of_its_segment"]
        }
        DirectoryNotSynced => &["the_log_recovers_from_a_crash_at_any_disk_operation"],
        CheckpointBeforeEpochs | UsedEpochNotWritten => {
            &["leader_epochs_below_the_recovery_point_survive_a_crash_at_any_step"]
        }
        TrimBeforeEpochs => &["a_crash_while_advancing_the_log_start_leaves_no_stale_leader_epoch"],
        NewLogNotSynced => {
            &["a_crash_at_any_step_of_log_creation_or_the_first_append_loses_no_synced_record"]
        }
        KnownLogNotSynced => {
            &["a_log_that_is_named_in_a_slot_stays_known_after_a_power_loss_at_any_step"]
        }
        FailedSyncRepeated => {
            &["a_failed_sync_takes_the_log_offline_and_a_restart_discards_unsynced_records"]
        }
        DamageCut => &[
            "recovery_reports_corruption_below_the_recovery_point_instead_of_truncating",
            "opening_a_log_with_a_missing_segment_fails_with_a_corruption_error",
        ],
        EpochMayFall => &["recovery_refuses_a_batch_whose_leader_epoch_goes_backwards"],
        EpochFileBelieved => {
            &["leader_epochs_stay_correct_after_a_crash_while_truncating_a_rolled_segment"]
        }
        SnapshotKeepsOneBatch => {
            &["producer_state_is_kept_after_all_batches_of_the_producer_are_deleted"]
        }
        RecordsNotCompared => {
            &["a_batch_with_the_same_sequences_but_other_records_is_not_a_duplicate"]
        }
        BootOfTheStart => {
            &["a_power_loss_is_still_detected_after_the_broker_is_killed_twice_during_startup"]
        }
        PaddingBeyondAllocation => {
            &["only_the_first_append_to_a_page_cache_folio_is_padded_with_zeros"]
        }
        ZerosOverRecords => {
            &["preparing_pages_for_an_mmap_write_neither_overwrites_records_nor_grows_the_file"]
        }
        LeftoverStays => &["leftover_bytes_of_a_failed_append_are_zeroed_by_the_next_append"],
        RemountIgnored => &[
            "an_unclean_shutdown_with_a_disk_remount_is_still_reported_after_crashes_during_startup",
        ],
        CopyProvesDeath => {
            &["starting_on_a_copied_data_directory_does_not_report_the_original_process_as_dead"]
        }
        DoubtForgotten => {
            &["an_unclean_shutdown_is_still_reported_after_a_second_crash_during_log_recovery"]
        }
        LostLogForgotten => {
            &["a_log_that_had_lost_records_before_it_was_taken_away_still_casts_doubt"]
        }
        MarkerByExistence => &[
            "a_clean_shutdown_marker_is_valid_only_for_the_next_start",
            "a_stale_clean_shutdown_marker_does_not_hide_a_later_unclean_shutdown",
        ],
        SegmentNamedEarly => {
            &["a_crash_after_a_failed_segment_roll_on_a_full_disk_loses_no_synced_records"]
        }
        DamageForgotten => &["a_log_found_corrupt_by_scrubbing_is_suspect_after_a_restart"],
        TombstonesNotSettled => &["a_tombstone_is_kept_until_all_replicas_have_compacted_past_it"],
        SourcesNotCompared => {
            &["compaction_does_not_restore_records_that_are_deleted_or_truncated_while_it_runs"]
        }
        UnfinishedCopyCounts => {
            &["a_crash_loses_no_retained_records_if_retention_deleted_segments_during_compaction"]
        }
        SealBeforeSync => &["the_log_recovers_from_a_crash_at_any_step_of_compaction"],
        FillerOverEpochs => &["compaction_preserves_leader_epoch_boundaries"],
        LastBatchClean => &["compaction_removes_a_value_whose_tombstone_is_in_the_same_batch"],
        LastRecordGoes => &[
            "compaction_applies_tombstones_from_the_last_batch_of_the_log",
            LIFETIMES,
        ],
        ArrivalIgnored | FloorNotSynced => {
            &["retention_uses_the_append_time_for_a_record_without_a_timestamp"]
        }
        CopyForgetsArrival => &["a_copy_expires_when_its_original_does"],
        CrashForgetsArrival => &["a_late_record_outlasts_crashes_before_its_first_checkpoint"],
        FloorNotUpdated => &["restarts_do_not_extend_the_retention_of_records_without_timestamps"],
        CompactionForgetsTime | CopiedGapIsAncient => {
            &["compacting_away_the_oldest_records_does_not_advance_the_log_start_offset"]
        }
        LastSegmentStays => &[
            "an_idle_log_expires_completely_and_keeps_its_end_offset_and_epoch",
            LIFETIMES,
        ],
        LargeSegmentExceedsSize => {
            &["lowering_retention_bytes_frees_space_within_one_large_segment"]
        }
        TrickleKeepsSegment | MergedBeyondRetention => {
            &["occasional_appends_do_not_keep_old_records_from_expiring"]
        }
        FutureDelaysCompaction | FirstAppendInFuture => {
            &["compaction_lag_uses_the_append_time_for_missing_or_far_future_timestamps"]
        }
        TombstonesAgeUnsettled => {
            &["tombstones_stay_until_their_retention_ends_and_all_replicas_have_compacted"]
        }
        TombstonesAwaitRecords => &[
            "compaction_removes_expired_tombstones_from_an_idle_log",
            LIFETIMES,
        ],
        TrimmedSegmentStays => {
            &["an_expired_segment_that_reappears_after_a_crash_is_deleted_again"]
        }
        ReclaimForgetsProducers => {
            &["producer_state_survives_the_rewrite_of_a_partly_deleted_segment"]
        }
        CleanEndOutlivesRestart => &["resetting_a_log_durably_resets_its_compaction_progress"],
        CutBelowCleanEnd => &["truncation_into_the_compacted_part_of_a_log_is_refused"],
        SettledBeyondEnd => &[
            "a_replica_that_becomes_leader_does_not_treat_offsets_beyond_its_log_end_as_compacted",
        ],
        EpochOfTransactionIgnored => {
            &["a_producer_cannot_append_to_a_new_transaction_until_its_previous_one_has_a_marker"]
        }
        PlainBatchesCompared => {
            &["a_transactional_batch_is_not_a_duplicate_of_a_non_transactional_one"]
        }
        NewProducersNeverWait => &["new_producers_wait_for_memory_while_known_ones_go_on"],
        ClockJumpSilencesProducers => &["a_jump_of_the_clock_does_not_make_producers_silent"],
        LateMarkerAccepted => {
            &["a_producer_cannot_append_to_a_new_transaction_until_its_previous_one_has_a_marker"]
        }
        GuardNotCompared => &["a_batch_that_comes_after_the_end_of_its_transaction_is_refused"],
        DecidedIsStable => {
            &["the_last_stable_offset_advances_once_the_high_watermark_passes_the_marker"]
        }
        AbortedKeyCounts => &["an_aborted_record_does_not_replace_an_earlier_value_of_its_key"],
        MarkerGoesFirst => {
            &["compaction_keeps_a_commit_marker_while_records_of_its_transaction_remain"]
        }
        MarkerNotSettled => {
            &["a_marker_is_kept_until_all_replicas_have_compacted_its_transaction_away"]
        }
        EntryOutlivesMarker => &["compaction_removes_aborted_records_first_and_their_marker_later"],
        SealForgetsAborted => {
            &["the_list_of_aborted_transactions_survives_a_crash_right_after_a_segment_roll"]
        }
        NewerPlacesBelieved => &["a_read_skips_only_segments_without_aborted_transactions"],
        EligibleForGood => {
            &["the_compactable_part_of_an_unchanged_log_follows_the_clock_and_the_settings"]
        }
        JournalNotSynced | JournalNotReplayed => {
            &["a_block_that_wraps_around_the_journal_end_is_replayed_fully_or_not_at_all"]
        }
        RoomFromUnsyncedTail => {
            &["a_crash_while_the_journal_wraps_around_loses_no_durable_records"]
        }
        JournalSkipsGap | JournalBeyondSyncedRoom => {
            &["records_synced_through_the_journal_survive_a_crash_at_any_step_of_a_mixed_workload"]
        }
        TruncationNotFenced => &["journal_replay_does_not_restore_truncated_records"],
        RestartNotFenced | FenceBeforeSync => {
            &["emptying_a_log_that_has_journal_entries_is_crash_safe"]
        }
        TrimByDurableEnd => {
            &["deleting_records_that_are_durable_only_in_the_write_ahead_journal_is_crash_safe"]
        }
        NewLogNotFenced => {
            &["journal_entries_of_a_removed_log_are_not_replayed_into_a_recreated_log"]
        }
        JournalEndedBeforeSync => &["logs_recover_from_a_crash_at_any_step_of_journal_replay"],
        JournalIdIgnored => &["replay_ignores_a_forged_journal_block_header_inside_a_record_value"],
        ZerosOverBlocks => &["the_zeros_of_a_new_journal_spare_the_blocks_that_it_has_committed"],
        CommitOvertakes => {
            &["a_journal_commit_makes_nothing_durable_before_the_earlier_ones_have_landed"]
        }
        FlightsNotNamed | BlockAfterTornCounts => {
            &["a_power_loss_may_leave_any_pages_of_the_journal_blocks_in_flight"]
        }
        AnyBlockMayBeTorn => {
            &["damage_to_a_journal_block_is_reported_if_a_later_header_proves_that_it_was_synced"]
        }
        FailedWriteOutIgnored => {
            &["a_write_back_takes_the_log_offline_if_the_disk_refuses_one_of_its_pieces"]
        }
        TimerPostponedForEver => {
            &["the_flush_interval_is_measured_from_the_start_of_the_last_sync"]
        }
        SlowCommitBlocksCaller => {
            &["the_appending_thread_fsyncs_the_journal_itself_unless_the_journal_is_slow_or_busy"]
        }
        FreeingFallsBehind => {
            &["disk_space_of_deleted_segments_is_freed_faster_as_they_age_or_accumulate"]
        }
        SpaceAheadUnlimited => {
            &["all_logs_together_allocate_at_most_a_sixteenth_of_the_room_ahead"]
        }
        SpaceAheadKept => &["an_append_on_a_full_disk_gets_the_space_that_other_logs_hold_ahead"],
        SyncedRoomOutlastsCut => &["the_journal_does_not_rely_on_space_that_was_given_back"],
        MappedFileShrunk => &["a_mapped_file_is_not_shrunk"],
        LinkedFileShrunk => &["a_file_that_still_has_a_hard_link_is_not_shrunk"],
        CommitNotAwaited => {
            &["truncating_resetting_or_deleting_a_log_waits_for_a_running_journal_commit"]
        }
        FailedCommitRepeated => {
            &["partition_logs_stay_online_after_an_fsync_of_the_write_ahead_journal_fails"]
        }
        HeadAfterWrite => {
            &["truncated_records_do_not_reappear_on_restart_after_a_failed_journal_fsync"]
        }
        PinReleasedAtSyncBegin | TailIgnoresPins | ReplaySkipsEqualBytes => {
            &["the_journal_keeps_the_records_of_a_log_whose_sync_has_failed"]
        }
        UnpinnedBeforeRename => {
            &["journal_entries_of_a_deleted_log_are_kept_until_the_deletion_is_durable"]
        }
        KeptJournalCountsForAll => {
            &["keeping_the_journal_to_recover_one_log_does_not_undo_later_changes_to_other_logs"]
        }
        JournalDamageCut | JournalDamageKeepsRecord => {
            &["startup_reports_a_corrupt_journal_block_needed_for_replay_and_continues"]
        }
        JournalEndedBeforeDoubt => {
            &["recovery_still_detects_journal_corruption_after_a_crash_during_startup"]
        }
        EntriesForgottenAtTail => &[
            "truncated_records_do_not_reappear_after_a_crash_that_corrupts_the_last_journal_write",
        ],
        StartLacksProducers => {
            &["a_tiered_log_can_rebuild_producer_state_after_its_oldest_local_records_are_deleted"]
        }
        TierSnapshotsRemoved => {
            &["rebuilding_producer_state_at_the_last_uploaded_offset_reads_little_of_the_log"]
        }
        RestartLacksProducers => {
            &["resetting_a_tiered_log_to_a_new_start_offset_and_producer_state_is_crash_atomic"]
        }
        HoleBeforeEntryIgnored => &[
            "recovery_reports_data_loss_if_an_fsynced_batch_preceding_journaled_records_is_corrupt",
        ],
        CutBeforeMarker => &[
            "recovery_still_reports_data_loss_from_a_corrupt_batch_after_a_power_loss_during_startup",
        ],
        CloseForgotten => &["recovery_still_reports_lost_records_after_a_crash_during_startup"],
        StartWithoutCheckpoint => &[
            "a_log_that_lost_its_checkpoint_and_first_segment_still_reports_data_loss_after_a_reboot",
        ],
        ReadsUnverified | ReadDamageIgnored => {
            &["a_bit_flip_takes_a_replicated_log_offline_before_corrupt_data_is_served"]
        }
        ReplayMakesHole => {
            &["a_segment_that_lost_fsynced_data_is_reported_as_corrupt_despite_journal_replay"]
        }
    }
}

/// The tests that must detect a mutant of groups.
pub(crate) fn of_groups(mutant: GroupMutant) -> &'static [&'static str] {
    use GroupMutant::*;
    match mutant {
        OwnerLostWhenReassigned | HeldReportReleases => {
            &["no_partition_has_two_readers_under_random_faults"]
        }
        AdvancedUnheard => &[
            "a_group_member_is_not_fenced_when_heartbeat_responses_with_its_new_assignment_are_lost",
        ],
        EmptyMarkerNotWritten => &[
            "the_group_coordinator_logs_the_end_of_a_transaction_even_if_it_has_no_pending_offsets",
        ],
        CommitAfterMarker => {
            &["a_transactional_offset_commit_that_arrives_after_its_transaction_ended_is_refused"]
        }
        EarlierOffsetReturns => &[
            "committing_a_transaction_does_not_overwrite_a_newer_non_transactional_offset_commit",
            "a_late_commit_marker_does_not_overwrite_the_offset_of_a_later_transaction",
        ],
        LateHeartbeatCounts => {
            &["an_out_of_order_group_heartbeat_is_refused_and_causes_no_rebalance"]
        }
        OldAssignmentIsStable => {
            &["after_a_coordinator_failover_sync_group_still_waits_for_the_leaders_assignment"]
        }
        PendingOffsetReplaced => {
            &["transactional_offsets_become_visible_when_the_transaction_commits"]
        }
        PresentEpochIsStale => {
            &["a_kafka_offset_commit_with_the_current_member_epoch_is_never_refused_as_stale"]
        }
        UnreadableSubscriptionIgnored => {
            &["offsets_are_deleted_only_in_topics_that_no_member_reads"]
        }
        UpgradeFreesRevoked => &[
            "a_group_upgraded_from_the_classic_protocol_reassigns_partitions_only_after_their_release",
        ],
        ClassicReportIgnored => &[
            "partitions_of_a_cooperative_consumer_are_reassigned_only_after_it_rejoins_without_them",
        ],
        EmptyGroupsUnbounded => &["only_a_limited_number_of_empty_groups_keep_their_generation"],
        DowntimeExpiresOffsets => &["time_without_a_coordinator_does_not_expire_offsets"],
        UnknownPartitionsAreFree => &[
            "migrating_a_group_to_kip_848_returns_coordinator_loading_until_topic_metadata_arrives",
        ],
        ClassicCommitUnchecked => &[
            "classic_and_kip_848_members_of_one_group_commit_offsets_only_for_their_own_partitions",
        ],
        DowngradeBeforeStable => {
            &["a_group_with_only_classic_members_left_is_downgraded_after_they_rejoin"]
        }
        LateCommitCounts => &["only_the_owner_of_a_partition_can_commit_its_offset"],
        AdvanceRewinds => &["a_commit_with_an_empty_member_id_never_moves_the_offset_backwards"],
    }
}

/// The tests that must detect a mutant of the replicas.
pub(crate) fn of_replica(mutant: ReplicaMutant) -> &'static [&'static str] {
    use ReplicaMutant::*;
    match mutant {
        OldSettingsUsed => &[
            "settings_are_valid_for_five_seconds_from_the_request_that_was_answered",
            "changed_settings_are_valid_only_after_a_request_that_began_after_the_change",
        ],
        DuplicateNotAwaited => &["a_retried_batch_is_not_acknowledged_before_the_original_batch"],
        LaterMarkerTakenForLost => {
            &["a_new_replica_is_not_rebuilt_when_a_commit_marker_is_above_the_high_watermark"]
        }
        LaterBatchExceedsLimit => {
            &["only_the_first_batch_of_a_response_to_a_consumer_exceeds_its_limit"]
        }
        InSyncReplicaThrottled => &["only_a_new_replica_that_is_not_in_sync_is_throttled"],
        NeededReplicaThrottled => &["only_a_new_replica_that_is_not_in_sync_is_throttled"],
        CaughtUpReplicaThrottled => &["a_replica_is_not_throttled_while_it_is_caught_up"],
        DeletedTopicLed => &["the_leadership_of_a_deleted_topic_is_given_up"],
        FollowerServesLogEnd => &["a_follower_serves_only_below_its_own_high_watermark"],
        FollowerServesBeforeAgreement => {
            &["a_follower_serves_only_while_its_leader_answers_in_this_epoch"]
        }
        RedirectedBelowFollowerStart => {
            &["a_follower_that_has_deleted_the_offset_refuses_once_and_is_not_chosen_again"]
        }
        OfflineLeaderAnswers => {
            &["a_coordinator_whose_log_is_offline_responds_with_not_coordinator"]
        }
        DecidedChangeRefused => {
            &["a_write_to_a_new_coordinator_succeeds_once_the_former_leader_has_replicated_it"]
        }
        SessionsCountBesideRival => &[
            "a_new_coordinator_enforces_timeouts_only_once_the_old_coordinator_has_stopped_serving",
        ],
        FullDiskIsDamage => {
            &["a_replica_with_a_full_disk_stays_online_when_the_leader_epoch_changes"]
        }
        MissingLogIsNew => &[
            "a_missing_log_is_recreated_only_if_the_replica_is_outside_the_isr",
            "a_broker_restored_from_backup_does_not_recreate_a_missing_log_as_empty",
        ],
        GrowthNotFetched | ProgressNotFetched => {
            &["incremental_fetches_replicate_records_and_advance_the_high_watermark"]
        }
        AckAcrossOtherLeader => &[
            "a_pending_acks_all_write_succeeds_in_a_new_leader_epoch_only_if_no_epoch_was_skipped",
        ],
        DecidingEpochNotKept => {
            &["an_epoch_without_records_outlasts_a_restart_if_it_may_commit_older_ones"]
        }
        FormerLeaderAcknowledgesAll => &["a_former_leader_acknowledges_only_what_it_had_committed"],
        DueReportDropped => {
            &["a_follower_does_not_report_its_fsynced_offset_separately_if_a_fetch_already_sent_it"]
        }
        LeaverNotForgotten => {
            &["a_partition_that_is_no_longer_followed_leaves_the_session_and_the_others_stay"]
        }
        LostReportForgotten => {
            &["the_next_fetch_carries_the_followers_fsynced_offset_if_a_progress_report_was_lost"]
        }
        OpenTransactionReadable => &[
            "a_read_committed_fetch_stops_at_the_last_stable_offset_and_lists_aborted_transactions",
        ],
        OwnSettingsInForce => &["a_topic_keeps_its_records_for_as_long_as_any_other_broker_wants"],
        SettingsOfLastLife => &["settings_that_changed_while_a_broker_was_down_reach_its_logs"],
        ProtectedTopicKeepsLess => &["a_topic_with_protected_records_can_keep_more_but_not_less"],
        KafkaTextKept => &[
            "changing_a_topic_setting_via_the_native_api_removes_the_value_saved_for_kafka_clients",
        ],
        DecisionInAnyEpoch => {
            &["a_coordinator_from_an_old_leader_epoch_cannot_append_when_its_broker_leads_again"]
        }
        ReadNotParked => {
            &["a_new_coordinator_delays_reads_until_the_records_it_loaded_are_committed"]
        }
        AnsweredBeforeWatermark | AnsweredWithoutLease => {
            &["a_coordinator_responds_to_writes_and_reads_only_after_its_records_are_committed"]
        }
        DecisionInParts => {
            &["a_coordinator_loads_its_log_in_steps_and_stays_loading_after_a_read_error"]
        }
        MarkerRepeatedAtOnce => {
            &["a_v1_transaction_marker_is_not_resent_while_the_first_attempt_may_be_in_flight"]
        }
        OvertakenMarkerWritten | MarkerInAnyEpoch => &[
            "a_delayed_request_to_write_transaction_markers_is_refused_if_its_retry_arrived_first",
        ],
        FinishedMarkerRepeated => &[
            "a_transaction_marker_is_not_sent_twice_if_a_stale_coordinator_response_still_lists_it",
        ],
        MarkerOfFormerCoordinator => {
            &["a_transaction_marker_with_a_stale_or_future_coordinator_epoch_is_refused"]
        }
        StaleLogContinued => &["a_replica_that_was_moved_away_and_missed_a_tombstone_is_rebuilt"],
        FillsMixed => &[
            "a_new_replica_does_not_resurrect_a_deleted_key_if_leaders_change_while_it_catches_up",
        ],
        TrimHidesDivergence => {
            &["a_diverged_follower_drops_its_open_transaction_below_the_leaders_log_start_offset"]
        }
        LostMarkerAwaited => {
            &["a_new_replica_is_rebuilt_if_the_leader_compacted_away_a_commit_marker_it_needs"]
        }
        FormerLogReports => {
            &["a_sync_of_a_deleted_log_does_not_commit_records_of_the_recreated_log"]
        }
        EvictedBeforeCommit => &["only_uploaded_verified_and_old_segments_are_evicted"],
        EvictedBeforeAgreement => {
            &["a_follower_evicts_no_segments_until_a_fetch_shows_its_log_matches_the_leaders"]
        }
        ResumedWithoutProducers => {
            &["a_new_replica_skips_uploaded_records_but_gets_their_producer_and_transaction_state"]
        }
        ResumedUnverified => {
            &["a_lagging_follower_discards_its_log_only_after_reading_the_remote_manifest"]
        }
        PausedFollowerResumes => {
            &["a_new_replica_copies_the_leaders_whole_local_log_while_tiered_storage_is_paused"]
        }
        UnconfirmedFollowerContinued => {
            &["a_follower_at_the_leaders_local_log_start_keeps_its_log_unless_it_has_diverged"]
        }
        CutForgetsProducers => {
            &["a_follower_truncated_to_its_local_log_start_keeps_its_producer_state"]
        }
        TakeOverIgnoresTier => {
            &["a_new_leader_discards_its_local_log_only_if_it_lags_or_diverges_from_tiered_storage"]
        }
        TieredLogExpiresAlone => {
            &["a_tiered_log_is_trimmed_to_the_remote_log_start_and_not_by_local_retention"]
        }
        StrayDeleted => &["a_log_that_is_missing_from_the_metadata_is_kept_on_disk"],
    }
}

/// The tests that must detect a mutant of the broker.
pub(crate) fn of_broker(mutant: BrokerMutant) -> &'static [&'static str] {
    use BrokerMutant::*;
    match mutant {
        ReserveCountsAsUsed => &["reserved_blocks_do_not_count_as_used"],
        LoginNotRequired => {
            &["a_secured_broker_accepts_only_hello_and_authenticate_before_a_login"]
        }
        PlainTextOnEveryListener => {
            &["only_listeners_named_sasl_plaintext_accept_connections_without_tls"]
        }
        LoginNeverEnds => &[
            "a_scram_session_ends_when_the_password_changes_or_the_user_is_deleted",
            "a_session_ends_when_its_token_expires_unless_the_client_reauthenticates",
        ],
        SchemaReadUnconfirmed => {
            &["a_schema_registry_cut_off_from_the_controller_serves_only_cached_schemas"]
        }
        RoutesOpen | TokensNeverExpire => {
            &["every_protected_route_requires_a_valid_token_and_exactly_the_expected_acls"]
        }
        MandateNotChecked => {
            &["a_password_reset_ends_the_users_session_despite_a_concurrent_password_change"]
        }
        GuessesNotLimited => {
            &["concurrent_scram_attempts_do_not_bypass_the_failed_login_rate_limit"]
        }
        KeylessAccepted => &["records_without_a_key_are_refused"],
        MirrorTakesProducers | MirrorTakesMarkers => {
            &["a_mirror_topic_can_be_fetched_but_refuses_produce_requests_and_transaction_markers"]
        }
        MirrorTrimmedByKafkaClients => &[
            "delete_records_on_a_mirrored_topic_is_allowed_for_native_clients_but_not_for_kafka_clients",
        ],
        LiveTopicRestored => {
            &["a_topic_refuses_produce_and_fetch_until_its_restore_from_backup_ends"]
        }
        RefusedBatchOvertaken => {
            &["later_batches_cannot_overtake_a_rejected_batch_of_an_idempotent_producer"]
        }
        AllowedWithoutRule => {
            &["access::tests::native::every_native_api_requires_exactly_the_expected_acls"]
        }
        ForwardedAsNode => &["a_forwarded_request_has_the_rights_of_its_client"],
        CallerNotForwarded => {
            &["the_controller_audits_a_forwarded_request_under_its_original_caller"]
        }
        AnyNodeAccepted => {
            &["access::tests::native::every_native_api_requires_exactly_the_expected_acls"]
        }
        TransactionalIdNotChecked => {
            &["access::tests::native::every_native_api_requires_exactly_the_expected_acls"]
        }
        WaitingFetchKeepsRight => &["a_long_poll_fetch_is_authorized_again_after_its_wait"],
        FetchSessionsShared | FetchSessionEpochIgnored => {
            &["a_fetch_session_rejects_a_wrong_epoch_or_a_different_principal"]
        }
        FetchSessionsUnbounded => &["fetch_sessions_are_limited_in_memory_and_number"],
        FetchSessionKeepsRight => {
            &["an_open_fetch_session_is_denied_after_its_read_acl_is_deleted"]
        }
        FetchSessionMissesRecords => {
            &["a_fetch_session_returns_only_partitions_with_records_changes_or_errors"]
        }
        VanishedMountWritten | VanishedMountClaimed => {
            &["uploads_fail_instead_of_recreating_a_missing_tiered_storage_directory"]
        }
        FormerOwnerHidesCatalog => {
            &["a_cluster_may_not_upload_metadata_to_an_object_store_that_another_cluster_took_over"]
        }
        PurgeMissesLateUploads => {
            &["an_object_uploaded_after_its_topic_was_deleted_is_also_purged"]
        }
        KafkaTiersToDataDirectory => {
            &["remote_storage_enable_does_not_turn_on_tiering_into_the_data_directory"]
        }
        FetchSessionSkipsLoad => &["a_completed_remote_read_wakes_a_waiting_fetch_session"],
        FetchSkipsLoad => &["a_fetch_with_zero_max_wait_still_waits_for_a_remote_read"],
        QuotaIgnoresStore | DeletionSparesStore => {
            &["list_offsets_follows_record_deletion_across_remote_and_local_segments"]
        }
        FetchSessionStarves => {
            &["a_fetch_session_serves_partitions_round_robin_when_max_bytes_is_small"]
        }
        ListsShowAll | LoadShowsAll => {
            &["list_and_describe_responses_omit_resources_the_caller_may_not_describe"]
        }
        ClassicGroupsOpen => {
            &["access::tests::kafka::every_kafka_api_requires_exactly_the_expected_acls"]
        }
        PlanNotChecked => {
            &["access::tests::kafka::every_kafka_api_requires_exactly_the_expected_acls"]
        }
        ChangeNotAudited => &["acl_changes_return_busy_while_a_required_audit_log_is_unwritable"],
        MemoryNotLimited => &["incomplete_frames_hold_no_more_memory_than_the_quota"],
        ProducerIdsShared => &["a_producer_id_belongs_to_its_user_also_after_a_restart"],
        OpenTransactionsShared => {
            &["transactional_produce_requires_the_transactional_id_that_owns_the_producer_id"]
        }
        NodesAdminister => {
            &["a_broker_principal_is_allowed_only_describe_operations_on_client_apis"]
        }
        JoinRelayedAsNode => {
            &["a_relayed_request_to_join_the_cluster_still_requires_the_joining_nodes_certificate"]
        }
        QueuedRequestKeepsRight => {
            &["a_queued_request_is_denied_if_its_acl_is_deleted_before_it_runs"]
        }
        SpinsForPacedProducer | ThreadsInStrictTurns => &[],
        LaggingImageConfirms => {
            &["a_broker_with_stale_metadata_catches_up_before_responding_to_delete_topics"]
        }
        TrimmedByLeaderAlone => {
            &["records_are_deleted_on_all_in_sync_replicas_before_the_response"]
        }
        QuotaOnlyAnnounced => &["a_client_that_ignores_its_quota_is_slowed_down"],
        SenderNotChecked => {
            &["a_follower_fetch_with_a_false_node_id_or_offset_does_not_corrupt_the_high_watermark"]
        }
        BrokerByItsWord => &["anonymous_clients_and_users_cannot_act_as_brokers"],
        NodeNameNotChecked => &["a_node_certificate_is_valid_only_for_its_own_node_id"],
        RemovedNodeHeard => &["a_removed_node_is_refused_with_its_valid_certificate"],
        RevocationsForgotten => &["reloading_an_older_revocation_list_is_refused"],
        SilentBrokerKept => {
            &["lowering_the_replication_factor_drops_the_replicas_on_a_just_failed_broker"]
        }
        WithdrawnKeysKept => {
            &["tokens_are_refused_after_the_identity_provider_publishes_an_empty_jwks"]
        }
        CertificateCheckedOnce => {
            &["a_connection_is_closed_when_its_certificate_expires_or_is_revoked"]
        }
    }
}

/// The same for the broker's internal mutants.
pub(crate) fn of_broker_internals(mutant: InternalMutant) -> &'static [&'static str] {
    use InternalMutant::*;
    match mutant {
        CompactionsOverlap => {
            &["a_pass_waits_for_memory_for_disk_space_and_for_another_pass_over_its_log"]
        }
        ReloadLocksClientsOut => &["reloading_a_certificate_that_has_lost_a_host_is_refused"],
        ReplacedDirectoryVotes => {
            &["raft_messages_go_only_to_the_data_directory_that_the_metadata_has_for_a_node"]
        }
        CopyPassesForMoved => &["a_broker_is_a_copy_if_another_process_answers_with_its_node_id"],
        ProtectedRecordsTrimmed => {
            &["the_leader_of_a_protected_mirror_gives_up_only_offsets_without_records"]
        }
        ShareSessionsShared => &["another_principal_cannot_use_close_or_replace_a_share_session"],
        SessionFetchNotChecked => {
            &["a_native_session_gives_no_records_without_the_right_or_after_its_loss"]
        }
        SharedFetchNotChecked => &["a_shared_fetch_is_authorized_and_audited_for_each_reader"],
        SharedFetchIgnoresLease => &["a_shared_response_is_not_sent_after_the_lease_has_ended"],
        ReaderChangesLogLevel => &["every_native_api_requires_exactly_the_expected_acls"],
        FollowerOmitsAborted => &["verify_finds_nothing_wrong_with_what_followers_serve"],
        NewSchemaRefused => &["a_version_passes_as_soon_as_it_is_registered"],
        HttpRightsNotChecked | HttpDeliveredAsAdministrator => {
            &["http_producers_need_a_login_and_the_right_to_write_at_every_leader"]
        }
        HttpAcknowledgedByLeader => {
            &["http_records_are_acknowledged_only_when_replicated_and_outwait_a_failover"]
        }
        HttpQuotaIgnored => {
            &["a_quota_delays_http_requests_and_refuses_those_that_would_wait_too_long"]
        }
        MaxTimestampTrusted => &["the_largest_timestamp_of_a_batch_is_computed_from_its_records"],
        ForwardedSurveyPassesForBroker => {
            &["a_forwarded_survey_runs_on_another_thread_without_the_rights_of_the_broker"]
        }
        ValidatedBatchOvertaken => {
            &["pipelined_batches_keep_their_order_while_a_schema_is_looked_up"]
        }
    }
}

/// The tests that must detect a mutant of the transaction coordinator: for nearly all the same one, because it plays
/// producers, partitions and faults against the coordinator and judges only the result.
pub(crate) fn of_transactions(mutant: TransactionMutant) -> &'static [&'static str] {
    use TransactionMutant::*;
    match mutant {
        MirrorAdded => &["a_mirror_topic_cannot_be_added_to_a_transaction"],
        LockedTopicAdded => &[
            "a_partition_cannot_be_added_to_a_transaction_while_its_topic_is_being_restored_from_a_backup",
        ],
        OutdatedConnectionCounts => {
            &["a_late_end_txn_on_an_old_connection_does_not_end_the_next_transaction"]
        }
        UnknownConnectionCounts => {
            &["after_coordinator_failover_a_possibly_stale_end_txn_request_gets_a_retriable_error"]
        }
        TimeoutDoesNotFence => &["a_timeout_fences_the_producer_in_transaction_protocol_v1"],
        ForeignIdIsFenced => {
            &["transaction_protocol_v1_has_distinct_errors_for_wrong_producer_id_and_stale_epoch"]
        }
        ResumedEndKeepsEpoch | ResumedEndNotRepeated => {
            &["a_transaction_begun_with_protocol_v2_can_be_ended_with_protocol_v1"]
        }
        EmptyAbortKeepsEpoch => &["an_abort_without_an_open_transaction_bumps_the_producer_epoch"],
        _ => &["transactions_are_atomic_and_complete_under_random_faults"],
    }
}

/// The tests that must detect a mutant of the metadata quorum.
pub(crate) fn of_quorum(mutant: QuorumMutant) -> &'static [&'static str] {
    use QuorumMutant::*;
    const SIMULATION: &str =
        "elections_are_safe_and_end_under_cuts_pauses_crashes_and_a_wrong_disk";
    match mutant {
        PeersBelieved => &[
            "invalid_messages_are_rejected_and_the_node_continues",
            "a_damaged_snapshot_is_rejected_and_the_node_continues",
        ],
        EarlierRoundConfirms => &[
            "confirming_leadership_needs_new_responses_from_a_majority_of_voters",
            SIMULATION,
        ],
        VotesForTheAsking => &["a_learner_that_has_not_replicated_the_log_cannot_become_a_voter"],
        UnsentEntriesAcknowledged => {
            &["a_split_append_entries_request_reports_partial_success_when_one_part_is_stored"]
        }
        UnprovenVoterCounts => &[
            "a_voter_that_lost_a_committed_entry_does_not_help_elect_a_leader_that_lacks_it",
            SIMULATION,
        ],
        FormerLeaderGoesOn => {
            &["a_former_leader_does_not_keep_a_voter_that_has_missed_its_replacement_from_electing"]
        }
        OutgoingVoterRefuses => {
            &["a_leader_that_alone_has_the_entry_of_its_own_removal_helps_to_elect_its_successor"]
        }
        JointEntryAssumed => {
            &["an_outgoing_voter_refuses_a_log_that_may_lack_the_joint_configuration"]
        }
        RejectedTermIgnored => {
            &["a_voter_stands_in_a_later_term_than_a_candidate_that_it_has_rejected"]
        }
        OldCanvassCounts => &[
            "a_candidate_that_its_disk_has_held_up_does_not_win_by_a_voter_that_has_since_lost_entries",
        ],
        FencedVoterIsWitness => &[
            "no_leader_is_elected_while_the_only_running_voters_are_fenced_or_restored_from_backup",
        ],
        ImpostorForgotten => &[
            "a_leader_of_another_history_stays_rejected_when_its_ballot_becomes_that_of_the_real_leader",
        ],
        FloorIgnored => &[
            "a_node_whose_disk_was_wiped_does_not_vote_for_a_candidate_that_lacks_committed_entries",
            "a_node_that_rejoins_does_not_elect_a_voter_that_lacks_its_former_entries",
        ],
        UnfitLeaderGoesOn => &[
            "any_two_of_three_voters_that_can_call_each_other_get_a_leader",
            SIMULATION,
        ],
        CutOffLeaderGoesOn => &[
            "a_new_leader_is_elected_if_the_old_leader_reaches_only_one_of_four_followers",
            SIMULATION,
        ],
    }
}

/// The tests that must detect a mutant of the configuration.
pub(crate) fn of_config(mutant: ConfigMutant) -> &'static [&'static str] {
    use ConfigMutant::*;
    match mutant {
        AnyContainerIsKafkas => {
            &["kafka_client_env_vars_are_not_mistaken_for_a_broker_configuration"]
        }
        SecureListenerRunsOpen | ProtectionIsIgnored => &[
            "kafka_environment_variables_for_tls_sasl_or_acls_cause_an_error_that_names_the_variable",
        ],
        KafkaOverridesMode => &["kafka_variables_do_not_override_highwater_security_settings"],
    }
}
