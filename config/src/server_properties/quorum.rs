//! Derives our own listener and the seeds from the settings of Kafka's controllers.
//!
//! The brokers talk on the port of the controller's listener, because the network already lets them reach each other there.

use super::listeners::{ADVERTISED, INTER_BROKER, LISTENERS, Names, list, named};
use super::rules::{self, Rule};
use super::{Assignments, Translation};
use crate::Origin;
use crate::relations::{is_loopback, is_wildcard};

/// The static list of voters, and the list that replaces it in a dynamic quorum.
const VOTERS: [&str; 2] = [
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
];
const ROLES: &str = "process.roles";
const ZOOKEEPER: &str = "zookeeper.connect";
const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";

/// Settings with the values that a lone broker gives them. Any other value shows that there are more brokers. Kafka gives
/// the id 1001 to the first broker that has none.
const OF_A_LONE_BROKER: [(&str, &[&str]); 4] = [
    ("broker.id", &["0", "1", "1001"]),
    ("node.id", &["0", "1", "1001"]),
    ("default.replication.factor", &["1"]),
    (OFFSETS_REPLICAS, &["1"]),
];

/// For a node that is only a broker in Kafka, and so has no listener of a controller.
const DEFAULT_PORT: &str = "7171";

const ONLY_CONTROLLER: &str = "a node that is only a controller has no counterpart here, because the brokers elect \
    the controller among themselves; remove this service, and give the brokers the roles `broker,controller`, a listener \
    of a controller, and their own addresses as voters";
const NO_OWN_HOST: &str = "the other brokers could not reach this one, because no voter has its node id and no listener \
    names its host; advertise a listener with the name of this host";
const ONE_OF_SEVERAL: &str = "this suggests one of several brokers that find each other through ZooKeeper, which is not \
    used here, so each would form a cluster of its own; give each broker HIGHWATER_CLUSTER_SEEDS with HOST:7171 of all brokers, \
    and HIGHWATER_ADVERTISED_LISTEN with its own; for a single broker, set HIGHWATER_CLUSTER_SEEDS to the empty text";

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
        replace_zookeeper(translation, all);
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
            // A mapping of ports can make this right, so it is no fault.
            if !is_alone && !address.ends_with(&format!(":{port}")) {
                let origin = translation.origin(line);
                translation.contents.warnings.push(format!(
                    "{origin}: the other brokers look for this one at {address}, but its controller's listener has the port {port}"
                ));
            }
            translation.take("advertised.listen", address, line);
        }
        None if !is_alone => translation.refuse(key, line, NO_OWN_HOST),
        _ => {}
    }
    for used in [key, ROLES, INTER_BROKER] {
        all.remove(used);
    }
}

/// A broker with a ZooKeeper runs alone only if its settings are those of a lone broker. The first broker of a cluster can
/// still look like one, so it always gets a warning.
fn replace_zookeeper(translation: &mut Translation<'_>, all: &mut Assignments) {
    let Some(zookeeper) = all.remove(ZOOKEEPER).filter(|one| !one.value.is_empty()) else {
        return;
    };
    let origin = translation.origin(zookeeper.line);
    translation.contents.warnings.push(format!(
        "{origin}: ZooKeeper is not used, so this broker is a cluster of its own unless HIGHWATER_CLUSTER_SEEDS names others"
    ));
    let sign = OF_A_LONE_BROKER.into_iter().find_map(|(key, values)| {
        let one = all.get(key)?;
        (!one.value.is_empty() && !values.contains(&one.value.as_str())).then_some(one)
    });
    // Kafka's default needs three brokers. Bitnami's image has a default of 1, and its files for a lone broker name no id.
    let has = |key: &str| all.get(key).is_some_and(|one| !one.value.is_empty());
    let is_bitnami =
        matches!(&origin, Origin::Environment { variable } if variable.starts_with("KAFKA_CFG_"));
    let advertised = named(all, ADVERTISED);
    let is_alone = has(OFFSETS_REPLICAS)
        || (is_bitnami && !has("broker.id") && !has("node.id"))
        || (!advertised.is_empty() && advertised.iter().all(|(_, at)| is_loopback(at)));
    if let Some(one) = sign.or((!is_alone).then_some(&zookeeper))
        && matches!(rules::rule(ZOOKEEPER, &zookeeper.value), Rule::NeedsSeeds)
    {
        let fault = translation.rejection(&one.key, one.line, ONE_OF_SEVERAL);
        translation.contents.without_seeds = Some(fault);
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
