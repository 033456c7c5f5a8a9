//! Evens out the leaders that no order of replicas evens out: a node hands over a replica that leads, if necessary in
//! exchange for one that follows. The replica counts stay as even as they were, in each topic and in total.

use std::ops::Range;

use super::{Board, Role};
use crate::placement::leader_spread::is_fairer;

impl Board<'_> {
    /// Lets each pair of nodes trade. Returns whether any did.
    pub(super) fn trade_leaders(&mut self) -> bool {
        let nodes = self.by_load(Role::Leader, None);
        let mut has_traded = false;
        for from in &nodes {
            let held = self.held[*from].iter().copied();
            let led: Vec<usize> = held.filter(|one| self.leads(*one, *from)).collect();
            for to in nodes.iter().rev() {
                has_traded |= self.trade(&led, *from, *to);
            }
        }
        has_traded
    }

    /// Hands over those of the partitions `led` that `to` should lead in place of `from`.
    fn trade(&mut self, led: &[usize], from: usize, to: usize) -> bool {
        let mut has_traded = false;
        // Neither search for a replica in return looks back, so their cost does not multiply with the number of trades.
        let mut next = 0;
        let mut other_topics = 0..self.topics.len();
        for given in led.iter().copied() {
            let topic = self.partitions[given].topic;
            let leaders = |node: usize| {
                [Some(topic), None].map(|of| u64::from(self.count(Role::Leader, of, node)))
            };
            if !is_fairer(leaders(from), leaders(to))
                || !self.leads(given, from)
                || !self.can_pass(Role::Replica, given, from, to)
            {
                continue;
            }
            let can_spare = self.has_more(Role::Replica, Some(topic), from, to);
            if !can_spare || !self.has_more(Role::Replica, None, from, to) {
                let span = self.topics[topic].span.clone();
                let taken = self.follower(next.max(span.start)..span.end, to, from);
                next = taken.unwrap_or(span.end);
                if let Some(taken) = taken {
                    self.shift(taken, to, from);
                } else if !can_spare || !other_topics.any(|other| self.give_back(other, to, from)) {
                    continue;
                }
            }
            self.shift(given, from, to);
            has_traded = true;
        }
        has_traded
    }

    /// The first partition in the span that `from` follows, and whose replica can move.
    fn follower(&self, span: Range<usize>, from: usize, to: usize) -> Option<usize> {
        let mut held = self.held[from].range(span).copied();
        held.find(|one| !self.leads(*one, from) && self.can_pass(Role::Replica, *one, from, to))
    }

    /// Moves a replica of the topic if `from` can spare one, and changes no count of leaders. Returns whether it did.
    fn give_back(&mut self, topic: usize, from: usize, to: usize) -> bool {
        if !self.has_more(Role::Replica, Some(topic), from, to) {
            return false;
        }
        let span = self.topics[topic].span.clone();
        if let Some(follower) = self.follower(span.clone(), from, to) {
            self.shift(follower, from, to);
            return true;
        }
        // A replica that leads will do, if the leadership of another partition goes the other way.
        let find = |role: Role, from: usize, to: usize| {
            let mut held = self.held[from].range(span.clone()).copied();
            held.find(|one| self.can_pass(role, *one, from, to))
        };
        let found = find(Role::Replica, from, to).zip(find(Role::Leader, to, from));
        if let Some((moved, shared)) = found {
            self.shift(moved, from, to);
            self.pass(Role::Leader, shared, to, from);
        }
        found.is_some()
    }
}
