//! The one broker of each run that is wrong.

use highwater_storage::Durability;
use highwater_storage::io::sim_disk::Dice;

use super::Plan;

/// The wrong broker, and what is wrong with it.
#[derive(Debug, Clone, Copy, Default)]
pub struct WrongBroker {
    /// The broker.
    pub node: usize,
    /// Whether its disk is damaged while it is down.
    pub has_wrong_disk: bool,
    /// Whether its volume also fails to mount and comes back.
    pub swaps_volumes: bool,
    /// `retention.ms` of the topics, for which its clock matters most; `None`: longer than any run.
    pub retention_ms: Option<u64>,
    /// Whether producers send records whose timestamps are far older than that.
    pub has_late_records: bool,
}

impl Plan {
    /// Picks the wrong broker, whose wall clock and defaults are always wrong, and whose disk is so in some plans. It uses a separate random generator, so that it does not change the rest of a plan.
    pub(super) fn add_wrong_broker(&mut self, seed: u64) {
        let mut dice = Dice::new(seed.wrapping_mul(0xD6E8_FEB8_6659_FD93).wrapping_add(29));
        self.wrong.node = dice.below(self.nodes as u64) as usize;
        self.faults.clock_every = 200 + dice.below(2000);
        self.wrong.retention_ms = dice.one_in(4).then(|| 1000 + dice.below(1500));
        // An operator who gives replicas up is a second fault.
        let has_operators = self.faults.exile_every > 0 || self.faults.give_up_every > 0;
        if dice.one_in(3) && !has_operators {
            self.add_wrong_disk(&mut dice);
            self.wrong.swaps_volumes = dice.one_in(3);
        }
        self.wrong.has_late_records = dice.one_in(2);
    }

    /// Makes the disk of the wrong broker wrong, and keeps the plan within the limits of the promise: all topics are
    /// `synced`, and need two replicas in sync.
    pub(super) fn add_wrong_disk(&mut self, dice: &mut Dice) {
        self.wrong.has_wrong_disk = true;
        for topic in &mut self.topics {
            topic.durability = Durability::Synced;
            topic.replicas = topic.replicas.max(3);
            topic.isr_min = topic.isr_min.max(2);
        }
        self.shards_begin_small = false;
        self.faults.outage_every = 600 + dice.below(1500);
        (self.faults.exile_every, self.faults.give_up_every) = (0, 0);
    }

    /// Whether one wall clock is set wrong now and then.
    pub(crate) const fn has_wrong_clock(&self) -> bool {
        self.faults.clock_every > 0
    }

    /// Whether this broker's disk is wrong.
    pub(crate) const fn has_wrong_disk(&self, node: usize) -> bool {
        self.wrong.has_wrong_disk && self.wrong.node == node
    }
}
