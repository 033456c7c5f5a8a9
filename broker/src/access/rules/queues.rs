//! The rules of the APIs about queues. A queue is a group.

use highwater_coordinator::queues::Queues;
use highwater_coordinator::queues::host::Poll;
use highwater_coordinator::shard::host::not_coordinator;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::AclOperation::{AlterConfigs, Delete, Describe, Read, Write};
use highwater_protocol::messages::ResourceKind::{Group, Topic};
use highwater_protocol::messages::{self as m, QueueAction};
use highwater_protocol::queue_settings::share_group_dead_letters;
use highwater_replica::api_error::ApiError;

use crate::access::parts::sift;
use crate::access::{Guard, Guarded, Permissions};

const DEAD_LETTERS: &str = "dead.letters";

/// Looks at the coordinator of a queue, which must be this broker.
fn look<T>(
    permissions: &Permissions<'_>,
    name: &str,
    see: impl FnOnce(&Queues) -> T,
) -> Result<T, ApiError> {
    let image = permissions.shared.cluster.metadata.image();
    let shard = permissions
        .shared
        .coordinators
        .groups()
        .of_id(name, &image)?;
    let seen = shard.look(|groups| see(groups.queues()));
    seen.ok_or_else(not_coordinator)
}

/// Adding a topic to a queue needs Read on it and Write on the dead-letter topic. Without `topics`, the worker's subscription
/// is checked, because its heartbeat re-adds removed topics and adds newly created ones.
fn check_gained(
    permissions: &Permissions<'_>,
    name: &str,
    worker: Option<&str>,
    topics: Option<&[TopicName]>,
) -> Result<(), ApiError> {
    let copies = look(permissions, name, |queues| {
        let queue = queues.value(name)?;
        let settings = queue.definition.parse().ok()?;
        // Unlike a heartbeat, AlterQueue can also switch copying on.
        let may_copy = settings.copies_dead || worker.is_none();
        let target = settings.dead_letters.filter(|_| may_copy)?;
        let topics = topics.or_else(|| queues.subscription(name, worker?))?;
        let gained = topics.iter().filter(|one| queue.topic(one).is_none());
        // Nobody has chosen this topic, and share consumers expect to need no permission on it.
        let is_own = settings.is_share_group && target.as_str() == share_group_dead_letters(name);
        Some((Vec::from_iter(gained.cloned()), target, is_own))
    })?;
    if let Some((gained, target, is_own)) = copies {
        // The coordinator refuses a queue that would read its own dead letters.
        for topic in gained.iter().filter(|topic| **topic != target) {
            permissions.check(Read, (Topic, topic.as_str()))?;
            if !is_own {
                permissions.check(Write, (Topic, target.as_str()))?;
            }
        }
    }
    Ok(())
}

/// A heartbeat may give a share group its dead-letter topic. If that exists already, it may be somebody else's.
fn check_new_dead_letters(
    permissions: &Permissions<'_>,
    request: &m::QueueHeartbeatRequest,
) -> Result<(), ApiError> {
    let (name, image) = (
        request.queue.as_str(),
        permissions.shared.cluster.metadata.image(),
    );
    let target = look(permissions, name, |queues| {
        let named = request.topics.as_deref();
        let topics = named.or_else(|| queues.subscription(name, &request.member_id));
        queues.missing_dead_letters(name, topics.unwrap_or_default(), &image)
    })?;
    let existing = target.filter(|target| image.topic(target.as_str()).is_some());
    existing.map_or(Ok(()), |target| {
        permissions.check(Write, (Topic, target.as_str()))
    })
}

/// Checks that the caller may read all topics of a queue.
fn check_topics(permissions: &Permissions<'_>, name: &str) -> Result<(), ApiError> {
    let image = permissions.shared.cluster.metadata.image();
    let queue = look(permissions, name, |queues| queues.value(name).cloned())?;
    let mut names = queue
        .iter()
        .flat_map(|queue| &queue.topics)
        .map(|topic| topic.name.as_str());
    names.try_for_each(|name| match image.topic(name) {
        Some(topic) => permissions.check_topic(Read, topic.id),
        None => permissions.check(Read, (Topic, name)),
    })
}

/// Whether the caller may read the copies that a queue makes of its dead jobs.
fn reads_copies(permissions: &Permissions<'_>, name: &str) -> Result<bool, ApiError> {
    let target = look(permissions, name, |queues| {
        let settings = queues.value(name)?.definition.parse().ok()?;
        settings.dead_letters.filter(|_| settings.copies_dead)
    })?;
    Ok(target.is_some_and(|target| permissions.may(Read, (Topic, target.as_str()))))
}

impl Guarded for m::AlterQueueRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::AlterQueueResponse> {
        let group = (Group, self.queue.as_str());
        let deletes = self.action == QueueAction::Delete || !self.remove_topics.is_empty();
        let configures = matches!(self.action, QueueAction::Create | QueueAction::Reserve)
            || self.action == QueueAction::Change && !self.add_topics.is_empty()
            || !self.settings.is_empty()
            || self.is_paused.is_some();
        let moves = !self.positions.is_empty()
            || !self.redriven.is_empty()
            || !self.handled.is_empty()
            || self.action == QueueAction::Share;
        for (is_needed, operation) in [
            (deletes, Delete),
            (configures, AlterConfigs),
            (moves || !(deletes || configures), Read),
        ] {
            if is_needed {
                permissions.check(operation, group)?;
            }
        }
        for name in self.add_topics.iter().chain(&self.remove_topics) {
            permissions.check(Read, (Topic, name.as_str()))?;
        }
        let positions = self.positions.iter().map(|one| one.at);
        let redriven = self.redriven.iter().map(|one| one.at);
        let handled = self.handled.iter().map(|page| page.at);
        for at in positions.chain(redriven).chain(handled) {
            permissions.check_topic(Read, at.topic_id)?;
        }
        // Dead letters copy records from the queue's topics into another.
        let mut changes = self.settings.iter();
        for change in changes.clone().filter(|one| one.key == DEAD_LETTERS) {
            if let Some(target) = change.value.as_deref().filter(|name| *name != "none") {
                permissions.check(Write, (Topic, target))?;
            }
        }
        // Other settings can make jobs die, such as one attempt with a short lease.
        if changes.any(|one| one.key.starts_with(DEAD_LETTERS))
            || !self.settings.is_empty() && reads_copies(permissions, &self.queue)?
        {
            check_topics(permissions, &self.queue)?;
        }
        if !self.add_topics.is_empty() {
            check_gained(permissions, &self.queue, None, Some(&self.add_topics))?;
        }
        Ok(None)
    }
}

impl Guarded for m::DescribeQueueRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DescribeQueueResponse> {
        // For the catalog.
        if permissions.is_link() {
            return permissions.check_node(None).map(|()| None);
        }
        permissions.check(Describe, (Group, &self.queue))?;
        // Pages have the workers' reasons, and hashes of keys.
        for at in &self.pages_of {
            permissions.check_topic(Read, at.topic_id)?;
        }
        Ok(Some(Box::new(|permissions, response| {
            let is_shown = |name: &TopicName| permissions.may(Describe, (Topic, name.as_str()));
            let sees = |id| permissions.may_see(id);
            response.topics.retain(is_shown);
            response.partitions.retain(|one| sees(one.at.topic_id));
            response.redriven.retain(|one| sees(one.at.topic_id));
            if let Some(handled) = &mut response.handled {
                handled.retain(|page| sees(page.at.topic_id));
            }
            for member in &mut response.members {
                member.topics.retain(is_shown);
                member.assigned.retain(|one| sees(one.topic_id));
            }
        })))
    }
}

impl Guarded for m::ListQueuesRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::ListQueuesResponse> {
        permissions.check_logged_in()?;
        Ok(Some(Box::new(|permissions, response| {
            response
                .queues
                .retain(|one| permissions.may_list_group(&one.queue));
        })))
    }
}

impl Guarded for m::QueueHeartbeatRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::QueueHeartbeatResponse> {
        permissions.check(Read, (Group, &self.queue))?;
        for name in self.topics.iter().flatten() {
            permissions.check(Describe, (Topic, name.as_str()))?;
        }
        if !self.is_leaving {
            let (worker, topics) = (Some(&*self.member_id), self.topics.as_deref());
            check_gained(permissions, &self.queue, worker, topics)?;
            check_new_dead_letters(permissions, self)?;
        }
        // Without this, a worker that may see none of the topics would wait in silence.
        if self.topics.is_none() && self.epoch.get() == 0 && !self.is_leaving {
            check_topics(permissions, &self.queue)?;
        }
        Ok(Some(Box::new(|permissions, response| {
            let all = std::mem::take(&mut response.topics)
                .into_iter()
                .zip(std::mem::take(&mut response.assigned));
            (response.topics, response.assigned) = all
                .filter(|(_, topic)| permissions.may_see(topic.topic_id))
                .unzip();
        })))
    }
}

impl Guarded for m::LeaseRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::LeaseResponse> {
        permissions.check(Read, (Group, &self.queue))?;
        let refused = sift(
            permissions,
            &mut self.partitions,
            |at| permissions.check_topic(Read, at.topic_id),
            |at, error| Poll::refused(*at, error),
        );
        // The denials do not wait long for records.
        if !refused.is_empty() {
            self.wait_ms_max = self.wait_ms_max.min(100);
        }
        let (checked_at, queue) = (permissions.index(), self.queue.clone());
        Ok(Some(Box::new(move |permissions, response| {
            // A caller that has lost a permission while it waited gets no records. Their leases run out.
            for one in response
                .partitions
                .iter_mut()
                .filter(|_| permissions.index() != checked_at)
            {
                let checked = permissions.check(Read, (Group, &queue));
                if let Err(error) =
                    checked.and_then(|()| permissions.check_topic(Read, one.at.topic_id))
                {
                    *one = Poll::refused(one.at, error);
                }
            }
            refused.merge(&mut response.partitions);
        })))
    }
}

impl Guarded for m::PeekQueueRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::PeekQueueResponse> {
        // The reasons of failures may quote the records.
        permissions.check(Read, (Group, &self.queue))?;
        permissions.check_topic(Read, self.peek.at.topic_id)?;
        Ok(None)
    }
}

impl Guarded for m::SettleRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::SettleResponse> {
        permissions.check(Read, (Group, &self.queue))?;
        if self.leaving.is_some() {
            for id in permissions
                .shared
                .coordinators
                .queues
                .topics_of(&self.queue, &self.member_id)
            {
                match permissions.check_topic(Read, id) {
                    Err(deleted) if deleted.code == ErrorCode::UnknownTopicId => {}
                    checked => checked?,
                }
            }
        }
        let refused = sift(
            permissions,
            &mut self.partitions,
            |one| permissions.check_topic(Read, one.at.topic_id),
            |one, error| m::SettledPartition {
                at: one.at,
                error: error.code,
                message: Some(error.message),
                lost: Vec::new(),
            },
        );
        refused.into(|response| &mut response.partitions)
    }
}
