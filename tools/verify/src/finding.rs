//! Findings of the checks: partition, offset, value, and the operations that contradict each other.

use std::fmt;

use serde::Serialize;

use crate::checks::Check;
use crate::event::Moment;
use crate::history::{History, Listed, Poll, ProcessId, Sighting, TransactionEnd, Write};
use crate::value::ValueId;

/// Findings of one check that are kept. The others are only counted.
const KEPT_MAX: usize = 10;

/// An operation that proves a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// Name of the client.
    pub process: String,
    /// Start in ns since the start of the history.
    pub invoke: Option<Moment>,
    /// End of the operation.
    pub complete: Moment,
    /// The operation and its result.
    pub what: String,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.invoke {
            Some(invoke) => write!(f, "{invoke} - {}", self.complete)?,
            None => write!(f, "{}", self.complete)?,
        }
        write!(f, " {}: {}", self.process, self.what)
    }
}

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The partition, by its number in the history.
    pub partition: u32,
    /// Its topic, and its number in the topic: `orders/2`.
    pub place: String,
    /// The offset, if the finding is about one.
    pub offset: Option<u64>,
    /// The value, if the finding is about one.
    pub value: Option<ValueId>,
    /// Description of the violation.
    pub what: String,
    /// The operations that prove it.
    pub evidence: Vec<Evidence>,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.place)?;
        if let Some(offset) = self.offset {
            write!(f, " offset {offset}")?;
        }
        if let Some(value) = self.value {
            write!(f, " value {value}")?;
        }
        write!(f, ": {}", self.what)
    }
}

/// Runs a check.
pub(crate) fn findings_of(check: &Check, history: &History) -> Findings {
    let mut findings = Findings::default();
    (check.run)(history, &mut findings);
    for finding in &mut findings.kept {
        let (topic, partition) = history.place(finding.partition);
        finding.place = format!("{}/{partition}", topic.name);
    }
    findings
}

/// Collects the findings of one check.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) kept: Vec<Finding>,
    pub(crate) total: u64,
}

impl Findings {
    /// Adds a finding. `finding` is called only if it is kept.
    pub(crate) fn add(&mut self, finding: impl FnOnce() -> Finding) {
        self.total += 1;
        if self.kept.len() < KEPT_MAX {
            self.kept.push(finding());
        }
    }
}

impl Finding {
    pub(crate) fn at(partition: u32, what: impl Into<String>) -> Self {
        Self {
            partition,
            place: String::new(),
            offset: None,
            value: None,
            what: what.into(),
            evidence: Vec::new(),
        }
    }

    pub(crate) fn offset(mut self, offset: u64) -> Self {
        self.offset = Some(offset);
        self
    }

    pub(crate) fn value(mut self, value: impl Into<Option<ValueId>>) -> Self {
        self.value = value.into();
        self
    }

    pub(crate) fn proof(mut self, evidence: Evidence) -> Self {
        self.evidence.push(evidence);
        self
    }

    pub(crate) fn owner(
        self,
        history: &History,
        process: ProcessId,
        from: Moment,
        until: Moment,
    ) -> Self {
        self.proof(Evidence {
            process: history.process(process).to_owned(),
            invoke: Some(from),
            complete: until,
            what: "owned the partition".to_owned(),
        })
    }

    pub(crate) fn transaction(self, history: &History, transaction: &TransactionEnd) -> Self {
        let result = match transaction.kind {
            crate::event::Kind::Ok => "committed",
            crate::event::Kind::Fail => "aborted",
            crate::event::Kind::Info => "ended with an unknown result",
        };
        let values = transaction
            .values
            .iter()
            .map(|(_, value)| value.to_string());
        let values: Vec<String> = values.collect();
        self.proof(Evidence {
            process: history.process(transaction.process).to_owned(),
            invoke: Some(transaction.invoke),
            complete: transaction.complete,
            what: format!("the transaction of {} {result}", values.join(" and ")),
        })
    }

    pub(crate) fn write(mut self, write: &Write) -> Self {
        let outcome = match (write.kind, write.offset) {
            (crate::event::Kind::Ok, Some(offset)) => format!("acknowledged at offset {offset}"),
            (crate::event::Kind::Ok, None) => "acknowledged".to_owned(),
            (crate::event::Kind::Fail, _) => "refused".to_owned(),
            (crate::event::Kind::Info, _) => "in doubt".to_owned(),
        };
        self.evidence.push(Evidence {
            process: format!("producer-{}", write.value.producer()),
            invoke: Some(write.invoke),
            complete: write.complete,
            what: format!("sent {}: {outcome}", write.value),
        });
        self
    }

    pub(crate) fn sighting(mut self, history: &History, offset: u64, seen: &Sighting) -> Self {
        let value = seen
            .value
            .map_or_else(|| "an unknown value".to_owned(), |value| value.to_string());
        self.evidence.push(Evidence {
            process: history.process(seen.process).to_owned(),
            invoke: None,
            complete: seen.complete,
            what: format!("read {value} at offset {offset}"),
        });
        self
    }

    pub(crate) fn poll(mut self, history: &History, poll: &Poll) -> Self {
        let end = poll
            .high_watermark
            .map_or_else(String::new, |end| format!(", end {end}"));
        self.evidence.push(Evidence {
            process: history.process(poll.process).to_owned(),
            invoke: Some(poll.invoke),
            complete: poll.complete,
            what: format!("polled from {} to {}{end}", poll.position, poll.next),
        });
        self
    }

    pub(crate) fn listed(mut self, history: &History, listed: &Listed) -> Self {
        let epoch = listed
            .leader_epoch
            .map_or_else(String::new, |epoch| format!(", leader epoch {epoch}"));
        self.evidence.push(Evidence {
            process: history.process(listed.process).to_owned(),
            invoke: Some(listed.invoke),
            complete: listed.complete,
            what: format!("got {:?} = {}{epoch}", listed.bound, listed.offset),
        });
        self
    }
}
