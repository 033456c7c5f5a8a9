//! Counts the responses to one round of probes.
//!
//! A voter *supports* the candidate if it would vote for it. It *confirms* the candidate if it knows of no entry that
//! the candidate lacks, even while it still follows a leader. The candidate has every committed entry if the voters that
//! confirm it share with every majority either one voter that is proven, or two voters: one of two disks is right.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol::messages::RaftProbeResponse;

use super::elections::is_majority;
use super::mutant::{Mutant, mutate};
use super::types::LogId;
use super::wire::log_id_in;

/// A longer wait has no end.
const ENDLESS: Duration = Duration::from_secs(u32::MAX as u64);

/// A shorter wait is over before an operator could act.
const WORTH_TELLING: Duration = Duration::from_secs(3);

/// The responses so far, the candidate's own among them.
#[derive(Debug)]
pub(super) struct PreVoteTally<'a> {
    configs: &'a [BTreeSet<u64>],
    /// A leader that is said to have resigned. It must be among the supporters.
    resigned: Option<u64>,
    /// The candidate's last entry.
    last: Option<LogId>,
    supporters: BTreeSet<u64>,
    /// The supporters, and the voters whose response is outstanding.
    possible: BTreeSet<u64>,
    /// The voters that confirm the candidate, each with the rest of its wait if it has not caught up since its start.
    confirming: BTreeMap<u64, Option<Duration>>,
    /// The voters that did not answer.
    silent: BTreeSet<u64>,
    /// The longest log that is longer than the candidate's.
    longer: Option<LogId>,
}

impl<'a> PreVoteTally<'a> {
    pub(super) fn new(
        configs: &'a [BTreeSet<u64>],
        resigned: Option<u64>,
        me: u64,
        last: Option<LogId>,
        wait_left: Option<Duration>,
    ) -> Self {
        Self {
            configs,
            resigned,
            last,
            supporters: BTreeSet::from([me]),
            possible: configs.iter().flatten().copied().collect(),
            confirming: BTreeMap::from([(me, wait_left)]),
            silent: BTreeSet::new(),
            longer: None,
        }
    }

    /// Counts the response of a voter, which supports nobody in a later term than `term_max`.
    pub(super) fn count(
        &mut self,
        voter: u64,
        response: Option<&RaftProbeResponse>,
        term_max: u64,
    ) {
        let Some(response) = response else {
            self.possible.remove(&voter);
            self.silent.insert(voter);
            return;
        };
        let last = response.last.as_ref().map(log_id_in);
        if last > self.last {
            self.longer = self.longer.max(last);
        }
        let confirms = last.max(response.required.as_ref().map(log_id_in)) <= self.last;
        if confirms {
            let wait_left = response.unproven_ms.map(Duration::from_millis);
            self.confirming.insert(voter, wait_left);
        }
        if confirms && response.leader.is_none() && response.term <= term_max {
            self.supporters.insert(voter);
        } else {
            self.possible.remove(&voter);
        }
    }

    /// The wait of a confirming voter has become longer.
    pub(super) fn wait_at_least(&mut self, voter: u64, wait_left: Option<Duration>) {
        if let Some(known) = self.confirming.get_mut(&voter) {
            *known = wait_left.max(*known);
        }
    }

    /// Whether further responses can change the result.
    pub(super) fn is_open(&self) -> bool {
        self.is_quorum(&self.possible) && !(self.is_supported() && self.is_complete())
    }

    /// Whether a majority would vote for the candidate.
    pub(super) fn is_supported(&self) -> bool {
        self.is_quorum(&self.supporters)
    }

    /// Whether the candidate has every committed entry, even if one disk is wrong.
    pub(super) fn is_complete(&self) -> bool {
        let all: BTreeSet<u64> = self.confirming.keys().copied().collect();
        let is_proven = |voter: &u64| self.confirming[voter].is_none();
        let proven: BTreeSet<u64> = all.iter().copied().filter(is_proven).collect();
        let is_enough = |voters: &BTreeSet<u64>| {
            let shares_two = (voters.len().div_ceil(2) + 1).min(voters.len());
            is_majority(&proven, voters) || all.intersection(voters).count() >= shares_two
        };
        mutate!(self.configs.iter().all(is_enough), UnprovenVoterCounts => true)
    }

    /// Whether this voter confirms the candidate, and has caught up or finished its wait.
    pub(super) fn confirms_without_waiting(&self, voter: u64) -> bool {
        matches!(
            self.confirming.get(&voter),
            Some(None | Some(Duration::ZERO))
        )
    }

    /// The longest rest of a wait among the voters that confirm the candidate; `None` if all of them are proven.
    pub(super) fn wait_left(&self) -> Option<Duration> {
        self.confirming.values().copied().max().flatten()
    }

    /// The end of the longest log that is longer than the candidate's.
    pub(super) const fn longer(&self) -> Option<LogId> {
        self.longer
    }

    /// For which voters the election waits, for how long, and how to end the wait; `None` if all have answered, or the wait is brief.
    pub(super) fn awaited(&self) -> Option<String> {
        if self.silent.is_empty() {
            return None;
        }
        let time = match self.wait_left()? {
            left if left < WORTH_TELLING => return None,
            left if left >= ENDLESS => "without a limit, because heal.after is never".to_owned(),
            left => format!("for at most {} s more", left.as_secs() + 1),
        };
        let waits = |voter: &&u64| self.confirming[*voter].is_some_and(|left| !left.is_zero());
        let unproven = named(self.confirming.keys().filter(waits));
        let silent = named(self.silent.iter());
        Some(format!(
            "the election of a controller waits for {silent}, {time}: the metadata log of {unproven} may have lost \
             entries. Start {silent}; to go on without, at the risk of losing the latest metadata, run \
             `highwater quorum stop-waiting --data-dir DIR` on {unproven}"
        ))
    }

    fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        self.resigned.is_none_or(|leader| nodes.contains(&leader))
            && self.configs.iter().all(|voters| is_majority(nodes, voters))
    }
}

fn named<'a>(nodes: impl Iterator<Item = &'a u64>) -> String {
    let names: Vec<_> = nodes.map(|node| format!("node {node}")).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::log_id_out;
    use highwater_protocol::ids::NodeId;
    use highwater_protocol::messages::RaftProbeResponse;

    fn entry(index: u64) -> LogId {
        crate::types::log_id(3, 1, index)
    }

    fn respond(last: u64, leader: Option<u32>, unproven_ms: Option<u64>) -> RaftProbeResponse {
        RaftProbeResponse {
            term: 3,
            leader: leader.map(NodeId::new),
            last: Some(log_id_out(entry(last))),
            unproven_ms,
            required: None,
        }
    }

    #[test]
    fn a_pre_vote_succeeds_with_a_majority_of_voters_whose_logs_are_known_to_be_intact() {
        let configs = [BTreeSet::from([1, 2, 3])];
        let mut pre_vote_tally = PreVoteTally::new(&configs, None, 1, Some(entry(7)), None);
        pre_vote_tally.count(2, Some(&respond(7, None, None)), u64::MAX);
        assert!(
            !pre_vote_tally.is_open()
                && pre_vote_tally.is_supported()
                && pre_vote_tally.is_complete()
        );
    }

    /// The leader was started again at once, and the third voter does not miss it yet.
    #[test]
    fn a_voter_still_following_the_old_leader_can_confirm_a_candidate_has_all_committed_entries() {
        let configs = [BTreeSet::from([1, 2, 3])];
        let mut pre_vote_tally = PreVoteTally::new(&configs, Some(3), 2, Some(entry(7)), None);
        pre_vote_tally.count(3, Some(&respond(7, None, Some(2000))), 3);
        assert!(pre_vote_tally.is_open() && pre_vote_tally.is_supported());
        pre_vote_tally.count(1, Some(&respond(6, Some(3), None)), 3);
        assert!(pre_vote_tally.is_supported() && pre_vote_tally.is_complete());
    }

    #[test]
    fn a_pre_vote_needs_more_than_a_simple_majority_if_all_voters_may_have_lost_log_entries() {
        let configs = [BTreeSet::from([1, 2, 3, 4, 5])];
        let wait = Some(Duration::from_secs(1));
        let mut pre_vote_tally = PreVoteTally::new(&configs, None, 1, Some(entry(7)), wait);
        for (voter, last) in [(2, 7), (3, 5), (4, 8)] {
            pre_vote_tally.count(voter, Some(&respond(last, None, Some(0))), u64::MAX);
        }
        assert!(pre_vote_tally.is_supported() && !pre_vote_tally.is_complete());
        assert_eq!(pre_vote_tally.longer(), Some(entry(8)));
        pre_vote_tally.count(5, Some(&respond(7, None, Some(0))), u64::MAX);
        assert!(pre_vote_tally.is_complete());
    }
}
