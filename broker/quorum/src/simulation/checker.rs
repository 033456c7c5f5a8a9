//! The rules of safety, which hold under any faults.

use std::collections::BTreeMap;

use crate::Applied;
use crate::tests::has_topic;
use crate::types::LogId;

/// What a node's caller has learned.
pub(super) enum Report {
    /// The creation of this topic is committed.
    Acknowledged { topic: u32, index: u64 },
    /// The node has confirmed its leadership. Entries up to `committed` were known when it was asked.
    Confirmed { committed: u64, applied: u64 },
    /// A handler or a call has panicked, which would end a broker.
    Panicked,
}

#[derive(Default)]
pub(super) struct Checker {
    /// The entries that were the last applied one of some node, by index.
    applied: BTreeMap<u64, LogId>,
    /// The topics, by the index of their entry.
    acknowledged: BTreeMap<u64, u32>,
}

impl Checker {
    /// The index of the last entry that was acknowledged.
    pub(super) fn committed(&self) -> u64 {
        self.acknowledged
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }

    pub(super) fn on_report(&mut self, report: &Report) -> Result<(), String> {
        match *report {
            Report::Acknowledged { topic, index } => match self.acknowledged.insert(index, topic) {
                Some(_) => Err(format!("acknowledges a second change as entry {index}")),
                None => Ok(()),
            },
            Report::Confirmed { committed, applied } if applied < committed => Err(format!(
                "confirms its leadership at entry {applied}, although entry {committed} is committed"
            )),
            Report::Confirmed { .. } => Ok(()),
            Report::Panicked => Err("has panicked".to_owned()),
        }
    }

    /// All entries that were ever applied fit into one log.
    pub(super) fn on_applied(&mut self, id: LogId) -> Result<(), String> {
        let before = self.applied.range(..=id.index).next_back();
        let after = self.applied.range(id.index..).next();
        let before = before.filter(|(_, other)| other.leader_id > id.leader_id);
        let after = after.filter(|(_, other)| other.leader_id < id.leader_id);
        if let Some((_, other)) = before.or(after) {
            return Err(format!(
                "has applied entry {id}, which contradicts the committed {other}"
            ));
        }
        self.applied.insert(id.index, id);
        Ok(())
    }

    /// An image has every change that was acknowledged up to its index.
    pub(super) fn check_image(&self, applied: &Applied) -> Result<(), String> {
        let mut due = self.acknowledged.range(..=applied.index);
        match due.find(|(_, topic)| !has_topic(applied, **topic)) {
            Some((index, _)) => Err(format!("lacks the acknowledged change of entry {index}")),
            None => Ok(()),
        }
    }
}
