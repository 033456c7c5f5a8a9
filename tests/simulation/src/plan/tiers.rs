//! The plans with tiered storage.

use std::time::Duration;

use highwater_protocol::messages::ConfigEntry;
use highwater_storage::io::sim_disk::Dice;
use highwater_tier::Limits;

use super::{Coordinated, Plan};

/// Tiered storage for all topics of clients, and the faults of its store.
#[derive(Debug, Clone, Copy)]
pub struct TierPlan {
    pub(crate) limits: Limits,
    pub(crate) cache_bytes: u64,
    upload_ms: u64,
    local_retention: (&'static str, &'static str),
    pub(crate) retention: Option<(&'static str, &'static str)>,
    /// Topics are created with `tiered=off`.
    begins_off: bool,
    pub(crate) has_low_disks: bool,
    /// The rates of lost, repeated, very late and changed messages to and from the store, per thousand.
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    pub(crate) stale: u64,
    pub(crate) flips: u64,
    /// Maximum latency of these messages, in ms.
    pub(crate) delay_ms: u64,
    /// Maximum time until listings have a new object, in ms.
    pub(crate) listing_ms: u64,
    /// The seed of the responses that make intact objects look lost, if the store gives any.
    pub(crate) misleading_seed: Option<u64>,
}

pub(super) fn pick<T: Copy>(dice: &mut Dice, choices: &[T]) -> T {
    choices[dice.below(choices.len() as u64) as usize]
}

impl TierPlan {
    /// The settings of a new topic.
    pub(crate) fn settings(&self) -> Vec<ConfigEntry> {
        let interval = format!("{}ms", self.upload_ms);
        let entries = [
            Some(("tiered", if self.begins_off { "off" } else { "on" })),
            Some(("tier.upload.interval", interval.as_str())),
            Some(self.local_retention),
            self.retention,
        ];
        let entry = |(key, value): (&str, &str)| ConfigEntry {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        entries.into_iter().flatten().map(entry).collect()
    }
}

impl Plan {
    /// Tiered storage, with a store that misleads at every fourth seed.
    pub(super) fn focus_on_tiers(&mut self, seed: u64, dice: &mut Dice) {
        self.add_tiers(dice);
        if let Some(tiering) = &mut self.tiering {
            tiering.misleading_seed = (seed % 4 == 2).then_some(seed);
        }
    }

    pub(super) fn add_tiers(&mut self, dice: &mut Dice) {
        self.coordinated = pick(dice, &[Coordinated::Transactions, Coordinated::Nothing]);
        (self.coordinated_clients, self.readers) = (3, 3);
        self.topics.truncate(2);
        for topic in &mut self.topics {
            topic.is_compacted = dice.one_in(4);
        }
        // A round takes many messages, and a new replica has something to skip only after several rounds.
        self.produce_pause_ms = self.produce_pause_ms.min(30);
        let faults = &mut self.faults;
        faults.delay_ms = faults.delay_ms.min(10);
        faults.metadata_ms = faults.metadata_ms.min(150);
        faults.lost_proposals /= 2;
        faults.move_every = pick(dice, &[faults.move_every, 500]);
        faults.election_every = pick(dice, &[faults.election_every, 500]);
        faults.store_outage_every = pick(dice, &[0, 0, 1500]);
        faults.tiering_every = pick(dice, &[0, 0, 0, 300]);
        if dice.one_in(6) {
            // Unclean elections of logs that lack stored records, or have others.
            (faults.give_up_every, faults.crash_every, faults.down_ms) = (50, 500, 800);
            for topic in &mut self.topics {
                (topic.replicas, topic.isr_min) = (2, 1);
            }
        }
        let retentions = [
            ("retention.bytes", "6000"),
            ("retention.bytes", "20000"),
            ("retention.ms", "1s"),
        ];
        let local_retentions = [
            ("local.retention.ms", "1s"),
            ("local.retention.bytes", "1"),
            ("local.retention.bytes", "10000"),
        ];
        self.tiering = Some(TierPlan {
            limits: Limits {
                piece_bytes: pick(dice, &[1500, 6000, 32_000]),
                block_bytes: pick(dice, &[300, 2000]),
                small_bytes: pick(dice, &[1, 500]),
                page_entries: pick(dice, &[3, 16]),
                sweep_delay: Duration::from_millis(pick(dice, &[10, 40])),
                backoff_max: Duration::from_millis(100),
            },
            cache_bytes: pick(dice, &[16_000, 1 << 20]),
            upload_ms: pick(dice, &[20, 20, 100]),
            local_retention: pick(dice, &local_retentions),
            retention: dice.one_in(4).then(|| pick(dice, &retentions)),
            begins_off: faults.tiering_every > 0 && dice.one_in(2),
            has_low_disks: dice.one_in(2),
            loss: pick(dice, &[0, 10, 40]),
            duplicates: pick(dice, &[0, 100]),
            stale: pick(dice, &[0, 10, 40]),
            flips: pick(dice, &[0, 20, 100]),
            delay_ms: pick(dice, &[2, 2, 15]),
            listing_ms: pick(dice, &[0, 300]),
            misleading_seed: None,
        });
    }
}
