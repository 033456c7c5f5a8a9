//! The markers that a coordinator of transactions has still to write: to which brokers they go, and when again.
//!
//! ```text
//! coordinator ─ Reply::Markers ─▶ on_markers ─▶ due ─ one request for each leader ─▶ on_response ─ MarkersWritten ─▶ coordinator
//! ```
//! `next_request` has the requests to the coordinator, and `write` what the leaders do.
//!
//! A partition is asked again until it has the marker. The coordinator itself strikes off the partitions of deleted topics.
//! Repeating a marker of version 2 is harmless, because every transaction has an epoch of its own. With version 1, the next
//! transaction can have the same epoch, and a marker that arrives very late would end it. So such a marker is not repeated
//! when the partition has it, and its request has a `fence`, by which leaders refuse it after its repetition.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::messages::{
    FencedPartition, MarkerFence, ProducerIdentity, TransactionMarker, WriteMarkersRequest,
    WriteMarkersResponse,
};
use highwater_protocol::transaction_record::{TransactionTopic, TransactionVersion};

use crate::transactions::{Markers, MarkersWritten, Request, TopicPartition, takes_markers};

pub mod fence;
pub mod write;

/// Pause before a partition without the marker is asked again, in ms.
const RETRY_MS: u64 = 100;

/// Pause after the coordinator has refused a request, because it waits for its log or for a lease, in ms.
const REFUSED_MS: u64 = 50;

/// The most partitions in one request.
const PARTITIONS_AT_ONCE: usize = 10_000;

/// The markers of one coordinator.
#[derive(Debug)]
pub struct MarkerSender {
    /// Its partition of `__transactions`.
    coordinator: PartitionId,
    /// By [`Markers::number`].
    transactions: BTreeMap<u64, Undelivered>,
    /// Numbers of transactions whose partitions all have the marker, as long as a response can still have them: one that was
    /// decided before the coordinator heard of the last marker.
    finished: BTreeSet<u64>,
    /// Partitions that are not being asked, and when to ask them.
    due: BTreeSet<(Moment, u64, TopicPartition)>,
    /// Partitions with the marker, which the coordinator must hear of.
    written: Vec<MarkersWritten>,
    /// Whether a request for markers waits at the coordinator.
    is_asking: bool,
    /// Whether the coordinator must name all of its transactions: at first, and after a lost response.
    again: bool,
    /// When the coordinator gets the next request.
    may_ask: Moment,
}

#[derive(Debug)]
struct Undelivered {
    /// Without its partitions.
    markers: Markers,
    /// Partitions without the marker.
    left: BTreeSet<TopicPartition>,
}

/// A request for one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The broker.
    pub to: NodeId,
    /// The request.
    pub request: WriteMarkersRequest,
    /// The numbers of the transactions, in the order of the request.
    numbers: Vec<u64>,
}

impl Delivery {
    /// Whether the broker still leads one of the partitions.
    pub fn is_for_a_leader(&self, cluster: &ClusterImage) -> bool {
        let mut partitions = self.request.markers.iter().flat_map(partitions_of);
        partitions.any(|at| find(cluster, at).is_some_and(|found| found.leader == Some(self.to)))
    }
}

/// What became of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivered {
    /// The response.
    Responded(WriteMarkersResponse),
    /// The broker has not carried it out, and will not.
    Refused,
    /// There is no response. The request may still be carried out, as far as its fence allows.
    Unknown,
}

impl MarkerSender {
    /// Sends the markers of the coordinator whose log is this partition of `__transactions`.
    #[must_use]
    pub const fn new(coordinator: PartitionId) -> Self {
        Self {
            coordinator,
            transactions: BTreeMap::new(),
            finished: BTreeSet::new(),
            due: BTreeSet::new(),
            written: Vec::new(),
            is_asking: false,
            again: true,
            may_ask: Moment::from_millis(0),
        }
    }

    /// The next request to the coordinator. The outcome of [`Request::Markers`] is for [`Self::on_markers`].
    pub fn next_request(&mut self, now: Moment) -> Option<Request> {
        if now < self.may_ask {
            return None;
        }
        if !self.written.is_empty() {
            return Some(Request::MarkersWritten(std::mem::take(&mut self.written)));
        }
        let is_asking = std::mem::replace(&mut self.is_asking, true);
        (!is_asking).then(|| Request::Markers {
            again: std::mem::take(&mut self.again),
        })
    }

    /// The coordinator has refused a request.
    pub fn on_refused(&mut self, request: Request, now: Moment) {
        match request {
            Request::MarkersWritten(unheard) => {
                self.written.extend(unheard);
                self.pause(now);
            }
            _ => self.on_markers(None, now),
        }
    }

    /// The coordinator has answered the request for markers. `None`: the response was lost, or the broker had no lease:
    /// then another one may be the coordinator, and have decided otherwise.
    pub fn on_markers(&mut self, markers: Option<Vec<Markers>>, now: Moment) {
        self.is_asking = false;
        match markers {
            Some(markers) => self.take_in(markers, now),
            None => {
                self.again = true;
                self.pause(now);
            }
        }
        // The coordinator hears of these before it gets the next request for markers.
        self.finished.clear();
    }

    fn pause(&mut self, now: Moment) {
        self.may_ask = Moment::from_millis(now.millis().saturating_add(REFUSED_MS));
    }

    /// Adds markers. Those that are known already stay as they are, and finished ones are not written again.
    fn take_in(&mut self, all: Vec<Markers>, now: Moment) {
        for mut markers in all {
            let number = markers.number;
            if self.finished.contains(&number) || self.transactions.contains_key(&number) {
                continue;
            }
            let left: BTreeSet<_> = std::mem::take(&mut markers.partitions)
                .into_iter()
                .collect();
            self.due.extend(left.iter().map(|at| (now, number, *at)));
            if !left.is_empty() {
                self.transactions
                    .insert(number, Undelivered { markers, left });
            }
        }
    }

    /// The requests to send now.
    pub fn due(&mut self, cluster: &ClusterImage, now: Moment) -> Vec<Delivery> {
        let mut by_leader: BTreeMap<NodeId, Vec<(u64, TopicPartition)>> = BTreeMap::new();
        while let Some((when, number, at)) = self.due.pop_first() {
            if when > now {
                self.due.insert((when, number, at));
                break;
            }
            let topic = cluster.topic_by_id(at.0);
            match topic.filter(|topic| takes_markers(&topic.name)) {
                // Coordinators add only topics that they know, so this one was deleted. Or an earlier build has added one that
                // takes no markers.
                None => self.strike_off(number, at),
                Some(topic) => match topic.partition(at.1).and_then(|partition| partition.leader) {
                    Some(leader) => by_leader.entry(leader).or_default().push((number, at)),
                    None => self.ask_later(number, at, now),
                },
            }
        }
        let mut deliveries = Vec::new();
        for (to, mut partitions) in by_leader {
            partitions.sort_unstable();
            for part in partitions.chunks(PARTITIONS_AT_ONCE) {
                deliveries.push(self.delivery(to, part, cluster, now));
            }
        }
        deliveries
    }

    /// When there is something to send, unless new markers arrive earlier.
    pub fn next_due(&self) -> Option<Moment> {
        let has_request = !self.is_asking || !self.written.is_empty();
        let due = self.due.first().map(|(when, ..)| *when);
        due.into_iter()
            .chain(has_request.then_some(self.may_ask))
            .min()
    }

    /// Takes note of the outcome of a request. The coordinator hears of the partitions that have the marker.
    pub fn on_response(&mut self, delivery: &Delivery, outcome: &Delivered, now: Moment) {
        for (index, number) in delivery.numbers.iter().enumerate() {
            let done = match outcome {
                Delivered::Responded(response) => written(response, index),
                Delivered::Refused | Delivered::Unknown => BTreeSet::new(),
            };
            let marker = &delivery.request.markers[index];
            let requested = partitions_of(marker);
            let (done, left): (Vec<_>, Vec<_>) = requested.partition(|at| done.contains(at));
            for at in left {
                self.ask_later(*number, at, now);
            }
            let Some(transaction) = self.transactions.get(number).filter(|_| !done.is_empty())
            else {
                continue;
            };
            self.written.push(MarkersWritten {
                transactional_id: transaction.markers.transactional_id.clone(),
                number: *number,
                partitions: done.clone(),
            });
            for at in done {
                self.strike_off(*number, at);
            }
        }
    }

    fn ask_later(&mut self, number: u64, at: TopicPartition, now: Moment) {
        let when = Moment::from_millis(now.millis().saturating_add(RETRY_MS));
        self.due.insert((when, number, at));
    }

    fn strike_off(&mut self, number: u64, at: TopicPartition) {
        if let Some(transaction) = self.transactions.get_mut(&number) {
            transaction.left.remove(&at);
            if transaction.left.is_empty() {
                self.transactions.remove(&number);
                self.finished.insert(number);
            }
        }
    }

    /// A request for these partitions, which are sorted.
    fn delivery(
        &self,
        to: NodeId,
        partitions: &[(u64, TopicPartition)],
        cluster: &ClusterImage,
        now: Moment,
    ) -> Delivery {
        let mut numbers = Vec::new();
        let mut all = Vec::new();
        for of_one in partitions.chunk_by(|a, b| a.0 == b.0) {
            let Some(Undelivered { markers, .. }) = self.transactions.get(&of_one[0].0) else {
                continue;
            };
            let topics = of_one.chunk_by(|a, b| a.1.0 == b.1.0);
            let topics = topics.map(|of_topic| TransactionTopic {
                topic_id: of_topic[0].1.0,
                partitions: of_topic.iter().map(|(_, (_, at))| *at).collect(),
            });
            numbers.push(markers.number);
            all.push(TransactionMarker {
                identity: ProducerIdentity {
                    producer_id: markers.identity.producer_id,
                    producer_epoch: markers.identity.epoch,
                },
                coordinator_epoch: markers.coordinator_epoch,
                version: markers.version,
                result: markers.result,
                topics: topics.collect(),
                decided: Some(markers.decided),
            });
        }
        Delivery {
            to,
            request: WriteMarkersRequest {
                coordinator: self.coordinator,
                fence: fence_of(&all, cluster, now),
                markers: all,
            },
            numbers,
        }
    }
}

fn partitions_of(marker: &TransactionMarker) -> impl Iterator<Item = TopicPartition> {
    marker.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.topic_id, *partition))
    })
}

fn find(cluster: &ClusterImage, at: TopicPartition) -> Option<&PartitionImage> {
    cluster.topic_by_id(at.0)?.partition(at.1)
}

/// The fence for the markers of version 1, if there are any.
fn fence_of(
    markers: &[TransactionMarker],
    cluster: &ClusterImage,
    now: Moment,
) -> Option<MarkerFence> {
    let older = markers
        .iter()
        .filter(|marker| marker.version == TransactionVersion::One);
    let partitions: BTreeSet<_> = older.flat_map(partitions_of).collect();
    let fenced = partitions.iter().filter_map(|at| {
        Some(FencedPartition {
            topic_id: at.0,
            partition: at.1,
            leader_epoch: find(cluster, *at)?.leader_epoch,
        })
    });
    (!partitions.is_empty()).then(|| MarkerFence {
        sent_ms: now.millis(),
        partitions: fenced.collect(),
    })
}

/// The partitions that have the marker with this index, according to a response.
fn written(response: &WriteMarkersResponse, index: usize) -> BTreeSet<TopicPartition> {
    let topics = response
        .markers
        .get(index)
        .map_or(&[][..], |marker| &marker.topics);
    let results = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|result| (result.error, (topic.topic_id, result.partition)))
    });
    let written = results.filter(|(error, _)| *error == ErrorCode::None);
    written.map(|(_, at)| at).collect()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp, TopicId};
    use highwater_protocol::messages::{
        GroupPartitionResult, GroupTopicResult, TransactionMarkerResult,
    };
    use highwater_protocol::metadata_record::MetadataRecord;
    use highwater_protocol::transaction_record::TransactionResult;
    use highwater_replica::test_replica::{led_by, new_topic};

    use super::*;
    use crate::transactions::Identity;

    const TWO: TransactionVersion = TransactionVersion::Two;

    fn at(topic: u8, partition: u32) -> TopicPartition {
        let topic = TopicId::from_bytes([topic; 16]);
        (topic, PartitionId::new(partition))
    }

    fn moment(ms: u64) -> Moment {
        Moment::from_millis(ms)
    }

    /// Topics 1 and 2 with three partitions; partition n is led by node n, and partition 0 by nobody.
    fn cluster() -> ClusterImage {
        let mut cluster = ClusterImage::default();
        for topic in [1, 2] {
            let created = new_topic(at(topic, 0).0, &format!("topic-{topic}"), 3, 1);
            cluster.apply(&created).unwrap();
            for node in [1, 2] {
                cluster.apply(&led_by(node, at(topic, node), 1, 1)).unwrap();
            }
        }
        cluster
    }

    fn markers(number: u64, version: TransactionVersion, partitions: &[TopicPartition]) -> Markers {
        Markers {
            transactional_id: format!("t-{number}"),
            number,
            identity: Identity {
                producer_id: ProducerId::new(number),
                epoch: ProducerEpoch::new(1),
            },
            version,
            result: TransactionResult::Commit,
            decided: Timestamp::from_millis(7),
            coordinator_epoch: LeaderEpoch::new(4),
            partitions: partitions.to_vec(),
        }
    }

    /// A response in which these partitions have an error.
    fn response_to(delivery: &Delivery, failed: &[TopicPartition]) -> Delivered {
        let markers = delivery.request.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| GroupTopicResult {
                topic_id: topic.topic_id,
                partitions: topic
                    .partitions
                    .iter()
                    .map(|partition| GroupPartitionResult {
                        partition: *partition,
                        error: match failed.contains(&(topic.topic_id, *partition)) {
                            true => ErrorCode::NotLeader,
                            false => ErrorCode::None,
                        },
                        message: None,
                    })
                    .collect(),
            });
            TransactionMarkerResult {
                topics: topics.collect(),
            }
        });
        Delivered::Responded(WriteMarkersResponse {
            markers: markers.collect(),
        })
    }

    fn written(number: u64, partitions: &[TopicPartition]) -> MarkersWritten {
        MarkersWritten {
            transactional_id: format!("t-{number}"),
            number,
            partitions: partitions.to_vec(),
        }
    }

    #[test]
    fn transaction_markers_are_sent_in_one_request_per_leader_and_retried_on_failure() {
        let cluster = cluster();
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        let first = markers(1, TWO, &[at(1, 1), at(1, 2), at(2, 1)]);
        let second = markers(2, TWO, &[at(2, 1), at(1, 0)]);
        sender.take_in(vec![first.clone(), second], moment(0));
        let sent = sender.due(&cluster, moment(0));
        let to: Vec<_> = sent.iter().map(|delivery| delivery.to.get()).collect();
        assert_eq!(to, [1, 2]);
        assert_eq!(sent[0].request.markers.len(), 2, "both transactions");
        // The coordinator repeats itself, and nothing is sent twice.
        sender.take_in(vec![first], moment(0));
        assert!(sender.due(&cluster, moment(0)).is_empty());

        sender.on_response(&sent[0], &response_to(&sent[0], &[at(1, 1)]), moment(5));
        sender.on_response(&sent[1], &Delivered::Unknown, moment(5));
        let told = vec![written(1, &[at(2, 1)]), written(2, &[at(2, 1)])];
        let told = Request::MarkersWritten(told);
        assert_eq!(sender.next_request(moment(5)), Some(told));
        let ask = Some(Request::Markers { again: true });
        assert_eq!(sender.next_request(moment(5)), ask);
        // The partition without a leader is looked up again first.
        assert_eq!(sender.next_due(), Some(moment(RETRY_MS)));
        let again = sender.due(&cluster, moment(5 + RETRY_MS));
        assert_eq!(again.len(), 2);
        for delivery in &again {
            sender.on_response(delivery, &response_to(delivery, &[]), moment(200));
        }
        let left: Vec<_> = sender.transactions.keys().copied().collect();
        assert_eq!(left, [2], "only the partition without a leader is left");
    }

    #[test]
    fn no_markers_are_sent_to_partitions_of_deleted_topics() {
        let mut cluster = cluster();
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        sender.take_in(vec![markers(1, TWO, &[at(1, 1), at(2, 1)])], moment(0));
        let deleted = MetadataRecord::TopicDeleted { id: at(1, 0).0 };
        cluster.apply(&deleted).unwrap();
        let sent = sender.due(&cluster, moment(0));
        assert_eq!(sent[0].request.markers[0].topics.len(), 1);
        sender.on_response(&sent[0], &response_to(&sent[0], &[]), moment(0));
        assert_eq!((sender.due.len(), sender.transactions.len()), (0, 0));
    }

    #[test]
    fn the_transaction_marker_sender_retries_failed_coordinator_requests_after_a_backoff() {
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        let ask = |again| Some(Request::Markers { again });
        assert_eq!(sender.next_request(moment(0)), ask(true));
        assert_eq!(sender.next_request(moment(0)), None, "one at a time");
        sender.on_markers(Some(vec![markers(1, TWO, &[at(1, 1)])]), moment(0));
        let sent = sender.due(&cluster(), moment(0)).remove(0);
        sender.on_response(&sent, &response_to(&sent, &[]), moment(0));
        let told = sender.next_request(moment(0)).unwrap();
        assert_eq!(sender.next_request(moment(0)), ask(false));
        sender.on_refused(told.clone(), moment(0));
        sender.on_markers(None, moment(10));
        let next = 10 + REFUSED_MS;
        assert_eq!(sender.next_request(moment(next - 1)), None);
        assert_eq!(sender.next_due(), Some(moment(next)));
        assert_eq!(sender.next_request(moment(next)), Some(told));
        assert_eq!(sender.next_request(moment(next)), ask(true));
    }

    /// The next transaction of the producer can have the same epoch, so a second marker would end it.
    #[test]
    fn a_transaction_marker_is_not_sent_twice_if_a_stale_coordinator_response_still_lists_it() {
        let (cluster, now) = (cluster(), moment(0));
        let markers = || Some(vec![markers(1, TransactionVersion::One, &[at(1, 1)])]);
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        sender.next_request(now).unwrap();
        sender.on_markers(markers(), now);
        let sent = sender.due(&cluster, now).remove(0);
        sender.next_request(now).unwrap();
        sender.on_markers(None, now);
        let now = moment(REFUSED_MS);
        let again = Some(Request::Markers { again: true });
        assert_eq!(sender.next_request(now), again);
        sender.on_response(&sent, &response_to(&sent, &[]), now);
        let told = sender.next_request(now).unwrap();
        assert_eq!(told, Request::MarkersWritten(vec![written(1, &[at(1, 1)])]));
        sender.on_refused(told.clone(), now);
        sender.on_markers(markers(), now);
        assert!(sender.due(&cluster, now).is_empty());
        // Every later response is decided when the coordinator has heard of the marker.
        assert!(sender.finished.is_empty());
        let now = moment(2 * REFUSED_MS);
        assert_eq!(sender.next_request(now), Some(told));
        let ask = Some(Request::Markers { again: false });
        assert_eq!(sender.next_request(now), ask);
    }

    #[test]
    fn transaction_marker_requests_carry_leader_epochs_only_for_transaction_version_1() {
        let mut cluster = cluster();
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        let older = markers(1, TransactionVersion::One, &[at(1, 1)]);
        let newer = markers(2, TWO, &[at(2, 1), at(2, 2)]);
        sender.take_in(vec![older, newer], moment(0));
        let sent = sender.due(&cluster, moment(7));
        let fence = MarkerFence {
            sent_ms: 7,
            partitions: vec![FencedPartition {
                topic_id: at(1, 1).0,
                partition: at(1, 1).1,
                leader_epoch: LeaderEpoch::new(1),
            }],
        };
        assert_eq!(sent[0].request.fence, Some(fence));
        assert_eq!(sent[1].request.fence, None);

        let deleted = MetadataRecord::TopicDeleted { id: at(2, 0).0 };
        cluster.apply(&deleted).unwrap();
        assert!(sent[0].is_for_a_leader(&cluster));
        assert!(!sent[1].is_for_a_leader(&cluster));
    }

    #[test]
    fn a_marker_that_was_not_written_is_sent_again_only_after_a_pause() {
        let cluster = cluster();
        let one = TransactionVersion::One;
        let mut sender = MarkerSender::new(PartitionId::ZERO);
        sender.take_in(vec![markers(1, one, &[at(1, 1)])], moment(0));
        let mut now = 0;
        for outcome in [Delivered::Unknown, Delivered::Refused] {
            let sent = sender.due(&cluster, moment(now)).remove(0);
            sender.on_response(&sent, &outcome, moment(now));
            // After a pause, the coordinator names all of its transactions again.
            sender.take_in(vec![markers(1, one, &[at(1, 1)])], moment(now));
            now += RETRY_MS;
            assert!(sender.due(&cluster, moment(now - 1)).is_empty());
        }
        assert_eq!(sender.due(&cluster, moment(now)).len(), 1);
    }
}
