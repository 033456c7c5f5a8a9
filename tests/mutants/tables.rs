//! For each mutant, the tests that must detect it. They are unit tests of the mutant's own crate: in a dependency, the
//! switch is not compiled.

use highwater_broker::mutant::Mutant as BrokerMutant;
use highwater_coordination::groups::mutant::Mutant as GroupMutant;
use highwater_coordination::transactions::mutant::Mutant as TransactionMutant;
use highwater_quorum::mutant::Mutant as QuorumMutant;
use highwater_replica::mutant::Mutant as ReplicaMutant;
use highwater_storage::mutant::Mutant as StorageMutant;

/// The model of retention and compaction, with random runs.
const LIFETIMES: &str =
    "model_tests::lifetimes::records_can_be_read_for_as_long_as_the_settings_say";

/// The tests that must detect a mutant of the storage engine.
pub(crate) fn of_storage(mutant: StorageMutant) -> &'static [&'static str] {
    match mutant {
        StorageMutant::MarkerNotRepeated => &[
            "model_tests::transactions::a_marker_of_version_one_is_written_although_no_transaction_is_open",
        ],
        StorageMutant::DirectoryNotSynced => {
            &["model_tests::crash_points::a_crash_at_every_operation_of_a_run_is_recovered_from"]
        }
        StorageMutant::CheckpointBeforeEpochs => {
            &["model_tests::deferred::epochs_are_durable_before_the_recovery_point_passes_them"]
        }
        StorageMutant::TrimBeforeEpochs => {
            &["model_tests::deferred::trimming_leaves_no_outdated_epochs"]
        }
        StorageMutant::NewLogNotSynced => &[
            "model_tests::deferred::a_first_record_survives_a_crash_at_any_step_from_the_creation_on",
        ],
        StorageMutant::FailedSyncRepeated => {
            &["model_tests::failures::a_failed_sync_poisons_the_log_for_good"]
        }
        StorageMutant::DamageCut => &[
            "model_tests::damage::damage_below_the_recovery_point_is_reported_and_never_cut",
            "model_tests::damage::a_missing_segment_is_damage",
        ],
        StorageMutant::EpochMayFall => {
            &["model_tests::damage::a_batch_of_an_earlier_epoch_is_not_taken_behind_one_of_a_later"]
        }
        StorageMutant::EpochFileBelieved => &[
            "model_tests::crash_points::a_truncation_into_a_sealed_segment_that_a_crash_cuts_off_keeps_every_epoch",
        ],
        StorageMutant::SnapshotKeepsOneBatch => {
            &["model_tests::producers::producers_outlive_the_deletion_of_their_batches"]
        }
        StorageMutant::RecordsNotCompared => {
            &["producer_state::tests::the_same_numbers_with_other_records_are_no_repetition"]
        }
        StorageMutant::BootOfTheStart => &[
            "session::tests::starts_that_are_killed_do_not_turn_a_power_loss_into_a_process_crash",
        ],
        StorageMutant::LeftoverStays => {
            &["disk::tests::what_a_failed_append_left_is_cleared_before_the_next"]
        }
        StorageMutant::RemountIgnored => {
            &["session::tests::a_remount_is_no_process_crash_however_many_starts_follow"]
        }
        StorageMutant::CopyProvesDeath => {
            &["session::death_tests::a_copy_or_another_boot_proves_no_death"]
        }
        StorageMutant::DoubtForgotten => {
            &["session::tests::what_recovery_cut_is_remembered_when_it_is_killed"]
        }
        StorageMutant::MarkerByExistence => &[
            "identity::tests::a_marker_is_believed_once_and_only_by_its_own_session",
            "session::tests::a_marker_of_an_earlier_close_proves_nothing_about_a_later_life",
        ],
        StorageMutant::SegmentNamedEarly => {
            &["model_tests::crash_points::a_segment_that_finds_no_space_hides_no_records"]
        }
        StorageMutant::DamageForgotten => {
            &["scrub::tests::damage_that_was_found_is_known_to_later_starts"]
        }
        StorageMutant::TombstonesNotSettled => {
            &["model_tests::compaction::tombstones_wait_for_the_slowest_replica"]
        }
        StorageMutant::SourcesNotCompared => {
            &["model_tests::compaction::a_pass_undoes_nothing_that_happens_beside_it"]
        }
        StorageMutant::UnfinishedCopyCounts => {
            &["model_tests::compaction::a_kill_during_a_copy_of_trimmed_segments_costs_nothing"]
        }
        StorageMutant::SealBeforeSync => {
            &["model_tests::compacted::a_crash_at_every_operation_of_a_pass_is_recovered_from"]
        }
        StorageMutant::FillerOverEpochs => {
            &["model_tests::compaction::a_filler_covers_one_leader_epoch"]
        }
        StorageMutant::LastBatchClean => {
            &["model_tests::compaction::a_value_beside_its_tombstone_stays_deleted"]
        }
        StorageMutant::LastRecordGoes => &[
            "model_tests::expiry::the_last_batch_replaces_and_deletes_values",
            LIFETIMES,
        ],
        StorageMutant::UntimedIsAncient | StorageMutant::FloorNotSynced => {
            &["model_tests::expiry::a_record_without_a_timestamp_counts_from_its_append"]
        }
        StorageMutant::FloorNotUpdated => {
            &["model_tests::expiry::a_start_does_not_extend_the_retention"]
        }
        StorageMutant::CompactionForgetsTime | StorageMutant::CopiedGapIsAncient => {
            &["model_tests::expiry::offsets_stay_valid_when_compaction_removes_their_records"]
        }
        StorageMutant::LastSegmentStays => &[
            "model_tests::expiry::a_quiet_log_expires_as_a_whole_and_goes_on",
            LIFETIMES,
        ],
        StorageMutant::LargeSegmentExceedsSize => {
            &["model_tests::expiry::a_lower_size_frees_the_space_of_one_large_segment"]
        }
        StorageMutant::TrickleKeepsSegment | StorageMutant::MergedBeyondRetention => {
            &["model_tests::expiry::a_trickle_of_records_does_not_keep_old_ones"]
        }
        StorageMutant::FutureDelaysCompaction | StorageMutant::FirstAppendInFuture => &[
            "model_tests::expiry::the_compaction_lags_count_from_the_append_if_the_timestamp_is_of_no_use",
        ],
        StorageMutant::TombstonesAwaitRecords => &[
            "model_tests::expiry::the_tombstones_of_a_quiet_log_expire_in_one_pass",
            LIFETIMES,
        ],
        StorageMutant::TrimmedSegmentStays => {
            &["model_tests::expiry::an_expired_segment_that_a_crash_brings_back_goes_again"]
        }
        StorageMutant::ReclaimForgetsProducers => {
            &["model_tests::expiry::producers_outlive_the_copy_of_a_trimmed_segment"]
        }
        StorageMutant::CleanEndOutlivesRestart => {
            &["model_tests::compaction::a_log_that_restarts_vouches_for_nothing"]
        }
        StorageMutant::CutBelowCleanEnd => {
            &["model_tests::compaction::a_log_is_never_cut_below_the_records_that_replaced_others"]
        }
        StorageMutant::SettledBeyondEnd => {
            &["model_tests::compaction::a_settled_end_beyond_the_log_ends_with_the_next_leader"]
        }
        StorageMutant::EpochOfTransactionIgnored => {
            &["model_tests::transactions::the_next_transaction_waits_for_the_marker_of_the_last"]
        }
        StorageMutant::PlainBatchesCompared => &[
            "producer_state::tests::plain_batches_of_others_are_not_taken_for_those_of_a_transaction",
        ],
        StorageMutant::LateMarkerAccepted => {
            &["model_tests::transactions::the_next_transaction_waits_for_the_marker_of_the_last"]
        }
        StorageMutant::GuardNotCompared => &[
            "model_tests::transactions::a_batch_that_comes_after_the_end_of_its_transaction_is_refused",
        ],
        StorageMutant::DecidedIsStable => {
            &["model_tests::transactions::records_are_stable_when_the_marker_is_committed"]
        }
        StorageMutant::AbortedKeyCounts => {
            &["model_tests::compacted_transactions::an_aborted_record_replaces_nothing"]
        }
        StorageMutant::MarkerGoesFirst => &[
            "model_tests::compacted_transactions::a_marker_stays_as_long_as_a_batch_of_its_transaction",
        ],
        StorageMutant::MarkerNotSettled => &[
            "model_tests::compacted_transactions::a_marker_waits_until_no_replica_has_its_transaction",
        ],
        StorageMutant::EntryOutlivesMarker => {
            &["model_tests::compacted_transactions::aborted_records_go_and_their_markers_later"]
        }
        StorageMutant::SealForgetsAborted => &[
            "model_tests::transactions::aborted_transactions_outlive_a_crash_between_roll_and_seal",
        ],
    }
}

/// The tests that must detect a mutant of groups.
pub(crate) fn of_groups(mutant: GroupMutant) -> &'static [&'static str] {
    match mutant {
        GroupMutant::OwnerLostWhenReassigned | GroupMutant::HeldReportReleases => {
            &["groups::tests::random::partitions_have_one_reader_whatever_happens"]
        }
        GroupMutant::AdvancedUnheard => {
            &["groups::tests::heartbeats::a_member_that_misses_assignments_is_not_fenced"]
        }
        GroupMutant::EmptyMarkerNotWritten => {
            &["groups::tests::offsets::a_marker_without_offsets_waits_for_a_commit"]
        }
        GroupMutant::CommitAfterMarker => {
            &["groups::tests::offsets::offsets_that_arrive_after_their_marker_are_refused"]
        }
        GroupMutant::EarlierOffsetReturns => &[
            "groups::tests::offsets::the_end_of_a_transaction_does_not_undo_a_later_commit",
            "groups::tests::offsets::a_late_marker_does_not_undo_a_later_transaction",
        ],
        GroupMutant::LateHeartbeatCounts => {
            &["groups::tests::heartbeats::a_late_heartbeat_changes_nothing"]
        }
        GroupMutant::OldAssignmentIsStable => {
            &["groups::tests::classic::a_new_coordinator_knows_that_an_assignment_is_missing"]
        }
        GroupMutant::PendingOffsetReplaced => {
            &["groups::tests::offsets::offsets_of_a_transaction_count_when_it_commits"]
        }
        GroupMutant::PresentEpochIsStale => {
            &["groups::tests::heartbeats::a_member_of_kafka_in_its_present_epoch_is_never_stale"]
        }
        GroupMutant::UnreadableSubscriptionIgnored => {
            &["groups::tests::classic::offsets_are_deleted_only_in_topics_that_no_member_reads"]
        }
        GroupMutant::LateCommitCounts => &["groups::tests::heartbeats::only_the_owner_commits"],
    }
}

/// The tests that must detect a mutant of the replicas.
pub(crate) fn of_replica(mutant: ReplicaMutant) -> &'static [&'static str] {
    match mutant {
        ReplicaMutant::DuplicateNotAwaited => &[
            "partition::duplicate_tests::a_duplicate_is_acknowledged_no_sooner_than_its_first_attempt",
        ],
        ReplicaMutant::LaterMarkerTakenForLost => {
            &["partition::compaction_tests::a_new_replica_waits_for_a_marker_after_the_settled_end"]
        }
        ReplicaMutant::DeletedTopicLed => {
            &["reconcile::tests::the_leadership_of_a_deleted_topic_is_given_up"]
        }
        ReplicaMutant::OfflineLeaderAnswers => {
            &["shard::tests::a_leader_whose_log_is_offline_answers_nothing"]
        }
        ReplicaMutant::DecidedChangeRefused => {
            &["shard::tests::a_change_in_flight_is_answered_when_the_former_coordinator_is_gone"]
        }
        ReplicaMutant::SessionsCountBesideRival => {
            &["shard::tests::timeouts_begin_when_no_former_coordinator_can_answer"]
        }
        ReplicaMutant::FullDiskIsDamage => {
            &["reconcile::tests::a_full_disk_at_a_change_of_leaders_costs_no_replica"]
        }
        ReplicaMutant::MissingLogIsNew => &[
            "reconcile::tests::a_log_that_is_missing_is_begun_anew_only_where_nobody_counts_on_it",
            "reconcile::tests::a_restored_directory_does_not_know_which_logs_have_existed",
        ],
        ReplicaMutant::GrowthNotFetched | ReplicaMutant::ProgressNotFetched => {
            &["fetch::tests::in_a_session_records_arrive_and_progress_is_reported"]
        }
        ReplicaMutant::LostReportForgotten => {
            &["fetch::tests::the_next_fetch_of_a_session_makes_up_for_a_lost_report"]
        }
        ReplicaMutant::OpenTransactionReadable => &[
            "fetch::tests::readers_of_committed_records_get_ended_transactions_and_learn_which_were_aborted",
        ],
        ReplicaMutant::SettingsOfLastLife => {
            &["reconcile::tests::settings_that_changed_while_a_broker_was_down_reach_its_logs"]
        }
        ReplicaMutant::DecisionInAnyEpoch => {
            &["shard::tests::a_decision_never_lands_on_a_log_that_it_was_not_computed_from"]
        }
        ReplicaMutant::ReadNotParked => {
            &["shard::tests::reads_wait_for_loaded_records_to_be_committed"]
        }
        ReplicaMutant::AnsweredBeforeWatermark | ReplicaMutant::AnsweredWithoutLease => {
            &["shard::tests::changes_and_reads_are_answered_when_they_are_committed"]
        }
        ReplicaMutant::DecisionInParts => {
            &["shard::tests::a_load_takes_steps_and_begins_again_when_the_log_cannot_be_read"]
        }
        ReplicaMutant::MarkerRepeatedAtOnce => &[
            "markers::tests::a_marker_of_version_one_is_not_repeated_while_the_first_may_be_on_its_way",
        ],
        ReplicaMutant::OvertakenMarkerWritten | ReplicaMutant::MarkerInAnyEpoch => {
            &["markers::write::tests::a_marker_that_arrives_after_its_repetition_is_refused"]
        }
        ReplicaMutant::FinishedMarkerRepeated => {
            &["markers::tests::a_response_that_was_decided_too_early_repeats_no_marker"]
        }
        ReplicaMutant::MarkerOfFormerCoordinator => {
            &["markers::write::tests::markers_of_former_and_invented_coordinators_are_refused"]
        }
        ReplicaMutant::StaleLogContinued => {
            &["partition::compaction_tests::a_replica_that_did_not_count_is_filled_anew"]
        }
        ReplicaMutant::FillsMixed => &[
            "partition::compaction_tests::a_new_replica_that_two_leaders_fill_gets_no_value_without_its_tombstone",
        ],
        ReplicaMutant::LostMarkerAwaited => {
            &["partition::compaction_tests::a_new_replica_does_not_wait_for_a_marker_that_is_gone"]
        }
        ReplicaMutant::StrayDeleted => {
            &["reconcile::tests::what_the_metadata_does_not_mention_is_kept"]
        }
    }
}

/// The tests that must detect a mutant of the broker.
pub(crate) fn of_broker(mutant: BrokerMutant) -> &'static [&'static str] {
    match mutant {
        BrokerMutant::ReserveCountsAsUsed => {
            &["resources::disk_space::tests::reserved_blocks_do_not_count_as_used"]
        }
        BrokerMutant::LoginNotRequired => &[
            "api::login::tests::a_closed_broker_answers_a_stranger_nothing_but_hello_and_authenticate",
        ],
        BrokerMutant::LoginNeverEnds => &[
            "api::login::tests::a_login_ends_with_its_password_and_belongs_to_one_user",
            "api::login::tests::a_login_ends_with_its_token_unless_it_is_renewed",
        ],
        BrokerMutant::RoutesOpen | BrokerMutant::TokensNeverExpire => {
            &["admin::tests::callers::every_route_needs_a_valid_token_and_exactly_its_rule"]
        }
        BrokerMutant::MandateNotChecked => {
            &["api::login::tests::a_request_in_flight_does_not_undo_the_reset_of_a_password"]
        }
        BrokerMutant::GuessesNotLimited => {
            &["api::login::tests::guesses_are_limited_even_if_their_logins_began_together"]
        }
        BrokerMutant::KeylessAccepted => {
            &["api::compacted_topic_tests::records_without_a_key_are_refused"]
        }
        BrokerMutant::LiveTopicRestored => {
            &["api::restore_batches::tests::a_topic_is_either_restored_or_live"]
        }
        BrokerMutant::RefusedBatchOvertaken => {
            &["api::gaps::tests::batches_are_held_back_until_the_producer_goes_back"]
        }
        BrokerMutant::AllowedWithoutRule => {
            &["access::tests::native::every_api_needs_exactly_its_rule"]
        }
        BrokerMutant::ForwardedAsNode => {
            &["access::tests::behaviour::a_forwarded_request_has_the_rights_of_its_client"]
        }
        BrokerMutant::CallerNotForwarded => {
            &["access::tests::behaviour::the_controller_learns_whose_request_it_is"]
        }
        BrokerMutant::AnyNodeAccepted => {
            &["access::tests::native::every_api_needs_exactly_its_rule"]
        }
        BrokerMutant::TransactionalIdNotChecked => {
            &["access::tests::native::every_api_needs_exactly_its_rule"]
        }
        BrokerMutant::WaitingFetchKeepsRight => {
            &["access::tests::behaviour::a_fetch_that_has_waited_looks_again"]
        }
        BrokerMutant::ListsShowAll | BrokerMutant::LoadShowsAll => {
            &["access::tests::behaviour::lists_have_only_what_the_caller_may_see"]
        }
        BrokerMutant::ClassicGroupsOpen => {
            &["access::tests::kafka::every_api_needs_exactly_its_rule"]
        }
        BrokerMutant::PlanNotChecked => &["access::tests::kafka::every_api_needs_exactly_its_rule"],
        BrokerMutant::ChangeNotAudited => {
            &["access::tests::behaviour::changes_wait_for_an_audit_log_that_is_required"]
        }
        BrokerMutant::MemoryNotLimited => &[
            "net::connection::throttle::tests::incomplete_frames_hold_no_more_memory_than_the_quota",
        ],
        BrokerMutant::ProducerIdsShared => {
            &["access::tests::producers::a_producer_id_belongs_to_its_user_also_after_a_restart"]
        }
        BrokerMutant::OpenTransactionsShared => &[
            "access::tests::producers::a_transaction_takes_batches_only_from_holders_of_its_transactional_id",
        ],
        BrokerMutant::NodesAdminister => {
            &["access::tests::nodes::a_node_may_describe_and_nothing_else"]
        }
        BrokerMutant::JoinRelayedAsNode => &[
            "access::tests::nodes::a_node_joins_only_with_its_own_certificate_also_through_an_open_broker",
        ],
        BrokerMutant::QueuedRequestKeepsRight => {
            &["access::tests::behaviour::a_queued_request_loses_a_right_that_is_withdrawn"]
        }
        BrokerMutant::TrimmedByLeaderAlone => &[
            "api::delete_records::tests::records_are_deleted_on_all_in_sync_replicas_before_the_response",
        ],
        BrokerMutant::QuotaOnlyAnnounced => {
            &["net::connection::throttle::tests::a_client_that_ignores_its_quota_is_slowed_down"]
        }
        BrokerMutant::SenderNotChecked => {
            &["api::replication_tests::a_follower_that_lies_commits_nothing_beyond_what_is_there"]
        }
        BrokerMutant::BrokerByItsWord => {
            &["net::tls_tests::neither_a_stranger_nor_a_user_speaks_as_a_broker"]
        }
        BrokerMutant::NodeNameNotChecked => &["net::tls_tests::a_node_speaks_only_for_itself"],
        BrokerMutant::RemovedNodeHeard => {
            &["net::tls_tests::a_removed_node_is_refused_with_its_valid_certificate"]
        }
        BrokerMutant::RevocationsForgotten => {
            &["net::tls_tests::a_stale_revocation_list_lets_nobody_in_again"]
        }
        BrokerMutant::SilentBrokerKept => &[
            "controller::replication_factor::tests::a_lowering_drops_the_replicas_of_a_broker_that_has_just_failed",
        ],
        BrokerMutant::WithdrawnKeysKept => {
            &["api::login::tests::a_set_without_keys_withdraws_the_previous_ones"]
        }
        BrokerMutant::CertificateCheckedOnce => {
            &["net::tls_tests::a_connection_ends_with_its_certificate"]
        }
    }
}

/// The tests that must detect a mutant of the transaction coordinator: for nearly all the same one, because it plays
/// producers, partitions and faults against the coordinator and judges only the result.
pub(crate) fn of_transactions(mutant: TransactionMutant) -> &'static [&'static str] {
    match mutant {
        TransactionMutant::LockedTopicAdded => {
            &["transactions::tests::partitions::a_topic_is_not_added_while_it_is_being_restored"]
        }
        TransactionMutant::OutdatedConnectionCounts => {
            &["transactions::tests::connections::a_late_end_does_not_end_the_next_transaction"]
        }
        TransactionMutant::UnknownConnectionCounts => {
            &["transactions::tests::connections::a_new_coordinator_asks_for_the_end_again"]
        }
        TransactionMutant::TimeoutDoesNotFence => {
            &["transactions::tests::a_timeout_fences_a_producer_of_version_one"]
        }
        TransactionMutant::ForeignIdIsFenced => {
            &["transactions::tests::version_one_tells_a_foreign_producer_id_from_an_old_epoch"]
        }
        TransactionMutant::EmptyAbortKeepsEpoch => {
            &["transactions::tests::an_abort_without_a_transaction_begins_another_epoch"]
        }
        _ => &["transactions::model_tests::transactions_are_whole_and_end_whatever_happens"],
    }
}

/// The tests that must detect a mutant of the metadata quorum.
pub(crate) fn of_quorum(mutant: QuorumMutant) -> &'static [&'static str] {
    match mutant {
        QuorumMutant::PeersBelieved => &[
            "tests::invalid_messages::invalid_messages_are_rejected_and_the_node_continues",
            "tests::invalid_messages::a_damaged_snapshot_is_rejected_and_the_node_continues",
        ],
        QuorumMutant::EarlierRoundConfirms => {
            &["tests::confirmation::only_responses_after_the_question_confirm_a_leader"]
        }
        QuorumMutant::VotesForTheAsking => {
            &["tests::members::a_node_that_does_not_store_the_log_gets_no_vote"]
        }
    }
}
