//! Scripts for members of a consumer group.
//!
//! In most of them the client loses its partition for a while. Another member then handles the records 5 to 9, so the client
//! must not return them.

use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset};

use crate::evaluation::Findings;
use crate::group::stale;
use crate::log::Refused;
use crate::script::Script;
use crate::stage::{COORDINATOR, Stage};

use super::consume::{END, batch};
use super::handover::Handover;

/// The end of the records with which most scenarios begin.
const FIRST_END: Offset = Offset::new(5);
/// Time after which the group no longer waits for a client that does not react.
const WAIT_TIMEOUT: Duration = Duration::from_secs(7);

fn first_records(stage: &mut Stage) {
    stage.numbers.log.put(batch(0, &["0", "1", "2", "3", "4"]));
}

/// Whether the client has handled the first records.
fn has_handled_first(stage: &Stage) -> bool {
    stage.group.committed >= Some(FIRST_END)
}

/// Evaluates a member that has returned `expected`, without the last value.
fn evaluate_member(stage: &Stage, findings: &mut Findings, expected: &[&str]) {
    let expected: Vec<&str> = expected.iter().copied().chain([END]).collect();
    findings.evaluate_reading(stage, &expected);
    let group = &stage.group;
    if group.went_back {
        findings.fault(
            "its commit has moved the offset of the group back: a commit that was refused because the partition \
             belongs to another member must not be repeated with a later epoch",
        );
    }
    if group.committed != Some(stage.numbers.log.end()) {
        findings.fault("it did not commit the position after the last record");
    }
    if group.has_member() {
        findings.fault(
            "it did not leave the group, so the partition has no reader until its session ends",
        );
    }
}

/// The time in which the partition belongs to another member.
#[derive(Debug, Default)]
struct Absence {
    since: Option<Duration>,
    is_over: bool,
}

impl Absence {
    const LENGTH: Duration = Duration::from_millis(500);

    /// The other member gets the partition, with new records, and handles everything.
    fn begin(&mut self, stage: &mut Stage) {
        if self.since.is_none() {
            self.since = Some(stage.journal.elapsed());
            stage.numbers.log.put(batch(5, &["5", "6", "7", "8", "9"]));
            stage.group.committed = Some(stage.numbers.log.end());
        }
    }

    /// The client gets the partition again.
    fn advance(&mut self, stage: &mut Stage) {
        if stage.has_passed(Self::LENGTH, self.since) && !self.is_over {
            self.is_over = true;
            stage.numbers.log.put(batch(10, &["10", "11", END]));
            stage.group.assign(true);
        }
    }
}

/// The values that the client returns if it has handled the first records before its absence.
const AROUND_ABSENCE: [&str; 7] = ["0", "1", "2", "3", "4", "10", "11"];

/// When the client joins, the partition is not free, and its offset is about to change.
#[derive(Debug, Default)]
pub(crate) struct FirstPosition {
    joined: Option<Duration>,
}

impl Script for FirstPosition {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
        stage.numbers.log.put(batch(5, &["5", "6", END]));
        let group = &mut stage.group;
        group.assign(false);
        group.committed = Some(Offset::new(3));
        group.is_unstable = true;
    }

    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        let group = &mut stage.group;
        if group.has_member() {
            self.joined.get_or_insert(now);
        }
        let Some(joined) = self.joined else { return };
        if now - joined > Duration::from_millis(500) {
            group.assign(true);
        }
        if group.is_unstable && now - joined > Duration::from_millis(1500) {
            group.is_unstable = false;
            group.committed = Some(FIRST_END);
        }
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_member(stage, findings, &["5", "6"]);
    }
}

/// The partition is revoked while the client handles records.
#[derive(Debug, Default)]
pub(crate) struct Revoked {
    since: Option<Duration>,
    /// Number of handled records, and the committed offset, when the client gave the partition up.
    given_up: Option<(usize, Offset)>,
    absence: Absence,
}

impl Script for Revoked {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
    }

    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        let handled = stage.reported().len();
        if handled > 0 && self.since.is_none() {
            self.since = Some(now);
            stage.group.assign(false);
        }
        let Some(since) = self.since else { return };
        if now - since > WAIT_TIMEOUT && self.given_up.is_none() {
            stage.group.take_away();
        }
        if !stage.group.is_owned() && self.given_up.is_none() {
            let committed = stage.group.committed.unwrap_or_default();
            self.given_up = Some((handled, committed));
            self.absence.begin(stage);
        }
        self.absence.advance(stage);
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        let (handled, committed) = self.given_up.unwrap_or_default();
        if committed.get() != handled as u64 {
            findings.fault(format!(
                "it had handled {handled} records when it gave up the partition, and had committed {committed}: \
                 another member would handle the others again"
            ));
        }
        let kept = handled.min(FIRST_END.get() as usize);
        let (first, last) = AROUND_ABSENCE.split_at(FIRST_END.get() as usize);
        evaluate_member(stage, findings, &[&first[..kept], last].concat());
    }
}

/// A heartbeat is refused, because the client missed that its membership has ended.
#[derive(Debug, Default)]
pub(crate) struct Fenced {
    since: Option<Duration>,
    absence: Absence,
}

impl Script for Fenced {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
    }

    fn advance(&mut self, stage: &mut Stage) {
        if self.since.is_none() && has_handled_first(stage) {
            self.since = Some(stage.journal.elapsed());
            stage.group.assign(false);
            stage.group.remove_member(ErrorCode::FencedMemberEpoch);
        }
        if stage.group.joins > 1 || stage.has_passed(WAIT_TIMEOUT, self.since) {
            self.absence.begin(stage);
        }
        self.absence.advance(stage);
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_member(stage, findings, &AROUND_ABSENCE);
    }
}

/// A commit is refused, because the client is no member any more, or does not own the partition any more.
#[derive(Debug, Default)]
pub(crate) struct RefusedCommit {
    is_member: bool,
    since: Option<Duration>,
    absence: Absence,
}

impl RefusedCommit {
    pub(crate) fn unknown_member() -> Box<dyn Script> {
        Box::<Self>::default()
    }

    pub(crate) fn stale_epoch() -> Box<dyn Script> {
        Box::new(Self {
            is_member: true,
            ..Self::default()
        })
    }
}

impl Script for RefusedCommit {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
    }

    fn on_commit(&mut self, stage: &mut Stage, offset: Offset) -> Option<Refused> {
        if self.since.is_some() || offset < FIRST_END {
            return None;
        }
        self.since = Some(stage.journal.elapsed());
        stage.group.assign(false);
        if self.is_member {
            return Some(stale());
        }
        stage.group.remove_member(ErrorCode::UnknownMember);
        let message = "the session of the member has ended";
        Some(Refused::new(ErrorCode::UnknownMember, message))
    }

    fn advance(&mut self, stage: &mut Stage) {
        let Some(since) = self.since else { return };
        let is_ignored = stage.journal.elapsed() - since > WAIT_TIMEOUT;
        if is_ignored && self.absence.since.is_none() {
            stage.group.take_away();
        }
        let has_reacted = self.is_member || is_ignored || stage.group.joins > 1;
        if has_reacted && !stage.group.is_owned() {
            self.absence.begin(stage);
        }
        self.absence.advance(stage);
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_member(stage, findings, &AROUND_ABSENCE);
    }
}

/// The coordinator is suspended, and the client's session ends. Then another broker takes over.
#[derive(Debug, Default)]
pub(crate) struct ExpiredSession {
    expired: Option<Duration>,
    absence: Absence,
}

impl ExpiredSession {
    /// Time between the end of the session and the first record that the client must not return. The client's own time
    /// limit is earlier than the coordinator's, but a busy machine may be late.
    const MARGIN: Duration = Duration::from_secs(1);
}

impl Script for ExpiredSession {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
    }

    fn advance(&mut self, stage: &mut Stage) {
        if has_handled_first(stage) && self.absence.since.is_none() {
            stage.hung = Some(COORDINATOR);
        }
        if stage.hung.is_some() && !stage.group.has_member() {
            let now = stage.journal.elapsed();
            let expired = *self.expired.get_or_insert(now);
            if now - expired > Self::MARGIN && self.absence.since.is_none() {
                stage.group.assign(false);
                self.absence.begin(stage);
                stage.coordinator.elect(Some(NodeId::new(1)));
            }
        }
        self.absence.advance(stage);
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_member(stage, findings, &AROUND_ABSENCE);
    }
}

/// Evaluates a member that has kept its membership and its partition.
fn evaluate_undisturbed(stage: &Stage, findings: &mut Findings) {
    evaluate_member(stage, findings, &["0", "1", "2", "3", "4", "5", "6"]);
    let joins = stage.group.joins;
    if joins > 1 {
        findings.fault(format!(
            "it joined {joins} times: the cluster keeps the group, so the member continues as if nothing had happened"
        ));
    }
}

/// Whether a request needs the coordinator of the group.
const fn is_for_coordinator(api: Api) -> bool {
    use Api::{GroupHeartbeat, OffsetCommit, OffsetFetch};
    matches!(api, GroupHeartbeat | OffsetCommit | OffsetFetch)
}

/// Another broker becomes coordinator before the first commit. At first only the third broker knows that.
#[derive(Debug, Default)]
pub(crate) struct MovedCoordinator {
    handover: Handover,
    /// The client has sent a request to the old coordinator after it had found the new one. Requests that were on their way
    /// then do not count.
    has_returned: bool,
}

impl MovedCoordinator {
    const NEW: NodeId = NodeId::new(1);
}

impl Script for MovedCoordinator {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
        stage.numbers.log.put(batch(5, &["5", "6", END]));
    }

    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        self.handover.advance(now, &mut stage.coordinator);
    }

    fn refuse(&mut self, stage: &mut Stage, node: NodeId, api: Api) -> Option<Refused> {
        if !is_for_coordinator(api) {
            return None;
        }
        if api == Api::OffsetCommit {
            let now = stage.journal.elapsed();
            self.handover.begin(now, &mut stage.coordinator, Self::NEW);
        }
        self.has_returned |= self.handover.is_tempted() && node == COORDINATOR;
        let message = "the broker does not know yet that it is the coordinator";
        let is_refused = self.handover.is_refused(&mut stage.coordinator, node);
        is_refused.then(|| Refused::new(ErrorCode::NotCoordinator, message))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_undisturbed(stage, findings);
        self.handover.evaluate(findings);
        if self.has_returned {
            findings.fault(
                "it returned to the old coordinator after it had found the new one: of two responses to \
                 FindCoordinator, the one with the higher epoch is newer",
            );
        }
    }
}

/// From the first commit on, the coordinator is reading its log for a while.
#[derive(Debug, Default)]
pub(crate) struct LoadingCoordinator {
    since: Option<Duration>,
}

impl Script for LoadingCoordinator {
    fn prepare(&mut self, stage: &mut Stage) {
        first_records(stage);
        stage.numbers.log.put(batch(5, &["5", "6", END]));
    }

    fn refuse(&mut self, stage: &mut Stage, _: NodeId, api: Api) -> Option<Refused> {
        let now = stage.journal.elapsed();
        if api == Api::OffsetCommit {
            self.since.get_or_insert(now);
        }
        let loading = Duration::from_millis(1500);
        let is_loading = self.since.is_some_and(|since| now - since < loading);
        let message = "the coordinator is reading its log";
        (is_loading && is_for_coordinator(api))
            .then(|| Refused::new(ErrorCode::CoordinatorLoading, message))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        evaluate_undisturbed(stage, findings);
    }
}
