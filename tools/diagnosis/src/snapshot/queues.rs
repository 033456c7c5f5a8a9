//! Queues with their backlog. Each measured queue costs one request; the look-ups of all are sent together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::moment::now;
use highwater_client::{Admin, AdminError, NodeId, PartitionName, TopicDescription};
use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::messages as m;
use highwater_protocol::queue_settings::QueueSettings;
use highwater_protocol::views::{QueuePartitionView, QueueView};

use super::groups::Leaders;
use super::{Gap, GroupScope, Part, Scope, coordinators_gap, of_each, responses, within};
use crate::job_losses::TopicLimits;
use crate::text::count;

/// Number of queues that are measured together, and by `GroupScope::Lag` at all.
const MEASURED_MAX: usize = 100;

/// The queues of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Queues {
    /// The coordinator of each queue that the client may describe.
    pub names: BTreeMap<String, NodeId>,
    /// Brokers that have not listed their queues.
    silent: Vec<(NodeId, Gap)>,
    /// Why some names are missing.
    pub unlisted: Option<Gap>,
    /// Those that the scope selects, if their coordinators have responded.
    pub views: BTreeMap<String, QueueView>,
    /// Of each queue at its limit, one full partition. Unlike a view, this counts no unread records.
    pub(crate) full: BTreeMap<String, m::QueueReport>,
    /// The settings of the queues in `views`.
    pub(crate) settings: BTreeMap<String, QueueSettings>,
    /// The age of the first record in each one's dead-letter topic that it has neither redriven nor discarded.
    pub(crate) letter_ages: BTreeMap<String, Duration>,
    /// The limits of their topics and dead-letter topics, as far as the client may see them.
    pub(crate) limits: TopicLimits,
}

impl Queues {
    /// Why some queues cannot be evaluated.
    pub(crate) fn gap(&self) -> Option<Gap> {
        let measured = self.views.values().filter(|one| one.counts.is_measured);
        let others = (self.names.len() - measured.count()) as u64;
        let reason = format!("the backlog of {} was not measured", count(others, "queue"));
        let unmeasured = (others > 0).then_some(Gap::Failed(reason));
        self.unlisted.clone().or(unmeasured)
    }

    pub(super) async fn list(admin: &Admin, nodes: &[NodeId], scope: &Scope) -> Part<Self> {
        if scope.queues == GroupScope::None {
            return Err(Gap::NotRequested);
        }
        let request = &m::ListQueuesRequest {
            with_reserved: false,
        };
        let asking = of_each(nodes, scope.deadline, |node| {
            admin.ask_broker(node, request)
        });
        let (found, missing) = responses(asking.await)?;
        let (mut all, mut loading) = (Self::default(), 0);
        for (node, response) in found {
            loading += response.loading;
            let listed = response.queues.into_iter();
            all.names.extend(listed.map(|one| (one.queue, node)));
        }
        all.unlisted = coordinators_gap(&missing, loading);
        all.silent = missing;
        Ok(all)
    }

    /// Measures the queues that the scope selects.
    pub(super) async fn locate(
        mut self,
        admin: &Admin,
        topics: &Part<Vec<TopicDescription>>,
        scope: &Scope,
    ) -> Part<Self> {
        let (silent, deadline) = (self.silent.clone(), scope.deadline);
        let mut chosen: Vec<String> = self.names.keys().cloned().collect();
        match &scope.queues {
            GroupScope::None | GroupScope::Names => chosen.clear(),
            GroupScope::Lag => chosen.truncate(MEASURED_MAX),
            GroupScope::All => {}
            GroupScope::Named(names) => chosen.retain(|name| names.contains(name)),
        }
        for names in chosen.chunks(MEASURED_MAX) {
            let leaders = Leaders::new(admin, topics.as_ref()?, &silent, &scope.queues, deadline);
            self.measure(names, &leaders).await;
        }
        // The check of retention reports the topics that are missing.
        drop(within(deadline, self.find_limits(admin)).await);
        Ok(self)
    }

    async fn measure(&mut self, names: &[String], leaders: &Leaders<'_>) {
        let mut asking = Vec::new();
        for name in names {
            let node = self.names[name];
            let request = m::DescribeQueueRequest {
                queue: name.clone(),
                pages_of: Vec::new(),
                with_handled: false,
            };
            let ask = async move { leaders.admin.ask_broker(node, &request).await };
            asking.push(within(leaders.deadline, ask));
        }
        let (responses, now) = (join_all(asking).await, now());
        let size = |name: &TopicName| {
            let topic = leaders.topic(name.as_str())?;
            Some((topic.topic_id, topic.partitions.len()))
        };
        let look_ups = |one: &QueuePartitionView| {
            let at = leaders.led(&PartitionName::new(&one.topic, one.partition))?;
            Some(one.look_ups().map(|spec| (at, spec)))
        };
        let (mut described, mut wanted) = (Vec::new(), Vec::new());
        for (name, queue) in names.iter().zip(responses) {
            let Ok(queue) = queue else { continue };
            let partitions = QueuePartitionView::all(&queue, size, now);
            wanted.extend(partitions.iter().filter_map(look_ups));
            wanted.truncate(leaders.ages_max);
            described.push((name, queue, partitions));
        }
        let first_letters = |queue: &m::DescribeQueueResponse| {
            let name = queue.definition.parse().ok()?.dead_letters?;
            let topic = leaders.topic(name.as_str())?;
            let firsts = topic.partitions.iter().filter_map(|one| {
                let at = leaders.led(&PartitionName::new(name.as_str(), one.partition))?;
                let key = (topic.topic_id, one.partition);
                let mut positions = queue.redriven.iter();
                let position = positions.find(|it| (it.at.topic_id, it.at.partition) == key);
                let next = position.map_or(Offset::ZERO, |it| it.next);
                Some((at, m::OffsetSpec::FromOffset(next)))
            });
            Some(firsts.collect::<Vec<_>>())
        };
        let letters = described.iter().filter_map(|one| first_letters(&one.1));
        let mut wanted = wanted.concat();
        wanted.extend(letters.flatten().take(leaders.ages_max));
        let found = leaders.look_up(wanted).await;
        for (name, queue, mut partitions) in described {
            let letters = first_letters(&queue).into_iter().flatten();
            if let Some(age_ms) = letters.filter_map(|it| found.get(&it)?.age_ms).max() {
                self.letter_ages
                    .insert(name.clone(), Duration::from_millis(age_ms));
            }
            for one in &mut partitions {
                // With a result missing, the partition stays unmeasured.
                let own = look_ups(one).into_iter().flatten().filter_map(|lookup| {
                    let at = found.get(&lookup)?;
                    let age = at.age_ms.map(Duration::from_millis);
                    Some((at.offset, at.timestamp, age))
                });
                one.measure(&own.collect::<Vec<_>>(), now);
            }
            let view = QueueView::new(name, Some(self.names[name]), &queue, partitions);
            self.views.insert(name.clone(), view);
            if let Ok(settings) = queue.definition.parse() {
                self.settings.insert(name.clone(), settings);
            }
            let full = queue.partitions.into_iter().find(|one| one.report.is_full);
            self.full.extend(full.map(|one| (name.clone(), one.report)));
        }
    }

    async fn find_limits(&mut self, admin: &Admin) -> Result<(), AdminError> {
        let mut names = BTreeSet::new();
        for queue in self.views.values() {
            names.extend(queue.topics.iter().map(TopicName::to_string));
        }
        for settings in self.settings.values() {
            names.extend(settings.dead_letters.as_ref().map(TopicName::to_string));
        }
        self.limits.read(admin, names).await
    }
}
