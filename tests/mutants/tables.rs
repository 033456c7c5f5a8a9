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
        EpochMayFall => &["a_batch_of_an_earlier_epoch_is_not_taken_behind_one_of_a_later"],
        EpochFileBelieved => {
            &["a_truncation_into_a_sealed_segment_that_a_crash_cuts_off_keeps_every_epoch"]
        }
        SnapshotKeepsOneBatch => &["producers_outlive_the_deletion_of_their_batches"],
        RecordsNotCompared => &["the_same_numbers_with_other_records_are_no_repetition"],
        BootOfTheStart => &["starts_that_are_killed_do_not_turn_a_power_loss_into_a_process_crash"],
        PaddingBeyondAllocation => &["only_the_first_append_to_an_allocated_folio_is_padded"],
        ZerosOverRecords => &["zeros_for_a_store_lie_between_the_records_and_the_end_of_the_file"],
        WriteBackInBursts => &["logs_that_are_pinned_together_are_synced_one_by_one"],
        ColdReadsStarve => &["a_cold_read_waits_briefly_and_only_for_a_brief_backlog"],
        LeftoverStays => &["what_a_failed_append_left_is_cleared_before_the_next"],
        RemountIgnored => &["a_remount_is_no_process_crash_however_many_starts_follow"],
        CopyProvesDeath => &["a_copy_or_another_boot_proves_no_death"],
        DoubtForgotten => &["what_recovery_cut_is_remembered_when_it_is_killed"],
        MarkerByExistence => &[
            "a_marker_is_believed_once_and_only_by_its_own_session",
            "a_marker_of_an_earlier_close_proves_nothing_about_a_later_life",
        ],
        SegmentNamedEarly => &["a_segment_that_finds_no_space_hides_no_records"],
        DamageForgotten => &["damage_that_was_found_is_known_to_later_starts"],
        TombstonesNotSettled => &["tombstones_wait_for_the_slowest_replica"],
        SourcesNotCompared => &["a_pass_undoes_nothing_that_happens_beside_it"],
        UnfinishedCopyCounts => &["a_kill_during_a_copy_of_trimmed_segments_costs_nothing"],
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
        LastSegmentStays => &["a_quiet_log_expires_as_a_whole_and_goes_on", LIFETIMES],
        LargeSegmentExceedsSize => &["a_lower_size_frees_the_space_of_one_large_segment"],
        TrickleKeepsSegment | MergedBeyondRetention => {
            &["a_trickle_of_records_does_not_keep_old_ones"]
        }
        FutureDelaysCompaction | FirstAppendInFuture => {
            &["the_compaction_lags_count_from_the_append_if_the_timestamp_is_of_no_use"]
        }
        TombstonesAwaitRecords => &[
            "the_tombstones_of_a_quiet_log_expire_in_one_pass",
            LIFETIMES,
        ],
        TrimmedSegmentStays => &["an_expired_segment_that_a_crash_brings_back_goes_again"],
        ReclaimForgetsProducers => &["producers_outlive_the_copy_of_a_trimmed_segment"],
        CleanEndOutlivesRestart => &["a_log_that_restarts_vouches_for_nothing"],
        CutBelowCleanEnd => &["a_log_is_never_cut_below_the_records_that_replaced_others"],
        SettledBeyondEnd => &["a_settled_end_beyond_the_log_ends_with_the_next_leader"],
        EpochOfTransactionIgnored => &["the_next_transaction_waits_for_the_marker_of_the_last"],
        PlainBatchesCompared => {
            &["plain_batches_of_others_are_not_taken_for_those_of_a_transaction"]
        }
        LateMarkerAccepted => &["the_next_transaction_waits_for_the_marker_of_the_last"],
        GuardNotCompared => &["a_batch_that_comes_after_the_end_of_its_transaction_is_refused"],
        DecidedIsStable => &["records_are_stable_when_the_marker_is_committed"],
        AbortedKeyCounts => &["an_aborted_record_replaces_nothing"],
        MarkerGoesFirst => &["a_marker_stays_as_long_as_a_batch_of_its_transaction"],
        MarkerNotSettled => &["a_marker_waits_until_no_replica_has_its_transaction"],
        EntryOutlivesMarker => &["aborted_records_go_and_their_markers_later"],
        SealForgetsAborted => &["aborted_transactions_outlive_a_crash_between_roll_and_seal"],
        JournalNotSynced | JournalNotReplayed => &["a_block_that_wraps_is_whole_or_ignored"],
        RoomFromUnsyncedTail => &["a_block_overwrites_only_what_a_synced_block_has_freed"],
        JournalSkipsGap | JournalBeyondSyncedRoom => {
            &["an_entry_follows_no_hole_and_needs_no_new_space_or_name"]
        }
        TruncationNotFenced => &["replay_brings_no_truncated_record_back"],
        RestartNotFenced | FenceBeforeSync => {
            &["a_log_that_restarts_at_its_base_is_the_whole_old_one_or_the_new_one"]
        }
        TrimByDurableEnd => &["a_trim_passes_no_record_that_only_the_journal_has"],
        NewLogNotFenced => &["a_new_log_gets_no_entries_of_its_predecessor"],
        JournalEndedBeforeSync => &["a_crash_at_every_operation_of_a_replay_is_recovered_from"],
        JournalIdIgnored => &["a_record_cannot_imitate_a_block"],
        ZerosOverBlock => &["zeros_ahead_of_the_head_overwrite_no_block"],
        CheckpointAtEveryTimer => &["the_timer_writes_the_checkpoint_once_a_log_has_no_new_bytes"],
        TimerPostponedForEver => &["the_timer_counts_from_the_start_of_the_last_sync"],
        SlowCommitBlocksCaller => &["a_gathering_commits_only_while_the_journal_is_quick_and_free"],
        FreeingFallsBehind => &["steps_speed_up_as_files_age_or_pile_up"],
        SlowLogAllocatesFar => &["only_a_log_that_grows_fast_allocates_far_ahead"],
        MappedFileShrunk => &["a_mapped_file_is_not_shrunk"],
        LinkedFileShrunk => &["a_file_with_another_name_is_not_shrunk"],
        CommitNotAwaited => {
            &["truncation_restart_and_deletion_wait_for_a_commit_and_its_callbacks"]
        }
        FailedCommitRepeated => &["a_failed_commit_stops_the_journal_and_no_log"],
        HeadAfterWrite => &["a_fence_covers_the_block_of_a_failed_commit"],
        PinReleasedAtSyncBegin | TailIgnoresPins | ReplaySkipsEqualBytes => {
            &["the_journal_keeps_the_records_of_a_log_whose_sync_has_failed"]
        }
        UnpinnedBeforeRename => &["a_deletion_that_is_not_durable_keeps_the_entries_of_its_log"],
        KeptJournalCountsForAll => &["a_journal_that_is_kept_for_one_log_counts_for_no_other"],
        JournalDamageCut | JournalDamageKeepsRecord => {
            &["damage_to_a_needed_block_is_reported_and_the_start_goes_on"]
        }
        JournalEndedBeforeDoubt => &["no_crash_makes_a_start_forget_that_the_journal_was_damaged"],
        EntriesForgottenAtTail => &["damage_to_the_newest_header_brings_no_truncated_record_back"],
        StartLacksProducers => &["a_tiered_log_knows_the_producers_at_its_start"],
        TierSnapshotsRemoved => &["the_producers_at_the_end_of_the_tier_cost_few_reads"],
        RestartLacksProducers => {
            &["a_crash_leaves_the_old_log_or_the_resumed_one_with_its_producers"]
        }
        HoleBeforeEntryIgnored => &["an_invalid_batch_before_an_entry_makes_its_log_incomplete"],
        CutBeforeMarker => &["no_crash_makes_a_start_forget_a_hole_before_an_entry"],
        CloseForgotten => &["no_crash_makes_a_start_forget_that_a_log_is_older_than_its_close"],
        StartWithoutCheckpoint => &["a_start_that_no_checkpoint_proves_makes_a_log_suspect"],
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
            &["partitions_have_one_reader_whatever_happens"]
        }
        AdvancedUnheard => &["a_member_that_misses_assignments_is_not_fenced"],
        EmptyMarkerNotWritten => &["a_marker_without_offsets_waits_for_a_commit"],
        CommitAfterMarker => &["offsets_that_arrive_after_their_marker_are_refused"],
        EarlierOffsetReturns => &[
            "the_end_of_a_transaction_does_not_undo_a_later_commit",
            "a_late_marker_does_not_undo_a_later_transaction",
        ],
        LateHeartbeatCounts => &["a_late_heartbeat_changes_nothing"],
        OldAssignmentIsStable => &["a_new_coordinator_knows_that_an_assignment_is_missing"],
        PendingOffsetReplaced => &["offsets_of_a_transaction_count_when_it_commits"],
        PresentEpochIsStale => &["a_member_of_kafka_in_its_present_epoch_is_never_stale"],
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
        LateCommitCounts => &["only_the_owner_commits"],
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
            "a_log_that_is_missing_is_begun_anew_only_where_nobody_counts_on_it",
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
        KafkaTextKept => &["a_native_change_drops_kafkas_text"],
        DecisionInAnyEpoch => &["a_decision_never_lands_on_a_log_that_it_was_not_computed_from"],
        ReadNotParked => &["reads_wait_for_loaded_records_to_be_committed"],
        AnsweredBeforeWatermark | AnsweredWithoutLease => {
            &["changes_and_reads_are_answered_when_they_are_committed"]
        }
        DecisionInParts => &["a_load_takes_steps_and_begins_again_when_the_log_cannot_be_read"],
        MarkerRepeatedAtOnce => {
            &["a_marker_of_version_one_is_not_repeated_while_the_first_may_be_on_its_way"]
        }
        OvertakenMarkerWritten | MarkerInAnyEpoch => {
            &["a_marker_that_arrives_after_its_repetition_is_refused"]
        }
        FinishedMarkerRepeated => &["a_response_that_was_decided_too_early_repeats_no_marker"],
        MarkerOfFormerCoordinator => &["markers_of_former_and_invented_coordinators_are_refused"],
        StaleLogContinued => &["a_replica_that_did_not_count_is_filled_anew"],
        FillsMixed => &["a_new_replica_that_two_leaders_fill_gets_no_value_without_its_tombstone"],
        TrimHidesDivergence => {
            &["a_transaction_that_diverged_before_the_leaders_log_start_is_forgotten"]
        }
        LostMarkerAwaited => &["a_new_replica_does_not_wait_for_a_marker_that_is_gone"],
        FormerLogReports => &["a_deleted_log_acknowledges_nothing_for_its_successor"],
        EvictedBeforeCommit => &["only_what_is_stored_verified_and_old_is_evicted"],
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
        TieredLogExpiresAlone => &["only_the_pointer_deletes_records_of_a_tiered_partition"],
        StrayDeleted => &["what_the_metadata_does_not_mention_is_kept"],
    }
}

/// The tests that must detect a mutant of the broker.
pub(crate) fn of_broker(mutant: BrokerMutant) -> &'static [&'static str] {
    use BrokerMutant::*;
    match mutant {
        ReserveCountsAsUsed => &["reserved_blocks_do_not_count_as_used"],
        LoginNotRequired => {
            &["a_closed_broker_answers_a_stranger_nothing_but_hello_and_authenticate"]
        }
        PlainTextOnEveryListener => &["only_a_listener_that_names_it_takes_plain_text"],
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
        RefusedBatchOvertaken => &["batches_are_held_back_until_the_producer_goes_back"],
        AllowedWithoutRule => &["access::tests::native::every_api_needs_exactly_its_rule"],
        ForwardedAsNode => &["a_forwarded_request_has_the_rights_of_its_client"],
        CallerNotForwarded => &["the_controller_learns_whose_request_it_is"],
        AnyNodeAccepted => &["access::tests::native::every_api_needs_exactly_its_rule"],
        TransactionalIdNotChecked => &["access::tests::native::every_api_needs_exactly_its_rule"],
        WaitingFetchKeepsRight => &["a_fetch_that_has_waited_looks_again"],
        FetchSessionsShared | FetchSessionEpochIgnored => {
            &["a_fetch_session_takes_only_the_next_request_of_its_owner"]
        }
        FetchSessionsUnbounded => &["fetch_sessions_are_limited_in_memory_and_number"],
        FetchSessionKeepsRight => &["a_fetch_session_loses_a_right_that_is_withdrawn"],
        FetchSessionMissesRecords => &["a_fetch_session_reports_only_news"],
        VanishedMountWritten | VanishedMountClaimed => {
            &["a_mount_that_has_vanished_is_neither_claimed_nor_written_to"]
        }
        FormerOwnerHidesCatalog => &["a_former_owner_writes_no_catalog_during_its_recovery"],
        PurgeMissesLateUploads => &["an_upload_that_lands_after_the_deletion_is_purged_too"],
        KafkaTiersToDataDirectory => &["kafkas_name_does_not_tier_into_the_data_directory"],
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
            &["a_node_joins_only_with_its_own_certificate_also_through_an_open_broker"]
        }
        QueuedRequestKeepsRight => &["a_queued_request_loses_a_right_that_is_withdrawn"],
        SpinsForPacedProducer => &["a_thread_stays_awake_only_for_a_single_producer_in_lockstep"],
        LaggingImageConfirms => &["a_lagging_broker_catches_up_before_it_answers_a_change"],
        TrimmedByLeaderAlone => {
            &["records_are_deleted_on_all_in_sync_replicas_before_the_response"]
        }
        QuotaOnlyAnnounced => &["a_client_that_ignores_its_quota_is_slowed_down"],
        SenderNotChecked => &["a_follower_that_lies_commits_nothing_beyond_what_is_there"],
        BrokerByItsWord => &["neither_a_stranger_nor_a_user_speaks_as_a_broker"],
        NodeNameNotChecked => &["a_node_speaks_only_for_itself"],
        RemovedNodeHeard => &["a_removed_node_is_refused_with_its_valid_certificate"],
        RevocationsForgotten => &["a_stale_revocation_list_lets_nobody_in_again"],
        SilentBrokerKept => &["a_lowering_drops_the_replicas_of_a_broker_that_has_just_failed"],
        WithdrawnKeysKept => &["a_set_without_keys_withdraws_the_previous_ones"],
        CertificateCheckedOnce => &["a_connection_ends_with_its_certificate"],
    }
}

/// The tests that must detect a mutant of the transaction coordinator: for nearly all the same one, because it plays
/// producers, partitions and faults against the coordinator and judges only the result.
pub(crate) fn of_transactions(mutant: TransactionMutant) -> &'static [&'static str] {
    use TransactionMutant::*;
    match mutant {
        MirrorAdded => &["a_mirror_is_not_added"],
        LockedTopicAdded => &["a_topic_is_not_added_while_it_is_being_restored"],
        OutdatedConnectionCounts => &["a_late_end_does_not_end_the_next_transaction"],
        UnknownConnectionCounts => &["a_new_coordinator_asks_for_the_end_again"],
        TimeoutDoesNotFence => &["a_timeout_fences_a_producer_of_version_one"],
        ForeignIdIsFenced => &["version_one_tells_a_foreign_producer_id_from_an_old_epoch"],
        ResumedEndKeepsEpoch | ResumedEndNotRepeated => {
            &["an_end_of_version_one_ends_a_transaction_of_version_two"]
        }
        EmptyAbortKeepsEpoch => &["an_abort_without_a_transaction_begins_another_epoch"],
        _ => &["transactions_are_whole_and_end_whatever_happens"],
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
        EarlierRoundConfirms => &["only_responses_after_the_question_confirm_a_leader"],
        VotesForTheAsking => &["a_node_that_does_not_store_the_log_gets_no_vote"],
        UnsentEntriesAcknowledged => &["the_response_to_a_part_acknowledges_only_that_part"],
        UnprovenVoterCounts => &["a_voter_with_a_shortened_log_does_not_help_to_undo_an_entry"],
        FencedVoterIsWitness => &["an_unproven_voter_and_a_fenced_one_wait_for_the_third"],
        FloorIgnored => &["a_node_that_rejoins_supports_no_log_below_its_floor"],
        UnfitLeaderGoesOn => &["any_two_of_three_voters_that_can_call_each_other_get_a_leader"],
        CutOffLeaderGoesOn => &["a_leader_without_a_majority_releases_the_voter_that_it_reaches"],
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
        KafkaOverridesMode => {
            &["kafkas_variables_do_not_open_a_broker_that_its_own_settings_close"]
        }
    }
}
