//! The plan of a run, derived from its seed: the cluster, its topics, and the frequency of each fault. Every seed
//! enables only a few faults, and some enable none, so that faults which mask each other do not always occur together.

use highwater_cluster::controller::active::PolicySettings;
use highwater_cluster::placement::healing::HealingSettings;
use highwater_protocol::messages::{ConfigEntry, CoordinatorKind};
use highwater_storage::Durability;
use highwater_storage::io::sim_disk::Dice;

mod liveness;
mod queues;
mod tiers;
mod wrong;

pub(crate) use liveness::{DEFAULT_SESSION_MS, Pace};
pub use liveness::{HealthPlan, LivenessPlan, Trial};
pub use queues::QueuePlan;
pub use tiers::TierPlan;
pub use wrong::WrongBroker;

/// The plan of one run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of brokers.
    pub nodes: usize,
    /// Topics.
    pub topics: Vec<TopicPlan>,
    /// The faults.
    pub faults: Faults,
    /// Duration of the faults, in ms.
    pub faulty_ms: u64,
    /// The session timeout in ms.
    pub session_ms: u64,
    /// The failover timeout; `None`: no broker has one, so nobody pings.
    pub failover: Option<Failover>,
    /// The settings of the controller.
    pub policy: PolicySettings,
    /// `replica.lag.time.max`, in ms.
    pub lag_ms: u64,
    /// Size of a segment in bytes.
    pub segment_bytes: u64,
    /// Size of a broker's journal in bytes; 0: none.
    pub journal_bytes: u64,
    /// Number of idempotent producers.
    pub producers: usize,
    /// Number of readers.
    pub readers: usize,
    /// Each broker has a rack of its own, with one more reader in it. Only [`Focus::Racks`] has that.
    pub has_racks: bool,
    /// A producer pauses for up to this long between two batches, in ms.
    pub produce_pause_ms: u64,
    /// What coordinators do.
    pub coordinated: Coordinated,
    /// Number of partitions of their topic.
    pub shards: u32,
    /// The topic is created with one replica, as by the first broker of a cluster. Other topics with one replica then grow too.
    pub shards_begin_small: bool,
    /// Interval at which brokers follow the roles of their coordinators, in ms. Until then, a coordinator may be one of an
    /// earlier leader epoch.
    pub coordinator_tick_ms: u64,
    /// Number of clients of the coordinators.
    pub coordinated_clients: usize,
    /// How many of them use the first protocol of transactions.
    pub older_clients: usize,
    /// How logs are compacted.
    pub cleaning: Cleaning,
    /// Tiered storage. Only [`Focus::Tiers`] and [`Focus::Queues`] have it.
    pub tiering: Option<TierPlan>,
    /// A queue. Only [`Focus::Queues`] has one.
    pub queue: Option<QueuePlan>,
    /// The broker that is wrong.
    pub wrong: WrongBroker,
    /// The probes of links and disks; `None`: there are none.
    pub health: Option<HealthPlan>,
    /// Faults that last. Only [`Focus::Liveness`] has them.
    pub liveness: Option<LivenessPlan>,
    /// An invariant that is not checked, to see what follows from its violation.
    pub unchecked: Option<&'static str>,
}

/// The failover timeouts of the brokers.
#[derive(Debug, Clone, Copy)]
pub struct Failover {
    /// The timeout in ms.
    pub timeout_ms: u64,
    /// A broker that has another one, or none.
    pub exception: Option<(usize, Option<u64>)>,
}

impl Failover {
    /// The same timeout for all. It is a larger share of the session than in the product, as the interval of heartbeats is.
    const fn of(session_ms: u64) -> Self {
        Self {
            timeout_ms: session_ms * 2 / 5,
            exception: None,
        }
    }

    /// For a third of all seeds. It uses a separate random generator, so that it does not change the rest of a plan.
    fn drawn(seed: u64, nodes: usize, session_ms: u64) -> Option<Self> {
        let mut dice = Dice::new(seed.wrapping_mul(0x8EBC_6AF0_9C88_C6E3).wrapping_add(19));
        let mut failover = Self::of(session_ms);
        if dice.one_in(4) {
            let usual = failover.timeout_ms;
            let other = [None, Some(usual * 2 / 3), Some(usual * 3 / 2)][dice.below(3) as usize];
            failover.exception = Some((dice.below(nodes as u64) as usize, other));
        }
        dice.one_in(3).then_some(failover)
    }
}

/// What the coordinators of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coordinated {
    /// There are no coordinators.
    Nothing,
    /// They count.
    Counters,
    /// They share partitions among the members of groups, and store offsets.
    Groups,
    /// They decide on transactions, which also commit offsets of groups.
    Transactions,
}

impl Coordinated {
    /// The coordinators that there are.
    pub(crate) const fn kinds(self) -> &'static [CoordinatorKind] {
        match self {
            Self::Nothing => &[],
            Self::Counters | Self::Groups => &[CoordinatorKind::Group],
            Self::Transactions => &[CoordinatorKind::Group, CoordinatorKind::Transaction],
        }
    }
}

/// The pace of compaction.
#[derive(Debug, Clone, Copy)]
pub struct Cleaning {
    /// Maximum time between two steps of a broker's cleaner, in ms.
    pub pause_ms: u64,
    /// Maximum number of bytes that a step reads and writes.
    pub step_bytes: u64,
    /// Time for which tombstones are kept, in ms.
    pub tombstones_ms: u64,
    /// Time after which a record is subject to compaction, in ms: segments are finished that early.
    pub lag_max_ms: u64,
}

/// The plan of one topic.
#[derive(Debug, Clone)]
pub struct TopicPlan {
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas per partition.
    pub replicas: u16,
    /// The initial `min.insync.replicas`.
    pub isr_min: u16,
    /// The `durability` of the topic.
    pub durability: Durability,
    /// Whether the topic is compacted.
    pub is_compacted: bool,
}

/// The frequency of each fault. The fields `…_every` are mean times between two faults of a kind in ms; 0 disables the
/// fault. Rates are per thousand messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// Rate of lost messages.
    pub loss: u64,
    /// Rate of duplicated messages.
    pub duplicates: u64,
    /// Rate of messages that arrive very late.
    pub stale: u64,
    /// Rate of lost responses of the controller to ISR proposals.
    pub lost_decisions: u64,
    /// Rate of ISR proposals that do not reach the controller.
    pub lost_proposals: u64,
    /// Maximum latency of a message, in ms.
    pub delay_ms: u64,
    /// Maximum duration of a sync, in ms.
    pub sync_ms: u64,
    /// Maximum time until a broker receives new metadata, in ms.
    pub metadata_ms: u64,
    /// Maximum deviation of a clock's rate, in thousandths.
    pub drift: u64,
    /// A process dies.
    pub crash_every: u64,
    /// A machine loses power.
    pub power_every: u64,
    /// All machines lose power together.
    pub outage_every: u64,
    /// A process is suspended.
    pub pause_every: u64,
    /// Links between some brokers are cut, in one direction or both.
    pub cut_every: u64,
    /// The controller is replaced.
    pub controller_every: u64,
    /// Replicas are moved, moves are cancelled, or a node is drained.
    pub move_every: u64,
    /// `min.insync.replicas` changes.
    pub minimum_every: u64,
    /// The leadership of a partition is moved.
    pub election_every: u64,
    /// A broker shuts down cleanly.
    pub stop_every: u64,
    /// A sync fails.
    pub sync_failure_every: u64,
    /// Old records are deleted.
    pub trim_every: u64,
    /// A topic is deleted, or created again after it was deleted.
    pub delete_every: u64,
    /// A setting of a topic changes.
    pub settings_every: u64,
    /// An operator takes a replica away from a broker that is down, or gives it back before the broker starts.
    pub exile_every: u64,
    /// An operator does not wait for the complete replicas of a partition, which are all down.
    pub give_up_every: u64,
    /// A leader loses its followers, or stands still once it commits without them.
    pub strand_every: u64,
    /// A running broker loses its leaderships, and its metadata is held back.
    pub handover_every: u64,
    /// A broker loses its links to all other brokers, or to all but one, for one to three failover timeouts.
    pub isolate_every: u64,
    /// A single fault happens if the cluster has recovered from the last one. No other fault may be enabled.
    pub lone_every: u64,
    /// The store of tiered storage is down for a while.
    pub store_outage_every: u64,
    /// An operator changes `tiered`, or drops the tier of a topic.
    pub tiering_every: u64,
    /// The wall clock of the wrong broker is set.
    pub clock_every: u64,
    /// Maximum extra time that the commit of an early fencing takes, in ms.
    pub fencing_ms: u64,
    /// Maximum time for which a process or machine stays down or suspended, in ms.
    pub down_ms: u64,
}

/// See [`Plan::with`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Focus {
    /// Coordinators, which are often cut off while their clients still reach them.
    Counters,
    /// Consumer groups, with late and repeated messages.
    Groups,
    /// Transactions in compacted topics, with late messages, and new replicas all the time.
    Transactions,
    /// Many transactions with the first protocol, with late messages, while their coordinators are cut off now and then.
    OlderTransactions,
    /// Producers that share transactional ids, and whose responses get lost.
    Rivals,
    /// Replicas that are taken away from brokers that are down, and given back.
    Exiles,
    /// Small journals on slow disks, which often lose power.
    Journal,
    /// Transactions and their offsets, while leaders are replaced that do not learn of it.
    Handovers,
    /// The plan of the seed without a failover timeout: only the end of a session fences a silent broker.
    NoGrantors,
    /// Five brokers that are often cut off for a little longer than the failover timeout, and slow early fencings.
    Silences,
    /// A calm network and one fault at a time, whose effect is limited.
    LoneFaults,
    /// Tiered storage with a faulty store.
    Tiers,
    /// A queue with workers, while its leaders change often.
    Queues,
    /// A broker with a wrong disk and a wrong clock, while all machines often lose power.
    WrongBroker,
    /// The same, while the volume of that broker fails to mount and comes back.
    Volumes,
    /// Default timings, and faults outside a healthy core that last or keep returning.
    Liveness,
    /// Readers that read from the followers in their racks, while leaders change, replicas move and logs are trimmed.
    Racks,
}

impl Plan {
    /// Derives the plan from a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let mut plan = Self::without_wrong_broker(seed);
        plan.add_wrong_broker(seed);
        plan.add_health(seed);
        plan
    }

    fn without_wrong_broker(seed: u64) -> Self {
        let mut dice = Dice::new(seed.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(11));
        let nodes = 3 + [0, 0, 1, 2][dice.below(4) as usize];
        let session_ms = [250, 400, 600][dice.below(3) as usize];
        let topics = (0..1 + dice.below(3)).map(|_| TopicPlan::drawn(&mut dice, nodes));
        let mut topics: Vec<_> = topics.collect();
        let mut of_cleaning = Dice::new(seed.wrapping_mul(0xA24B_AED4_963E_E407).wrapping_add(3));
        for topic in &mut topics {
            topic.is_compacted = of_cleaning.one_in(3);
        }
        // A separate random generator, so that they do not change the rest of a plan.
        let mut of_shards = Dice::new(seed.wrapping_mul(0xD1B5_4A32_D192_ED03).wrapping_add(7));
        let coordinated = match of_shards.below(6) {
            0 => Coordinated::Counters,
            1 | 2 => Coordinated::Groups,
            3 | 4 => Coordinated::Transactions,
            _ => Coordinated::Nothing,
        };
        let mut of_versions = Dice::new(seed.wrapping_mul(0xB492_B66F_BE98_F273).wrapping_add(15));
        let mut of_journal = Dice::new(seed.wrapping_mul(0x8CB9_2BA7_2F3D_8DD7).wrapping_add(23));
        let mut plan = Self {
            nodes,
            topics,
            faults: Faults::drawn(&mut dice),
            faulty_ms: 2500 + dice.below(2500),
            session_ms,
            failover: Failover::drawn(seed, nodes, session_ms),
            policy: policy(seed, session_ms),
            lag_ms: [100, 200, 400][dice.below(3) as usize],
            segment_bytes: [4096, 8192, 12 << 10][dice.below(3) as usize],
            journal_bytes: [0, 0, 32 << 10, 128 << 10][of_journal.below(4) as usize],
            producers: 1 + dice.below(2) as usize,
            readers: dice.below(3) as usize,
            has_racks: false,
            produce_pause_ms: 10 + dice.below(60),
            coordinated,
            shards: 1 + of_shards.below(2) as u32,
            shards_begin_small: of_shards.one_in(3),
            coordinator_tick_ms: [25, 25, 100][of_shards.below(3) as usize],
            coordinated_clients: 3 + of_shards.below(3) as usize,
            older_clients: [0, 0, 1, 2, 6][of_versions.below(5) as usize],
            cleaning: Cleaning {
                pause_ms: 1 + of_cleaning.below(60),
                step_bytes: [500, 5000, 1 << 20][of_cleaning.below(3) as usize],
                tombstones_ms: [0, 100, 500][of_cleaning.below(3) as usize],
                lag_max_ms: [50, 300, 10_000][of_cleaning.below(3) as usize],
            },
            tiering: None,
            queue: None,
            wrong: WrongBroker::default(),
            health: None,
            liveness: None,
            unchecked: None,
        };
        plan.add_operators(seed);
        let mut of_handovers = Dice::new(seed.wrapping_mul(0xE703_7ED1_A0B4_28DB).wrapping_add(17));
        if of_handovers.one_in(4) {
            plan.faults.handover_every = 200 + of_handovers.below(800);
        }
        plan
    }

    /// Adds the mistakes of operators to some plans, and what they need to matter: brokers that are away for long, while
    /// the others compact their logs. They use a separate random generator, so that they do not change the other plans.
    fn add_operators(&mut self, seed: u64) {
        let mut dice = Dice::new(seed.wrapping_mul(0xC2B2_AE3D_27D4_EB4F).wrapping_add(9));
        match dice.below(8) {
            0 => self.add_exiles(&mut dice),
            1 => {
                self.faults.give_up_every = 50 + dice.below(200);
                // One of two replicas may lead alone, and is then the only complete one.
                for topic in &mut self.topics {
                    (topic.replicas, topic.isr_min) = (2, 1);
                }
                self.clean_fast(&mut dice);
            }
            _ => {}
        }
    }

    fn add_exiles(&mut self, dice: &mut Dice) {
        self.faults.exile_every = 50 + dice.below(100);
        self.clean_fast(dice);
        self.faults.down_ms = 1000 + dice.below(1500);
    }

    fn clean_fast(&mut self, dice: &mut Dice) {
        self.topics[0].is_compacted = true;
        self.faults.crash_every = 200 + dice.below(600);
        self.faults.down_ms = 500 + dice.below(1000);
        self.cleaning = Cleaning {
            pause_ms: 1 + dice.below(10),
            step_bytes: 1 << 20,
            tombstones_ms: 0,
            lag_max_ms: 50,
        };
    }

    /// The plan of a seed, with more of what a certain kind of broken rule needs to be noticed. It has a failover timeout
    /// only if it is about peer leases, and a wrong broker or probes only if it is about them.
    #[must_use]
    pub fn with(seed: u64, focus: Focus) -> Self {
        let mut plan = Self::without_wrong_broker(seed);
        let mut dice = Dice::new(seed.wrapping_mul(0x9FB2_1C65_1E98_DF25).wrapping_add(13));
        plan.failover = None;
        if !matches!(
            focus,
            Focus::Exiles | Focus::NoGrantors | Focus::WrongBroker | Focus::Volumes
        ) {
            plan.coordinated = match focus {
                Focus::Counters => Coordinated::Counters,
                Focus::Groups => Coordinated::Groups,
                Focus::Silences | Focus::LoneFaults => Coordinated::Nothing,
                _ => Coordinated::Transactions,
            };
            plan.coordinated_clients = 6;
        }
        match focus {
            Focus::Counters => plan.faults.cut_every = 200,
            Focus::Groups => {
                plan.faults.stale = 40;
                plan.faults.duplicates = 100;
            }
            Focus::Transactions => {
                plan.clean_fast(&mut dice);
                plan.faults.down_ms = 100;
                plan.faults.stale = 40;
                plan.faults.duplicates = 100;
                plan.faults.move_every = 600;
                plan.readers = 2;
            }
            Focus::OlderTransactions => {
                plan.older_clients = 6;
                plan.faulty_ms = 6000;
                plan.faults = Faults {
                    stale: 10 + dice.below(40),
                    delay_ms: 3 + dice.below(30),
                    sync_ms: 3 + dice.below(10),
                    metadata_ms: 5,
                    cut_every: [0, 200, 600][dice.below(3) as usize],
                    down_ms: 300,
                    ..Faults::default()
                };
            }
            Focus::Rivals => {
                plan.older_clients = 0;
                plan.faulty_ms = 6000;
                plan.faults = Faults {
                    loss: 50,
                    delay_ms: 2,
                    sync_ms: 2,
                    metadata_ms: 5,
                    down_ms: 300,
                    ..Faults::default()
                };
            }
            Focus::Exiles => plan.add_exiles(&mut dice),
            Focus::Journal => {
                plan.journal_bytes = 32 << 10;
                for topic in &mut plan.topics {
                    topic.durability = Durability::Synced;
                }
                plan.faults.power_every = 400;
                plan.faults.sync_ms = 20;
                plan.faults.down_ms = 100;
            }
            Focus::Handovers => plan.add_handovers(&mut dice),
            Focus::Tiers => plan.focus_on_tiers(seed, &mut dice),
            Focus::Queues => plan.add_queue(seed, &mut dice),
            Focus::NoGrantors => {}
            Focus::Racks => plan.add_racks(&mut dice),
            Focus::Liveness => return Self::of_trial(seed, Trial::drawn(&mut dice)),
            Focus::WrongBroker | Focus::Volumes => {
                plan.add_wrong_broker(seed);
                plan.wrong.swaps_volumes |= matches!(focus, Focus::Volumes);
                plan.add_wrong_disk(&mut dice);
                plan.faults.outage_every = 500;
                plan.faults.down_ms = plan.session_ms;
            }
            Focus::Silences => plan.add_silences(&mut dice),
            Focus::LoneFaults => {
                plan.calm_with_peer_leases(450);
                plan.faults.lone_every = 25;
            }
        }
        plan
    }

    fn add_racks(&mut self, dice: &mut Dice) {
        self.has_racks = true;
        // Only leaders serve compacted topics.
        self.topics[0].is_compacted = false;
        self.faults.election_every = 200 + dice.below(600);
        self.faults.move_every = [0, 800][dice.below(2) as usize];
        self.faults.trim_every = [0, 600][dice.below(2) as usize];
    }

    fn add_handovers(&mut self, dice: &mut Dice) {
        self.older_clients = [3, 6][dice.below(2) as usize];
        self.nodes = self.nodes.max(4);
        self.session_ms = 600;
        self.policy.session_ms = 600;
        self.faulty_ms = 3000;
        self.faults = Faults {
            handover_every: 200,
            delay_ms: 4,
            sync_ms: 2,
            metadata_ms: 5,
            down_ms: 100,
            ..Faults::default()
        };
    }

    /// Gives all brokers a failover timeout, and removes the faults and most of the load.
    fn calm_with_peer_leases(&mut self, session_ms: u64) {
        self.session_ms = session_ms;
        self.policy.session_ms = session_ms;
        self.failover = Some(Failover::of(session_ms));
        self.topics.truncate(1);
        (self.producers, self.readers) = (1, 1);
        self.faulty_ms = 3000;
        self.faults = Faults {
            delay_ms: 2,
            sync_ms: 2,
            metadata_ms: 5,
            down_ms: 30,
            ..Faults::default()
        };
    }

    fn add_silences(&mut self, dice: &mut Dice) {
        self.calm_with_peer_leases(600);
        self.nodes = 5;
        self.faults = Faults {
            isolate_every: 400,
            fencing_ms: [240, 480][dice.below(2) as usize],
            crash_every: [0, 600, 1500][dice.below(3) as usize],
            controller_every: [0, 0, 1000][dice.below(3) as usize],
            metadata_ms: [10, 100][dice.below(2) as usize],
            stale: dice.below(10),
            duplicates: 20,
            drift: 50,
            ..self.faults
        };
    }

    /// The failover timeout of a broker, in ms.
    pub(crate) fn failover_ms(&self, node: usize) -> Option<u64> {
        let failover = self.failover?;
        match failover.exception {
            Some((other, timeout_ms)) if other == node => timeout_ms,
            _ => Some(failover.timeout_ms),
        }
    }

    /// Whether there is only one fault at a time.
    pub(crate) const fn has_lone_faults(&self) -> bool {
        self.faults.lone_every > 0
    }

    /// Whether any topic is compacted. That of the coordinators always is.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.coordinated != Coordinated::Nothing
            || self.topics.iter().any(|topic| topic.is_compacted)
    }

    /// The settings of a compacted topic.
    #[must_use]
    pub fn compaction_settings(&self) -> Vec<ConfigEntry> {
        let tombstones = format!("{}ms", self.cleaning.tombstones_ms);
        let lag_max = format!("{}ms", self.cleaning.lag_max_ms);
        let entries = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", &tombstones),
            ("max.compaction.lag.ms", &lag_max),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let entries = entries.map(|(key, value)| ConfigEntry {
            key: key.to_owned(),
            value: value.to_owned(),
        });
        entries.into()
    }
}

/// The settings of the controller. In half of all seeds, it does not move replicas on its own. They use a separate
/// random generator, so that they do not change the rest of a plan.
fn policy(seed: u64, session_ms: u64) -> PolicySettings {
    let mut dice = Dice::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(5));
    let is_busy = dice.one_in(2);
    let mut some = |low: u64, high: u64| {
        let value = low + dice.below(high - low);
        (is_busy && !dice.one_in(3)).then_some(value)
    };
    PolicySettings {
        session_ms,
        voters: 3,
        healing: HealingSettings {
            after_ms: some(session_ms / 2, 4 * session_ms),
            moves_max: some(1, 4).unwrap_or(1) as usize,
            disk_percent_max: 100,
        },
        balance_on_add: some(0, 1).is_some(),
        balance_disk_percent: None,
        leader_balance_ms: some(100, 1500),
        // The plan and its faults choose the minimum of every topic.
        isr_min_default: Some(1),
    }
}

impl TopicPlan {
    fn drawn(dice: &mut Dice, nodes: usize) -> Self {
        let durability = if dice.one_in(2) {
            Durability::Synced
        } else {
            Durability::Replicated
        };
        let replicas = match dice.below(8) {
            // A single replica of a `replicated` topic may lose committed records in a power failure.
            0 if durability == Durability::Synced => 1,
            1 => 2,
            2 | 3 => nodes.min(4) as u16,
            _ => 3,
        };
        let isr_min = match replicas {
            1 => 1,
            2 => 1 + dice.below(2) as u16,
            _ => [2, 2, 2, 1, 3][dice.below(5) as usize],
        };
        Self {
            partitions: 1 + dice.below(2) as u32,
            replicas,
            isr_min,
            durability,
            is_compacted: false,
        }
    }
}

impl Faults {
    fn drawn(dice: &mut Dice) -> Self {
        let mut faults = Self {
            delay_ms: 1 + dice.below(4),
            sync_ms: 1 + dice.below(8),
            metadata_ms: 3 + dice.below(15),
            down_ms: 100 + dice.below(900),
            ..Self::default()
        };
        if dice.one_in(16) {
            return faults;
        }
        // Each seed has about a third of the faults.
        let mut rate = |one_in: u64, low: u64, high: u64| {
            if dice.one_in(one_in) {
                low + dice.below(high - low)
            } else {
                0
            }
        };
        faults.loss = rate(2, 1, 60);
        faults.duplicates = rate(2, 5, 100);
        faults.stale = rate(2, 2, 40);
        faults.lost_decisions = rate(3, 200, 900);
        faults.lost_proposals = rate(3, 300, 970);
        faults.drift = rate(3, 5, 50);
        faults.delay_ms += rate(3, 5, 60);
        faults.sync_ms += rate(3, 10, 120);
        faults.metadata_ms += rate(2, 30, 500);
        if rate(3, 1, 2) == 1 {
            faults.down_ms = 1;
        }
        faults.crash_every = rate(2, 200, 1500);
        faults.power_every = rate(2, 200, 1500);
        faults.outage_every = rate(8, 800, 3000);
        faults.pause_every = rate(2, 100, 1000);
        faults.cut_every = rate(2, 100, 1000);
        faults.controller_every = rate(3, 150, 1500);
        faults.move_every = rate(3, 100, 1000);
        faults.minimum_every = rate(3, 150, 1200);
        faults.election_every = rate(3, 50, 800);
        faults.stop_every = rate(4, 300, 2000);
        faults.sync_failure_every = rate(6, 300, 2000);
        faults.trim_every = rate(5, 200, 1000);
        faults.delete_every = rate(5, 300, 1500);
        faults.settings_every = rate(4, 100, 1000);
        faults
    }
}
