//! Whether this machine can connect to the addresses that brokers advertise.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::{Listener, NodeId};
use highwater_protocol::messages::BrokerEndpoint;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Gap, Part};
use crate::reading::Reading;

/// An attempt to connect to an advertised address.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The broker.
    pub node: NodeId,
    /// Whether the listener speaks Kafka's protocol.
    pub is_kafka: bool,
    /// `host:port`
    pub address: String,
    /// Whether something accepted the connection.
    pub outcome: Part<()>,
}

/// Tries the listeners for clients of both protocols. Only brokers need to reach the listener for brokers.
pub(super) async fn probe(
    active: &[BrokerEndpoint],
    loads: &BTreeMap<NodeId, Part<Reading>>,
    deadline: Duration,
) -> Vec<Probe> {
    let mut attempts = Vec::new();
    for broker in active {
        let node = broker.node_id;
        attempts.push(attempt(node, false, &broker.host, broker.port, deadline));
        let Some(Ok(reading)) = loads.get(&node) else {
            continue;
        };
        for listener in &reading.load.listeners {
            if [Listener::CLIENTS, Listener::BROKERS].contains(&listener.name.as_str()) {
                continue;
            }
            // In place of a wildcard, a broker tells each client the address that it has connected to.
            let host = match listener.host.parse::<IpAddr>() {
                Ok(ip) if ip.is_unspecified() => &broker.host,
                _ => &listener.host,
            };
            attempts.push(attempt(node, true, host, listener.port, deadline));
        }
    }
    join_all(attempts).await
}

async fn attempt(node: NodeId, is_kafka: bool, host: &str, port: u16, deadline: Duration) -> Probe {
    let outcome = match timeout(deadline, TcpStream::connect((host, port))).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(Gap::Unreachable(error.to_string())),
        Err(_) => Err(Gap::TimedOut(deadline)),
    };
    let address = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    Probe {
        node,
        is_kafka,
        address,
        outcome,
    }
}
