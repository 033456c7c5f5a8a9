//! The rules of the APIs about queues. A queue is a group.

use highwater_protocol::messages::AclOperation::{
    AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Group, Topic};
use highwater_protocol::messages::{self as m, QueueAction};
use highwater_protocol::queue_record::QueueValue;
use highwater_replica::queues::Poll;
use highwater_replica::refusal::Refusal;
use highwater_replica::shard::not_coordinator;

use crate::access::parts::sift;
use crate::access::{CLUSTER, Guard, Guarded, Rights};

const DEAD_LETTERS: &str = "dead.letters";

/// A queue as its coordinator has it, which must be this broker.
fn stored(rights: &Rights<'_>, name: &str) -> Result<Option<QueueValue>, Refusal> {
    let shard = rights
        .shared
        .coordinators
        .groups()
        .of_id(name, &rights.shared.metadata.image())?;
    shard
        .look(|groups| groups.queues().value(name).cloned())
        .ok_or_else(not_coordinator)
}

impl Guarded for m::AlterQueueRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::AlterQueueResponse> {
        let group = (Group, self.queue.as_str());
        let deletes = self.action == QueueAction::Delete || !self.remove_topics.is_empty();
        let configures = matches!(self.action, QueueAction::Create | QueueAction::Reserve)
            || self.action == QueueAction::Change && !self.add_topics.is_empty()
            || !self.settings.is_empty()
            || self.is_paused.is_some();
        let moves = !self.positions.is_empty()
            || !self.redriven.is_empty()
            || self.action == QueueAction::Share;
        for (is_needed, operation) in [
            (deletes, Delete),
            (configures, AlterConfigs),
            (moves || !(deletes || configures), Read),
        ] {
            if is_needed {
                rights.check(operation, group)?;
            }
        }
        for name in self.add_topics.iter().chain(&self.remove_topics) {
            rights.check(Read, (Topic, name.as_str()))?;
        }
        for at in self
            .positions
            .iter()
            .map(|one| one.at)
            .chain(self.redriven.iter().map(|one| one.at))
        {
            rights.check_topic(Read, at.topic_id)?;
        }
        // Dead letters copy records from the queue's topics into another.
        let changes = self
            .settings
            .iter()
            .filter(|change| change.key.starts_with(DEAD_LETTERS));
        if changes.clone().next().is_some() {
            for target in changes
                .filter(|change| change.key == DEAD_LETTERS)
                .filter_map(|change| change.value.as_deref())
            {
                if target != "none" {
                    rights.check(Write, (Topic, target))?;
                }
            }
            for topic in stored(rights, &self.queue)?
                .iter()
                .flat_map(|queue| &queue.topics)
            {
                rights.check(Read, (Topic, topic.name.as_str()))?;
            }
        }
        Ok(None)
    }
}

impl Guarded for m::DescribeQueueRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::DescribeQueueResponse> {
        let group = (Group, self.queue.as_str());
        let only_settings = !rights.may(Describe, group) && rights.may(DescribeConfigs, group);
        if !only_settings {
            rights.check(Describe, group)?;
        }
        // Pages have the workers' reasons, and hashes of keys.
        for at in &self.pages_of {
            rights.check_topic(Read, at.topic_id)?;
        }
        Ok(Some(Box::new(move |rights, response| {
            response
                .topics
                .retain(|name| !only_settings && rights.may(Describe, (Topic, name.as_str())));
            response
                .partitions
                .retain(|one| !only_settings && rights.may_see(one.at.topic_id));
            response
                .redriven
                .retain(|one| !only_settings && rights.may_see(one.at.topic_id));
            response.members.retain(|_| !only_settings);
            for member in &mut response.members {
                member
                    .topics
                    .retain(|name| rights.may(Describe, (Topic, name.as_str())));
                member
                    .assigned
                    .retain(|topic| rights.may_see(topic.topic_id));
            }
        })))
    }
}

impl Guarded for m::ListQueuesRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::ListQueuesResponse> {
        rights.check_logged_in()?;
        if rights.may(Describe, CLUSTER) {
            return Ok(None);
        }
        Ok(Some(Box::new(|rights, response| {
            response
                .queues
                .retain(|one| rights.may(Describe, (Group, &one.queue)));
        })))
    }
}

impl Guarded for m::QueueHeartbeatRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::QueueHeartbeatResponse> {
        rights.check(Read, (Group, &self.queue))?;
        for name in self.topics.iter().flatten() {
            rights.check(Describe, (Topic, name.as_str()))?;
        }
        // Without this, a worker that may see none of the topics would wait in silence.
        if self.topics.is_none() && self.epoch.get() == 0 && !self.is_leaving {
            let image = rights.shared.metadata.image();
            let queue = stored(rights, &self.queue)?;
            for topic in queue
                .iter()
                .flat_map(|queue| &queue.topics)
                .filter_map(|one| image.topic(one.name.as_str()))
            {
                rights.check_topic(Read, topic.id)?;
            }
        }
        Ok(Some(Box::new(|rights, response| {
            let all = std::mem::take(&mut response.topics)
                .into_iter()
                .zip(std::mem::take(&mut response.assigned));
            (response.topics, response.assigned) = all
                .filter(|(_, topic)| rights.may_see(topic.topic_id))
                .unzip();
        })))
    }
}

impl Guarded for m::LeaseRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::LeaseResponse> {
        rights.check(Read, (Group, &self.queue))?;
        let refused = sift(
            rights,
            &mut self.partitions,
            |at| rights.check_topic(Read, at.topic_id),
            |at, refusal| Poll::refused(*at, refusal),
        );
        if refused.is_empty() {
            return Ok(None);
        }
        // The refusals do not wait for records.
        self.wait_ms_max = self.wait_ms_max.min(100);
        refused.into(|response| &mut response.partitions)
    }
}

impl Guarded for m::SettleRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::SettleResponse> {
        rights.check(Read, (Group, &self.queue))?;
        let refused = sift(
            rights,
            &mut self.partitions,
            |one| rights.check_topic(Read, one.at.topic_id),
            |one, refusal| m::SettledPartition {
                at: one.at,
                error: refusal.code,
                message: Some(refusal.message),
                lost: Vec::new(),
            },
        );
        refused.into(|response| &mut response.partitions)
    }
}
