//! The positions of a consumer: where it is in its partitions, and how far behind their ends.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::messages::{OffsetSpec, TopicPartition};
use highwater_protocol::views::lag_records;

use super::{Consumer, Unstable};
use crate::error::{ConsumeError, ReadError};
use crate::reader::Key;

impl Consumer {
    /// The next offset of each partition that the consumer owns and reads.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        let positions = self.offsets();
        let in_use = self.group.in_use().into_iter();
        let named = in_use.filter_map(|(name, (key, _))| Some((name, *positions.get(&key)?)));
        named.collect()
    }

    /// The next offset of each partition that is read. The reader is ahead of that by what it has opened.
    pub(super) fn offsets(&self) -> BTreeMap<Key, Offset> {
        let mut positions = self.group.reader.positions();
        positions.extend(self.intake.unpacking());
        let cursors = self.cursors.iter().filter(|cursor| cursor.has_more());
        positions.extend(cursors.map(|cursor| (cursor.key(), cursor.position())));
        positions.extend(
            self.committing
                .iter()
                .map(|(batch, _)| (batch.key(), batch.from())),
        );
        positions
    }

    /// The partitions that the consumer owns.
    #[must_use]
    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.group.in_use().into_keys().collect()
    }

    /// Sets the position of a partition. What was marked in it and is not committed yet is forgotten.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`] if the consumer does not own the partition.
    pub fn seek(&mut self, partition: &TopicPartition, offset: Offset) -> Result<(), ConsumeError> {
        let (key, ownership_epoch) = self.group.find(partition)?;
        self.restart(key, ownership_epoch, partition, offset);
        Ok(())
    }

    fn restart(
        &mut self,
        key: Key,
        ownership_epoch: u64,
        partition: &TopicPartition,
        offset: Offset,
    ) {
        self.handed_out.take_if(|last| last.key == key);
        self.cursors.retain(|cursor| cursor.key() != key);
        self.committing.take_if(|(batch, _)| batch.key() == key);
        self.group.unmark(key);
        if !self.intake.seek(key, offset) {
            self.group
                .read_from(key, ownership_epoch, &partition.topic, offset);
        }
    }

    /// Goes back to the committed offsets, in all partitions: after records could not be handled. What was marked is
    /// committed before. With [`Commit::Handled`](super::Commit::Handled), the last batch does not count as handled.
    ///
    /// # Errors
    /// [`ConsumeError`] if the coordinator does not respond. No position has changed then.
    ///
    /// # Cancel safety
    /// Dropping the future leaves all positions as they were.
    pub async fn rewind(&mut self) -> Result<(), ConsumeError> {
        self.handed_out = None;
        self.group.commit().await?;
        let owned = self.group.in_use();
        let keys: Vec<Key> = owned.values().map(|(key, _)| *key).collect();
        let mut starts = BTreeMap::new();
        let chosen = BTreeMap::new();
        let found = self.group.find_starts(&keys, &chosen, Unstable::Await);
        for (key, start) in found.await? {
            starts.insert(key, start?.assigned.start);
        }
        for (name, (key, ownership_epoch)) in owned {
            if let Some(offset) = starts.get(&key) {
                self.restart(key, ownership_epoch, &name, *offset);
            }
        }
        Ok(())
    }

    /// Pauses partitions until they are resumed or lost. They keep their prefetched batches, up to 32 MiB in all.
    /// Partitions that the consumer does not own are ignored.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, true);
    }

    /// Resumes paused partitions.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, false);
    }

    fn set_paused<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        is_paused: bool,
    ) {
        let owned = partitions
            .into_iter()
            .flat_map(|name| self.group.find(name));
        let keys: Vec<Key> = owned.map(|(key, _)| key).collect();
        let mut member = self.group.member.lock();
        for key in &keys {
            member.set_paused(*key, is_paused);
        }
        self.group.reader.set_paused(keys, is_paused);
    }

    pub(super) fn set_paused_while_owned(&self, key: Key, ownership_epoch: u64, is_paused: bool) {
        let mut member = self.group.member.lock();
        if member.owns(key, ownership_epoch) {
            member.set_paused(key, is_paused);
            self.group.reader.set_paused([key], is_paused);
        }
    }

    /// Asks the leaders how far behind the consumer is in each of its partitions.
    ///
    /// # Errors
    /// [`ConsumeError`] if a leader does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn lag(&self) -> Result<Vec<PartitionLag>, ConsumeError> {
        let positions: Vec<_> = self.positions().into_iter().collect();
        let mut lags = Vec::with_capacity(positions.len());
        for of_topic in positions.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
            let name = TopicName::new(&of_topic[0].0.topic)?;
            let end = self.group.reader.options.end();
            let requested = of_topic.iter().flat_map(|(at, position)| {
                [end, OffsetSpec::FromOffset(*position)].map(|spec| (at.partition, spec))
            });
            let requested: Vec<_> = requested.collect();
            let found = self.group.client.list_offsets(&name, &requested).await;
            let found =
                found.map_err(|error| ReadError::request(&name, error.into_request_error()))?;
            for ((partition, position), found) in of_topic.iter().zip(found.chunks(2)) {
                let end = found[0].offset.unwrap_or(*position);
                lags.push(PartitionLag {
                    partition: partition.clone(),
                    position: *position,
                    end,
                    records: lag_records(end, found[1].offset),
                    time: found[1].age.unwrap_or_default(),
                });
            }
        }
        Ok(lags)
    }
}

/// How far a consumer is behind the end of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The next offset that is handed out.
    pub position: Offset,
    /// The end of the partition.
    pub end: Offset,
    /// The number of offsets in between. Compacted partitions have fewer records.
    pub records: u64,
    /// For how long the next record has been waiting, by the leader's clock. Zero if there is none.
    pub time: Duration,
}
