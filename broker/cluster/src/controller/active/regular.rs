//! Notices that all topics are regular, by visiting only those that have changed. The periodic work then need not visit the others
//! while topics are created or brokers restart.
//!
//! A topic is *regular* if it is settled, [`follow_moves_of`] has nothing to change, and no partition lacks or loses a replica.
//! That must not depend on the brokers or on the time, because a topic that stays the same is not visited again.

use super::{PolicySettings, Situation};
use crate::controller::follow_moves_of;
use crate::metadata::image::{ClusterImage, TopicImage};
use crate::placement::healing::is_complete;

/// What the last review has found.
#[derive(Debug, Clone, Default)]
pub(super) struct Regular {
    image: ClusterImage,
    isr_min_default: Option<u16>,
    /// With these, all topics are regular.
    holds: bool,
}

impl Regular {
    /// Whether all topics are regular. It is `false` for topics that [`Self::review`] has not seen.
    pub(super) fn holds(&self, now: &Situation<'_>, settings: &PolicySettings) -> bool {
        self.holds && self.is_reviewed(now, settings)
    }

    /// Finds out whether all topics are regular.
    pub(super) fn review(&mut self, now: &Situation<'_>, settings: &PolicySettings) {
        if self.is_reviewed(now, settings) {
            return;
        }
        let (image, isr_min_default) = (now.image, settings.isr_min_default);
        let is_regular = |topic: &TopicImage| {
            let mut partitions = topic.partitions.iter();
            topic.is_settled
                && partitions.all(|partition| is_complete(topic, partition))
                && follow_moves_of(image, topic, isr_min_default).is_empty()
        };

        let holds = if self.holds && self.has_rules_of_review(now, settings) {
            let mut changed = image.topics_changed_since(&self.image);
            changed.all(|topic| is_regular(topic))
        } else {
            image.topics().all(|topic| is_regular(topic))
        };
        *self = Self {
            image: image.clone(),
            isr_min_default,
            holds,
        };
    }

    fn is_reviewed(&self, now: &Situation<'_>, settings: &PolicySettings) -> bool {
        self.has_rules_of_review(now, settings) && self.image.shares_topics(now.image)
    }

    fn has_rules_of_review(&self, now: &Situation<'_>, settings: &PolicySettings) -> bool {
        self.isr_min_default == settings.isr_min_default
            && self.image.metadata_version() == now.image.metadata_version()
    }
}
