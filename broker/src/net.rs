//! Sockets and connections. The path of a request is `listener` → `network_thread` → `connection`, and from there to `api` or
//! `kafka`.

pub(crate) mod connection;
pub(crate) mod connection_limits;
pub(crate) mod handshake;
pub(crate) mod listener;
pub(crate) mod network_thread;
pub(crate) mod port;
pub(crate) mod slow_clients;
#[cfg(test)]
pub(crate) mod tls_tests;
