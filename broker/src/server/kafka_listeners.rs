//! The sockets for clients with Kafka's protocol.

use std::io;
use std::sync::Arc;

use highwater_config::{BrokerConfig, KafkaConfig};
use highwater_protocol::messages::{Listener, ListenerSecurity};
use tracing::warn;

use crate::net::connection::Dialect;
use crate::net::listener::Door;
use crate::server::StartError;
use crate::server::opening::{reachable, security_for_clients};
use crate::server::ports::{self, Bound};

/// A listener, with the address that clients are told.
#[derive(Debug)]
pub(super) struct KafkaListener {
    pub(super) bound: Bound,
    pub(super) registered: Listener,
}

impl KafkaListener {
    pub(super) fn door(&self) -> Door {
        let name = Arc::from(self.registered.name.as_str());
        (Arc::clone(&self.bound.port), Dialect::Kafka(name))
    }
}

/// Binds the configured addresses. A default port that is in use, for example by a Kafka broker on the same machine, costs
/// only this listener.
///
/// # Errors
/// The address that cannot be used, and why.
pub(super) async fn bind(config: &BrokerConfig) -> Result<Vec<KafkaListener>, StartError> {
    let mut listeners = Vec::new();
    for configured in config.kafka.listeners.iter().flatten() {
        let (name, listen) = KafkaConfig::split(configured);
        let bound = match ports::bind(config, "kafka.listeners", listen).await {
            Err(StartError::Listen { source, .. })
                if source.kind() == io::ErrorKind::AddrInUse && config.kafka.is_default() =>
            {
                warn!(
                    address = listen,
                    "the port for Kafka's clients is in use, so they cannot use this broker; set kafka.listeners to \
                     another port, or to off"
                );
                continue;
            }
            bound => bound?,
        };
        let address = bound.port.address();
        let advertised = config.kafka.advertised.iter();
        let mut advertised = advertised.map(|one| KafkaConfig::split(one));
        let advertised = advertised.find_map(|(of, at)| (of == name).then(|| at.to_owned()));
        // Where other brokers reach this one, clients do as well.
        let own_host = config.advertised_listen.as_deref();
        let own_host = own_host.filter(|_| address.ip().is_unspecified());
        let own_host = own_host.and_then(|own| own.rsplit_once(':'));
        let own_host = own_host.map(|(host, _)| format!("{host}:{}", address.port()));
        let (host, port) = reachable(listen, advertised.or(own_host).as_deref(), address);
        let security = match config.takes_plain_text_logins(name) {
            true => ListenerSecurity::Either,
            false => security_for_clients(config),
        };
        listeners.push(KafkaListener {
            bound,
            registered: Listener {
                name: name.to_owned(),
                host,
                port,
                security,
            },
        });
    }
    Ok(listeners)
}
