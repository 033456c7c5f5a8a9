//! Derives our own listener and the seeds from the settings of Kafka's controllers.
//!
//! The brokers talk on the port of the controller's listener, because the network already lets them reach each other there.

use super::listeners::{ADVERTISED, INTER_BROKER, LISTENERS, Names, list, named};
use super::{Assignments, Translation};
use crate::relations::{is_loopback, is_wildcard};

/// The static list of voters, and the list that replaces it in a dynamic quorum.
const VOTERS: [&str; 2] = [
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
];
const ROLES: &str = "process.roles";

/// For a node that is only a broker in Kafka, and so has no listener of a controller.
const DEFAULT_PORT: &str = "7171";

const ONLY_CONTROLLER: &str = "a node that is only a controller has no counterpart here, because the brokers elect \
    the controller among themselves; remove this service, and give the brokers the roles `broker,controller`, a listener \
    of a controller, and their own addresses as voters";
const NO_OWN_HOST: &str = "the other brokers could not reach this one, because no voter has its node id and no listener \
    names its host; advertise a listener with the name of this host";

/// Sets `listen`, `advertised.listen` and `cluster.seeds`, and removes the settings that they replace.
pub(super) fn translate(translation: &mut Translation<'_>, all: &mut Assignments) {
    let names = Names::of(all);
    if let Some(roles) = all
        .get(ROLES)
        .filter(|one| one.value.eq_ignore_ascii_case("controller"))
    {
        translation.refuse(ROLES, roles.line, ONLY_CONTROLLER);
        all.remove(ROLES);
    }
    let Some(key) = VOTERS.into_iter().find(|key| !list(all, key).is_empty()) else {
        return;
    };
    let (voters, line) = (list(all, key), all[key].line);
    let voters: Vec<_> = voters
        .iter()
        .map(|one| one.split_once('@').unwrap_or(("", one)))
        .collect();

    let listeners = named(all, LISTENERS);
    let own_listener = listeners.iter().find(|(name, _)| names.is_controller(name));
    let (host, port) = match own_listener {
        Some((_, address)) => address.rsplit_once(':').unwrap_or((address, "")),
        None => ("", DEFAULT_PORT),
    };
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let listeners_line = all.get(LISTENERS).map_or(line, |one| one.line);
    translation.take("listen", format!("{host}:{port}"), listeners_line);

    let node_id = all.get("node.id").or_else(|| all.get("broker.id"));
    let own_voter = voters
        .iter()
        .find(|(id, _)| node_id.is_some_and(|own| own.value == *id));
    let own_address = match own_voter {
        Some((_, address)) => Some((*address).to_owned()),
        None => advertised_address(all, &names, port),
    };
    // Kafka's files give a lone controller any address, since nobody else connects to it.
    let is_alone = matches!(voters[..], [(_, address)]
        if own_address.as_deref() == Some(address) || (!is_reachable(address) && address.ends_with(&format!(":{port}"))));
    let seeds: Vec<&str> = voters.iter().map(|(_, address)| *address).collect();
    let seeds = if is_alone {
        String::new()
    } else {
        seeds.join(",")
    };
    translation.take("cluster.seeds", seeds, line);
    match own_address {
        Some(address) if !is_alone || is_reachable(&address) => {
            translation.take("advertised.listen", address, line);
        }
        None if !is_alone => translation.refuse(key, line, NO_OWN_HOST),
        _ => {}
    }
    for used in [key, ROLES, INTER_BROKER] {
        all.remove(used);
    }
}

/// The address of a node that the voters do not list by its id: that of its controller's listener, or else `port` on the host
/// at which Kafka's other brokers would reach it.
fn advertised_address(all: &Assignments, names: &Names, port: &str) -> Option<String> {
    let mut listeners = [named(all, ADVERTISED), named(all, LISTENERS)].concat();
    listeners.retain(|(_, address)| has_host(address));
    if let Some((_, address)) = listeners.iter().find(|(name, _)| names.is_controller(name)) {
        return Some(address.clone());
    }
    let inter_broker = all.get(INTER_BROKER).map_or("PLAINTEXT", |one| &one.value);
    let (_, address) = listeners
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(inter_broker))?;
    Some(format!("{}:{port}", address.rsplit_once(':')?.0))
}

fn has_host(address: &str) -> bool {
    !address.starts_with(':') && !is_wildcard(address)
}

/// Whether another machine could connect to this address.
fn is_reachable(address: &str) -> bool {
    has_host(address) && !is_loopback(address)
}
