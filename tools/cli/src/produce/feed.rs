//! Converts blocks of input into records and passes them to the producer, many in one call.

use std::sync::Arc;

use highwater_client::{Producer, RecordSlices};
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{PartitionId, Timestamp, TopicName};
use highwater_protocol::queue_settings::header::NOT_BEFORE;
use highwater_registry::{Encoder, Part};
use tokio::time::Instant;

use super::acknowledgements::{Acknowledgements, Origin};
use super::blocks::{BlockError, records, text_of};
use super::envelope::{self, JsonRecord};
use super::input::{Block, Unreadable};
use super::line::{HeaderArg, LineFormat};
use super::pace::Rate;
use super::text::{WIDE_HINT, is_wide};
use super::topic_rules::TopicRules;
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupt;
use crate::moment::{Moment, now};

/// Most records that get their due time from one reading of the clock.
const DATED_AT_ONCE: usize = 1000;

/// A header in the form that the client accepts.
type HeaderPair<'a> = (&'a str, Option<&'a [u8]>);

/// Format of the input and target of the records.
#[derive(Debug)]
pub(crate) struct FeedOptions {
    /// The topic.
    pub(crate) topic: TopicName,
    /// The partition of every record, if it is fixed.
    pub(crate) partition: Option<PartitionId>,
    /// What the topic accepts.
    pub(crate) rules: TopicRules,
    /// Compression of the batches.
    pub(crate) compression: Compression,
    /// Delimiter of records; `None` for lines of text.
    pub(crate) delimiter: Option<Vec<u8>>,
    /// Format of a record.
    pub(crate) format: RecordFormat,
    /// Encodes the values, if they have a schema.
    pub(crate) encoder: Option<Encoder>,
    /// Headers of every record.
    pub(crate) headers: Vec<HeaderArg>,
    /// When queues may deliver a record. A relative time counts from when the record is sent.
    pub(crate) due: Option<Moment>,
    /// Maximum rate.
    pub(crate) rate: Option<Rate>,
    /// Maximum number of records.
    pub(crate) limit: Option<u64>,
}

impl FeedOptions {
    /// Whether the line is blank, and not a record in this format.
    fn skips(&self, line: &[u8]) -> bool {
        line.trim_ascii_start().is_empty() && self.parse(line).is_err()
    }

    /// The indexes of the lines that are skipped.
    fn skipped_in(&self, block: &[u8]) -> Vec<u64> {
        let lines = self.lines(block).zip(0..);
        lines
            .filter_map(|(line, index)| self.skips(line).then_some(index))
            .collect()
    }

    fn parse(&self, line: &[u8]) -> Result<JsonRecord, Failure> {
        let mut record = JsonRecord::default();
        if let RecordFormat::Line(format) = &self.format {
            let (key, value) = format.split(line).map_err(invalid)?;
            (record.key, record.value) = (key.map(Vec::from), value.map(Vec::from));
        } else {
            record = envelope::parse(line).map_err(|error| Failure {
                hint: error.hint().map(str::to_owned),
                ..invalid(error)
            })?;
        }
        if let (Some(encoder), Some(value)) = (&self.encoder, &mut record.value) {
            let json = str::from_utf8(value).map_err(invalid)?;
            *value = encoder.encode(json).map_err(invalid)?;
            // Readers would prefer this header to the new id.
            record
                .headers
                .retain(|(name, _)| name != Part::Value.header());
        }
        Ok(record)
    }

    fn delimiter(&self) -> &[u8] {
        self.delimiter.as_deref().unwrap_or(b"\n")
    }

    fn lines<'a>(&'a self, block: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let is_text = self.delimiter.is_none();
        let lines = records(block, self.delimiter());
        lines.map(move |line| if is_text { text_of(line) } else { line })
    }
}

/// Format of a record in the input.
#[derive(Debug)]
pub(crate) enum RecordFormat {
    /// A line: key and value.
    Line(LineFormat),
    /// A JSON object.
    Json,
}

/// How far a source is sent.
#[derive(Debug, Default)]
struct Position {
    source: usize,
    records: u64,
    skipped_lines: u64,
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
    position: Position,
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
            position: Position::default(),
        }
    }

    /// Returns the acknowledgements once everything is sent, and lets go of the producer.
    pub(crate) fn into_acknowledgements(self) -> Acknowledgements {
        self.acknowledgements
    }

    /// Sends the records of a block. `name` is that of its source, for messages.
    ///
    /// # Errors
    /// The first record of the block that is invalid or cannot be sent; the records before it are sent.
    pub(crate) async fn send_block(
        &mut self,
        block: &Block,
        name: &str,
        interrupt: &mut Interrupt,
    ) -> Result<Flow, Failure> {
        self.enter(block.source);
        let options = Arc::clone(&self.options);
        let sent_before = self.sent;
        let (mut skipped, mut fault) = (0, None);
        let headers = pairs(&options.headers);
        let mut lines = options.lines(&block.bytes);
        let flow = match &options.format {
            RecordFormat::Line(format) if options.encoder.is_none() => {
                let records = std::iter::from_fn(|| {
                    for line in lines.by_ref() {
                        if is_wide(line) && options.delimiter.is_none() {
                            fault = Some(invalid(BlockError::Wide).hint(WIDE_HINT));
                            break;
                        }
                        match format.split(line) {
                            Ok(key_value) => {
                                let mut record = RecordSlices::from(key_value);
                                record.headers = &headers;
                                return Some(record);
                            }
                            Err(_) if options.skips(line) => skipped += 1,
                            Err(error) => {
                                fault = Some(invalid(error));
                                break;
                            }
                        }
                    }
                    None
                });
                self.send_records(records, interrupt).await
            }
            _ => {
                let mut parsed = Vec::new();
                for line in lines {
                    match options.parse(line) {
                        Ok(record) => parsed.push(record),
                        Err(_) if options.skips(line) => skipped += 1,
                        Err(failure) => {
                            fault = Some(failure);
                            break;
                        }
                    }
                }
                self.send_json(&parsed, &headers, interrupt).await
            }
        };
        let origin = Origin {
            source: name.to_owned(),
            unit: if options.delimiter().ends_with(b"\n") {
                "line"
            } else {
                "record"
            },
            sent_before,
            first_line: self.position.records + self.position.skipped_lines + 1,
            skipped: if skipped == 0 {
                Vec::new()
            } else {
                options.skipped_in(&block.bytes)
            },
        };
        self.acknowledgements.end_block(origin).await;
        let sent = self.sent - sent_before;
        self.position.records += sent;
        let (verdict, failure) = match (flow, fault) {
            (Err(failure), _) => ("failed", failure),
            (Ok(Flow::More), Some(fault)) => ("is invalid", fault),
            (Ok(flow), _) => {
                self.position.skipped_lines += skipped;
                return Ok(flow);
            }
        };
        // `skipped` may include lines after the record, which were read ahead.
        let lines = options.lines(&block.bytes).zip(0..);
        let mut records = lines.filter(|(line, _)| !options.skips(line));
        let index = records.nth(sent as usize).map_or(sent, |(_, index)| index);
        self.position.skipped_lines += index - sent;
        Err(self.locate(name, verdict, failure))
    }

    /// The failure for a source that cannot be read further, after all its blocks were sent.
    pub(crate) fn unreadable(&mut self, unreadable: Unreadable, name: &str) -> Failure {
        self.enter(unreadable.source);
        self.locate(name, "cannot be read", unreadable.failure)
    }

    fn enter(&mut self, source: usize) {
        if source != self.position.source {
            self.position = Position {
                source,
                ..Position::default()
            };
        }
    }

    /// Names the next record in the failure.
    fn locate(&self, name: &str, verdict: &str, failure: Failure) -> Failure {
        let record = self.position.records + 1;
        let place = match self.options.delimiter().ends_with(b"\n") {
            true => format!("line {} of {name}", record + self.position.skipped_lines),
            false => name.to_owned(),
        };
        let message = format!("{place}: record {record} {verdict}: {}", failure.message);
        Failure { message, ..failure }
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

    /// Sends records, with the header for their due time if there is one.
    async fn send_records<'a>(
        &mut self,
        records: impl Iterator<Item = RecordSlices<'a>>,
        interrupt: &mut Interrupt,
    ) -> Result<Flow, Failure> {
        let Some(due) = self.options.due else {
            return self.send_unchanged(records, interrupt).await;
        };
        let rate = self.options.rate;
        let group = rate.map_or(usize::MAX, Rate::burst).min(DATED_AT_ONCE);
        let records: Vec<_> = records.collect();
        for some in records.chunks(group) {
            // The wait for the rate must not use up a part of the delay.
            if let Some(rate) = rate {
                self.wait_until_due(rate, interrupt).await;
            }
            let time = due.at(now()).millis().max(0).to_string();
            let headers: Vec<_> = some
                .iter()
                .map(|one| with_due_time(one.headers, &time))
                .collect();
            let dated = some
                .iter()
                .zip(&headers)
                .map(|(one, headers)| RecordSlices {
                    key: one.key,
                    value: one.value,
                    headers,
                    timestamp: one.timestamp,
                });
            if self.send_unchanged(dated, interrupt).await? == Flow::Enough {
                return Ok(Flow::Enough);
            }
        }
        Ok(Flow::More)
    }

    async fn send_unchanged<'a>(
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
            let (rules, mut doubtful) = (options.rules, None);
            let some = records.by_ref().take(group).take_while(|record| {
                let is_doubtful = rules.may_refuse(record);
                if is_doubtful {
                    doubtful = Some(*record);
                }
                !is_doubtful
            });
            let (topic, partition) = (options.topic.as_str(), options.partition);
            let (pending, error) = match self.producer.enqueue_many(topic, partition, some).await {
                Ok(pending) => (Some(pending), None),
                Err(partly) => (partly.enqueued, Some(partly.error)),
            };
            if let Some(pending) = pending {
                let sent_before = self.sent;
                self.sent += pending.records();
                self.acknowledgements.expect(pending, sent_before).await;
            }
            if let Some(error) = error {
                return Err(error.into());
            }
            if let Some(record) = doubtful {
                self.send_alone(record).await?;
            }
        }
        let enough = options.limit.is_some_and(|limit| self.sent >= limit);
        Ok(if enough { Flow::Enough } else { Flow::More })
    }

    /// Sends a record that the broker may refuse, and waits for the result, so that no later record is stored after an
    /// error.
    async fn send_alone(&mut self, record: RecordSlices<'_>) -> Result<(), Failure> {
        let options = &self.options;
        options.rules.check(&record, options.compression)?;
        // An error applies to a whole batch, so the records before this one must not share it.
        // Failures are reported by the acknowledgements, which have the causes.
        let _ = self.producer.flush().await;
        let (topic, partition) = (options.topic.as_str(), options.partition);
        let enqueued = self.producer.enqueue_many(topic, partition, [record]).await;
        let pending = enqueued.map_err(|partly| partly.error)?;
        let _ = self.producer.flush().await;
        pending.await?;
        self.sent += 1;
        self.acknowledgements.add_acknowledged();
        Ok(())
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

fn invalid(message: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Error, "invalid_input", message.to_string())
}

/// The headers with this due time in place of any other.
fn with_due_time<'a>(headers: &[HeaderPair<'a>], time: &'a str) -> Vec<HeaderPair<'a>> {
    let others = headers.iter().filter(|one| one.0 != NOT_BEFORE).copied();
    others
        .chain([(NOT_BEFORE, Some(time.as_bytes()))])
        .collect()
}

fn pairs(headers: &[HeaderArg]) -> Vec<HeaderPair<'_>> {
    headers
        .iter()
        .map(|one| (one.name.as_str(), one.value.as_deref().map(str::as_bytes)))
        .collect()
}
