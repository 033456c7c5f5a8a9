//! Which brokers are alive, and until when one may answer clients.
//!
//! The lease of a broker ends before the controller may give its partitions to another one.

pub mod health;
pub mod lease;
pub mod peer_lease;
pub mod timers;
