//! Notices when no topic needs periodic work, so that the rounds of an idle cluster do not visit all topics.

use super::{ActiveController, Situation};
use crate::controller::{follow_moves, grow_topics};
use crate::metadata::image::ClusterImage;
use crate::placement::healing::HealingPlan;

/// What the last round has found.
#[derive(Debug, Clone, Default)]
pub(super) struct Rest {
    image: ClusterImage,
    isr_min_default: Option<u16>,
    /// With these, no topic has to be settled, changed or healed. All brokers are active, so time alone cannot change that.
    is_complete: bool,
}

/// Whether settling topics, following moves, growing and healing would find nothing to do.
pub(super) fn is_at_rest(policy: &ActiveController, now: &Situation<'_>) -> bool {
    policy.memory.rest.is_complete && is_as_in_last_round(policy, now)
}

fn is_as_in_last_round(policy: &ActiveController, now: &Situation<'_>) -> bool {
    let rest = &policy.memory.rest;
    rest.image.shares_topics_and_brokers(now.image)
        && rest.isr_min_default == policy.settings.isr_min_default
        && policy.memory.begun.is_empty()
        && policy.safe_mode_reason().is_none()
}

/// Must be called after each step of healing. It visits the topics only if they have not changed for a round.
pub(super) fn review(policy: &mut ActiveController, now: &Situation<'_>) {
    let (image, isr_min_default) = (now.image, policy.settings.isr_min_default);
    let is_complete = is_as_in_last_round(policy, now)
        && image.brokers().all(|(_, broker)| broker.is_active())
        && image.topics().all(|topic| topic.is_settled)
        && follow_moves(image, isr_min_default).records.is_empty()
        && grow_topics(image).records.is_empty()
        && policy.healing_plan(now) == HealingPlan::default();
    policy.memory.rest = Rest {
        image: image.clone(),
        isr_min_default,
        is_complete,
    };
}
