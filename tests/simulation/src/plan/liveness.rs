//! The plans about brokers that are half alive.

use highwater_storage::Durability;
use highwater_storage::io::sim_disk::Dice;

use super::{Coordinated, Failover, Faults, Plan, TopicPlan};

/// The default `cluster.session.timeout`, in ms.
pub(crate) const DEFAULT_SESSION_MS: u64 = 6000;

/// How brokers probe their links and disks.
#[derive(Debug, Clone, Copy)]
pub struct HealthPlan {
    /// The clock of the probes runs this many times as fast as the broker's. The product's time limit is never less than 2 s,
    /// which would outlast nearly all faults of a plan with short sessions.
    pub speed: u64,
    /// Whether brokers get wrong conditions of links and disks while the faults last.
    pub has_wrong_conditions: bool,
}

/// What follows the usual faults in a run with the product's default timings.
#[derive(Debug, Clone, Copy)]
pub struct LivenessPlan {
    /// The faults that last.
    pub trial: Trial,
    /// Their duration, in ms.
    pub lasts_ms: u64,
    /// The longest time without an acknowledged write, in ms.
    pub within_ms: u64,
}

/// The faults that last. Those that name a role have three brokers and one partition, which the controller does not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Trial {
    /// Random faults outside a core, once the cluster has recovered from the usual ones.
    Core,
    /// The same without a time to recover.
    CoreAtOnce,
    /// All disks become equally slow.
    SlowDisks,
    /// Brokers stand still for half a second.
    Pauses,
    /// Nobody can call the controller.
    DeafController,
    /// The controller cannot call the leader.
    DeafLeader,
    /// The disk of the leader hangs.
    HungLeader,
    /// The leader and the follower that is not the controller cannot call each other.
    CutFollower,
    /// The same cut comes and goes.
    FlappingFollower,
}

impl Trial {
    /// The trial of a seed with [`super::Focus::Liveness`].
    pub(super) fn drawn(dice: &mut Dice) -> Self {
        match dice.below(10) {
            0 => Self::SlowDisks,
            1 => Self::Pauses,
            2..5 => Self::CoreAtOnce,
            _ => Self::Core,
        }
    }

    /// Whether no broker is at fault.
    pub(crate) const fn is_harmless(self) -> bool {
        matches!(self, Self::SlowDisks | Self::Pauses)
    }

    /// Whether the seed chooses the core and the faults.
    pub(crate) const fn is_random(self) -> bool {
        matches!(self, Self::Core | Self::CoreAtOnce)
    }

    /// Whether the fault strikes a broker in a certain role.
    pub(crate) const fn has_roles(self) -> bool {
        !self.is_harmless() && !self.is_random()
    }
}

/// The intervals and timeouts of the simulation's own tasks, in ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// Between two checks of the leader by the voters.
    pub(crate) quorum_ms: u64,
    /// A leader that cannot lead is replaced after this time.
    pub(crate) election_ms: u64,
    /// At most between two deliveries of metadata, without faults.
    pub(crate) metadata_ms: u64,
    /// A fetch without a response is given up after this time.
    pub(crate) fetch_ms: u64,
    /// A leader without new records waits up to this long for them.
    pub(crate) long_poll_ms: u32,
    /// At most between two looks of a waiting fetch.
    pub(crate) poll_ms: u64,
    /// Proposals without a response are sent again after this time.
    pub(crate) alter_ms: u64,
    /// The spread of the time between two rounds of housekeeping.
    pub(crate) housekeeping_ms: u64,
    /// The limit for the cluster to form, and to converge after all faults.
    pub(crate) settle_ms: u64,
    /// Between two checks for that.
    pub(crate) look_ms: u64,
}

impl Pace {
    /// For sessions of less than a second.
    pub(crate) const QUICK: Self = Self {
        quorum_ms: 20,
        election_ms: 60,
        metadata_ms: 10,
        fetch_ms: 120,
        long_poll_ms: 30,
        poll_ms: 8,
        alter_ms: 80,
        housekeeping_ms: 150,
        settle_ms: 20_000,
        look_ms: 50,
    };

    /// For the default timings. Convergence may have to wait for the longest hold, which is 40 s.
    const DEFAULT: Self = Self {
        quorum_ms: 100,
        election_ms: 1400,
        metadata_ms: 100,
        fetch_ms: 3000,
        long_poll_ms: 500,
        poll_ms: 150,
        alter_ms: 2000,
        housekeeping_ms: 2000,
        settle_ms: 60_000,
        look_ms: 250,
    };
}

impl Plan {
    /// Lets the brokers of half of all seeds probe each other. It uses a separate random generator, so that it does not
    /// change the rest of a plan.
    pub(super) fn add_health(&mut self, seed: u64) {
        let mut dice = Dice::new(seed.wrapping_mul(0xA076_1D64_78BD_642F).wrapping_add(31));
        let health = HealthPlan {
            speed: 8,
            has_wrong_conditions: !dice.one_in(3),
        };
        self.health = dice.one_in(2).then_some(health);
    }

    /// The plan of a seed with default timings, a light load, and faults that last.
    #[must_use]
    pub fn of_trial(seed: u64, trial: Trial) -> Self {
        let mut plan = Self::without_wrong_broker(seed);
        let mut dice = Dice::new(seed.wrapping_mul(0x8A5C_D789_635D_2DFF).wrapping_add(37));
        let (is_random, has_roles) = (trial.is_random(), trial.has_roles());
        plan.nodes = if !has_roles && dice.one_in(4) { 5 } else { 3 };
        // So every majority of the brokers is a core of every partition.
        plan.topics = vec![TopicPlan {
            partitions: if has_roles { 1 } else { 3 },
            replicas: plan.nodes as u16,
            isr_min: plan.nodes as u16 / 2 + 1,
            durability: match !has_roles && dice.one_in(3) {
                true => Durability::Replicated,
                false => Durability::Synced,
            },
            is_compacted: false,
        }];
        (plan.session_ms, plan.lag_ms) = (DEFAULT_SESSION_MS, 10_000);
        plan.failover = Some(Failover {
            timeout_ms: DEFAULT_SESSION_MS / 5,
            exception: None,
        });
        plan.policy.session_ms = DEFAULT_SESSION_MS;
        plan.policy.healing.after_ms = None;
        plan.policy.balance_on_add = false;
        plan.policy.leader_balance_ms = (is_random && dice.one_in(2)).then_some(10_000);
        (plan.producers, plan.readers, plan.produce_pause_ms) = (1, 0, 500);
        (plan.coordinated, plan.journal_bytes) = (Coordinated::Nothing, 0);
        plan.faulty_ms = if is_random { 6000 } else { 2000 };
        plan.faults = match is_random {
            true => plan.faults.at_default_pace(),
            false => Faults::default().at_default_pace(),
        };
        plan.health = Some(HealthPlan {
            speed: 1,
            has_wrong_conditions: false,
        });
        plan.liveness = Some(LivenessPlan {
            trial,
            lasts_ms: match trial {
                Trial::FlappingFollower => 63_000,
                Trial::Core | Trial::CoreAtOnce => 30_000,
                _ => 20_000,
            },
            within_ms: 10_000,
        });
        plan
    }

    pub(crate) const fn pace(&self) -> Pace {
        match self.liveness {
            Some(_) => Pace::DEFAULT,
            None => Pace::QUICK,
        }
    }

    /// The interval of heartbeats, in ms.
    pub(crate) const fn heartbeat_ms(&self) -> u64 {
        match self.liveness {
            Some(_) => self.session_ms / 12,
            None => self.session_ms / 6,
        }
    }
}

impl Faults {
    /// The faults that leave the replicas and the settings as they are, and that end at once when they are healed.
    fn at_default_pace(self) -> Self {
        const RARER: u64 = 6;
        Self {
            loss: self.loss,
            duplicates: self.duplicates,
            stale: self.stale,
            lost_decisions: self.lost_decisions,
            drift: self.drift,
            delay_ms: 3,
            sync_ms: 3,
            metadata_ms: self.metadata_ms.max(Pace::DEFAULT.metadata_ms),
            crash_every: RARER * self.crash_every,
            power_every: RARER * self.power_every,
            cut_every: RARER * self.cut_every,
            controller_every: RARER * self.controller_every,
            election_every: RARER * self.election_every,
            stop_every: RARER * self.stop_every,
            down_ms: 3000,
            ..Self::default()
        }
    }
}
