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
use highwater_replica::refusal::Refusal;

use crate::access::parts::sift;
use crate::access::{Guard, Guarded, Rights};

const DEAD_LETTERS: &str = "dead.letters";

/// Looks at the coordinator of a queue, which must be this broker.
fn look<T>(rights: &Rights<'_>, name: &str, see: impl FnOnce(&Queues) -> T) -> Result<T, Refusal> {
    let image = rights.shared.cluster.metadata.image();
    let shard = rights.shared.coordinators.groups().of_id(name, &image)?;
    let seen = shard.look(|groups| see(groups.queues()));
    seen.ok_or_else(not_coordinator)
}

/// Adding a topic to a queue needs Read on it and Write on the dead-letter topic. Without `topics`, the worker's subscription
/// is checked, because its heartbeat re-adds removed topics and adds newly created ones.
fn check_gained(
    rights: &Rights<'_>,
    name: &str,
    worker: Option<&str>,
    topics: Option<&[TopicName]>,
) -> Result<(), Refusal> {
    let copies = look(rights, name, |queues| {
        let queue = queues.value(name)?;
        let settings = queue.definition.parse().ok()?;
        // Unlike a heartbeat, AlterQueue can also switch copying on.
        let may_copy = settings.copies_dead || worker.is_none();
        let target = settings.dead_letters.filter(|_| may_copy)?;
        let topics = topics.or_else(|| queues.subscription(name, worker?))?;
        let gained = topics.iter().filter(|one| queue.topic(one).is_none());
        // Nobody has chosen this topic, and share consumers expect to need no right on it.
        let is_own = settings.is_share_group && target.as_str() == share_group_dead_letters(name);
        Some((Vec::from_iter(gained.cloned()), target, is_own))
    })?;
    if let Some((gained, target, is_own)) = copies {
        // The coordinator refuses a queue that would read its own dead letters.
        for topic in gained.iter().filter(|topic| **topic != target) {
            rights.check(Read, (Topic, topic.as_str()))?;
            if !is_own {
                rights.check(Write, (Topic, target.as_str()))?;
            }
        }
    }
    Ok(())
}

/// A heartbeat may give a share group its dead-letter topic. If that exists already, it may be somebody else's.
fn check_new_dead_letters(
    rights: &Rights<'_>,
    request: &m::QueueHeartbeatRequest,
) -> Result<(), Refusal> {
    let (name, image) = (
        request.queue.as_str(),
        rights.shared.cluster.metadata.image(),
    );
    let target = look(rights, name, |queues| {
        let named = request.topics.as_deref();
        let topics = named.or_else(|| queues.subscription(name, &request.member_id));
        queues.missing_dead_letters(name, topics.unwrap_or_default(), &image)
    })?;
    let existing = target.filter(|target| image.topic(target.as_str()).is_some());
    existing.map_or(Ok(()), |target| {
        rights.check(Write, (Topic, target.as_str()))
    })
}

/// Checks that the caller may read all topics of a queue.
fn check_topics(rights: &Rights<'_>, name: &str) -> Result<(), Refusal> {
    let image = rights.shared.cluster.metadata.image();
    let queue = look(rights, name, |queues| queues.value(name).cloned())?;
    let mut names = queue
        .iter()
        .flat_map(|queue| &queue.topics)
        .map(|topic| topic.name.as_str());
    names.try_for_each(|name| match image.topic(name) {
        Some(topic) => rights.check_topic(Read, topic.id),
        None => rights.check(Read, (Topic, name)),
    })
}

/// Whether the caller may read the copies that a queue makes of its dead jobs.
fn reads_copies(rights: &Rights<'_>, name: &str) -> Result<bool, Refusal> {
    let target = look(rights, name, |queues| {
        let settings = queues.value(name)?.definition.parse().ok()?;
        settings.dead_letters.filter(|_| settings.copies_dead)
    })?;
    Ok(target.is_some_and(|target| rights.may(Read, (Topic, target.as_str()))))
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
            || !self.handled.is_empty()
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
        let positions = self.positions.iter().map(|one| one.at);
        let redriven = self.redriven.iter().map(|one| one.at);
        let handled = self.handled.iter().map(|page| page.at);
        for at in positions.chain(redriven).chain(handled) {
            rights.check_topic(Read, at.topic_id)?;
        }
        // Dead letters copy records from the queue's topics into another.
        let mut changes = self.settings.iter();
        for change in changes.clone().filter(|one| one.key == DEAD_LETTERS) {
            if let Some(target) = change.value.as_deref().filter(|name| *name != "none") {
                rights.check(Write, (Topic, target))?;
            }
        }
        // Other settings can make jobs die, such as one attempt with a short lease.
        if changes.any(|one| one.key.starts_with(DEAD_LETTERS))
            || !self.settings.is_empty() && reads_copies(rights, &self.queue)?
        {
            check_topics(rights, &self.queue)?;
        }
        if !self.add_topics.is_empty() {
            check_gained(rights, &self.queue, None, Some(&self.add_topics))?;
        }
        Ok(None)
    }
}

impl Guarded for m::DescribeQueueRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::DescribeQueueResponse> {
        // For the catalog.
        if rights.is_link() {
            return rights.check_node(None).map(|()| None);
        }
        rights.check(Describe, (Group, &self.queue))?;
        // Pages have the workers' reasons, and hashes of keys.
        for at in &self.pages_of {
            rights.check_topic(Read, at.topic_id)?;
        }
        Ok(Some(Box::new(|rights, response| {
            let is_shown = |name: &TopicName| rights.may(Describe, (Topic, name.as_str()));
            let sees = |id| rights.may_see(id);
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
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::ListQueuesResponse> {
        rights.check_logged_in()?;
        Ok(Some(Box::new(|rights, response| {
            response
                .queues
                .retain(|one| rights.may_list_group(&one.queue));
        })))
    }
}

impl Guarded for m::QueueHeartbeatRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::QueueHeartbeatResponse> {
        rights.check(Read, (Group, &self.queue))?;
        for name in self.topics.iter().flatten() {
            rights.check(Describe, (Topic, name.as_str()))?;
        }
        if !self.is_leaving {
            let (worker, topics) = (Some(&*self.member_id), self.topics.as_deref());
            check_gained(rights, &self.queue, worker, topics)?;
            check_new_dead_letters(rights, self)?;
        }
        // Without this, a worker that may see none of the topics would wait in silence.
        if self.topics.is_none() && self.epoch.get() == 0 && !self.is_leaving {
            check_topics(rights, &self.queue)?;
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
        // The refusals do not wait long for records.
        if !refused.is_empty() {
            self.wait_ms_max = self.wait_ms_max.min(100);
        }
        let (checked_at, queue) = (rights.index(), self.queue.clone());
        Ok(Some(Box::new(move |rights, response| {
            // A caller that has lost a right while it waited gets no records. Their leases run out.
            for one in response
                .partitions
                .iter_mut()
                .filter(|_| rights.index() != checked_at)
            {
                let checked = rights.check(Read, (Group, &queue));
                if let Err(refusal) =
                    checked.and_then(|()| rights.check_topic(Read, one.at.topic_id))
                {
                    *one = Poll::refused(one.at, refusal);
                }
            }
            refused.merge(&mut response.partitions);
        })))
    }
}

impl Guarded for m::PeekQueueRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::PeekQueueResponse> {
        // The reasons of failures may quote the records.
        rights.check(Read, (Group, &self.queue))?;
        rights.check_topic(Read, self.peek.at.topic_id)?;
        Ok(None)
    }
}

impl Guarded for m::SettleRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::SettleResponse> {
        rights.check(Read, (Group, &self.queue))?;
        if self.leaving.is_some() {
            for id in rights
                .shared
                .coordinators
                .queues
                .topics_of(&self.queue, &self.member_id)
            {
                match rights.check_topic(Read, id) {
                    Err(deleted) if deleted.code == ErrorCode::UnknownTopicId => {}
                    checked => checked?,
                }
            }
        }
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
