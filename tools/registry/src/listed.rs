//! The keys and values in lists of jobs and dead letters, as JSON. A list has only their starts, and no headers, so its records are
//! read again.

use std::time::Duration;

use bytes::Bytes;
use highwater_client::{
    Client, DeadLetter, Isolation, Offset, PartitionId, QueuedJob, Start, Until,
};
use highwater_protocol::record::RecordRef;
use tokio::time::{Instant, timeout_at};

use crate::{Decoder, Part};

const TIME_MAX: Duration = Duration::from_secs(10);
const FETCH_BYTES: u32 = 128 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// As much as a list has of any other key or value.
const SHOWN_BYTES_MAX: usize = 1 << 10;

/// A row of a list: where its record is, and what it shows of that.
#[derive(Debug)]
pub struct Listed<'a> {
    at: (&'a str, PartitionId),
    offset: Offset,
    key: &'a mut Option<Bytes>,
    value: &'a mut Option<Bytes>,
}

impl<'a> Listed<'a> {
    /// The row of a job.
    pub fn job(job: &'a mut QueuedJob) -> Self {
        Self {
            at: (job.topic.as_str(), job.partition),
            offset: job.offset,
            key: &mut job.key,
            value: &mut job.value_start,
        }
    }

    /// The row of a letter in this dead-letter topic.
    pub fn letter(topic: &'a str, letter: &'a mut DeadLetter) -> Self {
        Self {
            at: (topic, letter.letter_partition),
            offset: letter.letter_offset,
            key: &mut letter.key,
            value: &mut letter.value_start,
        }
    }
}

struct Run<'a> {
    decoder: &'a mut Decoder,
    client: &'a Client,
    parts: &'a [Part],
    deadline: Instant,
    failure: Option<String>,
}

impl Decoder {
    /// Replaces those `parts` of the rows that have a schema by the start of their JSON. What cannot be read or decoded within
    /// 10 seconds stays as it is, and the result has the first reason.
    pub async fn decode_listed(
        &mut self,
        client: &Client,
        mut rows: Vec<Listed<'_>>,
        parts: &[Part],
    ) -> Option<String> {
        rows.retain(|row| row.key.is_some() || row.value.is_some());
        rows.sort_by_key(|row| (row.at, row.offset));
        let deadline = Instant::now() + TIME_MAX;
        let mut run = Run {
            decoder: self,
            client,
            parts,
            deadline,
            failure: None,
        };
        for rows in rows.chunk_by_mut(|a, b| a.at == b.at) {
            let read = timeout_at(deadline, run.partition(rows)).await;
            let failure = read.unwrap_or_else(|_| Err(too_slow())).err();
            run.failure = run.failure.take().or(failure);
        }
        run.failure
    }
}

fn too_slow() -> String {
    "decoding takes too long".to_owned()
}

impl Run<'_> {
    /// The rows are sorted, and of one partition.
    async fn partition(&mut self, rows: &mut [Listed<'_>]) -> Result<(), String> {
        let mut done = 0;
        while let [first, ..] = &rows[done..] {
            let ((topic, partition), end) = (first.at, rows[rows.len() - 1].offset.next());
            let reader = self
                .client
                .reader(topic)
                .partitions([partition])
                .start(Start::Offset(first.offset))
                .until(Until::Offset(end))
                .isolation(Isolation::ReadUncommitted)
                .fetch_bytes_max(FETCH_BYTES)
                .prefetch_bytes(FETCH_BYTES as usize)
                .decompressed_bytes_max(DECOMPRESSED_BYTES_MAX);
            let mut reader = reader.build().await.map_err(|why| why.to_string())?;
            loop {
                let Some(batch) = reader.next_batch().await.map_err(|why| why.to_string())? else {
                    return Ok(());
                };
                for record in batch.records().flatten() {
                    if let Ok(at) = rows.binary_search_by_key(&record.offset, |row| row.offset) {
                        self.show(&record, &mut rows[at]).await?;
                    }
                }
                let next = batch.next_offset();
                done = rows.partition_point(|row| row.offset < next);
                // A new reader skips the records in between, which may be many.
                if rows.get(done).is_none_or(|row| row.offset > next) {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn show(&mut self, record: &RecordRef<'_>, row: &mut Listed<'_>) -> Result<(), String> {
        // Decoding with a cached schema never waits, so no timer interrupts it.
        if Instant::now() >= self.deadline {
            return Err(too_slow());
        }
        for part in self.parts {
            let mut json = Vec::new();
            match self.decoder.decode(record, *part, &mut json).await {
                Ok(true) => {
                    let text = String::from_utf8_lossy(&json);
                    let start = &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
                    let shown = Some(Bytes::copy_from_slice(start.as_bytes()));
                    match part {
                        Part::Key => *row.key = shown,
                        Part::Value => *row.value = shown,
                    }
                }
                Ok(false) => {}
                Err(why) => self.failure = self.failure.take().or_else(|| Some(why.to_string())),
            }
        }
        Ok(())
    }
}
