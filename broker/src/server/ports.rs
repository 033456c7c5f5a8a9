//! Binds a broker's ports, and decides when they are open.
//!
//! A port that only applications use is open only while the broker can serve them, because a refused connection is the one
//! signal at which all clients and load balancers try the next broker. Ports that brokers or operators need stay open, and
//! give the reason in their responses.

use std::sync::Arc;
use std::time::Duration;

use highwater_config::{BrokerConfig, SecurityMode};
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::StartError;
use crate::api::knows_leaders;
use crate::net::port::ReservedPort;
use crate::resources::seldom::Seldom;
use crate::shared::Shared;

/// No event tells a broker that it is cut off, so it looks at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A port, with the setting that names it.
#[derive(Debug, Clone)]
pub(super) struct Bound {
    key: &'static str,
    pub(super) port: Arc<ReservedPort>,
}

impl Bound {
    pub(super) fn open(&self) -> Result<Arc<TcpListener>, StartError> {
        self.port.open().map_err(|source| StartError::Listen {
            key: self.key,
            address: self.port.address().to_string(),
            source,
        })
    }
}

/// Reserves the address of the setting `key`. The port is closed.
pub(super) async fn bind(
    config: &BrokerConfig,
    key: &'static str,
    listen: &str,
) -> Result<Bound, StartError> {
    match ReservedPort::bind(listen, config.network.accept_backlog).await {
        Ok(port) => Ok(Bound { key, port }),
        Err(source) => Err(StartError::Listen {
            key,
            address: listen.to_owned(),
            source,
        }),
    }
}

pub(super) async fn bind_for_brokers(config: &BrokerConfig) -> Result<Option<Bound>, StartError> {
    if config.security_mode() == SecurityMode::Off {
        return Ok(None);
    }
    let listen = config.broker_listen();
    bind(config, "broker.listen", &listen).await.map(Some)
}

pub(super) fn open_all(ports: &[Bound]) -> Result<(), StartError> {
    ports.iter().try_for_each(|bound| bound.open().map(drop))
}

fn close_all(ports: &[Bound]) {
    for bound in ports {
        bound.port.close();
    }
}

/// Closes the ports for applications while the broker cannot serve them, and for good when it shuts down.
pub(super) async fn follow_state(shared: Arc<Shared>, ports: Vec<Bound>) {
    if ports.is_empty() {
        return;
    }
    let warning = Seldom::<10>::default();
    let mut could_serve = true;
    loop {
        tokio::select! {
            biased;
            () = shared.draining.cancelled() => break,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let can_serve = shared.readiness.serves_clients() && knows_leaders(&shared.cluster);
        if could_serve && !can_serve {
            info!(
                "closing the ports for applications: this broker is behind, cut off or out of its cluster"
            );
            close_all(&ports);
        } else if can_serve && !could_serve {
            info!("opening the ports for applications again");
        }
        could_serve = can_serve;
        // In every round, because file descriptors may have run out in the last one.
        if can_serve
            && let Err(error) = open_all(&ports)
            && warning.is_due()
        {
            warn!(%error, "cannot open a port for applications; trying again");
        }
    }
    close_all(&ports);
}

#[cfg(test)]
#[path = "ports_tests.rs"]
mod tests;
