//! The form of a check: one condition, with its test on a snapshot and its alert rule.

use std::time::Duration;

use highwater_client::NodeId;
use serde::Serialize;

use crate::finding::Subject;
use crate::reading::Reading;
use crate::report::State;
use crate::snapshot::{ClusterSnapshot, Gap, Part};
use crate::text::{NAMED_MAX, count, listed, short_duration};

/// The urgency of a finding, the highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients cannot work.
    Critical,
    /// Clients can work, but somebody should act.
    Warning,
    /// Advice, or a condition that usually passes by itself.
    Note,
}

impl Severity {
    /// The printed form.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// A condition that needs attention. Texts mark names with backquotes.
#[derive(Debug)]
pub struct Check {
    /// The name for scripts, which never changes.
    pub code: &'static str,
    /// The urgency.
    pub severity: Severity,
    /// The state of a cluster with this condition, at best.
    pub effect: State,
    /// The condition in a few words.
    pub title: &'static str,
    /// The condition and its consequences.
    pub meaning: &'static str,
    /// What to do.
    pub remedy: &'static str,
    /// The command to begin with.
    pub command: Option<&'static str>,
    /// The section with more, relative to `docs/`.
    pub see: Option<&'static str>,
    /// The condition for Prometheus, if metrics show it.
    pub alert: Option<Alert>,
    pub(crate) evaluator: Evaluator,
}

impl Check {
    /// Whether a snapshot can show the condition. The others need a longer history, and only their alert finds them.
    #[must_use]
    pub const fn is_run_by_doctor(&self) -> bool {
        !matches!(self.evaluator, Evaluator::AlertOnly)
    }
}

/// The usual values of a check. A warning or a note leaves the cluster healthy, unless the check names another effect.
/// A check that names no evaluator has only its alert rule.
pub(crate) const WARNING: Check = Check {
    code: "",
    severity: Severity::Warning,
    effect: State::Healthy,
    title: "",
    meaning: "",
    remedy: "",
    command: None,
    see: None,
    alert: None,
    evaluator: Evaluator::AlertOnly,
};

pub(crate) const NOTE: Check = Check {
    severity: Severity::Note,
    ..WARNING
};

pub(crate) const CRITICAL: Check = Check {
    severity: Severity::Critical,
    effect: State::Impaired,
    ..WARNING
};

/// The condition of an alert rule.
#[derive(Debug, Clone, Copy)]
pub struct Alert {
    /// PromQL. The brokers of one cluster have the same label `job`.
    pub expression: &'static str,
    /// For how long the expression must hold.
    pub pending: Duration,
}

pub(crate) const fn alert(expression: &'static str, pending_minutes: u64) -> Option<Alert> {
    Some(Alert {
        expression,
        pending: Duration::from_secs(60 * pending_minutes),
    })
}

/// The test of a check.
#[derive(Debug)]
pub(crate) enum Evaluator {
    /// Looks at the whole snapshot.
    ClusterSnapshot(fn(&ClusterSnapshot) -> Part<Option<Seen>>),
    /// Looks at each broker. Returns the rest of a sentence that begins with the broker.
    Broker(fn(&Reading) -> Option<String>),
    /// Like `Broker`, for a condition that only matters if it lasts. One snapshot cannot tell, so the finding is a note.
    Passing(fn(&Reading) -> Option<String>),
    /// Like `Broker`, for events of the last minutes. The finding outlasts its cause, and its remedy says so.
    Recent(fn(&Reading) -> Option<String>),
    /// Only the alert rule finds the condition.
    AlertOnly,
}

/// The evidence of a finding.
#[derive(Debug)]
pub(crate) struct Seen {
    pub(crate) subjects: Vec<Subject>,
    pub(crate) evidence: String,
    /// Replaces the command of the check.
    pub(crate) command: Option<String>,
    /// Replaces the remedy of the check.
    pub(crate) remedy: Option<&'static str>,
    pub(crate) since: Option<Duration>,
}

impl Seen {
    pub(crate) fn new(subject: Subject, evidence: impl Into<String>) -> Self {
        Self {
            subjects: vec![subject],
            evidence: evidence.into(),
            command: None,
            remedy: None,
            since: None,
        }
    }

    /// `predicate` is the rest of a sentence that begins with the broker.
    pub(crate) fn broker(node: NodeId, predicate: &str) -> Self {
        Self::new(Subject::Broker(node), format!("Broker {node} {predicate}."))
    }

    pub(crate) fn command(mut self, command: String) -> Self {
        self.command = Some(command);
        self
    }

    pub(crate) const fn since(mut self, since: Option<Duration>) -> Self {
        self.since = since;
        self
    }

    /// Folds cases with a sentence each. The one that has lasted longest comes first, and gives its command.
    pub(crate) fn fold(cases: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut cases: Vec<Self> = cases.into_iter().collect();
        cases.sort_by_key(|case| std::cmp::Reverse(case.since));
        let more = cases.len().saturating_sub(NAMED_MAX);
        let mut folded = cases.into_iter().reduce(|mut folded, case| {
            if folded.subjects.len() < NAMED_MAX {
                folded.evidence = format!("{} {}", folded.evidence, case.evidence);
            }
            folded.subjects.extend(case.subjects);
            folded
        })?;
        if more > 0 {
            folded.evidence += &format!(" The same holds for {more} more.");
        }
        Some(folded)
    }

    /// Folds equal cases: "12 partitions have no leader: a/0, a/1, a/2 and 9 more."
    pub(crate) fn have(subjects: Vec<Subject>, noun: &str, object: &str) -> Option<Self> {
        let verb = match subjects.len() {
            0 => return None,
            1 => "has",
            _ => "have",
        };
        let (number, names) = (count(subjects.len() as u64, noun), listed(subjects.iter()));
        let evidence = format!("{number} {verb} {object}: {names}.");
        let seen = Self::new(Subject::Cluster, evidence);
        Some(Self { subjects, ..seen })
    }
}

/// The result of a check that may have seen only a part of the cluster. It can find something, but it cannot pass.
pub(crate) fn despite(seen: Option<Seen>, gap: Option<Gap>) -> Part<Option<Seen>> {
    match (seen, gap) {
        (None, Some(gap)) => Err(gap),
        (seen, _) => Ok(seen),
    }
}

/// "`verb` 3 `noun`s in the last 10m0s", if a counter has grown by at least `least`.
pub(crate) fn grown(
    reading: &Reading,
    selector: &str,
    least: u64,
    (verb, noun): (&str, &str),
) -> Option<String> {
    let growth = reading.growth(selector);
    let window = short_duration(Duration::from_millis(reading.load.recent.duration_ms));
    (growth >= least).then(|| format!("{verb} {} in the last {window}", count(growth, noun)))
}
