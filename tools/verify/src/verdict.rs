//! The verdict on a history.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::checks::{CHECKS, Check, longest_stale_fetch};
use crate::event::{AckLevel, JobStep, Kind, Ownership, TopicKind};
use crate::finding::{Finding, Findings, findings_of};
use crate::history::{History, JobEvent, PartitionHistory};
use crate::unavailability::{FaultWindow, Pauses};

/// Result of all checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// No violation, and enough happened to prove it.
    Valid,
    /// At least one violation.
    Invalid,
    /// No violation, but too little happened to prove anything.
    Insufficient,
}

/// Result of one check.
#[derive(Debug, Clone, Serialize)]
pub struct CheckResult {
    /// `H1` and so on, as in the file of the check.
    pub id: &'static str,
    /// Rule that it checks.
    pub name: &'static str,
    /// Reason why the check does not apply to this history.
    pub excused: Option<&'static str>,
    /// Number of violations.
    pub found: u64,
    /// The first violations.
    pub findings: Vec<Finding>,
}

impl CheckResult {
    fn of(check: &Check, history: &History) -> Self {
        let excused = (check.excused)(history);
        let findings = match excused {
            Some(_) => Findings::default(),
            None => findings_of(check, history),
        };
        Self {
            id: check.id,
            name: check.name,
            excused,
            found: findings.total,
            findings: findings.kept,
        }
    }
}

/// The verdict on a history.
#[derive(Debug, Clone, Serialize)]
pub struct Verdict {
    /// Result of all checks.
    pub outcome: Outcome,
    /// Reasons why the history is insufficient.
    pub insufficient: Vec<String>,
    /// Result of each check.
    pub checks: Vec<CheckResult>,
    /// Records sent.
    pub sent: u64,
    /// Records acknowledged.
    pub acked: u64,
    /// Records in doubt.
    pub in_doubt: u64,
    /// Records refused.
    pub refused: u64,
    /// Offsets at which a record was read.
    pub read: u64,
    /// Responses of ListOffsets.
    pub probes: u64,
    /// Reads and probes without a response.
    pub reads_in_doubt: u64,
    /// How often a member of a consumer group got a partition.
    pub assigned: u64,
    /// Acknowledged commits of consumer groups.
    pub commits: u64,
    /// Transfers between accounts that were committed.
    pub transfers: u64,
    /// Records that were copied in transactions.
    pub copied: u64,
    /// Records whose accept a queue has confirmed.
    pub accepted: u64,
    /// Records for which a queue has written a dead letter.
    pub dead_letters: u64,
    /// Offsets of tables that had no record any more when they were last read, because of
    /// compaction.
    pub compacted: u64,
    /// Faults that took effect.
    pub faults: u64,
    /// Longest times without an acknowledgement.
    pub pauses: Pauses,
    /// Longest times without an acknowledgement for each fault.
    pub fault_windows: Vec<FaultWindow>,
    /// For how long the most outdated high watermark in a fetch response had been outdated, in ms.
    /// Not checked, because a new leader may not know the true high watermark yet.
    pub stale_fetch_ms_max: Option<f64>,
}

impl Verdict {
    /// Evaluates a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let checks = CHECKS.iter().map(|check| CheckResult::of(check, history));
        let checks: Vec<CheckResult> = checks.collect();
        let partitions = history.partitions.iter();
        let groups = partitions.clone().flat_map(|p| p.groups.values());
        let changes = groups.clone().flat_map(|group| &group.changes);
        let offsets = groups.flat_map(|group| &group.offsets);
        let transactions = history.transactions.iter();
        let insufficient = insufficient(history);
        let outcome = if checks.iter().any(|check| check.found > 0) {
            Outcome::Invalid
        } else if insufficient.is_empty() {
            Outcome::Valid
        } else {
            Outcome::Insufficient
        };
        Self {
            outcome,
            insufficient,
            checks,
            sent: history.writes().count() as u64,
            acked: writes(history, Kind::Ok),
            in_doubt: writes(history, Kind::Info),
            refused: writes(history, Kind::Fail),
            read: partitions.clone().map(|p| p.sightings.len() as u64).sum(),
            probes: partitions.clone().map(|p| p.listed.len() as u64).sum(),
            reads_in_doubt: history.reads_in_doubt,
            assigned: changes.filter(|c| c.change == Ownership::Assigned).count() as u64,
            commits: offsets.filter(|offset| offset.is_commit).count() as u64,
            transfers: transactions.filter(|t| t.kind == Kind::Ok).count() as u64,
            copied: partitions.clone().map(copied).sum(),
            accepted: jobs(history, JobStep::Accept).count() as u64,
            dead_letters: jobs(history, JobStep::DeadLetter).count() as u64,
            compacted: partitions.map(compacted).sum(),
            faults: history.faults.iter().filter(|f| f.took_effect()).count() as u64,
            pauses: Pauses::of(history),
            fault_windows: FaultWindow::all_of(history),
            stale_fetch_ms_max: longest_stale_fetch(history).map(ms),
        }
    }

    /// All findings with their checks.
    pub fn findings(&self) -> impl Iterator<Item = (&CheckResult, &Finding)> {
        let checks = self.checks.iter();
        checks.flat_map(|check| check.findings.iter().map(move |finding| (check, finding)))
    }

    /// Asserts that the history is valid, for tests.
    ///
    /// # Panics
    /// When the outcome is not [`Outcome::Valid`]; the message lists all findings.
    pub fn expect_valid(&self) {
        assert!(self.outcome == Outcome::Valid, "{self}");
    }
}

fn writes(history: &History, kind: Kind) -> u64 {
    history.writes().filter(|write| write.kind == kind).count() as u64
}

/// The name of the queue, for each record with which this step has succeeded.
fn jobs(history: &History, step: JobStep) -> impl Iterator<Item = &String> {
    let queues = history.partitions.iter().flat_map(|p| &p.jobs);
    queues.flat_map(move |(queue, jobs)| {
        let is_step = move |one: &JobEvent| one.step == step && one.kind == Kind::Ok;
        jobs.values()
            .filter_map(move |events| events.iter().any(is_step).then_some(queue))
    })
}

fn copied(partition: &PartitionHistory) -> u64 {
    match partition.kind {
        TopicKind::Copy => partition.sightings.len() as u64,
        _ => 0,
    }
}

fn compacted(partition: &PartitionHistory) -> u64 {
    let last = partition.finals.last();
    let last = last.filter(|_| partition.kind == TopicKind::Table);
    last.map_or(0, |read| {
        let offsets = read.end.saturating_sub(read.start);
        offsets.saturating_sub(partition.seen_by(read).count() as u64)
    })
}

pub(crate) fn ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

fn insufficient(history: &History) -> Vec<String> {
    let mut reasons = Vec::new();
    let rules = &history.header.rules;
    let sent = history.writes().count() as u64;
    let (acked, in_doubt) = (writes(history, Kind::Ok), writes(history, Kind::Info));
    let least = rules.acked_min.max(1);
    if acked < least {
        let reason = format!("{acked} records were acknowledged, fewer than {least}");
        reasons.push(reason);
    }
    if in_doubt * 2 > sent {
        let reason = format!("{in_doubt} of {sent} records are in doubt, more than half");
        reasons.push(reason);
    }
    if !history.is_complete {
        reasons.push("the history is incomplete: its last event is missing".to_owned());
    }
    let is_read = |partition: &PartitionHistory| {
        let last = partition.last_write();
        let mut finals = partition.finals.iter();
        finals.any(|read| last.is_none_or(|last| last <= read.invoke))
    };
    let unread = history.numbered().filter(|(_, p)| !is_read(p));
    let unread = unread.map(|(number, _)| history.place(number));
    let unread = unread.map(|(topic, p)| format!("{}/{p}", topic.name));
    let unread: Vec<String> = unread.collect();
    if !unread.is_empty() {
        let shown = unread[..unread.len().min(10)].join(", ");
        let count = unread.len();
        reasons.push(format!(
            "{count} partitions were not read to their end after the workload: {shown}"
        ));
    }
    if rules.acks != AckLevel::None && history.partitions.iter().all(|p| p.sightings.is_empty()) {
        reasons.push("no record was read".to_owned());
    }
    for group in history.groups() {
        let partitions = history.partitions.iter();
        let mut of_group = partitions.filter_map(|p| p.groups.get(group));
        if !of_group.any(|group| group.offsets.iter().any(|offset| offset.offset > 0)) {
            reasons.push(format!("group {group} committed nothing"));
        }
    }
    for queue in history.header.topics.iter().flat_map(|topic| &topic.queues) {
        if !jobs(history, JobStep::Accept).any(|name| *name == queue.name) {
            reasons.push(format!("queue {} confirmed no accept", queue.name));
        }
    }
    for wanted in &history.header.faults_wanted {
        let mut faults = history.faults.iter();
        if !faults.any(|fault| fault.took_effect() && fault.fault == *wanted) {
            reasons.push(format!("the requested fault {wanted:?} never happened"));
        }
    }
    reasons
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.outcome)?;
        for reason in &self.insufficient {
            writeln!(f, "insufficient: {reason}")?;
        }
        for check in &self.checks {
            if check.found > 0 {
                writeln!(f, "{} {}: found {}", check.id, check.name, check.found)?;
            }
            for finding in &check.findings {
                writeln!(f, "  {finding}")?;
                for evidence in &finding.evidence {
                    writeln!(f, "    {evidence}")?;
                }
            }
        }
        Ok(())
    }
}
