//! The application of the checks to a snapshot.

use std::fmt;
use std::time::Duration;

use highwater_client::{NodeId, PartitionName};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::check::{Check, Evaluator, Seen, Severity};
use crate::checks::checks;
use crate::fixes::{Fix, fixes};
use crate::snapshot::{ClusterSnapshot, Gap, Part};

/// Number of subjects that a finding keeps.
const SUBJECTS_MAX: usize = 20;

/// A broker notes its counters once a minute, so their window is up to a minute longer than `Reading::RECENT`.
const OUTLASTS: &str = " Once its cause is gone, the finding ends within 11 minutes.";

/// The thing that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// A broker.
    Broker(NodeId),
    /// A topic.
    Topic(String),
    /// A partition.
    Partition(PartitionName),
    /// A consumer group.
    Group(String),
    /// A queue.
    Queue(String),
    /// A transactional id.
    Transaction(String),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Broker(node) => write!(f, "broker {node}"),
            Self::Partition(name) => name.fmt(f),
            Self::Topic(name) | Self::Group(name) | Self::Queue(name) | Self::Transaction(name) => {
                f.write_str(name)
            }
        }
    }
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let object = match self {
            Self::Cluster => json!({ "kind": "cluster" }),
            Self::Broker(node) => json!({ "kind": "broker", "node_id": node }),
            Self::Topic(name) => json!({ "kind": "topic", "name": name }),
            Self::Partition(name) => json!({ "kind": "partition", "name": name.to_string() }),
            Self::Group(name) => json!({ "kind": "group", "name": name }),
            Self::Queue(name) => json!({ "kind": "queue", "name": name }),
            Self::Transaction(name) => json!({ "kind": "transaction", "name": name }),
        };
        object.serialize(serializer)
    }
}

/// All cases of one check's condition in a snapshot.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The check.
    pub check: &'static Check,
    /// That of the check, or a note if the condition may be passing.
    pub severity: Severity,
    /// The first 20 subjects.
    pub subjects: Vec<Subject>,
    /// The number of all subjects.
    pub count: usize,
    /// Sentences with the observed names and numbers. Clients choose some of these names.
    pub evidence: String,
    /// What to do.
    pub remedy: String,
    /// The command to begin with, quoted for a shell.
    pub command: Option<String>,
    /// The commands that cure the first 20 subjects, if there are such commands.
    pub fixes: Vec<Fix>,
    /// For how long the condition has lasted, if that is known.
    pub since: Option<Duration>,
}

impl Finding {
    /// The command to begin with, unless it is one of the fixes.
    #[must_use]
    pub fn first_command(&self) -> Option<&str> {
        let command = self.command.as_deref()?;
        let is_fix = self.fixes.iter().any(|fix| fix.command == command);
        (!is_fix).then_some(command)
    }

    /// A sentence to follow the fixes, if they leave subjects out.
    #[must_use]
    pub fn fixes_left_out(&self) -> Option<String> {
        let (shown, all) = (self.subjects.len(), self.count);
        (shown < all && !self.fixes.is_empty())
            .then(|| format!("These commands are for the first {shown} of {all}."))
    }
}

impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let object = json!({
            "code": self.check.code,
            "severity": self.severity,
            "title": self.check.title,
            "subjects": self.subjects,
            "count": self.count,
            "evidence": self.evidence,
            "remedy": self.remedy,
            "command": self.command,
            "fixes": self.fixes,
            "since_seconds": self.since.map(|since| since.as_secs()),
        });
        object.serialize(serializer)
    }
}

/// The findings of all checks, the most severe first.
#[must_use]
pub fn findings(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let found = checks().filter_map(|check| {
        let mut seen = apply(check, snapshot).ok()??;
        let count = seen.subjects.len();
        seen.subjects.truncate(SUBJECTS_MAX);
        let mut remedy = seen.remedy.unwrap_or(check.remedy).replace('`', "");
        if matches!(check.evaluator, Evaluator::Recent(_)) {
            remedy += OUTLASTS;
        }
        Some(Finding {
            check,
            severity: match check.evaluator {
                Evaluator::Passing(_) => Severity::Note,
                _ => check.severity,
            },
            fixes: fixes(check.code, &seen.subjects, snapshot),
            subjects: seen.subjects,
            count,
            evidence: seen.evidence,
            remedy,
            command: seen.command.or(check.command.map(str::to_owned)),
            since: seen.since,
        })
    });
    let mut found: Vec<Finding> = found.collect();
    found.sort_by_key(|finding| finding.severity);
    found
}

/// The checks for which a part of the snapshot is missing, with the reason. Parts outside the scope do not count.
#[must_use]
pub fn unchecked(snapshot: &ClusterSnapshot) -> Vec<(&'static Check, String)> {
    let without_loads = snapshot.loads_gap().map(|gap| gap.to_string());
    let reasons = checks().filter_map(|check| {
        let reason = match (apply(check, snapshot), &check.evaluator) {
            (Err(Gap::NotRequested), _) => None,
            (Err(gap), _) => Some(gap.to_string()),
            (Ok(_), Evaluator::Broker(_) | Evaluator::Passing(_) | Evaluator::Recent(_)) => {
                without_loads.clone()
            }
            (Ok(_), _) => None,
        };
        Some((check, reason?))
    });
    reasons.collect()
}

pub(crate) fn apply(check: &Check, snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    match check.evaluator {
        Evaluator::ClusterSnapshot(evaluator) => evaluator(snapshot),
        Evaluator::Broker(evaluator)
        | Evaluator::Passing(evaluator)
        | Evaluator::Recent(evaluator) => {
            snapshot.require_loads()?;
            let readings = snapshot.readings();
            let cases =
                readings.filter_map(|(node, one)| Some(Seen::broker(node, &evaluator(one)?)));
            Ok(Seen::fold(cases))
        }
        Evaluator::AlertOnly => Err(Gap::NotRequested),
    }
}
