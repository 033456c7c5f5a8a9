//! Connections to brokers, for clients and for brokers.
//!
//! ```text
//! dialer         address -> stream -> TLS -> Hello -> login -> Connection
//! names          look-ups, their last good responses, and staggered attempts at the addresses of a name
//! stretch        built-in time limits that grow with a setting
//! stream         the byte stream of a connection: the only module that opens sockets
//! platform       what differs between operating systems
//! encryption     TLS on a socket; brokers use it for the connections that they accept, too
//! login          SCRAM or a token, before the connection is handed out
//! connection     sends requests and returns responses; limits the requests in flight
//!   +- write_queue     requests are written by their senders, in one vectored write
//!   +- receiver        splits the received bytes into frames
//!   +- pending         requests without a response yet
//!   +- reader          the task that matches responses to requests and expires requests
//!   +- holds           the time for which quotas have held requests back
//!   +- silence         decides when to give up a broker that no longer responds
//! spin           waits awake for the next message while that pays; for clients and for a broker's network threads
//! runtimes       for servers: runtimes that outlast a limit of threads
//! accepted, timed_stream    for servers: limits on the connections of strangers, and on writes that nobody reads
//! ```
//!
//! A connection does not reconnect. Backoff, the choice of a broker and the check of its identity
//! belong to the callers.
//!
//! Apart from the types that `highwater-client` exports, this crate is internal and can change in any release.
#![forbid(unsafe_code)]

mod accepted;
mod buffers;
mod connection;
mod dialer;
mod encryption;
mod error;
mod holds;
mod login;
mod loopback;
#[doc(hidden)]
pub mod names;
mod pending;
mod platform;
mod reader;
mod receiver;
mod runtimes;
mod scaled_timeouts;
mod silence;
mod spacers;
mod spin;
mod stream;
#[cfg(test)]
mod tests;
mod timed_stream;
mod write_queue;

pub use accepted::{ConnectionStage, Pending, PendingConnections};
pub use connection::{Completion, Connection, ResponseBody, TurnedAway, Written};
pub use dialer::{Dialer, OnSilence, Tls, ask};
pub use encryption::{CIPHERTEXT_BYTES_MAX, Encryption, tls_failure};
pub use error::{CallFault, ConnectError, RequestError};
pub use holds::{HoldMark, Holds};
pub use login::Credentials;
#[doc(hidden)]
pub use loopback::free_loopback_addresses;
#[doc(hidden)]
pub use runtimes::build_runtime;
#[doc(hidden)]
pub use scaled_timeouts::Stretch;
pub use spin::Activity;
pub use timed_stream::TimedStream;
