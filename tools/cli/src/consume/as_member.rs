//! `highwater consume --group`: prints records as a member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use futures_util::future::poll_immediate;
use highwater_client::{
    Admin, Client, Commit, ConsumeError, Consumer, GroupState, PartitionName, ReadBatch, ReadError,
    Start,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use tokio::time::{Instant, sleep};

use super::run::{Consumption, Trouble, note_gone, note_open_transactions};
use super::{CommitWhen, ConsumeArgs, OffsetRange, Place};
use crate::exit::{Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::output;

const INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two looks whether the end is reached.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time for the last commit.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);

/// Prints the records.
pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    client: &Client,
    interrupt: &mut Interrupt,
) -> Outcome {
    let topic = args.topic.as_str();
    let start = start(args)?;
    let decoding = super::decoding::Decoding::of(args, client)?;
    let commit = match args.commit {
        CommitWhen::Interval => Commit::Every(INTERVAL),
        CommitWhen::Each | CommitWhen::End | CommitWhen::Never => Commit::Manual,
    };
    let ends = client.admin().list_offsets(topic, args.end()).await?;
    let partitions: Vec<_> = ends.iter().map(|end| end.partition).collect();
    note_open_transactions(args, &client.admin(), &partitions).await?;
    let named = |partition| PartitionName::new(topic, partition);
    let ends = ends.into_iter();
    let ends = ends.filter_map(|end| Some((named(end.partition), end.offset?)));
    let builder = client.consumer(group).topics([topic]).start(start);
    let mut builder = builder
        .commit(commit)
        .isolation(args.isolation())
        .skip_damaged(args.skip_damaged)
        .retry_timeout(args.connect.timeout);
    if let Some(rack) = &args.rack {
        builder = builder.rack(rack);
    }
    let consumer = builder.build().await?;
    let mut member = Member {
        consumption: Consumption::new(args, BTreeMap::new(), io::stdout()),
        consumer,
        admin: client.admin(),
        unflushed: BTreeMap::new(),
        commit: args.commit,
        ends: args.exit_at_end.then(|| ends.collect()),
        behind: BTreeSet::new(),
        looked: Instant::now(),
    };
    member.consumption.printer.decoding = decoding;
    let printed = member.print_all(interrupt).await;
    let is_cut_short = interrupt.is_set() && member.consumption.printer.left > 0;
    member.consumption.progress.finish();
    let flushed = member.flush().await;
    let closed = member.consumer.close(CLOSE_WITHIN).await;
    printed.and(flushed).or_else(Trouble::into_result)?;
    closed?;
    Ok(member.consumption.outcome(args.status(is_cut_short)))
}

/// The position in partitions without a committed offset.
fn start(args: &ConsumeArgs) -> Result<Start, Failure> {
    if args.range.until.is_some() {
        let message = "a group has no last record: write only one position after -o";
        return Err(Failure::usage(message));
    }
    Ok(match args.range.from {
        Place::Start => Start::Beginning,
        Place::End => Start::End,
        Place::Exact(offset) => Start::Offset(offset),
        Place::BeforeEnd(records) => Start::FromEnd(records),
        Place::Time(time) => Start::Time(time),
        Place::AfterStart(_) => {
            return Err(Failure::usage("-o +N cannot be used with --group"));
        }
    })
}

struct Member<W> {
    consumption: Consumption<W>,
    consumer: Consumer,
    admin: Admin,
    /// What was printed last in each partition, until it is written.
    unflushed: BTreeMap<PartitionId, ReadBatch>,
    commit: CommitWhen,
    /// With `--exit-at-end`, where partitions ended when the command started.
    ends: Option<BTreeMap<PartitionName, Offset>>,
    /// The partitions that were before their ends at the last look, and whose batches have not got there since.
    behind: BTreeSet<PartitionName>,
    looked: Instant,
}

impl<W: Write> Member<W> {
    async fn print_all(&mut self, interrupt: &mut Interrupt) -> Result<(), Trouble> {
        while self.consumption.printer.left > 0 && !interrupt.is_set() && !self.is_at_end().await? {
            let batch = {
                let mut next = std::pin::pin!(self.consumer.next_batch());
                match poll_immediate(next.as_mut()).await {
                    Some(batch) => Some(batch),
                    None if !self.unflushed.is_empty() => None,
                    None => tokio::select! {
                        biased;
                        () = interrupt.wait() => return Ok(()),
                        batch = next => Some(batch),
                        () = self.consumption.hangup.wait() => return Err(Trouble::PipeClosed),
                        // There may be nothing to read up to the end.
                        () = sleep(LOOK_EVERY), if self.ends.is_some() => None,
                    },
                }
            };
            match batch {
                // No record is available: write what there is before waiting for more.
                None => {
                    self.behind.clear();
                    self.flush().await?;
                }
                Some(Ok(Some(batch))) => self.print(batch).await?,
                Some(Ok(None)) => return Ok(()),
                Some(Err(ConsumeError::Read(
                    error @ (ReadError::CorruptBatch { .. } | ReadError::UnreadableBatch { .. }),
                ))) if self.consumption.skip_damaged => {
                    output::note(format_args!("skipped: {error}"));
                }
                Some(Err(ConsumeError::Read(ReadError::OffsetOutOfRange {
                    topic,
                    partition,
                    requested,
                    start,
                    ..
                }))) if requested < start => {
                    let partition = PartitionName::new(topic.as_str(), partition);
                    // If the partition has just gone to another member, that one reports the gap.
                    if self.consumer.seek(&partition, start).is_ok() {
                        note_gone(&partition, start.records_since(requested), start);
                    }
                }
                Some(Err(error)) => return Err(Trouble::Failed(error.into())),
            }
        }
        Ok(())
    }

    async fn print(&mut self, batch: ReadBatch) -> Result<(), Trouble> {
        let partition = batch.partition();
        if let Some(ends) = &self.ends {
            let name = PartitionName::new(batch.topic().as_str(), partition);
            if batch.next_offset() >= ends.get(&name).copied().unwrap_or_default() {
                self.behind.remove(&name);
            }
        }
        // The group knows which records are wanted.
        let everything = OffsetRange {
            from: Place::Start,
            until: None,
        };
        self.consumption.add_partition(partition, &everything);
        self.consumption.print_batch(&batch).await?;
        let printed = match self.consumption.printer.left {
            0 => batch.up_to(self.consumption.printer.reached),
            _ => batch,
        };
        self.unflushed.insert(partition, printed);
        match self.commit {
            CommitWhen::Each => self.flush().await,
            CommitWhen::Interval | CommitWhen::End | CommitWhen::Never => Ok(()),
        }
    }

    /// Writes what was printed. Only then it is committed.
    async fn flush(&mut self) -> Result<(), Trouble> {
        self.consumption.printer.flush()?;
        for batch in std::mem::take(&mut self.unflushed).into_values() {
            match self.commit {
                CommitWhen::Never => {}
                CommitWhen::Interval | CommitWhen::End => {
                    self.consumer.mark(&batch);
                }
                CommitWhen::Each => match self.consumer.commit(&batch).await {
                    // Another member prints the records again.
                    Ok(()) | Err(ConsumeError::Lost { .. }) => {}
                    Err(error) => return Err(Trouble::Failed(error.into())),
                },
            }
        }
        Ok(())
    }

    /// Whether everything is read that was there when the command started, in the partitions of this member.
    async fn is_at_end(&mut self) -> Result<bool, Trouble> {
        let Some(ends) = &self.ends else {
            return Ok(false);
        };
        // A look goes through all partitions, which costs too much for every batch. It is still needed now and then, because
        // a partition can end with the marker of a transaction, or move to another member.
        if !self.behind.is_empty() && self.looked.elapsed() < LOOK_EVERY {
            return Ok(false);
        }
        let owned = self.consumer.partitions();
        if owned.is_empty() {
            return self.is_left_out().await;
        }
        let positions = self.consumer.positions();
        let is_read = |partition: &PartitionName| {
            let end = ends.get(partition).copied().unwrap_or_default();
            positions.get(partition).is_some_and(|next| *next >= end)
        };
        self.behind = owned.into_iter().filter(|one| !is_read(one)).collect();
        self.looked = Instant::now();
        Ok(self.behind.is_empty())
    }

    /// Whether other members have all partitions, so that this one has nothing to wait for.
    async fn is_left_out(&self) -> Result<bool, Trouble> {
        match self.admin.describe_group(self.consumer.group()).await {
            Ok(group) => {
                let id = self.consumer.member_id();
                let own = group.members.iter().find(|member| member.id == id);
                let owns_nothing = own.is_some_and(|own| own.partitions.is_empty());
                Ok(group.state == GroupState::Stable && owns_nothing)
            }
            // The member has to join again.
            Err(error) if error.broker_code() == Some(ErrorCode::GroupNotFound) => Ok(false),
            Err(error) => Err(Trouble::Failed(error.into())),
        }
    }
}
