//! Converts blocks of input into records and passes them to the producer, many in one call.

use std::cell::Cell;
use std::sync::Arc;

use highwater_client::{Producer, RecordSlices};
use highwater_protocol::ids::{PartitionId, Timestamp, TopicName};
use tokio::time::Instant;

use super::acknowledgements::Acknowledgements;
use super::blocks::records;
use super::envelope::{self, JsonRecord};
use super::input::Block;
use super::line::{HeaderArg, LineFormat};
use super::pace::Rate;
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupt;

/// A header in the form that the client accepts.
type HeaderPair<'a> = (&'a str, Option<&'a [u8]>);

/// Format of the input and target of the records.
#[derive(Debug)]
pub(crate) struct FeedOptions {
    /// The topic.
    pub(crate) topic: TopicName,
    /// The partition of every record, if it is fixed.
    pub(crate) partition: Option<PartitionId>,
    /// Delimiter of records.
    pub(crate) delimiter: Vec<u8>,
    /// Format of a record.
    pub(crate) format: RecordFormat,
    /// Headers of every record.
    pub(crate) headers: Vec<HeaderArg>,
    /// Maximum rate.
    pub(crate) rate: Option<Rate>,
    /// Maximum number of records.
    pub(crate) limit: Option<u64>,
}

/// Format of a record in the input.
#[derive(Debug)]
pub(crate) enum RecordFormat {
    /// A line: key and value.
    Line(LineFormat),
    /// A JSON object.
    Json,
}

/// Whether the command continues to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// Continue.
    More,
    /// Stop: the limit is reached, a record has failed, or the user interrupted.
    Enough,
}

/// Sends records and counts them.
#[derive(Debug)]
pub(crate) struct Feed {
    options: Arc<FeedOptions>,
    producer: Producer,
    pub(super) acknowledgements: Acknowledgements,
    started: Instant,
    /// Records passed to the producer.
    pub(super) sent: u64,
    /// The source of the last block, and its number of records before the next block.
    source: (usize, u64),
}

impl Feed {
    /// Sends to `producer`.
    pub(crate) fn new(options: FeedOptions, producer: Producer) -> Self {
        Self {
            options: Arc::new(options),
            producer,
            acknowledgements: Acknowledgements::start(),
            started: Instant::now(),
            sent: 0,
            source: (0, 0),
        }
    }

    /// Returns the acknowledgements once everything is sent, and lets go of the producer.
    pub(crate) fn into_acknowledgements(self) -> Acknowledgements {
        self.acknowledgements
    }

    /// Sends the records of a block. `name` is that of its source, for messages.
    ///
    /// # Errors
    /// The first invalid record of the block; the records before it are sent.
    pub(crate) async fn send_block(
        &mut self,
        block: &Block,
        name: &str,
        interrupt: &mut Interrupt,
    ) -> Result<Flow, Failure> {
        if block.source != self.source.0 {
            self.source = (block.source, 0);
        }
        let options = Arc::clone(&self.options);
        let sent_before = self.sent;
        let fault = Cell::new(None);
        let headers = pairs(&options.headers);
        let lines = records(&block.bytes, &options.delimiter);
        let flow = match &options.format {
            RecordFormat::Line(format) => {
                let records = lines.map_while(|line| match format.split(line) {
                    Ok((key, value)) => Some(RecordSlices {
                        key,
                        value,
                        headers: &headers,
                        timestamp: None,
                    }),
                    Err(_) => {
                        fault.set(Some("it has no key separator".to_owned()));
                        None
                    }
                });
                self.send_records(records, interrupt).await?
            }
            RecordFormat::Json => {
                let parsed: Vec<JsonRecord> = lines
                    .map_while(|line| {
                        envelope::parse(line)
                            .map_err(|error| fault.set(Some(error.to_string())))
                            .ok()
                    })
                    .collect();
                self.send_json(&parsed, &headers, interrupt).await?
            }
        };
        self.source.1 += self.sent - sent_before;
        match fault.into_inner() {
            Some(fault) if flow == Flow::More => {
                let number = self.source.1 + 1;
                let message = format!("{name}: record {number} is invalid: {fault}");
                Err(Failure::new(Exit::Error, "invalid_input", message))
            }
            _ => Ok(flow),
        }
    }

    async fn send_json(
        &mut self,
        parsed: &[JsonRecord],
        common: &[HeaderPair<'_>],
        interrupt: &mut Interrupt,
    ) -> Result<Flow, Failure> {
        let headers: Vec<Vec<HeaderPair<'_>>> = parsed
            .iter()
            .map(|record| {
                let own = record.headers.iter();
                let own = own.map(|(name, value)| (name.as_str(), value.as_deref()));
                own.chain(common.iter().copied()).collect()
            })
            .collect();
        let records = parsed
            .iter()
            .zip(&headers)
            .map(|(record, headers)| RecordSlices {
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers,
                timestamp: record.timestamp.map(Timestamp::from_millis),
            });
        self.send_records(records, interrupt).await
    }

    async fn send_records<'a>(
        &mut self,
        records: impl Iterator<Item = RecordSlices<'a>>,
        interrupt: &mut Interrupt,
    ) -> Result<Flow, Failure> {
        let options = Arc::clone(&self.options);
        let limit = options.limit;
        let left = limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.sent));
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        // Fused, because an invalid line ends the records, whatever follows it.
        let mut records = records.fuse().take(left).peekable();
        let group = options.rate.map_or(usize::MAX, Rate::burst);
        while records.peek().is_some() {
            if let Some(rate) = options.rate {
                self.wait_until_due(rate, interrupt).await;
            }
            if interrupt.is_set() || self.acknowledgements.has_failed() {
                return Ok(Flow::Enough);
            }
            let some = records.by_ref().take(group);
            let (topic, partition) = (options.topic.as_str(), options.partition);
            let (pending, error) = match self.producer.enqueue_many(topic, partition, some).await {
                Ok(pending) => (Some(pending), None),
                Err(partly) => (partly.enqueued, Some(partly.error)),
            };
            if let Some(pending) = pending {
                self.sent += pending.records();
                self.acknowledgements.expect(pending).await;
            }
            if let Some(error) = error {
                return Err(error.into());
            }
        }
        let enough = options.limit.is_some_and(|limit| self.sent >= limit);
        Ok(if enough { Flow::Enough } else { Flow::More })
    }

    async fn wait_until_due(&self, rate: Rate, interrupt: &mut Interrupt) {
        let Some(due) = self.started.checked_add(rate.due(self.sent)) else {
            return interrupt.wait().await;
        };
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            () = interrupt.wait() => {}
        }
    }
}

fn pairs(headers: &[HeaderArg]) -> Vec<HeaderPair<'_>> {
    headers
        .iter()
        .map(|one| (one.name.as_str(), one.value.as_deref().map(str::as_bytes)))
        .collect()
}
