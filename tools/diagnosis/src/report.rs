//! The state of a cluster in a word and a sentence, and the whole result of a diagnosis.

use serde::Serialize;

use crate::check::{Check, Severity};
use crate::checks::checks;
use crate::finding::{Finding, apply, findings, unchecked};
use crate::snapshot::{ClusterSnapshot, Gap};
use crate::text::count;

/// The state of a cluster, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Every broker is active and every replica is in sync.
    Healthy,
    /// A broker, a replica, a link, a disk or an address is missing or slow, but every partition has a leader and enough replicas.
    Degraded,
    /// The snapshot lacks the brokers or the topics.
    Unknown,
    /// Some clients cannot work.
    Impaired,
}

impl State {
    /// The printed form.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unknown => "unknown",
            Self::Impaired => "impaired",
        }
    }
}

/// The summary of all findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// One word.
    pub state: State,
    /// One sentence.
    pub sentence: String,
}

/// Sums up the findings of a snapshot.
#[must_use]
pub fn verdict(snapshot: &ClusterSnapshot, findings: &[Finding]) -> Verdict {
    // A client without permissions on the cluster still sees the state of its own topics.
    let cluster = snapshot.cluster.as_ref().err();
    let gap = cluster.filter(|gap| !matches!(gap, Gap::Refused(_)));
    let gap = snapshot.topics.as_ref().err().or(gap);
    let effects = findings.iter().map(|finding| finding.check.effect);
    // Without the leaders, no check of replicas can find anything, and that must not pass for a cluster that works.
    let seems_writable = effects.clone().all(|effect| effect <= State::Degraded);
    let leaders_gap = snapshot.leaders_gap().filter(|_| seems_writable);
    let gap = gap.or(leaders_gap.as_ref());
    let state = effects.chain(gap.map(|_| State::Unknown)).max();
    let state = state.unwrap_or(State::Healthy);
    let causes = findings.iter().filter(|f| f.check.effect == state);
    let causes: Vec<&str> = causes.map(|finding| finding.check.title).collect();
    let causes = causes.join("; ").to_lowercase();
    let sentence = match (state, gap) {
        (State::Unknown, Some(gap)) => format!("The state of the cluster is not known: {gap}."),
        (State::Impaired, _) => format!("Some clients cannot work: {causes}."),
        (State::Degraded, _) => {
            format!("Every partition has a leader and enough replicas, but {causes}.")
        }
        _ => {
            let good = match cluster {
                None => "Every broker is active and every replica is in sync",
                Some(_) => "Every replica of the visible topics is in sync",
            };
            let warnings = findings.iter().filter(|f| f.severity < Severity::Note);
            match warnings.count() {
                0 => format!("{good}."),
                1 => format!("{good}; there is 1 warning."),
                warnings => format!("{good}; there are {}.", count(warnings as u64, "warning")),
            }
        }
    };
    Verdict { state, sentence }
}

/// A check that could not be made, or not for all brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Unchecked {
    /// The code of the check.
    pub code: &'static str,
    /// The reason.
    pub reason: String,
}

/// The result of all checks.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The summary.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// The findings, the most severe first.
    pub findings: Vec<Finding>,
    /// The codes of the checks that found nothing.
    pub passed: Vec<&'static str>,
    /// The checks for which a part of the snapshot is missing.
    pub unchecked: Vec<Unchecked>,
}

impl Report {
    /// Applies all checks.
    #[must_use]
    pub fn of(snapshot: &ClusterSnapshot) -> Self {
        Self::without(snapshot, &[])
    }

    /// Applies all checks but those with these codes.
    #[must_use]
    pub fn without(snapshot: &ClusterSnapshot, skipped: &[String]) -> Self {
        let counts = |code: &str| !skipped.iter().any(|skipped| skipped == code);
        let mut findings = findings(snapshot);
        findings.retain(|finding| counts(finding.check.code));
        let unchecked = unchecked(snapshot).into_iter();
        let unchecked = unchecked.map(|(&Check { code, .. }, reason)| Unchecked { code, reason });
        let unchecked: Vec<_> = unchecked.filter(|one| counts(one.code)).collect();
        let passed = checks().filter(|check| matches!(apply(check, snapshot), Ok(None)));
        let is_whole = |code: &&str| unchecked.iter().all(|one| one.code != *code);
        let passed = passed.map(|check| check.code).filter(is_whole);
        Self {
            verdict: verdict(snapshot, &findings),
            passed: passed.filter(|code| counts(code)).collect(),
            findings,
            unchecked,
        }
    }

    /// Whether there is a finding above a note.
    #[must_use]
    pub fn needs_attention(&self) -> bool {
        self.findings.iter().any(|f| f.severity < Severity::Note)
    }
}
