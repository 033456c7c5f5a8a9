//! The events in virtual time. Events at the same time are handled in the order in which they were scheduled, so that
//! every run is repeatable.

use std::collections::BTreeMap;

use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::CoordinatorKind;
use highwater_replica::following::FetcherKind;

use crate::message::Envelope;

/// An event.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A message arrives.
    Deliver(Box<Envelope>),
    /// A timer of a process. It has no effect after that incarnation has ended.
    Timer {
        node: usize,
        life: u64,
        timer: Timer,
    },
    /// A client takes its next step.
    Client(usize),
    /// A machine that was down starts, with its broker.
    Start(usize),
    /// A majority has stored an entry of the metadata log.
    Committed { number: u64 },
    /// The voters check whether there is a leader.
    Quorum,
    /// A fault, and the mean time until the next one of its kind, in ms.
    Fault(Fault, u64),
    /// Cut links are restored.
    Mend(u64),
}

impl Event {
    /// Whether this is the routine of peer leases or probes, which is frequent, and changes neither a replica nor a coordinator.
    pub(crate) fn is_of_peer_leases(&self) -> bool {
        match self {
            Self::Deliver(envelope) => envelope.body.is_of_pings(),
            Self::Timer { timer, .. } => {
                matches!(timer, Timer::Ping | Timer::Suspects | Timer::DiskProbe(_))
            }
            _ => false,
        }
    }
}

/// A timer of a process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Timer {
    Heartbeat,
    /// A round of pings.
    Ping,
    /// The controller looks for silent brokers.
    Suspects,
    /// A round of probes.
    Probes,
    /// The sync of the probe file that began at this time may have ended.
    DiskProbe(u64),
    IsrTick,
    /// The disk has completed the requested operations.
    Disk,
    /// Periodic sync of pending data.
    Housekeeping,
    /// New metadata may arrive.
    Metadata,
    /// The broker takes its roles in the newest metadata.
    Roles,
    /// Time for this kind of fetcher to fetch from this leader.
    Fetch(usize, FetcherKind),
    /// The disk has the backlog that this kind of fetcher has fetched from this leader.
    WrittenBack(usize, FetcherKind),
    /// A waiting fetch checks again for records.
    Poll(u64),
    /// The response to a call has timed out.
    Overdue(u64),
    /// ISR proposals may be sent.
    Propose,
    Register,
    ReportDeath,
    /// The controller's own work.
    PeriodicWork,
    /// A clean shutdown has timed out.
    StopAnyway,
    /// The cleaner takes its next step.
    Clean,
    /// Coordinators do what is due.
    Coordinators,
    /// The next step of loading a coordinator.
    Load(CoordinatorKind, PartitionId),
    /// The coordinator of a transaction is asked again to add a partition.
    Verify(u64),
    /// Tier tasks do what is due.
    Tier,
    /// A step of tiered storage waits no longer for this call.
    TierWait(u64),
    /// The queue does what is due.
    Queue,
    /// The queue waits no longer for this call.
    QueuePendingRpc(u64),
}

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Crash,
    Copy,
    Power,
    Outage,
    Pause,
    Cut,
    Controller,
    Move,
    Minimum,
    Election,
    Stop,
    SyncFailure,
    Trim,
    Delete,
    Settings,
    Exile,
    GiveUp,
    Strand,
    Handover,
    Isolate,
    Lone,
    StoreOutage,
    Tiering,
    Clock,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    events: BTreeMap<(u64, u64), Event>,
    next: u64,
}

impl Schedule {
    pub(crate) fn at(&mut self, time: u64, event: Event) {
        self.next += 1;
        self.events.insert((time, self.next), event);
    }

    /// The next event and its time.
    pub(crate) fn pop(&mut self) -> Option<(u64, Event)> {
        let ((time, _), event) = self.events.pop_first()?;
        Some((time, event))
    }
}
