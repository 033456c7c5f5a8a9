//! The tests that must detect each mutant of queues.

use highwater_coordination::queues::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    use Mutant::*;
    match mutant {
        SettledBeforeCommit
        | LoadDoesNotFence
        | UnconfirmedPageForgotten
        | KeyFreedEarly
        | KeyFreedByLoad
        | DoneBeforeDeadLetter
        | LateVerdictCounts
        | SuspectNotAlone => &["a_queue_matches_its_reference_model_under_random_operations"],
        BaseNotChecked => &["a_write_based_on_state_that_the_coordinator_has_lost_is_fenced"],
        NextSurvivesTruncation => &["offsets_that_an_unclean_election_reuses_are_delivered"],
        RoomIgnored => &["a_queue_stops_admitting_at_its_memory_budget_and_resumes_after_acks"],
    }
}
