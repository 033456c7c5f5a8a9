//! The faults of brokers that are half alive: what they do to calls and syncs, and when they come and go.

use highwater_cluster::liveness::health::PADDING_BYTES_MAX;
use highwater_storage::io::sim_disk::Dice;

use crate::message::{CLIENTS, Envelope, Message};

/// The duration of a sync on a disk that hangs, in ms.
pub(crate) const HUNG_MS: u64 = 1 << 40;
/// A lost packet is sent again after this time, which doubles with each further loss, in ms.
const RESEND_MS: u64 = 200;
/// A sync that waits looks this often whether its disk has recovered, in ms.
const RECOVERY_MS: u64 = 100;

/// What is wrong with a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    /// The first broker cannot call the second. Calls of the second still get their responses.
    NoCalls,
    /// A third of the packets are lost, and sent again.
    Loss,
    /// Every message takes this many ms longer.
    Slow(u64),
    /// Messages of more than this many bytes are lost.
    LosesLarge(usize),
}

/// What is wrong with one part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ailment {
    /// The syncs of a broker take this many ms.
    Disk(usize, u64),
    Link(usize, usize, Harm),
}

/// One fault, from its beginning to the end of the trial.
#[derive(Debug, Clone)]
pub(crate) struct Spell {
    /// The broker whose disk or links it strikes.
    pub(crate) node: usize,
    pub(crate) ailments: Vec<Ailment>,
    /// In ms after the beginning of the trial.
    pub(crate) begins_ms: u64,
    /// For how long it comes, and for how long it goes, in ms. `None`: it stays.
    pub(crate) rhythm: Option<(u64, u64)>,
}

impl Spell {
    /// A fault that is there from the beginning, and stays.
    pub(crate) const fn steady(node: usize, ailments: Vec<Ailment>) -> Self {
        Self {
            node,
            ailments,
            begins_ms: 0,
            rhythm: None,
        }
    }

    /// A random fault of one among `nodes` brokers.
    pub(crate) fn drawn(dice: &mut Dice, node: usize, nodes: usize) -> Self {
        let ailments = match dice.below(9) {
            0 => vec![Ailment::Disk(node, HUNG_MS)],
            1 => vec![Ailment::Disk(node, 300 + dice.below(1200))],
            kind => {
                let harm = match kind {
                    2 => Harm::Loss,
                    3 => Harm::Slow(150 + dice.below(450)),
                    4 => Harm::LosesLarge([1500, 9000][dice.below(2) as usize]),
                    _ => Harm::NoCalls,
                };
                links(dice, node, nodes, harm)
            }
        };
        let begins_ms = dice.below(2) * dice.below(12_000);
        let rhythm = (500 + dice.below(16_000), 500 + dice.below(8000));
        Self {
            node,
            ailments,
            begins_ms,
            rhythm: dice.one_in(3).then_some(rhythm),
        }
    }

    /// Whether the fault is there at this time after the beginning of the trial.
    pub(crate) fn is_on(&self, elapsed_ms: u64) -> bool {
        let age_ms = elapsed_ms.checked_sub(self.begins_ms);
        age_ms.is_some_and(|ms| self.rhythm.is_none_or(|(on, off)| ms % (on + off) < on))
    }
}

/// Harms some links of a broker, and at least one.
fn links(dice: &mut Dice, node: usize, nodes: usize, harm: Harm) -> Vec<Ailment> {
    let surely = (node + 1 + dice.below(nodes as u64 - 1) as usize) % nodes;
    let mut ailments = Vec::new();
    for other in (0..nodes).filter(|other| *other != node) {
        if other != surely && dice.one_in(2) {
            continue;
        }
        let direction = match harm {
            Harm::NoCalls => dice.below(3),
            _ => 0,
        };
        if direction != 1 {
            ailments.push(Ailment::Link(node, other, harm));
        }
        if direction != 0 {
            ailments.push(Ailment::Link(other, node, harm));
        }
    }
    ailments
}

/// The ailments of the cluster at present.
#[derive(Debug)]
pub(crate) struct Ailments {
    pub(crate) present: Vec<Ailment>,
    /// For all that concerns health, so that it changes no run without probes.
    pub(crate) dice: Dice,
}

impl Ailments {
    pub(crate) const fn new(seed: u64) -> Self {
        Self {
            present: Vec::new(),
            dice: Dice::new(seed.wrapping_mul(0x2545_F491_4F6C_DD1D).wrapping_add(41)),
        }
    }

    pub(crate) fn can_call(&self, from: usize, to: usize) -> bool {
        let cut = Ailment::Link(from, to, Harm::NoCalls);
        !self.present.contains(&cut)
    }

    /// The least duration of a sync, in ms.
    pub(crate) fn sync_ms(&self, node: usize) -> u64 {
        let durations = self.present.iter().map(|ailment| match *ailment {
            Ailment::Disk(of, ms) if of == node => ms,
            _ => 0,
        });
        durations.max().unwrap_or(0)
    }

    pub(crate) fn is_hung(&self, node: usize) -> bool {
        self.sync_ms(node) == HUNG_MS
    }

    /// The time until the next look at a sync that began at `since`, or `None` if it is done.
    pub(crate) fn sync_wait_ms(&self, node: usize, since: u64, now: u64) -> Option<u64> {
        let left_ms = (since + self.sync_ms(node)).saturating_sub(now);
        (left_ms > 0).then_some(left_ms.min(RECOVERY_MS))
    }

    /// The time in which an entry of the metadata log gets from its leader onto the disk of a broker, in ms.
    pub(crate) fn storing_ms(&self, leader: usize, node: usize) -> u64 {
        let delays = harms(&self.present, leader, node).map(|harm| match harm {
            Harm::Loss => RESEND_MS,
            Harm::Slow(ms) => 2 * ms,
            Harm::NoCalls | Harm::LosesLarge(_) => 0,
        });
        match self.can_call(leader, node) {
            true => delays.sum::<u64>() + self.sync_ms(node),
            false => HUNG_MS,
        }
    }

    /// By how many ms a message is late, or `None` if it never arrives.
    pub(crate) fn delay_ms(&mut self, envelope: &Envelope) -> Option<u64> {
        if self.present.is_empty() || envelope.from.max(envelope.to) >= CLIENTS {
            return Some(0);
        }
        // A response travels on the connection that its receiver has opened.
        let (caller, called) = match envelope.to_life {
            Some(_) => (envelope.to, envelope.from),
            None => (envelope.from, envelope.to),
        };
        if !self.can_call(caller, called) {
            return None;
        }
        let mut delay_ms = 0;
        for harm in harms(&self.present, caller, called) {
            match harm {
                Harm::Loss => {
                    let losses = (0..4).take_while(|_| self.dice.one_in(3)).count();
                    delay_ms += (RESEND_MS << losses) - RESEND_MS;
                }
                Harm::Slow(ms) => delay_ms += ms,
                Harm::LosesLarge(most) if bytes_of(&envelope.body) > most => return None,
                Harm::NoCalls | Harm::LosesLarge(_) => {}
            }
        }
        Some(delay_ms)
    }
}

/// The harms to the link between two brokers, in either direction.
fn harms(ailments: &[Ailment], one: usize, other: usize) -> impl Iterator<Item = Harm> + '_ {
    ailments.iter().filter_map(move |ailment| match *ailment {
        Ailment::Link(from, to, harm) if [(from, to), (to, from)].contains(&(one, other)) => {
            Some(harm)
        }
        _ => None,
    })
}

/// The size of a message, as far as it matters. Any records stand for those of a busy partition.
fn bytes_of(message: &Message) -> usize {
    match message {
        Message::Probe(call) | Message::Probed(call) => call.probe.padding.len(),
        Message::Fetched(Ok(response)) => {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            usize::from(results.any(|result| !result.records.is_empty())) * PADDING_BYTES_MAX
        }
        _ => 0,
    }
}
