//! For each mutant of the rules about protected topics, the tests that must detect it.

use highwater_coordination::controller::protection::mutant::Mutant;

pub(crate) fn tests_of(mutant: Mutant) -> &'static [&'static str] {
    match mutant {
        Mutant::ProtectedTopicDeleted => {
            &["a_protected_topic_is_not_deleted_however_its_setting_is_spelled"]
        }
        Mutant::ProtectedRecordsGivenUp => &["the_controller_gives_up_no_protected_records"],
        Mutant::OlderTopicsUnprotected => {
            &["disabled_deletion_protects_every_topic_that_has_no_value_of_its_own"]
        }
    }
}
