//! Sends one partition of a backup to its leader, and reads it back.
//!
//! The batches are a function of the backup and the point in time, and the leader appends them only at its log end. So a retry,
//! a change of leaders and a second run are the same case: continue at the end that the leader reports.

use bytes::{Buf as _, Bytes};
use highwater_client::{Admin, LeaderEpoch, Offset, PartitionId, Timestamp, TopicDescription};
use highwater_protocol::compacted_batch::{Remains, filler};
use highwater_protocol::messages::RestoreBatchesResponse;
use highwater_protocol::record_batch::{BatchHeader, Batches, clear_producer};
use ring::digest::{Context, SHA256};

use super::archive::Archive;
use super::cut::up_to;
use super::manifest::PartitionIndex;
use super::scan::Scanned;
use crate::exit::{Exit, Failure};
use crate::progress::Progress;

/// The most offsets that one filler covers.
const FILLER_OFFSETS_MAX: u64 = 1 << 31;

/// A topic that is being restored.
pub(super) struct Destination {
    pub(super) topic: TopicDescription,
    pub(super) restore_id: u64,
    /// Bytes of batches in one request, unless a single batch is larger.
    pub(super) request_bytes: usize,
}

pub(super) struct Refill<'a> {
    admin: &'a Admin,
    to: &'a Destination,
    partition: PartitionId,
    scanned: &'a Scanned,
    /// The committed end of the leader's log.
    log_end: u64,
    /// The offset after the last batch that was pushed.
    position: u64,
    /// Batches that are not sent yet.
    unsent: Vec<u8>,
    /// Of the ends and checksums of all batches that reach beyond the log start.
    digest: Context,
}

impl<'a> Refill<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        to: &'a Destination,
        partition: PartitionId,
        scanned: &'a Scanned,
    ) -> Self {
        Self {
            admin,
            to,
            partition,
            scanned,
            log_end: 0,
            position: 0,
            unsent: Vec::new(),
            digest: Context::new(&SHA256),
        }
    }

    /// Restores and verifies the partition.
    pub(super) async fn run(
        mut self,
        archive: &Archive,
        place: PartitionIndex,
        until: Option<Timestamp>,
        progress: &Progress,
    ) -> Result<(), Failure> {
        self.log_end = self.ask(Bytes::new(), None).await?.end.get();
        let Scanned { start, end, .. } = *self.scanned;
        let files = &archive.manifest.topics[place.0].partitions[place.1].files;
        for file in files.iter().take_while(|file| file.base < end) {
            let bytes = archive.read(place, file).await?;
            for (header, batch) in Batches::new(&bytes).map_while(Result::ok) {
                if header.next_offset().get() > end {
                    break;
                }
                self.fill(header.base_offset.get()).await?;
                match up_to(until, &header, batch) {
                    Remains::Everything if self.scanned.counts(&header) => self.push(batch).await?,
                    Remains::Some(thinned) if self.scanned.counts(&header) => {
                        self.push(&thinned).await?;
                    }
                    _ => self.fill(header.next_offset().get()).await?,
                }
            }
            progress.add_bytes(file.bytes);
        }
        self.fill(end).await?;
        self.flush().await?;
        if start > 0 {
            let before = [(self.partition, Some(Offset::new(start)))];
            let topic = &self.to.topic.name;
            self.admin.delete_records(topic, &before).await?;
        }
        self.read_back().await
    }

    /// Covers the offsets up to `end` with fillers.
    async fn fill(&mut self, end: u64) -> Result<(), Failure> {
        while self.position < end {
            let end = Offset::new(end.min(self.position + FILLER_OFFSETS_MAX));
            self.push(&filler(Offset::new(self.position), end, LeaderEpoch::ZERO))
                .await?;
        }
        Ok(())
    }

    async fn push(&mut self, batch: &[u8]) -> Result<(), Failure> {
        if self.unsent.len() + batch.len() > self.to.request_bytes {
            self.flush().await?;
        }
        let at = self.unsent.len();
        self.unsent.extend_from_slice(batch);
        clear_producer(&mut self.unsent[at..]);
        let header = BatchHeader::parse(&self.unsent[at..])
            .map_err(|error| self.differs(&error.to_string()))?;
        self.position = header.next_offset().get();
        if self.position > self.scanned.start {
            add(&mut self.digest, self.position, header.crc);
        }
        Ok(())
    }

    /// Returns when the log has all batches so far. Each round either ends or skips at least one batch.
    async fn flush(&mut self) -> Result<(), Failure> {
        let mut rest = Bytes::from(std::mem::take(&mut self.unsent));
        while let Ok(first) = BatchHeader::parse(&rest) {
            if first.next_offset().get() <= self.log_end {
                rest.advance(first.batch_bytes as usize);
                continue;
            }
            if first.base_offset.get() == self.log_end {
                self.log_end = self.ask(rest.clone(), None).await?.end.get();
            }
            if first.next_offset().get() > self.log_end {
                return Err(self.ends_elsewhere(self.log_end, first.base_offset.get()));
            }
        }
        Ok(())
    }

    async fn read_back(self) -> Result<(), Failure> {
        let mut digest = Context::new(&SHA256);
        let mut position = self.scanned.start;
        loop {
            let read = self.ask(Bytes::new(), Some(Offset::new(position))).await?;
            if read.end.get() != self.scanned.end {
                return Err(self.ends_elsewhere(read.end.get(), self.scanned.end));
            }
            for batch in &read.stored {
                add(&mut digest, batch.end.get(), batch.crc);
            }
            match read.stored.last() {
                Some(last) if last.end.get() > position => position = last.end.get(),
                _ => break,
            }
        }
        if digest.finish().as_ref() != self.digest.clone().finish().as_ref() {
            return Err(self.differs("it has other batches"));
        }
        Ok(())
    }

    async fn ask(
        &self,
        records: Bytes,
        read_back: Option<Offset>,
    ) -> Result<RestoreBatchesResponse, Failure> {
        let (admin, to) = (self.admin, self.to);
        let response =
            admin.restore_batches(&to.topic, self.partition, to.restore_id, records, read_back);
        Ok(response.await?)
    }

    fn ends_elsewhere(&self, end: u64, expected: u64) -> Failure {
        self.differs(&format!("its log ends at {end}, not at {expected}"))
    }

    fn differs(&self, problem: &str) -> Failure {
        let (topic, partition) = (&self.to.topic.name, self.partition);
        let message = format!("{topic}/{partition} differs from the backup: {problem}");
        let hint = format!("`highwater topic delete {topic}`, and restore it again");
        Failure::new(Exit::Error, "RestoreDiffers", message).hint(hint)
    }
}

fn add(digest: &mut Context, end: u64, crc: u32) {
    digest.update(&end.to_be_bytes());
    digest.update(&crc.to_be_bytes());
}
