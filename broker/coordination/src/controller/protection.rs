//! Topics that must not be deleted.
//!
//! A topic's own value of `protected` decides. Without one, the controller's `delete.topic.enable` does.

use highwater_protocol::messages::PROTECTED;

use self::mutant::{Mutant, is_on};
use super::{ControllerError, topic};
use crate::cluster_image::{ClusterImage, TopicImage};

/// Rules of protection that tests can break on purpose ([`highwater_protocol::mutants`]).
pub mod mutant {
    highwater_protocol::mutants! {
        /// A topic with `protected=on` is deleted.
        ProtectedTopicDeleted,
        /// `delete.topic.enable=off` does not cover the topics that were created before it was set.
        OlderTopicsUnprotected,
    }
}

impl TopicImage {
    /// The topic's own value of `protected`. Settings are stored as they were written, and a text that this build does not
    /// know protects.
    #[must_use]
    pub fn own_protection(&self) -> Option<bool> {
        let text = self.configs.get(PROTECTED)?.trim();
        let is_off = text.eq_ignore_ascii_case("off") || text.eq_ignore_ascii_case("false");
        Some(!is_off)
    }
}

/// The number of topics that are protected, if `delete.topic.enable` has the value `deletes_topics`.
#[must_use]
pub fn count(image: &ClusterImage, deletes_topics: bool) -> usize {
    image
        .topics()
        .filter(|topic| topic.own_protection().unwrap_or(!deletes_topics))
        .count()
}

pub(super) fn check_own(topic: &TopicImage) -> Result<(), ControllerError> {
    if topic.own_protection() == Some(true) && !is_on(Mutant::ProtectedTopicDeleted) {
        let name = topic.name.to_string();
        return Err(ControllerError::Protected { name });
    }
    Ok(())
}

/// Checks a deletion against `delete.topic.enable`, whose value is `deletes_topics`.
///
/// # Errors
/// [`ControllerError::UnknownTopic`], [`ControllerError::DeletionDisabled`].
pub fn check_default(
    image: &ClusterImage,
    name: &str,
    deletes_topics: bool,
) -> Result<(), ControllerError> {
    let has_own = topic(image, name)?.own_protection().is_some();
    if has_own || deletes_topics || is_on(Mutant::OlderTopicsUnprotected) {
        return Ok(());
    }
    let name = name.to_owned();
    Err(ControllerError::DeletionDisabled { name })
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::messages::ConfigEntry;

    use super::*;
    use crate::controller::test_cluster::{TestCluster, plain_topic};
    use crate::controller::{create_topic, delete_topic};

    /// A cluster whose topic `ledger` has this value of `protected`.
    fn with_ledger(value: Option<&str>) -> TestCluster {
        let mut cluster = TestCluster::of(1);
        let mut command = plain_topic(7, "ledger", 1, 1);
        command.configs.extend(value.map(|value| ConfigEntry {
            key: PROTECTED.to_owned(),
            value: value.to_owned(),
        }));
        cluster.apply(create_topic(&cluster.image, &command));
        cluster
    }

    #[test]
    fn a_protected_topic_is_not_deleted_however_its_setting_is_spelled() {
        for value in ["on", "true", " ON ", "True", "a word of a later build"] {
            let cluster = with_ledger(Some(value));
            let refused = delete_topic(&cluster.image, "ledger").unwrap_err();
            assert_eq!(refused.code(), ErrorCode::TopicProtected, "{value}");
        }
        for value in [None, Some("off"), Some("false"), Some(" OFF ")] {
            let cluster = with_ledger(value);
            assert!(delete_topic(&cluster.image, "ledger").is_ok(), "{value:?}");
        }
    }

    #[test]
    fn disabled_deletion_protects_every_topic_that_has_no_value_of_its_own() {
        let plain = with_ledger(None);
        check_default(&plain.image, "ledger", true).unwrap();
        let refused = check_default(&plain.image, "ledger", false).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::TopicProtected);
        assert_eq!(count(&plain.image, true), 0);
        assert_eq!(count(&plain.image, false), 1);

        let lifted = with_ledger(Some("off"));
        check_default(&lifted.image, "ledger", false).unwrap();
        assert_eq!(count(&lifted.image, false), 0);
    }
}
