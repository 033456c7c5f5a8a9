//! Requests about partitions. Kafka's clients name topics, or since some version their ids; Highwater's own requests have
//! ids alone. A [`Plan`] finds the ids, and puts the results into the order of the client's request.

use std::collections::HashSet;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{AclOperation, PartitionsOfTopic, ResourceKind};
use highwater_replica::api_error::ApiError;
use uuid::Uuid;

use super::{Handlers, KafkaCall};
use crate::access::Permissions;
use crate::shared::topic_ref::TopicRef;

/// A topic as the client has named it: one of the two is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: Uuid,
}

impl Topic {
    pub(super) const fn new(name: String, id: Uuid) -> Self {
        Self { name, id }
    }

    pub(super) const fn named(name: String) -> Self {
        Self::new(name, Uuid::nil())
    }

    pub(super) fn find(&self, image: &ClusterImage) -> Result<TopicId, ErrorCode> {
        let (found, error) = if self.id.is_nil() {
            (image.topic(&self.name), ErrorCode::UnknownTopicOrPartition)
        } else {
            let id = TopicId::from_bytes(self.id.into_bytes());
            (image.topic_by_id(id), ErrorCode::UnknownTopicId)
        };
        found.map(|topic| topic.id).ok_or(error)
    }
}

/// The topic that a client has named in one of two ways.
pub(super) fn topic_ref(name: String, id: Uuid) -> TopicRef {
    match id.is_nil() {
        true => TopicRef::Name(name),
        false => TopicRef::Id(TopicId::from_bytes(id.into_bytes())),
    }
}

/// A negative index becomes a number that no partition has, and keeps its bits for the response.
pub(super) const fn partition_id(index: i32) -> PartitionId {
    PartitionId::new(index.cast_unsigned())
}

/// What a client does with the topics of a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Use {
    /// The request is translated, and its handler's rule records and counts it. It is refused here first, because the handler
    /// does not get the names that no topic has.
    Translated(AclOperation),
    /// The request goes to a coordinator directly.
    Direct(AclOperation),
}

impl Use {
    /// The id of a topic that the client may use in this way. The error does not tell whether other topics exist.
    fn find(
        self,
        topic: &Topic,
        image: &ClusterImage,
        permissions: &Permissions<'_>,
    ) -> Result<TopicId, ErrorCode> {
        let found = topic.find(image);
        let name = match topic.id.is_nil() {
            true => topic.name.as_str(),
            false => image
                .topic_by_id(found?)
                .map_or("", |topic| topic.name.as_str()),
        };
        let resource = (ResourceKind::Topic, name);
        match self {
            Self::Translated(operation) if permissions.may(operation, resource) => found,
            Self::Translated(operation) | Self::Direct(operation) => permissions
                .check(operation, resource)
                .map_err(|error| error.code)
                .and(found),
        }
    }
}

/// The partitions of a request, each with what the client says about it.
#[derive(Debug)]
pub(super) struct Plan<P> {
    topics: Vec<PlannedTopic<P>>,
}

#[derive(Debug)]
struct PlannedTopic<P> {
    topic: Topic,
    found: Result<TopicId, ErrorCode>,
    partitions: Vec<(i32, P)>,
}

/// A partition's number. No partition has a negative one.
fn number(index: i32) -> Option<PartitionId> {
    u32::try_from(index).ok().map(PartitionId::new)
}

/// The results of each topic, as [`Plan::respond`] takes them.
pub(super) fn by_topic<T, I>(
    topics: Result<Vec<T>, ApiError>,
    partitions: impl Fn(T) -> I,
) -> Result<impl Iterator<Item = I>, ErrorCode> {
    let topics = topics.map_err(|error| error.code)?;
    Ok(topics.into_iter().map(partitions))
}

impl KafkaCall<'_> {
    /// The plan of this request, with the present metadata.
    pub(super) fn plan<P, I: IntoIterator<Item = (i32, P)>>(
        &self,
        used: Use,
        topics: impl IntoIterator<Item = (Topic, I)>,
    ) -> Plan<P> {
        let image = self.shared.cluster.metadata.published().load();
        Plan::new(&image, (&self.permissions(), used), topics)
    }
}

impl Handlers {
    /// Like [`KafkaCall::plan`].
    pub(super) fn plan<P, I: IntoIterator<Item = (i32, P)>>(
        &self,
        used: Use,
        topics: impl IntoIterator<Item = (Topic, I)>,
    ) -> Plan<P> {
        let image = self.shared.cluster.metadata.image();
        Plan::new(&image, (&self.permissions(), used), topics)
    }
}

impl<P> Plan<P> {
    pub(super) fn new<I: IntoIterator<Item = (i32, P)>>(
        image: &ClusterImage,
        (permissions, used): (&Permissions<'_>, Use),
        topics: impl IntoIterator<Item = (Topic, I)>,
    ) -> Self {
        let topics = topics.into_iter().map(|(topic, partitions)| PlannedTopic {
            found: used.find(&topic, image, permissions),
            topic,
            partitions: partitions.into_iter().collect(),
        });
        Self {
            topics: topics.collect(),
        }
    }

    /// Leaves out partitions that were named before. Otherwise a small request could have a very large response.
    pub(super) fn once(mut self) -> Self {
        // The usual request needs no hash table: ascending numbers cannot repeat.
        if let [only] = &self.topics[..]
            && only.partitions.is_sorted_by(|one, next| one.0 < next.0)
        {
            return self;
        }
        let mut named = HashSet::new();
        for planned in &mut self.topics {
            let found = planned.found.ok();
            let mut is_new = |index: i32| found.is_none_or(|id| named.insert((id, index)));
            planned.partitions.retain(|(index, _)| is_new(*index));
        }
        self
    }

    /// Whether some topics do not exist, or are refused.
    pub(super) fn has_unknown(&self) -> bool {
        self.topics.iter().any(|planned| planned.found.is_err())
    }

    /// Whether the client may not use some topics.
    pub(super) fn has_refused(&self) -> bool {
        self.topics
            .iter()
            .any(|planned| planned.found == Err(ErrorCode::NotAuthorized))
    }

    /// Takes partitions out of the plan. Returns the position of the topic and the number of each.
    pub(super) fn remove(
        &mut self,
        mut is_removed: impl FnMut(&Topic, i32, &P) -> bool,
    ) -> Vec<(usize, i32)> {
        let mut removed = Vec::new();
        for (at, planned) in self.topics.iter_mut().enumerate() {
            // Any other result than the denial would tell that the topic exists.
            if planned.found == Err(ErrorCode::NotAuthorized) {
                continue;
            }
            let taken = planned.partitions.extract_if(.., |(index, requested)| {
                is_removed(&planned.topic, *index, requested)
            });
            removed.extend(taken.map(|(index, _)| (at, index)));
        }
        removed
    }

    /// Like [`Self::remove`], for the partitions that their topics do not have. A coordinator would refuse the others with them.
    pub(super) fn remove_missing(&mut self, image: &ClusterImage) -> Vec<(usize, i32)> {
        self.remove(|topic, index, _| {
            let found = topic.find(image).ok().and_then(|id| image.topic_by_id(id));
            found.is_some_and(|topic| number(index).and_then(|at| topic.partition(at)).is_none())
        })
    }

    /// The request to the handlers, without the topics that do not exist.
    pub(super) fn request<Q, T>(
        &self,
        partition: impl Fn(PartitionId, &P) -> Q,
        topic: impl Fn(TopicId, Vec<Q>) -> T,
    ) -> Vec<T> {
        let mut topics = Vec::with_capacity(self.topics.len());
        for planned in &self.topics {
            let Ok(topic_id) = planned.found else {
                continue;
            };
            let mut partitions = Vec::with_capacity(planned.partitions.len());
            for (index, requested) in &planned.partitions {
                if let Some(number) = number(*index) {
                    partitions.push(partition(number, requested));
                }
            }
            topics.push(topic(topic_id, partitions));
        }
        topics
    }

    /// The request to the handlers, if it only names partitions.
    pub(super) fn partitions(&self) -> Vec<PartitionsOfTopic> {
        self.request(
            |partition, _| partition,
            |topic_id, partitions| PartitionsOfTopic {
                topic_id,
                partitions,
            },
        )
    }

    /// The response to the client, from the results of each topic in the order of the request, or from an error of the
    /// whole request.
    pub(super) fn respond<N, K, T>(
        self,
        results: Result<impl IntoIterator<Item = impl IntoIterator<Item = N>>, ErrorCode>,
        partition: impl Fn(i32, P, Result<N, ErrorCode>) -> K,
        topic: impl Fn(Topic, Vec<K>) -> T,
    ) -> Vec<T> {
        self.respond_with_topics(
            results,
            |_, index, requested, result| partition(index, requested, result),
            topic,
        )
    }

    /// Like [`Self::respond`], for results of partitions that depend on their topic.
    pub(super) fn respond_with_topics<N, K, T>(
        self,
        results: Result<impl IntoIterator<Item = impl IntoIterator<Item = N>>, ErrorCode>,
        mut partition: impl FnMut(&Topic, i32, P, Result<N, ErrorCode>) -> K,
        topic: impl Fn(Topic, Vec<K>) -> T,
    ) -> Vec<T> {
        let (mut results, failed) = match results {
            Ok(results) => (Some(results.into_iter()), ErrorCode::Internal),
            Err(error) => (None, error),
        };
        let topics = self.topics.into_iter().map(|planned| {
            let mut of_topic = planned.found.and_then(|_| {
                let results = results.as_mut().and_then(Iterator::next);
                results.map(IntoIterator::into_iter).ok_or(failed)
            });
            let partitions = planned.partitions.into_iter().map(|(index, requested)| {
                let result = match &mut of_topic {
                    Err(error) => Err(*error),
                    Ok(_) if number(index).is_none() => Err(ErrorCode::UnknownTopicOrPartition),
                    Ok(results) => results.next().ok_or(ErrorCode::Internal),
                };
                partition(&planned.topic, index, requested, result)
            });
            let partitions = partitions.collect();
            topic(planned.topic, partitions)
        });
        topics.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(
        name: &str,
        found: Result<TopicId, ErrorCode>,
        partitions: &[i32],
    ) -> PlannedTopic<()> {
        PlannedTopic {
            topic: Topic::named(name.to_owned()),
            found,
            partitions: partitions.iter().map(|index| (*index, ())).collect(),
        }
    }

    /// The first byte of the id, and the partitions, of each topic in the request.
    fn requested(plan: &Plan<()>) -> Vec<(u8, Vec<u32>)> {
        plan.request(
            |partition, ()| partition.get(),
            |id, partitions| (id.into_bytes()[0], partitions),
        )
    }

    /// Repeating a partition in a small request must not keep a network thread busy.
    #[test]
    fn duplicate_partitions_in_a_request_are_dropped() {
        let of =
            |id, partitions: &[i32]| planned("a", Ok(TopicId::from_bytes([id; 16])), partitions);
        let topics = vec![of(1, &[2, 0, 2]), of(2, &[2]), of(1, &[0, 1])];
        let request = requested(&Plan { topics }.once());
        assert_eq!(request, [(1, vec![2, 0]), (2, vec![2]), (1, vec![1])]);
        for partitions in [&[0, 1][..], &[0, 1, 1], &[0, 1, 0]] {
            let topics = vec![of(1, partitions)];
            assert_eq!(requested(&Plan { topics }.once()), [(1, vec![0, 1])]);
        }
    }

    /// Two topics that do not exist, and partitions that cannot.
    #[test]
    fn partition_results_are_returned_in_request_order() {
        let found = |bytes| Ok(TopicId::from_bytes([bytes; 16]));
        let unknown = Err(ErrorCode::UnknownTopicOrPartition);
        let plan = || Plan {
            topics: vec![
                planned("gone", unknown, &[0]),
                planned("a", found(1), &[2, -1, 0]),
                planned("also gone", unknown, &[]),
                planned("b", found(2), &[1]),
            ],
        };
        assert_eq!(requested(&plan()), [(1, vec![2, 0]), (2, vec![1])]);

        let respond = |results| {
            plan().respond(
                results,
                |index, (), result: Result<&str, ErrorCode>| (index, result),
                |topic, partitions| (topic.name, partitions),
            )
        };
        let gone = ErrorCode::UnknownTopicOrPartition;
        let expected = vec![
            ("gone".to_owned(), vec![(0, Err(gone))]),
            (
                "a".to_owned(),
                vec![(2, Ok("a2")), (-1, Err(gone)), (0, Ok("a0"))],
            ),
            ("also gone".to_owned(), vec![]),
            ("b".to_owned(), vec![(1, Ok("b1"))]),
        ];
        assert_eq!(respond(Ok(vec![vec!["a2", "a0"], vec!["b1"]])), expected);
        let busy = respond(Err(ErrorCode::Busy));
        assert_eq!(busy[3].1, [(1, Err(ErrorCode::Busy))]);
        assert_eq!(busy[0].1, [(0, Err(gone))]);
    }
}
