//! Reads, filters and prints records until the end of the range.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write};
use std::time::Duration;

use futures_util::future::poll_immediate;
use highwater_client::range::{Bounds, OffsetRange, PartitionFacts, Span};
use highwater_client::{Admin, Client, PartitionName, ReadBatch, ReadError, Reader, Start};
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::OffsetSpec;
use tokio::time::sleep;

use super::decoding::Decoding;
use super::printer::{Printer, Style};
use super::{ConsumeArgs, Place, as_member};
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::hangup::Hangup;
use crate::interrupt::Interrupt;
use crate::options::OutputFormat;
use crate::output;
use crate::progress::Progress;
use crate::topic::bounds::{bounds_to, offsets};
use crate::topic::{meant_topic, partitions_of};

/// Time between two looks whether the end is reached, while no records come.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Prints the records.
pub(crate) async fn run(args: &ConsumeArgs) -> Outcome {
    let mut interrupt = Interrupt::listen()?;
    let client = connect(&args.connect).await?;
    if let Some(rack) = &args.rack {
        note_unknown_rack(&client.admin(), rack).await;
    }
    match print_records(args, &client, &mut interrupt).await {
        Err(failure) if failure.exit == Exit::NotFound => {
            Err(match meant_topic(&client, args.topic.as_str()).await {
                Some(topic) => failure.hint(format!("did you mean `{topic}`?")),
                None => failure,
            })
        }
        outcome => outcome,
    }
}

/// A mistyped rack would otherwise go unnoticed, because the leaders serve such a reader.
async fn note_unknown_rack(admin: &Admin, rack: &str) {
    // A user who may not describe the cluster may still read.
    let Ok(cluster) = admin.describe_cluster().await else {
        return;
    };
    let mut brokers = cluster.brokers.iter();
    if !brokers.any(|broker| broker.rack.as_deref() == Some(rack)) {
        output::note(format_args!(
            "no broker is in rack `{rack}`, so the leaders are read: `highwater node list` shows the racks"
        ));
    }
}

async fn print_records(args: &ConsumeArgs, client: &Client, interrupt: &mut Interrupt) -> Outcome {
    if let Some(group) = &args.group {
        return as_member::run(args, group, client, interrupt).await;
    }
    let spans = plan(args, client).await?;
    for span in spans.values().filter(|span| span.missing > 0) {
        let partition = PartitionName::new(args.topic.as_str(), span.partition);
        note_gone(&partition, span.missing, span.position);
    }
    let mut consumption = Consumption::new(args, spans, io::stdout());
    consumption.printer.decoding = Decoding::of(args, client)?;
    consumption.printer.decodes_ahead =
        consumption.printer.decoding.is_some() && args.limit.is_none();
    if consumption.is_done() {
        return Ok(Exit::Ok);
    }
    let mut reader = open_reader(args, client, &consumption.spans).await?;
    let printed = consumption
        .print_all(&mut reader, &args.range, interrupt)
        .await;
    // Also after an error: the records before it are valid.
    let printed = consumption.printer.catch_up(0).await.and(printed);
    consumption.progress.finish();
    let flushed = consumption.printer.flush().map_err(Trouble::from);
    printed.and(flushed).or_else(Trouble::into_result)?;
    Ok(consumption.outcome(args.status(interrupt.is_set() && !consumption.is_done())))
}

/// Says that so many offsets before the start of a partition are skipped.
pub(super) fn note_gone(partition: &PartitionName, records: u64, start: Offset) {
    let verb = if records == 1 { "is" } else { "are" };
    let records = output::count(records, "record");
    output::note(format_args!(
        "note: {partition}: {records} before offset {start} {verb} gone"
    ));
}

fn style(args: &ConsumeArgs) -> Style {
    match (&args.format, args.output) {
        (_, Some(OutputFormat::Json)) => Style::Json,
        (Some(format), _) => Style::Format(format.clone()),
        (None, _) => Style::Value,
    }
}

/// The offsets to read in each partition; partitions without any are omitted.
async fn plan(args: &ConsumeArgs, client: &Client) -> Result<BTreeMap<PartitionId, Span>, Failure> {
    let admin = client.admin();
    let topic = args.topic.as_str();
    let there = admin.describe_topic(topic).await?.partitions.len();
    let partitions = partitions_of(topic, there, &args.partitions)?;
    let bounds = bounds_to(&admin, topic, &partitions, args.end()).await?;
    note_open_transactions(args, &admin, &partitions).await?;
    let at_time = match args.range.from {
        Place::Time(time) => offsets(&admin, topic, &partitions, OffsetSpec::At(time)).await?,
        _ => BTreeMap::new(),
    };
    let spans = bounds.iter().map(|(partition, bounds)| {
        let facts = PartitionFacts {
            partition: *partition,
            bounds: *bounds,
            from_time: at_time.get(partition).copied(),
        };
        (*partition, Span::new(&args.range, args.exit_at_end, &facts))
    });
    Ok(spans.filter(|(_, span)| !span.is_empty()).collect())
}

/// Says so if the command ends at an open transaction, and not at the high watermark.
pub(super) async fn note_open_transactions(
    args: &ConsumeArgs,
    admin: &Admin,
    partitions: &[PartitionId],
) -> Result<(), Failure> {
    let stops_at_end =
        args.exit_at_end || matches!(args.range.until, Some(Place::End | Place::Time(_)));
    if !stops_at_end || args.end() != OffsetSpec::LastStable {
        return Ok(());
    }
    let topic = args.topic.as_str();
    let ends = offsets(admin, topic, partitions, OffsetSpec::Latest).await?;
    // Asked again: records that were appended between two look-ups are no sign of a transaction.
    let stable = offsets(admin, topic, partitions, OffsetSpec::LastStable).await?;
    if stable.iter().any(|(at, end)| ends.get(at) > Some(end)) {
        output::note("an open transaction holds back later records: `highwater txn list` shows it");
    }
    Ok(())
}

async fn open_reader(
    args: &ConsumeArgs,
    client: &Client,
    spans: &BTreeMap<PartitionId, Span>,
) -> Result<Reader, Failure> {
    let mut builder = client
        .reader(args.topic.as_str())
        .retry_timeout(args.connect.timeout)
        .skip_damaged(args.skip_damaged)
        .isolation(args.isolation());
    // Otherwise the reader also finds the partitions that are added.
    if !args.partitions.is_empty() || spans.values().any(|span| span.until.is_some()) {
        builder = builder.partitions(spans.keys().copied());
    }
    if let Some(rack) = &args.rack {
        builder = builder.rack(rack);
    }
    for span in spans.values() {
        let partition = PartitionName::new(args.topic.as_str(), span.partition);
        builder = builder.start_at(partition, Start::Offset(span.position));
    }
    Ok(builder.build().await?)
}

/// State of the command: the rest of the ranges, and the output.
pub(super) struct Consumption<W> {
    spans: BTreeMap<PartitionId, Span>,
    pub(super) printer: Printer<W>,
    pub(super) hangup: Hangup,
    pub(super) progress: Progress,
    pub(super) skip_damaged: bool,
}

/// Reason why the command stops.
pub(super) enum Trouble {
    /// The reader of the output has closed the pipe.
    PipeClosed,
    /// Anything else.
    Failed(Failure),
}

impl Trouble {
    /// A closed pipe is no failure of the command.
    pub(super) fn into_result(self) -> Result<(), Failure> {
        match self {
            Self::PipeClosed => Ok(()),
            Self::Failed(failure) => Err(failure),
        }
    }
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::PipeClosed
        } else {
            Self::Failed(Failure::error(format!("cannot write to stdout: {error}")))
        }
    }
}

impl<W: Write> Consumption<W> {
    pub(super) fn new(args: &ConsumeArgs, spans: BTreeMap<PartitionId, Span>, output: W) -> Self {
        Self {
            spans,
            printer: Printer::new(style(args), output, io::stdout().is_terminal(), args.limit),
            hangup: Hangup::of_stdout(),
            progress: if io::stdout().is_terminal() {
                Progress::hidden()
            } else {
                Progress::bytes(None)
            },
            skip_damaged: args.skip_damaged,
        }
    }

    /// Applies a range without an end to a partition that has none yet, as if the partition were empty.
    pub(super) fn add_partition(&mut self, partition: PartitionId, range: &OffsetRange) {
        let facts = PartitionFacts {
            partition,
            bounds: Bounds {
                start: Offset::ZERO,
                end: Offset::ZERO,
            },
            from_time: None,
        };
        let span = || Span::new(range, false, &facts);
        self.spans.entry(partition).or_insert_with(span);
    }

    async fn print_all(
        &mut self,
        reader: &mut Reader,
        range: &OffsetRange,
        interrupt: &mut Interrupt,
    ) -> Result<(), Trouble> {
        // All spans have an end or none has, so one pass over the partitions serves the whole loop.
        let has_end = self.spans.values().any(|span| span.until.is_some());
        while !self.is_done() && !interrupt.is_set() {
            let batch = {
                let mut next = std::pin::pin!(reader.next_batch());
                match poll_immediate(next.as_mut()).await {
                    Some(batch) => Some(batch),
                    None if !self.printer.ahead.is_empty() => {
                        // Only the oldest: the next batch may arrive meanwhile.
                        self.printer.catch_up(self.printer.ahead.len() - 1).await?;
                        continue;
                    }
                    None => {
                        // No record is available: print the buffer before waiting for more.
                        self.printer.flush()?;
                        tokio::select! {
                            biased;
                            () = interrupt.wait() => return Ok(()),
                            batch = next => Some(batch),
                            () = self.hangup.wait() => return Err(Trouble::PipeClosed),
                            () = sleep(LOOK_EVERY), if has_end => None,
                        }
                    }
                }
            };
            let Some(batch) = batch else {
                self.end_where_read(reader);
                continue;
            };
            let (partition, is_done) = match batch {
                Ok(Some(batch)) => {
                    if !has_end {
                        self.add_partition(batch.partition(), range);
                    }
                    let partition = PartitionName::new(batch.topic().as_str(), batch.partition());
                    (partition, self.print_batch(&batch).await?)
                }
                Ok(None) => break,
                Err(ReadError::OffsetOutOfRange {
                    topic,
                    partition,
                    requested,
                    start,
                    ..
                }) if requested < start => {
                    let span = self.spans.get(&partition);
                    let is_done = span.is_some_and(|span| span.is_done_at(start));
                    let partition = PartitionName::new(topic.as_str(), partition);
                    note_gone(&partition, start.records_since(requested), start);
                    let sought = reader.seek(&partition, start);
                    sought.map_err(|error| Trouble::Failed(error.into()))?;
                    (partition, is_done)
                }
                Err(error) => self.skip(reader, error)?,
            };
            if is_done {
                self.spans.remove(&partition.partition);
                reader.pause([&partition]);
            }
        }
        Ok(())
    }

    /// Ends the partitions in which the reader has passed the end without another record: the last batch before it may be
    /// the marker of a transaction, or was aborted.
    fn end_where_read(&mut self, reader: &mut Reader) {
        let is_read = |(partition, next): &(PartitionName, Offset)| {
            let span = self.spans.get(&partition.partition);
            span.is_some_and(|span| span.is_done_at(*next))
        };
        let read: Vec<_> = reader.positions().into_iter().filter(is_read).collect();
        for (partition, _) in &read {
            self.spans.remove(&partition.partition);
        }
        reader.pause(read.iter().map(|(partition, _)| partition));
    }

    /// Continues after a damaged batch if the user requested that; returns its partition, and
    /// whether it is done.
    fn skip(&self, reader: &Reader, error: ReadError) -> Result<(PartitionName, bool), Trouble> {
        let (ReadError::CorruptBatch {
            topic,
            partition,
            offset,
            ..
        }
        | ReadError::UnreadableBatch {
            topic,
            partition,
            offset,
            ..
        }) = &error
        else {
            return Err(Trouble::Failed(error.into()));
        };
        let span = self.spans.get(partition);
        let partition = PartitionName::new(topic.as_str(), *partition);
        let next = reader.positions().get(&partition).copied();
        let Some(next) = next.filter(|next| self.skip_damaged && next > offset) else {
            return Err(Trouble::Failed(error.into()));
        };
        output::note(format_args!("skipped up to offset {next}: {error}"));
        Ok((partition, span.is_some_and(|span| span.is_done_at(next))))
    }

    /// Prints the requested records of a batch; returns whether its partition is done.
    pub(super) async fn print_batch(&mut self, batch: &ReadBatch) -> Result<bool, Trouble> {
        // A batch that was fetched ahead may follow after the partition is done.
        let Some(span) = self.spans.get(&batch.partition()).copied() else {
            return Ok(false);
        };
        self.printer.print_batch(batch, span).await?;
        self.progress
            .advance(batch.raw().len() as u64, self.printer.printed);
        Ok(span.is_done_at(batch.next_offset()))
    }

    pub(super) fn outcome(&self, exit: Exit) -> Exit {
        let has_failed = self.printer.decoding.iter().any(|one| one.has_failed);
        if has_failed { Exit::Error } else { exit }
    }

    fn is_done(&self) -> bool {
        self.printer.left == 0 || self.spans.is_empty()
    }
}
