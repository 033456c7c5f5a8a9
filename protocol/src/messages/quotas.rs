//! AlterQuotas, DescribeQuotas and MeasureStorage: how much clients and topics may use.

use crate::codec::{wire_enum, wire_struct};

wire_enum! {
    /// Whose use a quota limits.
    pub enum QuotaEntity {
        /// A user that has logged in.
        User = 0,
        /// The clients that give themselves one name.
        Client = 1,
        /// An IP address, or with IPv6 its network of 64 bits.
        Address = 2,
        /// All topics whose names begin with a prefix, together.
        TopicPrefix = 3,
    }
}

wire_enum! {
    /// What a quota limits. All but storage count on each broker by itself.
    pub enum QuotaLimit {
        /// Bytes of produce requests a second.
        ProduceBytes = 0,
        /// Bytes of fetched records a second.
        FetchBytes = 1,
        /// Requests a second.
        Requests = 2,
        /// Open connections.
        Connections = 3,
        /// New connections a second.
        NewConnections = 4,
        /// New partitions a minute.
        NewPartitions = 5,
        /// Bytes of the leaders' logs in the whole cluster.
        StorageBytes = 6,
        /// Bytes of memory for requests and responses in flight.
        Memory = 7,
    }
}

wire_struct! {
    /// One limit of one entity.
    pub struct Quota {
        /// The kind of the entity.
        pub entity: QuotaEntity;
        /// Its name; none for the default of each entity of the kind.
        pub name: Option<String>;
        /// What is limited.
        pub limit: QuotaLimit;
        /// At least 1; none removes the quota.
        pub value: Option<u64>;
    }
}

wire_struct! {
    /// Sets and removes quotas, all or none.
    pub struct AlterQuotasRequest {
        /// The changes, at most 5,000.
        pub quotas: Vec<Quota>;
    }
}

wire_struct! {
    /// The quotas are as requested.
    pub struct AlterQuotasResponse {
        /// Number of those that were different before.
        pub changed: u32;
    }
}

wire_struct! {
    /// Lists all quotas.
    pub struct DescribeQuotasRequest {
        /// Always false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// The quotas, as far as the broker has applied the metadata.
    pub struct DescribeQuotasResponse {
        /// The quotas, by entity.
        pub quotas: Vec<Quota>;
        /// The prefixes whose topics have used up their storage.
        pub full: Vec<String>;
    }
}

wire_struct! {
    /// The controller asks a broker how much topics store.
    pub struct MeasureStorageRequest {
        /// Prefixes of the names of topics, each once.
        pub prefixes: Vec<String>;
    }
}

wire_struct! {
    /// What the broker has measured.
    pub struct MeasureStorageResponse {
        /// For each prefix, the bytes of the logs that the broker leads.
        pub bytes: Vec<u64>;
    }
}

impl QuotaEntity {
    /// All values, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::User, Self::Client, Self::Address, Self::TopicPrefix];
}

impl QuotaLimit {
    /// All values, in the order of their numbers.
    pub const ALL: [Self; 8] = [
        Self::ProduceBytes,
        Self::FetchBytes,
        Self::Requests,
        Self::Connections,
        Self::NewConnections,
        Self::NewPartitions,
        Self::StorageBytes,
        Self::Memory,
    ];
}
