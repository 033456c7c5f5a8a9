//! Decides when a leader falls silent and when it resumes. `step_down` supplies the facts and carries the decision out.
//!
//! There are two reasons, and both hold only if the other voters alone are a majority:
//!
//! - It *stands aside* because it is unfit. The health check may be wrong, so this has a time limit, after which the leader
//!   serves for as long again.
//! - It is *cut off*: no majority answers, not even a probe. A probe needs no disk, so slow disks cut nobody off. Probes go
//!   on during the silence, so the leader notices when the majority is back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_cluster::liveness::health::Fitness;
use tokio::time::Instant;

use super::elections::is_majority;
use super::mutant::{Mutant, mutate};
use super::timers;

/// What a leader does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conduct {
    /// It sends its messages.
    Leads,
    /// It sends its messages, and probes the voters because their responses are overdue.
    Asks,
    /// It only probes, because no majority answers.
    CutOff,
    /// It only probes, because it is unfit.
    StandsAside,
}

/// One leadership of this node.
#[derive(Debug)]
pub(super) struct CheckQuorum {
    me: u64,
    timeout: Duration,
    began: Instant,
    aside_until: Option<Instant>,
    /// It does not stand aside before this time.
    serves_until: Instant,
    /// Since when the responses of a majority are overdue.
    asking_since: Option<Instant>,
    /// When each voter last answered a probe.
    answered: BTreeMap<u64, Instant>,
}

impl CheckQuorum {
    /// A `last_resort` was elected although it was unfit, because nobody else won. It serves before it may stand aside:
    /// otherwise its entries would never reach the others, and voters that are all unfit would never decide.
    pub(super) fn new(me: u64, timeout: Duration, last_resort: bool, now: Instant) -> Self {
        Self {
            me,
            timeout,
            began: now,
            aside_until: None,
            serves_until: if last_resort {
                now + timers::aside(timeout)
            } else {
                now
            },
            asking_since: None,
            answered: BTreeMap::new(),
        }
    }

    /// Records that a voter has answered a probe.
    pub(super) fn note_response(&mut self, voter: u64, now: Instant) {
        self.answered.insert(voter, now);
    }

    /// `in_contact`: a majority has accepted a message of this leader within an election timeout.
    pub(super) fn review(
        &mut self,
        configs: &[BTreeSet<u64>],
        fitness: Fitness,
        in_contact: bool,
        now: Instant,
    ) -> Conduct {
        let others = configs.iter().flatten().copied();
        let others: BTreeSet<u64> = others.filter(|id| *id != self.me).collect();
        let is_replaceable = configs.iter().all(|voters| is_majority(&others, voters));
        let period = timers::aside(self.timeout);
        let has_ended = |until: &mut Instant| now >= *until || !is_replaceable;
        if self.aside_until.take_if(has_ended).is_some() {
            self.serves_until = now + period;
        }
        if !is_replaceable {
            self.asking_since = None;
            return Conduct::Leads;
        }
        let is_unfit = mutate!(fitness == Fitness::Unfit, UnfitLeaderGoesOn => false);
        if is_unfit && now >= self.serves_until {
            self.aside_until.get_or_insert(now + period);
        }
        self.asking_since = (!in_contact).then_some(self.asking_since.unwrap_or(now));
        if self.aside_until.is_some() {
            Conduct::StandsAside
        } else if in_contact {
            Conduct::Leads
        } else if mutate!(self.is_cut_off(configs, now), CutOffLeaderGoesOn => false) {
            Conduct::CutOff
        } else {
            Conduct::Asks
        }
    }

    fn is_cut_off(&self, configs: &[BTreeSet<u64>], now: Instant) -> bool {
        let lately = timers::contact_max(self.timeout);
        let recent = self.answered.iter().filter(|(_, at)| now - **at < lately);
        let reached: BTreeSet<u64> = recent.map(|(id, _)| *id).chain([self.me]).collect();
        // A leader that stood still itself has not asked yet.
        let has_asked = self.asking_since.is_some_and(|at| now - at >= self.timeout);
        has_asked
            && now - self.began >= lately
            && !configs.iter().all(|voters| is_majority(&reached, voters))
    }
}

#[cfg(test)]
mod tests {
    use Conduct::{Asks, CutOff, Leads, StandsAside};
    use Fitness::{Doubtful, Fit, Unfit};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Node 1 as the leader, with times in election timeouts since its election.
    struct Leader(CheckQuorum, Vec<BTreeSet<u64>>);

    impl Leader {
        fn of(configs: &[&[u64]], last_resort: bool) -> Self {
            let configs = configs.iter().map(|ids| ids.iter().copied().collect());
            let check_quorum = CheckQuorum::new(1, TIMEOUT, last_resort, Instant::now());
            Self(check_quorum, configs.collect())
        }

        fn in_contact(&mut self, time: u32, fitness: Fitness) -> Conduct {
            let now = self.0.began + TIMEOUT * time;
            self.0.review(&self.1, fitness, true, now)
        }

        fn answered_by(&mut self, time: u32, voters: &[u64]) -> Conduct {
            let now = self.0.began + TIMEOUT * time;
            for voter in voters {
                self.0.note_response(*voter, now);
            }
            self.0.review(&self.1, Fit, false, now)
        }
    }

    #[test]
    fn an_unhealthy_raft_leader_pauses_periodically_so_that_another_voter_can_take_over() {
        let mut leader = Leader::of(&[&[1, 2, 3]], false);
        assert_eq!(leader.in_contact(0, Doubtful), Leads);
        assert_eq!(leader.in_contact(1, Unfit), StandsAside);
        assert_eq!(leader.in_contact(2, Fit), StandsAside);
        assert_eq!(leader.in_contact(6, Unfit), StandsAside);
        assert_eq!(leader.in_contact(7, Unfit), Leads);
        assert_eq!(leader.in_contact(12, Unfit), Leads);
        assert_eq!(leader.in_contact(13, Unfit), StandsAside);
    }

    #[test]
    fn an_unhealthy_quorum_leader_elected_as_a_last_resort_leads_only_for_a_limited_time() {
        let mut leader = Leader::of(&[&[1, 2, 3]], true);
        assert_eq!(leader.in_contact(5, Unfit), Leads);
        assert_eq!(leader.in_contact(6, Unfit), StandsAside);
    }

    #[test]
    fn an_unhealthy_leader_does_not_step_down_if_the_other_voters_cannot_form_a_majority() {
        let cases: [&[&[u64]]; 4] = [
            &[&[1]],
            &[&[1, 2]],
            &[&[1, 2, 3], &[1, 2]],
            &[&[1], &[1, 2, 3]],
        ];
        for configs in cases {
            let mut leader = Leader::of(configs, false);
            assert_eq!(leader.in_contact(0, Unfit), Leads);
            assert_eq!([1, 9].map(|time| leader.answered_by(time, &[])), [Leads; 2]);
        }
    }

    #[test]
    fn in_joint_consensus_a_leader_is_cut_off_unless_both_majorities_respond() {
        let mut leader = Leader::of(&[&[1, 2, 3], &[3, 4, 5]], false);
        assert_eq!(leader.answered_by(0, &[2]), Asks);
        assert_eq!(leader.answered_by(1, &[2]), Asks);
        assert_eq!(leader.answered_by(2, &[2, 3]), CutOff);
        assert_eq!(leader.answered_by(3, &[3, 4]), Asks);
        assert_eq!(leader.answered_by(5, &[4, 5]), CutOff);
        assert_eq!(leader.in_contact(6, Fit), Leads);
    }

    #[test]
    fn a_leader_does_not_mistake_slow_disks_for_a_network_partition() {
        let mut leader = Leader::of(&[&[1, 2, 3]], false);
        assert_eq!(leader.answered_by(10, &[]), Asks, "its own disk held it up");
        for time in 11..30 {
            assert_eq!(leader.answered_by(time, &[2]), Asks);
        }
    }
}
