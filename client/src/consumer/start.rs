//! Begins to read new partitions: at the committed offset, or where the consumer was told to start without one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchRequest, OffsetFetchResponse,
};

use tokio::time::Instant;

use super::first_positions::moves;
use super::group::Group;
use super::member::by_topic;
use crate::client::ClientCore;
use crate::coordinators::Coordinated;
use crate::error::{ConsumeError, ReadError, RequestError};
use crate::metadata::{LookupError, Topic};
use crate::reader::{Assigned, Bounds, Key, Start, Until, lookup_failed};

/// Where to start in partitions without a committed offset; `None` is an error.
pub(super) type StartPolicy = Option<Start>;

/// What to do about a partition whose next offset is a part of an open transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unstable {
    /// Take the last committed one.
    Ignore,
    /// Wait until the transaction has ended.
    Await,
    /// Answer for the other partitions.
    LeaveOut,
}

/// The first position in a partition.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) assigned: Assigned,
    /// Whether a later look-up might find a later position.
    is_moving: bool,
}

impl ClientCore {
    /// The committed offsets of a group, in some partitions or in all.
    pub(crate) fn committed_offsets<'a>(
        &'a self,
        group: &'a Coordinated,
        partitions: Option<&'a [Key]>,
        unstable: Unstable,
    ) -> BoxFuture<'a, Result<OffsetFetchGroupResult, RequestError>> {
        Box::pin(async move {
            let request = || OffsetFetchRequest {
                groups: vec![OffsetFetchGroup {
                    group_id: group.id().to_string(),
                    topics: partitions.map(by_topic),
                }],
                stable_only: unstable != Unstable::Ignore,
            };
            let refused = |response: &OffsetFetchResponse| {
                let of_group = response.groups.first()?;
                let partitions = of_group.topics.iter().flat_map(|topic| &topic.partitions);
                let mut errors = partitions.map(|partition| partition.error);
                let in_partition = errors.find(|error| match error {
                    ErrorCode::UnstableOffset => unstable != Unstable::LeaveOut,
                    error => *error != ErrorCode::None,
                });
                let in_group = Some(of_group.error).filter(|error| *error != ErrorCode::None);
                in_group.or(in_partition)
            };
            let response = self.ask_coordinator(group, request, refused).await?;
            let error = refused(&response);
            let found = response.groups.into_iter().next();
            let refused = |code, message: Option<String>| RequestError::Refused {
                code,
                message: message.unwrap_or_else(|| format!("cannot read the offsets of {group}")),
            };
            match (found, error) {
                (Some(found), None) => Ok(found),
                (Some(found), Some(code)) => Err(refused(code, found.message)),
                (None, _) => Err(refused(ErrorCode::Internal, None)),
            }
        })
    }
}

/// Whether the offset is a part of an open transaction, which usually ends soon.
fn is_unstable(error: &ConsumeError) -> bool {
    error.broker_code() == Some(ErrorCode::UnstableOffset)
}

/// Whether the topic is gone. The coordinator takes its partitions away, so the application need not hear of it.
fn is_deleted(error: &ConsumeError) -> bool {
    matches!(error, ConsumeError::Read(ReadError::UnknownTopic { .. }))
}

impl Group {
    /// Starts to read partitions, in a task of its own. `chosen` has positions that the application has set.
    pub(super) fn start(self: &Arc<Self>, partitions: &[Key], chosen: BTreeMap<Key, Offset>) {
        let with_ownership_epoch =
            |key: &Key| Some((*key, self.member.lock().ownership_epoch_in_use(*key)?));
        let partitions: Vec<_> = partitions.iter().filter_map(with_ownership_epoch).collect();
        let group = Arc::clone(self);
        self.client
            .spawn(move || Arc::clone(&group).start_all(partitions.clone(), chosen.clone()));
    }

    async fn start_all(
        self: Arc<Self>,
        mut waiting: Vec<(Key, u64)>,
        chosen: BTreeMap<Key, Offset>,
    ) {
        let mut failures = 0;
        let wait_timeout = self.wait_timeout();
        let mut waits_until = Instant::now() + wait_timeout;
        loop {
            waiting
                .retain(|(key, ownership_epoch)| self.member.lock().owns(*key, *ownership_epoch));
            if waiting.is_empty() {
                return;
            }
            let keys: Vec<Key> = waiting.iter().map(|(key, _)| *key).collect();
            let mut problems = BTreeMap::new();
            let found = self.find_starts(&keys, &chosen, Unstable::LeaveOut).await;
            let fail_all =
                |error: ConsumeError| keys.iter().map(|key| (*key, Err(error.clone()))).collect();
            let ownership_epochs: BTreeMap<Key, u64> = waiting.iter().copied().collect();
            let (mut starts, mut must_commit) = (Vec::new(), false);
            for (key, start) in found.unwrap_or_else(fail_all) {
                match (start, ownership_epochs.get(&key)) {
                    (
                        Ok(Found {
                            assigned,
                            is_moving,
                        }),
                        Some(&ownership_epoch),
                    ) => {
                        must_commit |= is_moving
                            && self.on_first_position(key, ownership_epoch, assigned.start);
                        starts.push(Assigned {
                            ownership_epoch,
                            ..assigned
                        });
                    }
                    (Ok(_), None) => {}
                    (Err(error), _) => drop(problems.insert(key, error)),
                }
            }
            if must_commit {
                // After a failure the marks stay, for the next commit.
                let _ = self.commit().await;
            }
            self.read(starts);
            let is_retried = |error: &ConsumeError| error.is_retriable() || is_deleted(error);
            waiting.retain(|(key, _)| problems.get(key).is_some_and(is_retried));
            let may_wait = Instant::now() < waits_until;
            if !may_wait {
                waits_until = Instant::now() + wait_timeout;
            }
            for (key, problem) in problems {
                // Other failures have taken a request timeout already.
                let is_repeated = is_unstable(&problem)
                    || problem.is_retriable() && wait_timeout > self.client.request_timeout;
                let may_pass = is_deleted(&problem) || may_wait && is_repeated;
                if !may_pass {
                    self.set_problem(key, Some(problem));
                }
            }
            if waiting.is_empty() {
                return;
            }
            failures += 1;
            tokio::time::sleep(self.client.backoff.wait(failures)).await;
        }
    }

    /// Reads a partition from an offset on, if it is still owned as it was and is not read yet.
    pub(super) fn read_from(&self, key: Key, ownership_epoch: u64, topic: &str, start: Offset) {
        if let Ok(topic) = TopicName::new(topic) {
            let assigned = Assigned {
                topic,
                key,
                start,
                until: None,
                ownership_epoch,
            };
            self.read(vec![assigned]);
        }
    }

    /// Adds all partitions at once, because the reader looks at all of its partitions after each addition.
    fn read(&self, mut partitions: Vec<Assigned>) {
        // Locked until the partitions are added, so that one that is being given up is not read afterwards.
        let mut member = self.member.lock();
        let mut paused = Vec::new();
        partitions.retain(|one| {
            self.set_problem(one.key, None);
            let is_paused = member.begin_to_read(one.key, one.ownership_epoch, one.start);
            if is_paused == Some(true) {
                paused.push(one.key);
            }
            is_paused.is_some()
        });
        self.reader.add_with_pauses(partitions, &paused);
    }

    /// The first positions of partitions, or the reasons why there is none.
    pub(super) async fn find_starts(
        &self,
        partitions: &[Key],
        chosen: &BTreeMap<Key, Offset>,
        unstable: Unstable,
    ) -> Result<Vec<(Key, Result<Found, ConsumeError>)>, ConsumeError> {
        let mut found = Vec::with_capacity(partitions.len());
        let mut positions = chosen.clone();
        let open = partitions.iter().filter(|key| !chosen.contains_key(key));
        let open: Vec<Key> = open.copied().collect();
        if !open.is_empty() {
            let (client, group) = (&self.client, &self.subject);
            let committed = client.committed_offsets(group, Some(&open), unstable).await;
            let committed = committed.map_err(|error| self.coordinator_failed(error))?;
            for topic in committed.topics {
                for partition in topic.partitions {
                    let key = (topic.topic_id, partition.partition);
                    if let Some(committed) = partition.committed {
                        positions.insert(key, committed.offset);
                    } else if partition.error != ErrorCode::None {
                        let error = RequestError::Refused {
                            code: partition.error,
                            message: "the next offset is a part of an open transaction".to_owned(),
                        };
                        found.push((key, Err(self.coordinator_failed(error))));
                    }
                }
            }
        }

        // A group without a committed offset goes back to where it has begun, also if it was told to begin at the end: that
        // has moved since.
        for key in open {
            if let Some(first) = self.member.lock().first_offset(key) {
                positions.entry(key).or_insert(first);
            }
        }

        let left_out: BTreeSet<Key> = found.iter().map(|(key, _)| *key).collect();
        for of_topic in partitions.chunk_by(|a, b| a.0 == b.0) {
            let mut known = Vec::new();
            for key in of_topic.iter().filter(|key| !left_out.contains(key)) {
                if positions.contains_key(key) || self.start.is_some() {
                    known.push(*key);
                } else {
                    let error = ConsumeError::NoCommittedOffset {
                        group: self.id(),
                        partition: self.name_of(*key),
                    };
                    found.push((*key, Err(error)));
                }
            }
            match self.starts_in_topic(&known, &positions).await {
                Ok(starts) => found.extend(starts.into_iter().map(|assigned| {
                    let is_moving =
                        !positions.contains_key(&assigned.key) && self.start.is_some_and(moves);
                    (
                        assigned.key,
                        Ok(Found {
                            assigned,
                            is_moving,
                        }),
                    )
                })),
                Err(error) => {
                    let error = ConsumeError::Read(error);
                    found.extend(known.iter().map(|key| (*key, Err(error.clone()))));
                }
            }
        }
        Ok(found)
    }

    async fn starts_in_topic(
        &self,
        partitions: &[Key],
        positions: &BTreeMap<Key, Offset>,
    ) -> Result<Vec<Assigned>, ReadError> {
        let Some((id, _)) = partitions.first() else {
            return Ok(Vec::new());
        };
        let name = self.member.lock().topic(*id).cloned();
        let Some(name) = name else {
            // The partitions were lost meanwhile.
            return Ok(Vec::new());
        };
        let starts = partitions.iter().filter_map(|key| {
            let pinned = self.member.lock().pinned_start(*key);
            let start = positions.get(key).copied().or(pinned).map(Start::Offset);
            let start = start.or_else(|| self.census.start_of(*key));
            Some((key.1, start?))
        });
        let bounds = Bounds {
            start: self.start.unwrap_or(Start::Beginning),
            starts: starts.collect(),
            until: Until::Never,
        };
        let numbers: Vec<_> = partitions.iter().map(|key| key.1).collect();
        let topic = self.topic(*id, &name, &numbers).await?;
        let end = self.reader.options.end();
        bounds.find(&self.client, end, &topic, &numbers).await
    }

    /// The topic with this id. It may have been created again, or have got these partitions, since it was cached.
    async fn topic(
        &self,
        id: TopicId,
        name: &TopicName,
        partitions: &[PartitionId],
    ) -> Result<Arc<Topic>, ReadError> {
        let failed = |error| lookup_failed(name, error, true);
        let topic = self.client.topic(name).await.map_err(failed)?;
        if topic.id == id && partitions.iter().all(|one| topic.leader(*one).is_some()) {
            return Ok(topic);
        }
        let seen = Some(topic.generation);
        let topic = self.client.refresh(name, seen).await.map_err(failed)?;
        if topic.id == id {
            return Ok(topic);
        }
        Err(failed(LookupError::Unknown))
    }
}
