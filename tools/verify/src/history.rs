//! The events in the compact form that the checks need: 48 bytes per record sent, about 70 per
//! record read (however many readers have seen it), 120 per poll of a following or probing reader,
//! 64 per response of ListOffsets, 80 per transfer between accounts, about 250 per record in a queue.

mod partition;

use std::collections::{BTreeSet, HashMap};

use thiserror::Error;

use crate::event::{Event, Header, Kind, Moment, Op, Phase, Topic};
use crate::value::{Seen, ValueId};
pub use partition::{
    Described, FinalRead, GroupHistory, GroupOffset, JobEvent, Listed, OwnerChange,
    PartitionHistory, Poll, Sighting, Write,
};

/// Most partitions of a history.
const PARTITIONS_MAX: u64 = 100_000;

/// Reason why an event cannot be part of a history.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The topics do not have the partition.
    #[error("the topics have {partitions} partitions, no partition {partition}")]
    UnknownPartition {
        /// The partition.
        partition: u32,
        /// Number of partitions of all topics.
        partitions: usize,
    },
    /// The header has an invalid number of partitions.
    #[error("{partitions} partitions are not between 1 and {PARTITIONS_MAX}")]
    PartitionCount {
        /// Number in the header.
        partitions: u64,
    },
    /// A response is earlier than its request.
    #[error("an operation completes at {complete}, before it is invoked at {invoke}")]
    BackInTime {
        /// Time of the request.
        invoke: Moment,
        /// Time of the response.
        complete: Moment,
    },
}

/// A process, as a small number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(u32);

/// A fault was installed or lifted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Kind of fault.
    pub fault: String,
    /// Target of the fault.
    pub target: String,
    /// Installed or lifted.
    pub phase: Phase,
    /// The change took effect after this moment.
    pub invoke: Moment,
    /// The change was in effect from this moment on.
    pub complete: Moment,
    /// Whether the change succeeded.
    pub kind: Kind,
}

impl Fault {
    /// Whether this installed a fault, and succeeded.
    pub(crate) fn took_effect(&self) -> bool {
        self.phase == Phase::Installed && self.kind == Kind::Ok
    }
}

/// A transaction that ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionEnd {
    /// The client.
    pub process: ProcessId,
    /// When the end was requested.
    pub invoke: Moment,
    /// When the client knew the result.
    pub complete: Moment,
    /// Committed, aborted or unknown.
    pub kind: Kind,
    /// The values that it wrote, with their partitions.
    pub values: Vec<(u32, ValueId)>,
}

/// A history in the form that the checks use.
#[derive(Debug, Clone)]
pub struct History {
    /// Description of the history.
    pub header: Header,
    /// Partitions by number.
    pub partitions: Vec<PartitionHistory>,
    /// Transactions, in the order of their results.
    pub transactions: Vec<TransactionEnd>,
    /// Faults, in order.
    pub faults: Vec<Fault>,
    /// When all faults were lifted, if the history says so.
    pub settled: Option<Moment>,
    /// Whether it contains every operation that was started.
    pub is_complete: bool,
    /// Reads and probes without a response.
    pub reads_in_doubt: u64,
    processes: Vec<String>,
    process_ids: HashMap<String, ProcessId>,
}

impl History {
    /// An empty history.
    ///
    /// # Errors
    /// [`HistoryError::PartitionCount`].
    pub fn new(header: Header) -> Result<Self, HistoryError> {
        let topics = header.topics.iter();
        let partitions = topics.map(|topic| u64::from(topic.partitions)).sum();
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            return Err(HistoryError::PartitionCount { partitions });
        }
        let of_topic =
            |topic: &Topic| vec![PartitionHistory::new(topic.kind); topic.partitions as usize];
        Ok(Self {
            partitions: header.topics.iter().flat_map(of_topic).collect(),
            header,
            transactions: Vec::new(),
            faults: Vec::new(),
            settled: None,
            is_complete: false,
            reads_in_doubt: 0,
            processes: Vec::new(),
            process_ids: HashMap::new(),
        })
    }

    /// Builds a history from events.
    ///
    /// # Errors
    /// [`HistoryError`] of the first invalid event.
    pub fn of(
        header: Header,
        events: impl IntoIterator<Item = Event>,
    ) -> Result<Self, HistoryError> {
        let mut history = Self::new(header)?;
        for event in events {
            history.add(event)?;
        }
        Ok(history)
    }

    /// The name of a process.
    #[must_use]
    pub fn process(&self, id: ProcessId) -> &str {
        &self.processes[id.0 as usize]
    }

    /// The partitions with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (u32, &PartitionHistory)> {
        (0u32..).zip(&self.partitions)
    }

    /// The topic of a partition, and the partition's number in it.
    ///
    /// # Panics
    /// When the history has no such partition.
    #[must_use]
    pub fn place(&self, partition: u32) -> (&Topic, u32) {
        let mut number = partition;
        for topic in &self.header.topics {
            if number < topic.partitions {
                return (topic, number);
            }
            number -= topic.partitions;
        }
        panic!("the history has no partition {partition}");
    }

    /// The consumer groups.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        let topics = self.header.topics.iter();
        topics.flat_map(|topic| topic.groups.iter().map(String::as_str))
    }

    /// The processes that were members of a group.
    #[must_use]
    pub fn members(&self, group: &str) -> BTreeSet<ProcessId> {
        let of_group = self.partitions.iter().filter_map(|p| p.groups.get(group));
        let changes = of_group.flat_map(|group| &group.changes);
        changes.map(|change| change.process).collect()
    }

    /// All records that were sent.
    pub fn writes(&self) -> impl Iterator<Item = &Write> {
        self.partitions.iter().flat_map(|p| &p.writes)
    }

    /// Adds an event.
    ///
    /// # Errors
    /// [`HistoryError`]; the history is then unchanged.
    pub fn add(&mut self, event: Event) -> Result<(), HistoryError> {
        let (invoke, complete, kind, op) = (event.invoke, event.complete, event.kind, event.op);
        if complete < invoke {
            return Err(HistoryError::BackInTime { invoke, complete });
        }
        if let Some(partition) = op.partition()
            && partition as usize >= self.partitions.len()
        {
            return Err(HistoryError::UnknownPartition {
                partition,
                partitions: self.partitions.len(),
            });
        }
        let is_read = matches!(
            op,
            Op::Poll { .. }
                | Op::ListOffsets { .. }
                | Op::Describe { .. }
                | Op::FinalRead { .. }
                | Op::Committed { .. }
        );
        if is_read && kind != Kind::Ok {
            self.reads_in_doubt += 1;
            return Ok(());
        }
        let process = self.intern(event.process);
        match op {
            Op::Send {
                partition,
                value,
                row,
                offset,
                error: _,
            } => {
                let partition = self.partition(partition);
                partition.rows.extend(row.map(|row| (value, row)));
                partition.writes.push(Write {
                    value,
                    invoke,
                    complete,
                    kind,
                    offset,
                });
            }
            Op::Poll {
                partition,
                purpose,
                position,
                next,
                seek,
                high_watermark,
                leader_epoch,
                records,
            } => {
                let poll = Poll {
                    process,
                    purpose,
                    invoke,
                    complete,
                    position,
                    next,
                    seek,
                    high_watermark,
                    jump: None,
                };
                self.partitions[partition as usize].add_poll(poll, leader_epoch, records);
            }
            Op::ListOffsets {
                partition,
                bound,
                offset: Some(offset),
                leader_epoch,
            } => self.partition(partition).listed.push(Listed {
                process,
                invoke,
                complete,
                bound,
                offset,
                leader_epoch,
            }),
            Op::Describe {
                partition,
                leader,
                replicas,
                isr,
            } => self.partition(partition).described.push(Described {
                complete,
                leader,
                replicas,
                isr,
            }),
            Op::Fault {
                fault,
                target,
                phase,
            } => self.faults.push(Fault {
                fault,
                target,
                phase,
                invoke,
                complete,
                kind,
            }),
            Op::Settle => self.settled = Some(complete),
            Op::FinalRead {
                partition,
                start,
                end,
            } => self.partition(partition).finals.push(FinalRead {
                process,
                invoke,
                complete,
                start,
                end,
            }),
            Op::Transaction { values } => self.transactions.push(TransactionEnd {
                process,
                invoke,
                complete,
                kind,
                values,
            }),
            Op::Owner {
                partition,
                group,
                change,
            } => self.group(partition, group).changes.push(OwnerChange {
                process,
                invoke,
                complete,
                change,
            }),
            // Others may take effect at any time, or never.
            Op::Commit {
                partition,
                group,
                offset,
            } if kind == Kind::Ok => self.group(partition, group).offsets.push(GroupOffset {
                process,
                invoke,
                complete,
                offset,
                is_commit: true,
            }),
            Op::Commit { .. } | Op::ListOffsets { offset: None, .. } => {}
            Op::Committed {
                partition,
                group,
                offset,
            } => self.group(partition, group).offsets.push(GroupOffset {
                process,
                invoke,
                complete,
                offset: offset.unwrap_or_default(),
                is_commit: false,
            }),
            Op::Job {
                partition,
                queue,
                offset,
                value,
                step,
            } => {
                let value = match value {
                    Seen::Value(value) => Some(value),
                    Seen::Damaged(_) => None,
                };
                let jobs = self.partition(partition).jobs.entry(queue).or_default();
                jobs.entry(offset).or_default().push(JobEvent {
                    process,
                    invoke,
                    complete,
                    kind,
                    value,
                    step,
                });
            }
            Op::End => self.is_complete = true,
        }
        Ok(())
    }

    fn partition(&mut self, partition: u32) -> &mut PartitionHistory {
        &mut self.partitions[partition as usize]
    }

    fn group(&mut self, partition: u32, group: String) -> &mut GroupHistory {
        self.partition(partition).groups.entry(group).or_default()
    }

    fn intern(&mut self, name: String) -> ProcessId {
        if let Some(id) = self.process_ids.get(&name) {
            return *id;
        }
        let id = ProcessId(u32::try_from(self.processes.len()).unwrap_or(u32::MAX));
        self.processes.push(name.clone());
        self.process_ids.insert(name, id);
        id
    }
}

impl Op {
    /// The partition of the operation, if it has one; of several, the last one.
    #[must_use]
    pub fn partition(&self) -> Option<u32> {
        match self {
            Self::Send { partition, .. }
            | Self::Poll { partition, .. }
            | Self::ListOffsets { partition, .. }
            | Self::Describe { partition, .. }
            | Self::FinalRead { partition, .. }
            | Self::Owner { partition, .. }
            | Self::Job { partition, .. }
            | Self::Commit { partition, .. }
            | Self::Committed { partition, .. } => Some(*partition),
            Self::Transaction { values } => values.iter().map(|(partition, _)| *partition).max(),
            Self::Fault { .. } | Self::Settle | Self::End => None,
        }
    }
}
