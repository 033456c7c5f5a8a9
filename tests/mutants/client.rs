//! The tests that must detect each mutant of the Rust client.

use highwater_client::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        CommitPassesGap | FailedRecordPassed => &[
            "a_dropped_record_holds_the_position_back_until_it_counts_as_finished_and_a_failed_one_for_good",
        ],
        SeekKeepsReceipts => &["a_receipt_from_before_a_seek_finishes_nothing"],
        CommitAfterSession => &["a_member_may_not_commit_once_its_session_timeout_has_elapsed"],
        OrderIgnored => &["the_records_of_a_lane_run_one_after_the_other"],
        DrainLeavesGaps => {
            &["a_partition_that_is_given_up_fills_its_gaps_and_starts_nothing_after_them"]
        }
        SlowPartitionNotPaused => {
            &["one_slow_record_pauses_its_partition_and_leaves_room_for_the_others"]
        }
        AddedPartitionSkipped => {
            &["a_group_starts_at_the_end_only_where_it_cannot_have_missed_records"]
        }
        EarlierLossForgotten | UnkeptLossNotCounted => {
            &["close_counts_every_lost_record_however_little_memory_there_is_for_them"]
        }
    }
}
