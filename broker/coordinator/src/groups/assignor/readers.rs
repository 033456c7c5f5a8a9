//! Which members read a topic.
//!
//! There is no list of members for each topic. All members could read all topics, and then the lists would be longer than
//! everything else together.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Situation;

/// The members by selection, and the selections by topic.
#[derive(Debug)]
pub(super) struct Readers {
    /// The members of each selection, in ascending order.
    members: Vec<Vec<usize>>,
    /// The selections that have each topic. Each has a member.
    selections: Vec<Vec<usize>>,
}

impl Readers {
    pub(super) fn new(situation: &Situation<'_>) -> Self {
        let mut members = vec![Vec::new(); situation.selections.len()];
        for (member, reader) in situation.members.iter().enumerate() {
            for selection in reader.selected.iter().flatten() {
                members[*selection].push(member);
            }
        }
        let mut selections = vec![Vec::new(); situation.topics.len()];
        for (selection, topics) in situation.selections.iter().enumerate() {
            if !members[selection].is_empty() {
                for topic in topics {
                    selections[*topic].push(selection);
                }
            }
        }
        Self {
            members,
            selections,
        }
    }

    /// The selections that have a topic.
    pub(super) fn selections(&self, topic: usize) -> &[usize] {
        &self.selections[topic]
    }

    /// The number of members that read a topic. Members that select it twice count twice.
    pub(super) fn count(&self, topic: usize) -> usize {
        let selections = self.selections[topic].iter();
        selections
            .map(|selection| self.members[*selection].len())
            .sum()
    }

    /// The members that read a topic, in ascending order; at most `max` of them.
    pub(super) fn first(&self, topic: usize, max: usize) -> Vec<usize> {
        let member = |selection: usize, place: usize| {
            let member = self.members[selection].get(place)?;
            Some(Reverse((*member, selection, place)))
        };
        let selections = self.selections[topic].iter();
        let mut next: BinaryHeap<_> = selections
            .filter_map(|selection| member(*selection, 0))
            .collect();
        let mut first = Vec::new();
        while let Some(Reverse((found, selection, place))) = next.pop() {
            if first.last() != Some(&found) {
                if first.len() == max {
                    break;
                }
                first.push(found);
            }
            next.extend(member(selection, place + 1));
        }
        first
    }
}
