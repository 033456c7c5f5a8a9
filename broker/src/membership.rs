//! How a broker becomes a member of a cluster and remains one: the first start, registration, heartbeats, the successor of a
//! lost quorum, and the return of a node with damaged files.

pub(crate) mod death_report;
pub(crate) mod floor;
pub(crate) mod formation;
pub(crate) mod identity_repair;
pub(crate) mod life;
pub(crate) mod pings;
pub(crate) mod probes;
pub(crate) mod recovery;
pub(crate) mod rejoin;
pub(crate) mod relocation;
pub(crate) mod roll_call;
pub(crate) mod second_cluster;
pub(crate) mod seeds;
pub(crate) mod self_repair;
pub(crate) mod stale_copy;
pub(crate) mod succession;
pub(crate) mod voter_wait;
