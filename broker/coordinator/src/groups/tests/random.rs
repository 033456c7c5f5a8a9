//! Random histories of a group: members join, leave, fall silent and exchange partitions, while messages are lost or late,
//! appends are refused, and other brokers take over.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::GroupState;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use super::host::{Host, seeds, topic};
use super::readers::{GROUP, Reader, request};
use crate::groups::{GroupReply, GroupRequest};
use crate::shard::Ticket;

const TOPICS: [(&str, u32); 3] = [("a", 5), ("b", 3), ("c", 1)];

struct World {
    host: Host,
    readers: Vec<Reader>,
    source: Random,
    /// Requests that are still on their way, although their senders have given them up.
    late: Vec<GroupRequest>,
    /// Commits without a response: ticket, partition, offset.
    committing: Vec<(Ticket, TopicPartition, u64)>,
    /// The highest offset of each partition whose commit was acknowledged.
    acknowledged: BTreeMap<TopicPartition, u64>,
    commits: u32,
    members: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let readers = ["1", "2", "3", "4"].map(|id| Reader::new(id, &["a", "b"]));
        Self {
            host: Host::new(&TOPICS),
            readers: readers.into(),
            source: Random::new(seed),
            late: Vec::new(),
            committing: Vec::new(),
            acknowledged: BTreeMap::new(),
            commits: 0,
            members: 4,
        }
    }

    fn step(&mut self, has_faults: bool) {
        let chosen = self.source.below(self.readers.len());
        let faulty = has_faults && self.source.one_in(8);
        match self.source.below(12) {
            0..4 => self.beat(chosen, faulty),
            4..6 => self.readers[chosen].listen(&mut self.host),
            6 => self.readers[chosen].give_up_revoked(),
            7 | 8 => self.commit(chosen, faulty),
            9 if has_faults => self.fault(chosen),
            10 if has_faults && self.source.one_in(5) => self.change_group(chosen),
            _ => {
                let longest = if has_faults { 3000 } else { 300 };
                let millis = self.source.below(longest) as u64;
                self.host.pass(millis);
            }
        }
        for reader in &mut self.readers {
            reader.keep_deadlines(self.host.now);
        }
        self.check();
    }

    fn beat(&mut self, chosen: usize, faulty: bool) {
        let reader = &mut self.readers[chosen];
        reader.listen(&mut self.host);
        let Some(heartbeat) = reader.beat(self.host.now) else {
            return;
        };
        if faulty {
            self.late.push(request(heartbeat));
        } else {
            let ticket = self.host.ask(request(heartbeat));
            reader.sent(ticket, self.host.now);
        }
    }

    fn commit(&mut self, chosen: usize, faulty: bool) {
        let reader = &self.readers[chosen];
        let owned: Vec<_> = reader.owned.iter().copied().collect();
        if owned.is_empty() {
            return;
        }
        let at = owned[self.source.below(owned.len())];
        // Whoever owns the partition goes on where the last owner has stopped.
        let offset = self.host.committed(GROUP, at).unwrap_or(0) + 1;
        self.commits += 1;
        let commit = reader.commit(at, offset, self.commits);
        if faulty {
            self.late.push(commit);
        } else {
            let ticket = self.host.ask(commit);
            self.committing.push((ticket, at, offset));
        }
    }

    fn fault(&mut self, chosen: usize) {
        match self.source.below(8) {
            0 => self.readers[chosen].give_up_waiting(),
            1 | 2 if !self.late.is_empty() => {
                let place = self.source.below(self.late.len());
                let late = self.late.swap_remove(place);
                self.host.ask(late);
            }
            3 => self.host.refuses = !self.host.refuses,
            4 => {
                self.host.lags = !self.host.lags;
                self.host.commit();
            }
            5 if self.source.one_in(3) => {
                self.host.fail_over(&mut self.source);
                // Late requests go to the old coordinator.
                self.late.clear();
                self.committing.clear();
                for reader in &mut self.readers {
                    reader.give_up_waiting();
                }
            }
            6 if self.source.one_in(5) => self.host.pass(12_000),
            7 if self.source.one_in(5) => {
                let millis = self.source.below(15_000) as u64;
                self.host.resume(millis);
                self.readers.iter_mut().for_each(Reader::give_up_waiting);
            }
            _ => {}
        }
    }

    fn change_group(&mut self, chosen: usize) {
        let reader = &mut self.readers[chosen];
        match self.source.below(6) {
            0 => {
                let request_ = request(reader.leave(false));
                if self.source.one_in(2) {
                    self.host.ask(request_);
                }
            }
            1 => {
                // A static member restarts, with or without saying so.
                let instance = format!("instance-{chosen}");
                if reader.instance.is_some() && self.source.one_in(2) {
                    let request_ = request(reader.leave(true));
                    self.host.ask(request_);
                }
                self.members += 1;
                let mut next = Reader::new(&self.members.to_string(), &["a", "b"]);
                next.instance = Some(instance);
                self.readers[chosen] = next;
            }
            2 => {
                let topics: &[&[&str]] = &[&["a"], &["a", "b"], &["b", "c"], &["c", "x"]];
                reader.subscribe(topics[self.source.below(topics.len())]);
            }
            3 => {
                let more = self.host.partitions("a") as u32 + 1;
                self.host.change(&MetadataRecord::PartitionsAdded {
                    id: topic("a"),
                    total: more.min(9),
                });
            }
            _ => {}
        }
    }

    fn check(&mut self) {
        self.host.check(&mut self.source);
        // G4: no partition is read by two members.
        let mut read = BTreeMap::new();
        for reader in &self.readers {
            for at in &reader.owned {
                let other = read.insert(*at, &reader.id);
                assert_eq!(other, None, "G4: {at:?} is also read by {}", reader.id);
            }
        }
        // G5: an acknowledged commit is never undone.
        for (ticket, at, offset) in std::mem::take(&mut self.committing) {
            match self.host.take_reply(ticket) {
                None => self.committing.push((ticket, at, offset)),
                Some(GroupReply::Commit(response)) => {
                    if response.topics[0].partitions[0].error == ErrorCode::None {
                        let highest = self.acknowledged.entry(at).or_default();
                        *highest = offset.max(*highest);
                    }
                }
                Some(_) => {}
            }
        }
        for (at, offset) in &self.acknowledged {
            let now = self.host.committed(GROUP, *at);
            assert!(
                now >= Some(*offset),
                "G5: {at:?} went from {offset} to {now:?}"
            );
        }
        // G3 and G8: what a member was told, the coordinator knows.
        for reader in self.readers.iter().filter(|reader| reader.epoch != 0) {
            if let Some(epoch) = self.host.member_epoch(GROUP, &reader.id) {
                assert!(
                    epoch >= reader.epoch,
                    "G3: {} went back to {epoch}",
                    reader.id
                );
            }
        }
    }

    /// G7: without faults every member gets its share.
    fn settle(&mut self) {
        self.host.refuses = false;
        self.host.lags = false;
        self.host.commit();
        self.late.clear();
        let end = self.host.now + 60_000;
        while self.host.now < end {
            for chosen in 0..self.readers.len() {
                self.readers[chosen].listen(&mut self.host);
                self.readers[chosen].give_up_revoked();
                self.beat(chosen, false);
            }
            self.host.pass(250);
            for reader in &mut self.readers {
                reader.keep_deadlines(self.host.now);
            }
            self.check();
        }
        assert_eq!(self.host.state(GROUP), GroupState::Stable, "G7");
        let owned: BTreeSet<_> = self
            .readers
            .iter()
            .flat_map(|reader| &reader.owned)
            .collect();
        let subscribed = |name: &str| {
            let names = self
                .readers
                .iter()
                .flat_map(|reader| &reader.subscription.topics);
            names.into_iter().any(|topic| topic.as_str() == name)
        };
        for (name, _) in TOPICS {
            let count = owned.iter().filter(|at| at.topic_id == topic(name)).count();
            let expected = if subscribed(name) {
                self.host.partitions(name)
            } else {
                0
            };
            assert_eq!(count, expected, "G7: partitions of {name} with a reader");
        }
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..250 {
        world.step(true);
    }
    world.settle();
}

/// More seeds: `HIGHWATER_SEEDS=1000..2000`.
#[test]
#[ignore = "second tier"]
fn no_partition_has_two_readers_under_random_faults() {
    for seed in seeds(200) {
        let result = std::panic::catch_unwind(|| run(seed));
        assert!(result.is_ok(), "seed {seed}");
    }
}
