//! What this node asks of an election until it has caught up with a leader.
//!
//! Its disk may have lost entries that it acknowledged, and a majority with this node may then lack a committed entry. So
//! it asks that one more voter is compared (`pre_vote_tally`), for a time that grows with the doubt. It also supports no log that
//! is shorter than one it has seen, or than its `floor`.
//!
//! A dropped write or an older file leaves no trace. So every voter is *unproven* from its start until it has all entries that a
//! leader has committed, or leads itself. If all voters run, nobody waits. Nor does anybody wait after the controller is killed,
//! because the other voters are proven.
//!
//! # The waits
//!
//! | How the voter started (`trust`) | Its wait, from its start | File in `raft/` |
//! |---|---|---|
//! | after an orderly stop or a kill, with nothing cut | two election timeouts | none |
//! | after a loss of power or a remount, or in a copy of a running broker's directory | six election timeouts | `unproven` |
//! | in one of the cases below | `heal.after`, and at least 30 s | `unproven-cut` |
//!
//! 1. Its start has cut the metadata log, or the log is shorter than `clean-shutdown` or `raft/committed` says.
//! 2. Another voter has provably lost entries, so both may lack committed ones.
//! 3. It has the file `unproven`, and only a missing voter could confirm its last entries, because those that respond were all
//!    fenced or stopped. This rule misses a fencing that the voter's disk has lost too.
//!
//! Starting the missing voter ends the wait. So does `highwater quorum stop-waiting`, which removes the file, at the risk of losing
//! the latest metadata.
//!
//! # Limits
//!
//! A fault that leaves no trace can only be noticed by another voter, so it does harm if that voter is not heard. The broker that
//! formed the cluster may return to the time when it was the only voter, and get no call during its wait. Or `raft/vote` may return
//! to an older state while a deposed leader is cut off from its successor.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use highwater_storage::data_dir::pinned::reach;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::floor::floor_path;
use super::timers;
use super::trust::Trust;
use super::types::LogId;

/// The shortest wait after a cut.
const CUT_WAIT_MIN: Duration = Duration::from_secs(30);

/// Pause between two log lines that say what the election waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Debug)]
pub(super) struct Proof {
    dir: PathBuf,
    trust: Trust,
    started: Instant,
    election_timeout: Duration,
    /// The wait after a cut.
    cut_wait: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The length of the wait, from the start; `None` once the node has caught up.
    wait: Option<Duration>,
    /// The file whose removal ends the wait.
    marker: Option<PathBuf>,
    floor: Option<LogId>,
    /// The longest log of another voter, and when it was first seen.
    longest: Option<(LogId, Instant)>,
    /// What the last round of probes waited for.
    awaited: Option<(String, Instant)>,
    reported: Option<Instant>,
    is_tidy: bool,
    /// The responses of other voters have made the wait as long as after a cut.
    is_prolonged: bool,
}

impl Proof {
    /// Records the doubt in `dir`. `cut_wait` is the wait after a cut; `None` for ever.
    pub(super) fn new(
        dir: &Path,
        trust: Trust,
        floor: Option<LogId>,
        election_timeout: Duration,
        cut_wait: Option<Duration>,
    ) -> Self {
        trust.record(dir);
        let cut_wait = cut_wait.unwrap_or(Duration::MAX).max(CUT_WAIT_MIN);
        let wait = match trust {
            Trust::Proven => timers::proven_wait(election_timeout),
            Trust::Unproven => timers::unproven_wait(election_timeout),
            Trust::Cut => cut_wait,
        };
        Self {
            dir: dir.to_owned(),
            trust,
            started: Instant::now(),
            election_timeout,
            cut_wait,
            state: Mutex::new(State {
                wait: Some(wait),
                marker: trust.marker(dir).filter(|path| reach(path).exists()),
                floor,
                ..State::default()
            }),
        }
    }

    /// The rest of the wait, which may be zero; `None` if this node has caught up since its start.
    pub(super) fn wait_left(&self) -> Option<Duration> {
        let wait = self.state.lock().wait;
        wait.map(|wait| wait.saturating_sub(self.started.elapsed()))
    }

    /// The entry that a candidate needs for this node's support, even if this node lacks it.
    pub(super) fn required(&self) -> Option<LogId> {
        let state = self.state.lock();
        let yields = timers::yield_wait(self.election_timeout);
        let longest = state.longest.filter(|(_, at)| at.elapsed() < yields);
        state.floor.max(longest.map(|(last, _)| last))
    }

    /// Whether a node whose log ends at `last` and names no other voter may lead. The log of a founder begins like that, so
    /// a cut or an older directory can hide the other voters of a cluster that `expects_voters`. Their leader gets time to call.
    pub(super) fn may_lead_alone(&self, last: Option<LogId>, expects_voters: bool) -> bool {
        let waits = expects_voters
            && self.started.elapsed() < CUT_WAIT_MIN
            && self.wait_left().is_some_and(|left| !left.is_zero());
        !waits && self.state.lock().floor <= last
    }

    /// Another voter has a longer log, which ends at `last`.
    pub(super) fn saw_longer(&self, last: LogId) {
        let mut state = self.state.lock();
        if state.longest.is_none_or(|(longest, _)| longest < last) {
            state.longest = Some((last, Instant::now()));
        }
    }

    /// Another voter has lost entries, so the two may both lack committed ones. This node then waits as if its own log was cut,
    /// unless it has caught up since its start. An operator who has ended that wait is not overruled.
    pub(super) async fn saw_loss(&self, voter: u64) {
        if self.prolong() {
            warn!(
                node = voter,
                "a voter lacks metadata that it had when this broker stopped; its disk has returned to an earlier state"
            );
            self.record_long_wait().await;
        }
    }

    /// Only this `voter`, which does not answer, can show whether this node has lost its last entries. After an unproven start
    /// this node then waits as in [`Self::saw_loss`]. After a cut it does so already.
    pub(super) async fn misses_confirmation(&self, voter: u64) {
        let is_ended_by_operator = self.state.lock().wait == Some(Duration::ZERO);
        if self.trust == Trust::Unproven && !is_ended_by_operator && self.prolong() {
            warn!(
                node = voter,
                "this broker cannot prove that its metadata log is complete, and the voters that answer were fenced or \
                 stopped; waiting for a voter that was active, because it may have the only copy of the latest metadata"
            );
            self.record_long_wait().await;
        }
    }

    /// Makes the wait as long as after a cut, at most once and only before this node has caught up. Returns whether it did.
    fn prolong(&self) -> bool {
        let mut state = self.state.lock();
        if state.wait.is_none() || std::mem::replace(&mut state.is_prolonged, true) {
            return false;
        }
        state.wait = Some(self.cut_wait);
        true
    }

    /// Creates the file that keeps the long wait across starts, and whose removal ends it.
    async fn record_long_wait(&self) {
        let dir = self.dir.clone();
        // The file may be removed while it is synced, and that must end the wait too.
        let recorded = tokio::task::spawn_blocking(move || Trust::Cut.record(&dir));
        let marker = recorded.await.ok().flatten();
        self.state.lock().marker = marker;
    }

    /// This node leads, or has all that its leader has committed. Its log agrees with the leader's up to `matched`.
    pub(super) fn caught_up(&self, matched: Option<LogId>) {
        let mut state = self.state.lock();
        if state.floor <= matched {
            *state = State {
                is_tidy: state.is_tidy,
                ..State::default()
            };
        }
    }

    /// Stores what the election waits for, and logs it from time to time.
    pub(super) fn note_awaited(&self, awaited: String) {
        let mut state = self.state.lock();
        let is_due = |at: Instant| at.elapsed() >= REPORT_INTERVAL;
        if state.reported.is_none_or(is_due) {
            state.reported = Some(Instant::now());
            warn!("{awaited}");
        }
        state.awaited = Some((awaited, Instant::now()));
    }

    /// What the election waits for, if it does.
    pub(super) fn awaited(&self) -> Option<String> {
        let awaited = self.state.lock().awaited.clone();
        let (awaited, at) = awaited?;
        (at.elapsed() < timers::awaited_lasts(self.election_timeout)).then_some(awaited)
    }

    /// Ends the wait if `highwater quorum stop-waiting` has removed its file, and removes the files of a node that has caught up.
    pub(super) async fn review_files(&self) {
        let (marker, is_obsolete) = {
            let mut state = self.state.lock();
            let is_obsolete = state.wait.is_none() && !state.is_tidy;
            state.is_tidy |= is_obsolete;
            (state.marker.clone(), is_obsolete)
        };
        if is_obsolete {
            let dir = self.dir.clone();
            let removed = tokio::task::spawn_blocking(move || remove_files(&dir)).await;
            if let Ok(Err(error)) = removed {
                warn!(%error, "the next start may take the metadata log for unproven");
            }
        } else if let Some(marker) = marker
            && matches!(reach(&marker).try_exists(), Ok(false))
        {
            warn!(path = %marker.display(), "the file was removed, as by `highwater quorum stop-waiting`; this node no longer waits for other voters");
            let mut state = self.state.lock();
            state.marker = None;
            state.wait = state.wait.map(|_| Duration::ZERO);
        }
    }
}

fn remove_files(dir: &Path) -> std::io::Result<()> {
    Trust::Unproven.withdraw(dir)?;
    Trust::Cut.withdraw(dir)?;
    match std::fs::remove_file(reach(floor_path(dir))) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => File::open(reach(dir))?.sync_all(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn entry(index: u64) -> LogId {
        crate::types::log_id(3, 1, index)
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_voter_delays_elections_longer_the_more_likely_it_lost_entries() {
        let dir = tempfile::tempdir().unwrap();
        let hour = Duration::from_secs(3600);
        let waits = [Trust::Proven, Trust::Unproven, Trust::Cut]
            .map(|trust| Proof::new(dir.path(), trust, None, TIMEOUT, Some(hour)).wait_left());
        assert_eq!(waits, [TIMEOUT * 2, TIMEOUT * 6, hour].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn until_it_catches_up_a_rejoined_voter_supports_only_candidates_with_a_long_enough_log()
    {
        let dir = tempfile::tempdir().unwrap();
        let proof = Proof::new(dir.path(), Trust::Proven, Some(entry(5)), TIMEOUT, None);
        proof.saw_longer(entry(9));
        assert_eq!(proof.required(), Some(entry(9)));
        tokio::time::advance(timers::yield_wait(TIMEOUT)).await;
        proof.saw_longer(entry(9));
        proof.caught_up(Some(entry(4)));
        assert_eq!(proof.required(), Some(entry(5)));
        assert!(!proof.may_lead_alone(Some(entry(0)), false));
        proof.caught_up(Some(entry(5)));
        assert_eq!((proof.required(), proof.wait_left()), (None, None));
    }

    #[tokio::test]
    async fn an_operator_can_end_the_election_delay_after_raft_log_loss_by_deleting_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let proof = Proof::new(dir.path(), Trust::Proven, None, TIMEOUT, None);
        proof.saw_loss(1).await;
        assert!(proof.wait_left() > Some(CUT_WAIT_MIN));
        std::fs::remove_file(dir.path().join("unproven-cut")).unwrap();
        proof.review_files().await;
        proof.saw_loss(1).await;
        assert_eq!(proof.wait_left(), Some(Duration::ZERO));
    }

    #[tokio::test]
    async fn a_node_that_may_have_lost_log_entries_waits_longer_for_an_unreachable_voter_in_elections()
     {
        for (trust, is_long) in [(Trust::Proven, false), (Trust::Unproven, true)] {
            let dir = tempfile::tempdir().unwrap();
            let proof = Proof::new(dir.path(), trust, None, TIMEOUT, None);
            proof.misses_confirmation(3).await;
            assert_eq!(proof.wait_left() > Some(CUT_WAIT_MIN), is_long);
            assert_eq!(dir.path().join("unproven-cut").exists(), is_long);
        }
    }

    #[tokio::test]
    async fn a_node_that_may_have_lost_data_does_not_delay_elections_again_for_an_unreachable_voter()
     {
        for trust in [Trust::Unproven, Trust::Cut] {
            let dir = tempfile::tempdir().unwrap();
            let proof = Proof::new(dir.path(), trust, None, TIMEOUT, None);
            trust.withdraw(dir.path()).unwrap();
            proof.review_files().await;
            proof.misses_confirmation(3).await;
            assert_eq!(proof.wait_left(), Some(Duration::ZERO));
            proof.caught_up(Some(entry(1)));
            proof.misses_confirmation(3).await;
            assert_eq!(proof.wait_left(), None);
            assert!(!dir.path().join("unproven-cut").exists());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sole_voter_waits_before_leading_if_its_log_may_have_lost_a_change_of_the_voter_set()
    {
        let dir = tempfile::tempdir().unwrap();
        let proof = |trust| Proof::new(dir.path(), trust, None, TIMEOUT, None);
        let last = Some(entry(1));
        let (proven, cut) = (proof(Trust::Proven), proof(Trust::Cut));
        assert!(cut.may_lead_alone(last, false));
        assert!(!proven.may_lead_alone(last, true));
        tokio::time::advance(timers::proven_wait(TIMEOUT)).await;
        assert!(proven.may_lead_alone(last, true));
        assert!(!cut.may_lead_alone(last, true));
        tokio::time::advance(CUT_WAIT_MIN).await;
        assert!(cut.may_lead_alone(last, true));
    }
}
