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
        | SuspectNotAlone => &["a_queue_does_what_its_model_does"],
        BaseNotChecked => &["a_write_on_a_base_that_the_coordinator_has_lost_is_refused"],
        NextSurvivesTruncation => &["offsets_that_an_unclean_election_reuses_are_delivered"],
        RoomIgnored => &["a_queue_stays_within_the_coordinators_budget_and_goes_on"],
    }
}
