//! Checks of the listeners that a broker reports.

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{Listener, ListenerSecurity, RegisterBrokerRequest};

use super::ControllerError;
use crate::metadata::image::ClusterImage;

/// Most listeners of a broker.
const LISTENERS_MAX: usize = 16;
/// Longest name and host, in bytes: a host name has 253 at most.
const TEXT_BYTES_MAX: usize = 255;

/// Refuses listeners that are too large for the metadata, or that clients could not use.
pub(super) fn check_listeners(listeners: &[Listener]) -> Result<(), ControllerError> {
    let refused = |reason| Err(ControllerError::Listeners { reason });
    if listeners.len() > LISTENERS_MAX {
        return refused("there are more than 16");
    }
    let mut names = BTreeSet::new();
    for listener in listeners {
        if listener.name.is_empty() || listener.host.is_empty() || listener.port == 0 {
            return refused("a name, a host or a port is missing");
        }
        if listener.name.len().max(listener.host.len()) > TEXT_BYTES_MAX {
            return refused("a name or a host is longer than 255 bytes");
        }
        if !names.insert(&listener.name) {
            return refused("two have the same name");
        }
    }
    if !names.contains(&Listener::CLIENTS.to_owned()) {
        return refused("none is named `clients`");
    }
    Ok(())
}

/// The unfenced brokers other than `except` that have registered with `security.mode = off`. A broker with `on` cannot talk to them.
pub fn open_members(image: &ClusterImage, except: NodeId) -> impl Iterator<Item = NodeId> {
    let open = image.brokers().filter(move |(node, broker)| {
        *node != except
            && broker.registration.is_some()
            && !broker.fenced
            && broker.for_brokers().is_none()
    });
    open.map(|(node, _)| node)
}

/// Refuses a broker with `security.mode = on` while members with `off` are running. Only their sessions count, which end by
/// themselves: after a stop of all brokers, the metadata still has the old mode of each.
pub(crate) fn check_modes(
    image: &ClusterImage,
    request: &RegisterBrokerRequest,
    is_alive: impl Fn(NodeId) -> bool,
) -> Result<(), ControllerError> {
    let is_closed = |listener: &Listener| {
        listener.name == Listener::CLIENTS && listener.security == ListenerSecurity::Tls
    };
    if !request.listeners.iter().any(is_closed) {
        return Ok(());
    }
    let open = open_members(image, request.node_id).filter(|node| is_alive(*node));
    let node_ids: Vec<_> = open.collect();
    match node_ids.is_empty() {
        true => Ok(()),
        false => Err(ControllerError::OpenMembers { node_ids }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controller_refuses_missing_duplicate_malformed_or_too_many_listeners() {
        let named = |name: &str| Listener {
            name: name.to_owned(),
            ..Listener::for_clients("host", 7171)
        };
        let clients = named(Listener::CLIENTS);
        assert_eq!(check_listeners(&[clients.clone(), named("kafka")]), Ok(()));
        let many = (0..LISTENERS_MAX).map(|number| named(&format!("{number}")));
        for bad in [
            Vec::new(),
            vec![named("kafka")],
            vec![clients.clone(), clients.clone()],
            vec![clients.clone(), named("")],
            vec![clients.clone(), named(&"x".repeat(256))],
            vec![Listener::for_clients("", 1)],
            vec![Listener::for_clients("host", 0)],
            many.chain([clients]).collect(),
        ] {
            assert!(check_listeners(&bad).is_err(), "{bad:?}");
        }
    }
}
