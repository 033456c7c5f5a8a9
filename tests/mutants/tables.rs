//! For each mutant, the tests that must detect it. They are unit tests of the mutant's own crate: in a dependency, the
//! switch is not compiled. A test goes by its name, or by its path if the crate has another of that name.

use highwater_broker::mutant::Mutant as BrokerMutant;
use highwater_config::mutant::Mutant as ConfigMutant;
use highwater_coordination::groups::mutant::Mutant as GroupMutant;
use highwater_coordination::transactions::mutant::Mutant as TransactionMutant;
use highwater_quorum::mutant::Mutant as QuorumMutant;
use highwater_replica::mutant::Mutant as ReplicaMutant;
use highwater_storage::mutant::Mutant as StorageMutant;

/// The model of retention and compaction, with random runs.
const LIFETIMES: &str = "records_can_be_read_for_as_long_as_the_settings_say";

/// The tests that must detect a mutant of the storage engine.
pub(crate) fn of_storage(mutant: StorageMutant) -> &'static [&'static str] {
    use StorageMutant::*;
    match mutant {
        MarkerNotRepeated => {
            &["a_marker_of_version_one_is_written_although_no_transaction_is_open"]
        }
        DirectoryNotSynced => &["a_crash_at_every_operation_of_a_run_is_recovered_from"],
        CheckpointBeforeEpochs => &["epochs_are_durable_before_the_recovery_point_passes_them"],
        TrimBeforeEpochs => &["trimming_leaves_no_outdated_epochs"],
        NewLogNotSynced => &["a_first_record_survives_a_crash_at_any_step_from_the_creation_on"],
        FailedSyncRepeated => &["a_failed_sync_poisons_the_log_for_good"],
        DamageCut => &[
            "damage_below_the_recovery_point_is_reported_and_never_cut",
            "a_missing_segment_is_damage",
        ],
        EpochMayFall => &["recovery_refuses_a_batch_whose_leader_epoch_goes_backwards"],
        EpochFileBelieved => {
            &["a_truncation_into_a_sealed_segment_that_a_crash_cuts_off_keeps_every_epoch"]
        }
        SnapshotKeepsOneBatch => &["producers_outlive_the_deletion_of_their_batches"],
        RecordsNotCompared => {
            &["a_batch_with_the_same_sequences_but_other_records_is_not_a_duplicate"]
        }
        BootOfTheStart => &["starts_that_are_killed_do_not_turn_a_power_loss_into_a_process_crash"],
        PaddingBeyondAllocation => &["only_the_first_append_to_an_allocated_folio_is_padded"],
        ZerosOverRecords => {
            &["zeroing_for_a_mapped_write_stays_between_the_records_and_the_end_of_the_file"]
        }
        WriteBackInBursts => &["logs_that_are_pinned_together_are_synced_one_by_one"],
        ColdReadsStarve => {
            &["a_cold_read_yields_briefly_to_pending_flushes_unless_the_backlog_is_old"]
        }
        LeftoverStays => &["leftover_bytes_of_a_failed_append_are_zeroed_by_the_next_append"],
        RemountIgnored => {
            &["a_remount_is_reported_as_an_unclean_shutdown_even_after_interrupted_starts"]
        }
        CopyProvesDeath => {
            &["a_copied_directory_or_another_boot_does_not_prove_that_the_process_ended"]
        }
        DoubtForgotten => {
            &["a_shutdown_stays_unclean_if_recovery_is_killed_after_truncating_the_log"]
        }
        MarkerByExistence => &[
            "a_clean_shutdown_marker_is_valid_only_for_the_next_start",
            "a_stale_clean_shutdown_marker_does_not_hide_a_later_unclean_shutdown",
        ],
        SegmentNamedEarly => {
            &["a_crash_after_a_failed_segment_roll_on_a_full_disk_loses_no_synced_records"]
        }
        DamageForgotten => &["damage_that_was_found_is_known_to_later_starts"],
        TombstonesNotSettled => &["tombstones_wait_for_the_slowest_replica"],
        SourcesNotCompared => {
            &["compaction_does_not_undo_a_concurrent_trim_truncation_or_log_reset"]
        }
        UnfinishedCopyCounts => &["a_kill_during_compaction_of_trimmed_segments_loses_no_records"],
        SealBeforeSync => &["a_crash_at_every_operation_of_a_pass_is_recovered_from"],
        FillerOverEpochs => &["a_filler_covers_one_leader_epoch"],
        LastBatchClean => &["a_value_beside_its_tombstone_stays_deleted"],
        LastRecordGoes => &["the_last_batch_replaces_and_deletes_values", LIFETIMES],
        UntimedIsAncient | FloorNotSynced => {
            &["a_record_without_a_timestamp_counts_from_its_append"]
        }
        FloorNotUpdated => &["a_start_does_not_extend_the_retention"],
        CompactionForgetsTime | CopiedGapIsAncient => {
            &["offsets_stay_valid_when_compaction_removes_their_records"]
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
        TombstonesAwaitRecords => &[
            "the_tombstones_of_a_quiet_log_expire_in_one_pass",
            LIFETIMES,
        ],
        TrimmedSegmentStays => {
            &["an_expired_segment_that_reappears_after_a_crash_is_deleted_again"]
        }
        ReclaimForgetsProducers => &["producers_outlive_the_copy_of_a_trimmed_segment"],
        CleanEndOutlivesRestart => &["restart_at_resets_the_clean_end_and_the_settled_end"],
        CutBelowCleanEnd => &["truncation_below_the_clean_end_of_a_compacted_log_is_refused"],
        SettledBeyondEnd => &["a_new_leader_epoch_clamps_the_settled_end_to_the_log_end"],
        EpochOfTransactionIgnored => &["the_next_transaction_waits_for_the_marker_of_the_last"],
        PlainBatchesCompared => {
            &["plain_batches_of_others_are_not_taken_for_those_of_a_transaction"]
        }
        LateMarkerAccepted => &["the_next_transaction_waits_for_the_marker_of_the_last"],
        GuardNotCompared => &["a_batch_that_comes_after_the_end_of_its_transaction_is_refused"],
        DecidedIsStable => &["records_are_stable_when_the_marker_is_committed"],
        AbortedKeyCounts => &["an_aborted_record_does_not_replace_an_earlier_value_of_its_key"],
        MarkerGoesFirst => &["a_marker_stays_as_long_as_a_batch_of_its_transaction"],
        MarkerNotSettled => {
            &["a_marker_is_kept_until_all_replicas_have_compacted_its_transaction_away"]
        }
        EntryOutlivesMarker => &["compaction_removes_aborted_records_first_and_their_marker_later"],
        SealForgetsAborted => &["aborted_transactions_outlive_a_crash_between_roll_and_seal"],
        JournalNotSynced | JournalNotReplayed => &["a_block_that_wraps_is_whole_or_ignored"],
        RoomFromUnsyncedTail => &["a_block_overwrites_only_what_a_synced_block_has_freed"],
        JournalSkipsGap | JournalBeyondSyncedRoom => {
            &["journaled_records_survive_a_crash_after_unsynced_appends_file_growth_and_rolls"]
        }
        TruncationNotFenced => &["replay_brings_no_truncated_record_back"],
        RestartNotFenced | FenceBeforeSync => {
            &["a_log_that_restarts_at_its_base_is_the_whole_old_one_or_the_new_one"]
        }
        TrimByDurableEnd => {
            &["a_crash_during_a_trim_of_records_that_only_the_journal_has_is_recoverable"]
        }
        NewLogNotFenced => &["a_new_log_gets_no_entries_of_its_predecessor"],
        JournalEndedBeforeSync => &["a_crash_at_every_operation_of_a_replay_is_recovered_from"],
        JournalIdIgnored => &["a_record_cannot_imitate_a_block"],
        ZerosOverBlock => &["zeros_ahead_of_the_head_overwrite_no_block"],
        CheckpointAtEveryTimer => &["the_timer_writes_the_checkpoint_once_a_log_has_no_new_bytes"],
        TimerPostponedForEver => &["the_timer_counts_from_the_start_of_the_last_sync"],
        SlowCommitBlocksCaller => {
            &["a_gather_guard_commits_inline_only_if_the_journal_is_fast_and_idle"]
        }
        FreeingFallsBehind => &["shrinking_speeds_up_as_deleted_files_age_or_accumulate"],
        SlowLogAllocatesFar => &["only_a_log_that_grows_fast_allocates_far_ahead"],
        MappedFileShrunk => &["a_mapped_file_is_not_shrunk"],
        LinkedFileShrunk => &["a_file_with_another_name_is_not_shrunk"],
        CommitNotAwaited => {
            &["truncation_restart_and_deletion_wait_for_a_commit_and_its_callbacks"]
        }
        FailedCommitRepeated => &["a_failed_commit_stops_the_journal_but_the_logs_stay_online"],
        HeadAfterWrite => &["a_fence_covers_the_block_of_a_failed_commit"],
        PinReleasedAtSyncBegin | TailIgnoresPins | ReplaySkipsEqualBytes => {
            &["the_journal_keeps_the_records_of_a_log_whose_sync_has_failed"]
        }
        UnpinnedBeforeRename => &["a_deletion_that_is_not_durable_keeps_the_entries_of_its_log"],
        KeptJournalCountsForAll => {
            &["a_journal_kept_for_one_failed_log_is_not_replayed_into_other_logs"]
        }
        JournalDamageCut | JournalDamageKeepsRecord => {
            &["damage_to_a_needed_block_is_reported_and_the_start_goes_on"]
        }
        JournalEndedBeforeDoubt => &["no_crash_makes_a_start_forget_that_the_journal_was_damaged"],
        EntriesForgottenAtTail => &["damage_to_the_newest_header_brings_no_truncated_record_back"],
        StartLacksProducers => &["a_tiered_log_knows_the_producers_at_its_start"],
        TierSnapshotsRemoved => &["producer_state_at_the_tier_end_is_rebuilt_with_few_reads"],
        RestartLacksProducers => {
            &["a_crash_leaves_the_old_log_or_the_resumed_one_with_its_producers"]
        }
        HoleBeforeEntryIgnored => {
            &["an_invalid_batch_before_a_journal_entry_marks_the_log_incomplete"]
        }
        CutBeforeMarker => &["no_crash_makes_a_start_forget_a_hole_before_an_entry"],
        CloseForgotten => {
            &["a_log_shorter_than_at_shutdown_stays_incomplete_after_a_crash_during_startup"]
        }
        StartWithoutCheckpoint => {
            &["a_nonzero_log_start_offset_without_a_checkpoint_marks_the_log_suspect"]
        }
        ReadsUnverified | ReadDamageIgnored => {
            &["no_changed_bit_is_served_and_each_takes_the_log_offline"]
        }
        ReplayMakesHole => &["replay_does_not_hide_that_a_segment_is_too_short"],
    }
}

/// The tests that must detect a mutant of groups.
pub(crate) fn of_groups(mutant: GroupMutant) -> &'static [&'static str] {
    use GroupMutant::*;
    match mutant {
        OwnerLostWhenReassigned | HeldReportReleases => {
            &["no_partition_has_two_readers_under_random_faults"]
        }
        AdvancedUnheard => &["a_member_that_misses_assignments_is_not_fenced"],
        EmptyMarkerNotWritten => {
            &["a_transaction_marker_appends_to_the_log_even_without_pending_offsets"]
        }
        CommitAfterMarker => &["offsets_that_arrive_after_their_marker_are_refused"],
        EarlierOffsetReturns => &[
            "the_end_of_a_transaction_does_not_undo_a_later_commit",
            "a_late_marker_does_not_undo_a_later_transaction",
        ],
        LateHeartbeatCounts => &["a_late_heartbeat_changes_nothing"],
        OldAssignmentIsStable => &["a_new_coordinator_knows_that_an_assignment_is_missing"],
        PendingOffsetReplaced => &["offsets_of_a_transaction_count_when_it_commits"],
        PresentEpochIsStale => {
            &["a_kafka_commit_in_the_current_epoch_never_gets_stale_member_epoch"]
        }
        UnreadableSubscriptionIgnored => {
            &["offsets_are_deleted_only_in_topics_that_no_member_reads"]
        }
        UpgradeFreesRevoked => &["an_upgrade_waits_for_partitions_that_are_being_revoked"],
        ClassicReportIgnored => {
            &["a_cooperative_member_keeps_partitions_until_it_reports_them_gone"]
        }
        UnknownPartitionsAreFree => {
            &["a_coordinator_waits_until_it_knows_the_partitions_of_members"]
        }
        ClassicCommitUnchecked => &["members_of_both_protocols_commit_only_what_they_own"],
        DowngradeBeforeStable => &["a_group_is_downgraded_once_its_classic_members_have_settled"],
        LateCommitCounts => &["only_the_owner_of_a_partition_can_commit_its_offset"],
        AdvanceRewinds => &["a_commit_with_an_empty_member_id_only_advances"],
    }
}

/// The tests that must detect a mutant of the replicas.
pub(crate) fn of_replica(mutant: ReplicaMutant) -> &'static [&'static str] {
    use ReplicaMutant::*;
    match mutant {
        DuplicateNotAwaited => &["a_duplicate_is_acknowledged_no_sooner_than_its_first_attempt"],
        LaterMarkerTakenForLost => &["a_new_replica_waits_for_a_marker_after_the_settled_end"],
        InSyncReplicaThrottled => &["only_a_new_replica_that_is_not_in_sync_is_throttled"],
        NeededReplicaThrottled => &["only_a_new_replica_that_is_not_in_sync_is_throttled"],
        CaughtUpReplicaThrottled => &["a_replica_is_not_throttled_while_it_is_caught_up"],
        DeletedTopicLed => &["the_leadership_of_a_deleted_topic_is_given_up"],
        OfflineLeaderAnswers => &["a_leader_whose_log_is_offline_answers_nothing"],
        DecidedChangeRefused => {
            &["a_change_in_flight_is_answered_when_the_former_coordinator_is_gone"]
        }
        SessionsCountBesideRival => &["timeouts_begin_when_no_former_coordinator_can_answer"],
        FullDiskIsDamage => &["a_full_disk_at_a_change_of_leaders_costs_no_replica"],
        MissingLogIsNew => &[
            "a_missing_log_is_recreated_only_if_the_replica_is_outside_the_isr",
            "a_restored_directory_does_not_know_which_logs_have_existed",
        ],
        GrowthNotFetched | ProgressNotFetched => {
            &["in_a_session_records_arrive_and_progress_is_reported"]
        }
        ReplicatedWaitsForDisk => {
            &["fetchers_wait_for_the_disk_only_if_every_followed_topic_is_synced"]
        }
        AckAcrossOtherLeader => {
            &["an_append_is_acknowledged_in_a_later_epoch_only_if_its_leader_stayed"]
        }
        ReplicatedReportedAtOnce => {
            &["a_sync_of_a_replicated_topic_is_reported_with_the_next_fetch"]
        }
        FormerLeaderAcknowledgesAll => &["a_former_leader_acknowledges_only_what_it_had_committed"],
        DueReportDropped => &["a_fetch_of_a_session_replaces_a_report_that_is_due"],
        LostReportForgotten => &["the_next_fetch_of_a_session_makes_up_for_a_lost_report"],
        OpenTransactionReadable => {
            &["readers_of_committed_records_get_ended_transactions_and_learn_which_were_aborted"]
        }
        SettingsOfLastLife => &["settings_that_changed_while_a_broker_was_down_reach_its_logs"],
        KafkaTextKept => {
            &["a_change_through_the_native_api_removes_the_stored_kafka_form_of_the_value"]
        }
        DecisionInAnyEpoch => &["a_decision_never_lands_on_a_log_that_it_was_not_computed_from"],
        ReadNotParked => &["reads_wait_for_loaded_records_to_be_committed"],
        AnsweredBeforeWatermark | AnsweredWithoutLease => {
            &["changes_and_reads_are_answered_when_they_are_committed"]
        }
        DecisionInParts => &["a_shard_loads_in_steps_and_stays_loading_after_a_read_error"],
        MarkerRepeatedAtOnce => {
            &["a_marker_of_version_one_is_not_repeated_while_the_first_may_be_on_its_way"]
        }
        OvertakenMarkerWritten | MarkerInAnyEpoch => {
            &["a_marker_that_arrives_after_its_repetition_is_refused"]
        }
        FinishedMarkerRepeated => {
            &["a_stale_coordinator_response_does_not_resend_a_written_marker"]
        }
        MarkerOfFormerCoordinator => &["markers_of_former_and_invented_coordinators_are_refused"],
        StaleLogContinued => &["a_replica_that_was_moved_away_and_missed_a_tombstone_is_rebuilt"],
        FillsMixed => &["a_new_replica_that_two_leaders_fill_gets_no_value_without_its_tombstone"],
        TrimHidesDivergence => {
            &["a_transaction_that_diverged_before_the_leaders_log_start_is_forgotten"]
        }
        LostMarkerAwaited => &["a_new_replica_does_not_wait_for_a_marker_that_is_gone"],
        FormerLogReports => {
            &["a_sync_of_a_deleted_log_does_not_commit_records_of_the_recreated_log"]
        }
        EvictedBeforeCommit => &["only_uploaded_verified_and_old_segments_are_evicted"],
        EvictedBeforeAgreement => &["a_follower_evicts_nothing_before_its_leader_agrees"],
        ResumedWithoutProducers => {
            &["a_new_replica_copies_the_tail_and_knows_earlier_producers_and_transactions"]
        }
        ResumedUnverified => &["a_follower_gives_up_records_only_after_it_has_read_the_manifest"],
        PausedFollowerResumes => &["with_a_paused_tier_a_new_replica_copies_all_local_records"],
        UnconfirmedFollowerContinued => {
            &["a_follower_that_ends_at_the_local_start_goes_on_only_if_it_is_confirmed"]
        }
        CutForgetsProducers => &["a_follower_that_is_cut_back_to_its_start_keeps_its_producers"],
        TakeOverIgnoresTier => {
            &["a_new_leader_restarts_its_log_only_if_it_does_not_continue_the_tier"]
        }
        TieredLogExpiresAlone => {
            &["a_tiered_log_is_trimmed_by_the_tier_pointer_and_not_by_local_retention"]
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
            "a_login_ends_with_its_password_and_belongs_to_one_user",
            "a_login_ends_with_its_token_unless_it_is_renewed",
        ],
        SchemaReadUnconfirmed => &["a_coordinator_without_a_lease_serves_only_cached_schemas"],
        RoutesOpen | TokensNeverExpire => &["every_route_needs_a_valid_token_and_exactly_its_rule"],
        MandateNotChecked => &["a_request_in_flight_does_not_undo_the_reset_of_a_password"],
        GuessesNotLimited => &["guesses_are_limited_even_if_their_logins_began_together"],
        KeylessAccepted => &["records_without_a_key_are_refused"],
        MirrorTakesProducers | MirrorTakesMarkers => {
            &["a_mirror_is_readable_and_takes_only_restored_batches"]
        }
        MirrorTrimmedByKafkaClients => &["only_native_clients_trim_a_mirror_and_only_to_its_end"],
        LiveTopicRestored => &["a_topic_is_either_restored_or_live"],
        RefusedBatchOvertaken => {
            &["later_batches_are_held_back_until_the_producer_resends_the_refused_one"]
        }
        AllowedWithoutRule => &["access::tests::native::every_api_needs_exactly_its_rule"],
        ForwardedAsNode => &["a_forwarded_request_has_the_rights_of_its_client"],
        CallerNotForwarded => {
            &["the_controller_audits_a_forwarded_request_under_its_original_caller"]
        }
        AnyNodeAccepted => &["access::tests::native::every_api_needs_exactly_its_rule"],
        TransactionalIdNotChecked => &["access::tests::native::every_api_needs_exactly_its_rule"],
        WaitingFetchKeepsRight => &["a_long_poll_fetch_is_authorized_again_after_its_wait"],
        FetchSessionsShared | FetchSessionEpochIgnored => {
            &["a_fetch_session_takes_only_the_next_request_of_its_owner"]
        }
        FetchSessionsUnbounded => &["fetch_sessions_are_limited_in_memory_and_number"],
        FetchSessionKeepsRight => &["a_fetch_session_loses_a_right_that_is_withdrawn"],
        FetchSessionMissesRecords => {
            &["a_fetch_session_returns_only_partitions_with_records_changes_or_errors"]
        }
        VanishedMountWritten | VanishedMountClaimed => {
            &["a_mount_that_has_vanished_is_neither_claimed_nor_written_to"]
        }
        FormerOwnerHidesCatalog => &["a_former_owner_writes_no_catalog_during_its_recovery"],
        PurgeMissesLateUploads => &["an_upload_that_lands_after_the_deletion_is_purged_too"],
        KafkaTiersToDataDirectory => {
            &["remote_storage_enable_does_not_turn_on_tiering_into_the_data_directory"]
        }
        FetchSessionSkipsLoad => &["a_load_wakes_a_fetch_session"],
        ThreadsInStrictTurns => &["the_second_connections_of_clients_are_spread_over_all_threads"],
        FetchSkipsLoad => &["a_fetch_without_a_wait_waits_for_the_store"],
        QuotaIgnoresStore | DeletionSparesStore => {
            &["offsets_quotas_and_deletions_cover_both_tiers"]
        }
        FetchSessionStarves => &["the_partitions_of_a_fetch_session_take_turns"],
        ListsShowAll | LoadShowsAll => &["lists_have_only_what_the_caller_may_see"],
        ClassicGroupsOpen => &["access::tests::kafka::every_api_needs_exactly_its_rule"],
        PlanNotChecked => &["access::tests::kafka::every_api_needs_exactly_its_rule"],
        ChangeNotAudited => &["changes_wait_for_an_audit_log_that_is_required"],
        MemoryNotLimited => &["incomplete_frames_hold_no_more_memory_than_the_quota"],
        ProducerIdsShared => &["a_producer_id_belongs_to_its_user_also_after_a_restart"],
        OpenTransactionsShared => {
            &["a_transaction_takes_batches_only_from_holders_of_its_transactional_id"]
        }
        NodesAdminister => &["a_node_may_describe_and_nothing_else"],
        JoinRelayedAsNode => {
            &["a_join_needs_the_nodes_own_certificate_even_through_a_permissive_broker"]
        }
        QueuedRequestKeepsRight => &["a_queued_request_loses_a_right_that_is_withdrawn"],
        SpinsForPacedProducer => &["a_thread_stays_awake_only_for_a_single_producer_in_lockstep"],
        LaggingImageConfirms => &["a_lagging_broker_catches_up_before_it_answers_a_change"],
        TrimmedByLeaderAlone => {
            &["records_are_deleted_on_all_in_sync_replicas_before_the_response"]
        }
        QuotaOnlyAnnounced => &["a_client_that_ignores_its_quota_is_slowed_down"],
        SenderNotChecked => &["false_claims_in_a_follower_fetch_do_not_corrupt_the_high_watermark"],
        BrokerByItsWord => &["anonymous_clients_and_users_cannot_act_as_brokers"],
        NodeNameNotChecked => &["a_node_certificate_is_valid_only_for_its_own_node_id"],
        RemovedNodeHeard => &["a_removed_node_is_refused_with_its_valid_certificate"],
        RevocationsForgotten => &["reloading_an_older_revocation_list_is_refused"],
        SilentBrokerKept => &["a_lowering_drops_the_replicas_of_a_broker_that_has_just_failed"],
        WithdrawnKeysKept => &["an_empty_key_set_revokes_the_previous_signing_keys"],
        CertificateCheckedOnce => &["a_connection_ends_with_its_certificate"],
    }
}

/// The tests that must detect a mutant of the transaction coordinator: for nearly all the same one, because it plays
/// producers, partitions and faults against the coordinator and judges only the result.
pub(crate) fn of_transactions(mutant: TransactionMutant) -> &'static [&'static str] {
    use TransactionMutant::*;
    match mutant {
        MirrorAdded => &["a_mirror_topic_cannot_be_added_to_a_transaction"],
        LockedTopicAdded => &["a_topic_is_not_added_while_it_is_being_restored"],
        OutdatedConnectionCounts => {
            &["a_late_end_txn_on_an_old_connection_does_not_end_the_next_transaction"]
        }
        UnknownConnectionCounts => {
            &["a_new_coordinator_makes_the_producer_retry_its_first_end_txn"]
        }
        TimeoutDoesNotFence => &["a_timeout_fences_a_producer_of_version_one"],
        ForeignIdIsFenced => &["version_one_tells_a_foreign_producer_id_from_an_old_epoch"],
        ResumedEndKeepsEpoch | ResumedEndNotRepeated => {
            &["end_txn_of_version_one_ends_a_transaction_of_version_two"]
        }
        EmptyAbortKeepsEpoch => &["an_abort_without_a_transaction_begins_another_epoch"],
        _ => &["transactions_are_atomic_and_complete_under_random_faults"],
    }
}

/// The tests that must detect a mutant of the metadata quorum.
pub(crate) fn of_quorum(mutant: QuorumMutant) -> &'static [&'static str] {
    use QuorumMutant::*;
    match mutant {
        PeersBelieved => &[
            "invalid_messages_are_rejected_and_the_node_continues",
            "a_damaged_snapshot_is_rejected_and_the_node_continues",
        ],
        EarlierRoundConfirms => {
            &["confirming_leadership_needs_new_responses_from_a_majority_of_voters"]
        }
        VotesForTheAsking => &["a_node_that_does_not_store_the_log_gets_no_vote"],
        UnsentEntriesAcknowledged => &["the_response_to_a_part_acknowledges_only_that_part"],
        UnprovenVoterCounts => &["a_voter_with_a_shortened_log_does_not_help_to_undo_an_entry"],
        FencedVoterIsWitness => &["an_unproven_voter_and_a_fenced_one_wait_for_the_third"],
        FloorIgnored => &["a_node_that_rejoins_supports_no_log_below_its_floor"],
        UnfitLeaderGoesOn => &["any_two_of_three_voters_that_can_call_each_other_get_a_leader"],
        CutOffLeaderGoesOn => {
            &["a_leader_without_a_majority_lets_its_last_follower_elect_a_new_leader"]
        }
    }
}

/// The tests that must detect a mutant of the configuration.
pub(crate) fn of_config(mutant: ConfigMutant) -> &'static [&'static str] {
    use ConfigMutant::*;
    match mutant {
        AnyContainerIsKafkas => &["the_variables_of_an_application_do_not_describe_a_broker"],
        SecureListenerRunsOpen | ProtectionIsIgnored => {
            &["variables_for_tls_sasl_and_authorizers_are_refused_by_name"]
        }
        KafkaOverridesMode => &["kafka_variables_do_not_override_highwater_security_settings"],
    }
}
