//! Divides the memory of the machine or container among all budgets, so that they fit even if all are used up at once.
//!
//! Each budget has a *wish*, which it gets on a large machine, and a *weight*. If the wishes do not fit together, the memory is
//! divided by the weights, and what a budget does not need goes to the others. A value that the operator has set is taken first.

use highwater_config::BrokerConfig;
use highwater_coordinator::schemas::BYTES_MAX as REGISTRY_BYTES_MAX;
use highwater_coordinator::transactions::IDS_MAX;
use highwater_protocol::limits::{
    DECOMPRESSED_BYTES_MAX_DEFAULT, FRAME_BYTES_MAX_DEFAULT, REPLICAS_PER_BROKER_MAX,
};

use crate::resources::admission::{FREE_BYTES, FREE_RESPONSE_BYTES};

const MIB: u64 = 1 << 20;

/// This fraction of the memory (1/n) is in no budget. It is for the program, its stacks, the metadata and the page cache.
const UNDIVIDED_PART: u64 = 8;

/// One piece of work may take this fraction of the memory (1/n). From 1 GiB on, the limits of the protocol are lower.
const PIECE_PART: u64 = 8;

/// A schema can take this many times its text while it is parsed.
const PARSING_FACTOR: usize = 256;

/// A quiet replica, with what the kernel needs for it.
const BYTES_PER_REPLICA: u64 = 12 << 10;

/// Healing may give a broker more replicas than clients can create there.
const REPLICAS_WISHED: u64 = 3 * REPLICAS_PER_BROKER_MAX as u64;

/// The allowances of a connection.
const BYTES_PER_CONNECTION: u64 = (FREE_BYTES + FREE_RESPONSE_BYTES) as u64;

/// An idempotent producer in one partition.
const BYTES_PER_PRODUCER: u64 = 400;

const PRODUCERS_WISHED: u64 = 1 << 20;

/// An estimate for a transactional id of up to 255 bytes.
const BYTES_PER_TRANSACTIONAL_ID: u64 = 512;

/// The largest default of `network.in.flight.bytes.max`. More does not help: it is a second of a very fast network.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 30;

/// Eighths of `network.in.flight.bytes.max` that requests take in all: other brokers get one more, the sessions of consumers two,
/// and share sessions one.
const EIGHTHS_OF_REQUESTS: u64 = 8 + 1 + 2 + 1;

/// Eighths of its groups' limit that a coordinator takes in all: offsets in transactions get one more, and queues four.
const EIGHTHS_OF_GROUPS: u64 = 8 + 1 + 4;

/// What a coordinator needs for a group that reads the largest topic. The largest group needs more.
const GROUP_BYTES_MIN: u64 = 16 * MIB;

/// What a coordinator holds with 2 GiB by default. More coordinators do not reduce its transactional ids below this.
const IDS_MIN: u64 = 8192;

/// The limit of a list is never lower.
const LIST_BYTES_MIN: u64 = 16 * MIB;

/// The most threads that decompress and validate records.
pub(crate) const RECORD_THREADS_MAX: usize = 8;

/// Ninths of the budget of schemas that the registry's state gets, and as many the parsed ones. The last is for requests.
const NINTHS_OF_REGISTRY: u64 = 4;

/// The budgets in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Memory {
    /// The controller gives this broker no more replicas, except those of internal topics.
    pub(crate) replicas_max: usize,
    pub(crate) connections_max: usize,
    /// `network.in.flight.bytes.max`
    pub(crate) in_flight_bytes: u64,
    /// For the groups of one coordinator.
    pub(crate) group_bytes: usize,
    /// The full size of that budget. Only a coordinator that has loaded much may use it, so it is not part of the sum.
    pub(crate) raised_group_bytes: usize,
    /// For one coordinator.
    pub(crate) transactional_ids_max: usize,
    pub(crate) producers_max: usize,
    /// `compaction.memory`
    pub(crate) compaction_bytes: usize,
    /// `tier.cache.bytes`
    pub(crate) tier_cache_bytes: u64,
    /// For the schemas that the registry stores.
    pub(crate) registry_bytes: usize,
    /// For the registry's requests and unread responses.
    pub(crate) registry_request_bytes: usize,
    /// For the schemas against which records are validated.
    pub(crate) parsed_schema_bytes: usize,
    /// For decompressing and validating records.
    pub(crate) record_bytes: usize,
    /// The most that one piece of work may take, such as a decompressed batch. It runs even if its budget is smaller.
    pub(crate) piece_bytes_max: usize,
    /// For the page tables and indexes of sealed segments.
    pub(crate) mapped_bytes: u64,
    /// The sum of all budgets. It exceeds the memory only because of values that the operator has set.
    pub(crate) total_bytes: u64,
}

/// What one budget asks for.
#[derive(Debug, Clone, Copy)]
struct Claim {
    wish: u64,
    /// The MiB that it gets in a container of 2 GiB. `None` if the operator has set the wish.
    weight: Option<u64>,
}

impl Claim {
    const fn of(wish: u64, weight: u64) -> Self {
        let weight = Some(weight);
        Self { wish, weight }
    }

    const fn set_if(self, is_set: bool) -> Self {
        let weight = if is_set { None } else { self.weight };
        Self { weight, ..self }
    }
}

impl Memory {
    /// The budgets of a broker that may use `bytes` of memory.
    pub(crate) fn of(bytes: u64, config: &BrokerConfig) -> Self {
        let default = BrokerConfig::default();
        // One broker may come to have all coordinators.
        let of_groups = u64::from(config.coordinators.group_partitions.max(1));
        let of_transactions = u64::from(config.coordinators.transaction_partitions.max(1));
        let shares = divide(
            bytes - bytes / UNDIVIDED_PART,
            claims(bytes, config, &default),
        );
        let [
            replicas,
            connections,
            requests,
            groups,
            transactions,
            producers,
            compaction,
            tier_cache,
            schemas,
            records,
            maps,
        ] = shares;
        let groups = groups / EIGHTHS_OF_GROUPS * 8;
        // More coordinators than by default are meant for many brokers, and each must still hold a large group.
        let usual = groups / u64::from(default.coordinators.group_partitions);
        let ids = transactions / BYTES_PER_TRANSACTIONAL_ID;
        let usual_ids = ids / u64::from(default.coordinators.transaction_partitions);
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Self {
            replicas_max: size(replicas / BYTES_PER_REPLICA),
            connections_max: size(connections / BYTES_PER_CONNECTION),
            in_flight_bytes: (requests * 8).div_ceil(EIGHTHS_OF_REQUESTS),
            group_bytes: size((groups / of_groups).max(usual.min(GROUP_BYTES_MIN))),
            raised_group_bytes: size((bytes / 4 / of_groups).max(GROUP_BYTES_MIN)),
            transactional_ids_max: size((ids / of_transactions).max(usual_ids.min(IDS_MIN))),
            producers_max: size(producers / BYTES_PER_PRODUCER),
            compaction_bytes: size(compaction),
            tier_cache_bytes: tier_cache,
            registry_bytes: size(schemas / 9 * NINTHS_OF_REGISTRY),
            registry_request_bytes: size(schemas / 9),
            parsed_schema_bytes: size(schemas / 9 * NINTHS_OF_REGISTRY),
            record_bytes: size(records),
            piece_bytes_max: size(bytes / PIECE_PART).min(DECOMPRESSED_BYTES_MAX_DEFAULT),
            mapped_bytes: maps,
            total_bytes: shares.iter().sum(),
        }
    }

    /// The size limit of a client's request. A limit that the operator has set stays. Several large requests can be in memory
    /// at once, because each address may have one.
    pub(crate) fn request_bytes_max(&self, config: &BrokerConfig) -> u32 {
        match config.network.frame_bytes_max {
            FRAME_BYTES_MAX_DEFAULT => {
                FRAME_BYTES_MAX_DEFAULT.min((self.piece_bytes_max / 2) as u32)
            }
            set => set,
        }
    }

    /// The size limit of a schema with its references, if the memory does not allow the usual limits.
    pub(crate) fn schema_bytes_max(&self) -> Option<usize> {
        let is_small = self.piece_bytes_max < DECOMPRESSED_BYTES_MAX_DEFAULT;
        is_small.then_some(2 * self.piece_bytes_max / PARSING_FACTOR)
    }

    /// The most memory of a list that is sent in one response. One address gets half of the bytes in flight.
    pub(crate) fn list_bytes_max(&self) -> usize {
        let most = u64::from(FRAME_BYTES_MAX_DEFAULT);
        (self.in_flight_bytes / 2).clamp(LIST_BYTES_MIN, most) as usize
    }
}

/// All budgets, in the order in which [`Memory::of`] names them.
fn claims(bytes: u64, config: &BrokerConfig, default: &BrokerConfig) -> [Claim; 11] {
    let (network, coordinators) = (&config.network, &config.coordinators);
    let connections = network.connections_max as u64 * BYTES_PER_CONNECTION;
    let of_connection = network.connection_in_flight_bytes_max;
    let by_memory = (bytes / 16).min(IN_FLIGHT_BYTES_MAX).max(of_connection);
    let in_flight = network.in_flight_bytes_max.unwrap_or(by_memory);
    let is_in_flight_set = network.in_flight_bytes_max.is_some()
        || of_connection > default.network.connection_in_flight_bytes_max;
    let groups = (bytes / 4).max(u64::from(coordinators.group_partitions) * GROUP_BYTES_MIN);
    let ids = u64::from(coordinators.transaction_partitions) * IDS_MAX as u64;
    let (compaction, tier_cache) = (config.compaction.memory_bytes, config.tier.cache_bytes);
    let records = RECORD_THREADS_MAX * DECOMPRESSED_BYTES_MAX_DEFAULT;
    [
        Claim::of(REPLICAS_WISHED * BYTES_PER_REPLICA, 240),
        Claim::of(connections.min(bytes / 4), 208)
            .set_if(network.connections_max != default.network.connections_max),
        Claim::of(in_flight * EIGHTHS_OF_REQUESTS / 8, 192).set_if(is_in_flight_set),
        Claim::of(groups / 8 * EIGHTHS_OF_GROUPS, 416),
        Claim::of(ids * BYTES_PER_TRANSACTIONAL_ID, 64),
        Claim::of(PRODUCERS_WISHED * BYTES_PER_PRODUCER, 128),
        Claim::of(compaction.min(bytes / 4), 64)
            .set_if(compaction != default.compaction.memory_bytes),
        Claim::of(tier_cache.unwrap_or(bytes / 16), 96).set_if(tier_cache.is_some()),
        Claim::of(REGISTRY_BYTES_MAX as u64 / NINTHS_OF_REGISTRY * 9, 96),
        Claim::of(records as u64, 256),
        Claim::of(bytes / 64, 32),
    ]
}

/// The bytes that each claim gets.
fn divide<const N: usize>(bytes: u64, claims: [Claim; N]) -> [u64; N] {
    let set = claims.iter().filter(|claim| claim.weight.is_none());
    let set_bytes: u64 = set.map(|claim| claim.wish).sum();
    // One generous setting must not leave the broker without replicas or connections.
    let mut left = bytes.saturating_sub(set_bytes).max(bytes / 2);
    let mut weights: u64 = claims.iter().filter_map(|claim| claim.weight).sum();
    let mut shares = claims.map(|claim| claim.wish);
    let weighted = shares.iter_mut().zip(claims);
    let mut weighted: Vec<(&mut u64, u64)> = weighted
        .filter_map(|(share, claim)| Some((share, claim.weight?)))
        .collect();
    // The modest ones come first, so that the others divide what these leave.
    weighted.sort_by_key(|(wish, weight)| **wish / *weight);
    for (share, weight) in weighted {
        *share = (*share).min(left / weights * weight);
        left -= *share;
        weights -= weight;
    }
    shares
}

#[cfg(test)]
mod tests {
    use highwater_coordinator::groups::limits::{GROUPS_MAX, ID_BYTES_MAX};

    use super::*;

    const GIB: u64 = 1 << 30;

    /// The smallest container that the manual supports.
    const SMALLEST: u64 = 128 * MIB;

    fn by_default(bytes: u64) -> Memory {
        Memory::of(bytes, &BrokerConfig::default())
    }

    /// What a broker with all 16 coordinators of each kind takes if every budget is used up.
    fn used_up(memory: &Memory) -> u64 {
        let in_flight = memory.in_flight_bytes;
        let groups = 16 * memory.group_bytes as u64;
        let schemas =
            memory.registry_bytes + memory.registry_request_bytes + memory.parsed_schema_bytes;
        memory.replicas_max as u64 * BYTES_PER_REPLICA
            + memory.connections_max as u64 * BYTES_PER_CONNECTION
            + (in_flight + in_flight / 8 + in_flight / 4 + in_flight / 8)
            + (groups + groups / 8 + groups / 2)
            + 16 * memory.transactional_ids_max as u64 * BYTES_PER_TRANSACTIONAL_ID
            + memory.producers_max as u64 * BYTES_PER_PRODUCER
            + (memory.compaction_bytes + schemas + memory.record_bytes) as u64
            + memory.tier_cache_bytes
            + memory.mapped_bytes
    }

    #[test]
    fn all_budgets_together_fit_into_every_container() {
        let sizes = std::iter::successors(Some(SMALLEST), |bytes| Some(bytes + bytes / 20));
        let mut smaller = by_default(0);
        for bytes in sizes.take_while(|bytes| *bytes < 4096 * GIB) {
            let memory = by_default(bytes);
            assert!(used_up(&memory) <= bytes - bytes / 8, "{bytes}: {memory:?}");
            assert!(memory.replicas_max >= smaller.replicas_max, "{bytes}");
            assert!(memory.connections_max >= smaller.connections_max, "{bytes}");
            smaller = memory;
        }
    }

    #[test]
    fn the_smallest_container_has_capacity_for_the_largest_batch_and_a_thousand_replicas() {
        let memory = by_default(SMALLEST);
        // One address gets half.
        assert!(memory.in_flight_bytes / 2 > 2 * MIB, "{memory:?}");
        assert!(memory.replicas_max >= 1000, "{memory:?}");
        assert!(memory.connections_max >= 150, "{memory:?}");
    }

    #[test]
    fn below_one_gib_the_largest_batch_request_and_schema_shrink_with_the_memory() {
        let mut config = BrokerConfig::default();
        let largest = |bytes, config: &BrokerConfig| {
            let memory = Memory::of(bytes, config);
            let request = memory.request_bytes_max(config);
            (memory.piece_bytes_max, request, memory.schema_bytes_max())
        };
        assert_eq!(
            largest(SMALLEST, &config),
            (16 << 20, 8 << 20, Some(128 << 10))
        );
        assert_eq!(largest(GIB, &config), (128 << 20, 64 << 20, None));
        config.network.frame_bytes_max = 32 << 20;
        assert_eq!(
            largest(SMALLEST, &config).1,
            32 << 20,
            "the operator has set it"
        );
    }

    #[test]
    fn two_gib_hold_the_most_replicas_a_large_group_and_two_of_the_largest_batches() {
        let memory = by_default(2 * GIB);
        assert!(memory.replicas_max >= REPLICAS_PER_BROKER_MAX as usize);
        assert_eq!(memory.group_bytes, 16 << 20);
        assert_eq!(memory.record_bytes, 2 * DECOMPRESSED_BYTES_MAX_DEFAULT);
        assert_eq!(memory.in_flight_bytes, 128 * MIB);
        assert_eq!(memory.compaction_bytes, 64 << 20);
    }

    #[test]
    fn a_small_container_leaves_each_of_many_coordinators_its_usual_capacity() {
        let mut config = BrokerConfig::default();
        config.coordinators.transaction_partitions = 1000;
        let memory = Memory::of(512 * MIB, &config);
        assert_eq!(memory.transactional_ids_max, 2048);
        assert_eq!(memory.raised_group_bytes, 16 << 20);
    }

    #[test]
    fn four_gib_give_each_coordinator_the_memory_of_the_largest_group() {
        assert!(by_default(4 * GIB).group_bytes >= 32 << 20);
    }

    #[test]
    fn with_two_gib_a_list_holds_a_full_coordinator_with_long_ids_and_fits_into_a_frame() {
        // An entry counts 100 bytes, its id and the type of its protocol.
        let full = GROUPS_MAX.max(IDS_MAX) * (100 + 2 * ID_BYTES_MAX);
        for bytes in [2 * GIB, 64 * GIB] {
            let most = by_default(bytes).list_bytes_max();
            assert!((full..=FRAME_BYTES_MAX_DEFAULT as usize).contains(&most));
        }
        assert_eq!(by_default(SMALLEST).list_bytes_max(), 16 << 20);
    }

    #[test]
    fn on_a_large_machine_every_budget_gets_its_wish() {
        for bytes in [20 * GIB, 64 * GIB] {
            let memory = by_default(bytes);
            let wishes = Memory {
                replicas_max: 60_000,
                connections_max: 20_000,
                in_flight_bytes: GIB,
                group_bytes: (bytes / 4 / 16) as usize,
                transactional_ids_max: 100_000,
                producers_max: 1 << 20,
                compaction_bytes: 64 << 20,
                tier_cache_bytes: bytes / 16,
                registry_bytes: 256 << 20,
                registry_request_bytes: 64 << 20,
                parsed_schema_bytes: 256 << 20,
                record_bytes: 1 << 30,
                mapped_bytes: bytes / 64,
                ..memory
            };
            assert_eq!(memory, wishes);
        }
    }

    #[test]
    fn values_that_are_set_are_kept_and_the_other_budgets_shrink() {
        let mut config = BrokerConfig::default();
        config.network.in_flight_bytes_max = Some(100 * MIB + 1);
        config.network.connections_max = 2000;
        config.tier.cache_bytes = Some(50 * MIB);
        config.compaction.memory_bytes = 80 * MIB;
        let memory = Memory::of(GIB, &config);
        assert_eq!(memory.in_flight_bytes, 100 * MIB + 1);
        assert_eq!(memory.connections_max, 2000);
        assert_eq!(memory.tier_cache_bytes, 50 * MIB);
        assert_eq!(memory.compaction_bytes, 80 << 20);
        assert!(used_up(&memory) <= GIB - GIB / 8, "{memory:?}");
    }

    #[test]
    fn a_setting_beyond_the_memory_leaves_the_other_budgets_usable() {
        let mut config = BrokerConfig::default();
        config.tier.cache_bytes = Some(1024 * GIB);
        let memory = Memory::of(GIB, &config);
        assert!(memory.total_bytes > GIB);
        assert!(memory.replicas_max >= by_default(GIB).replicas_max / 2);
    }
}
