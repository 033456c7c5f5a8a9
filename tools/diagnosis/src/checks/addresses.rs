//! Whether clients find each broker at the addresses that it advertises.
//!
//! The critical checks need a snapshot with probes. `cluster health` makes none, so a rolling restart that changes the listeners
//! can wait for it between brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{BrokerDescription, Listener, NodeId};

use crate::check::{CRITICAL, Check, Evaluator, Seen, WARNING, alert, despite};
use crate::reading::Reading;
use crate::report::State;
use crate::snapshot::addresses::{Step, address, is_for_kafka, is_wildcard};
use crate::snapshot::{ClusterSnapshot, Part, Probe};
use crate::text::{count, listed, short_duration};

/// A look-up that takes longer is a finding.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "dns-failing",
        title: "DNS look-ups fail or are slow",
        meaning: "The look-up of a broker's name fails or takes over a second, on a broker or on this machine. Brokers that have met go on with the addresses that they know, but clients and starting brokers may not connect.",
        remedy: "Repair the name servers in `/etc/resolv.conf` of that machine, beginning with the first, or add the missing record. If the name is wrong, correct it in `cluster.seeds` or in the advertised address, and restart the broker.",
        alert: alert("highwater_dns_failing_names > 0", 5),
        evaluator: Evaluator::ClusterSnapshot(dns),
        ..WARNING
    },
    Check {
        code: "address-unreachable",
        title: "An advertised address cannot be reached",
        meaning: "Clients on this machine can connect to a bootstrap address, but not to the address that a broker then tells them.",
        remedy: "Set `advertised.listen`, or `kafka.advertised.listeners` for Kafka's clients, to an address that clients can reach, and restart the broker; or correct a stale DNS record; or open the port.",
        see: Some("operating/FORMING.md#ports"),
        effect: State::Degraded,
        evaluator: Evaluator::ClusterSnapshot(unreachable),
        ..WARNING
    },
    Check {
        code: "address-wrong",
        title: "An advertised address does not lead to its broker",
        meaning: "Brokers share an address, or one leads to another broker, listener, cluster or program. Its clients cannot use the partitions that the broker leads.",
        remedy: "Give each broker an address of its own in `advertised.listen`, or in `kafka.advertised.listeners` for Kafka's clients, and restart it; or correct the DNS record or the forwarded port. A load balancer for all brokers serves only as a bootstrap address. If you have no clients of Kafka's, set `kafka.listeners = off`.",
        see: Some("operating/MONITORING.md#advertised-addresses"),
        evaluator: Evaluator::ClusterSnapshot(wrong),
        ..CRITICAL
    },
    Check {
        code: "listener-missing",
        title: "A broker lacks a listener that others have",
        meaning: "Kafka's clients learn only of the brokers that have a listener with the same name as the one that they ask. They cannot use the partitions that the others lead.",
        remedy: "Use the same names in `kafka.listeners` on all brokers, or `off` on all, and restart those that you change. A broker also starts without the default listener if its port is in use.",
        see: Some("operating/MONITORING.md#advertised-addresses"),
        evaluator: Evaluator::ClusterSnapshot(missing_listeners),
        ..CRITICAL
    },
    Check {
        code: "certificate-unfit",
        title: "A certificate does not fit an advertised address",
        meaning: "The certificate of a broker lacks a host that the broker advertises, or this machine refuses it. Clients cannot open TLS connections to that address.",
        remedy: "Make a certificate with all hosts of the broker, separated by commas: `highwater security issue --node ID=HOSTS --dir DIR`. Copy it and its key to the broker, and run `highwater security reload`. If the host is wrong, correct the advertised address instead.",
        see: Some("operating/SECURITY.md#rotation"),
        alert: alert("highwater_tls_host_missing == 1", 5),
        evaluator: Evaluator::ClusterSnapshot(certificates),
        ..CRITICAL
    },
];

fn tells(node: NodeId, is_kafka: bool, address: &str, problem: &str) -> (NodeId, String) {
    let whose = if is_kafka { "Kafka's " } else { "" };
    (
        node,
        format!("tells {whose}clients to connect to {address}: {problem}"),
    )
}

/// The case of a probe that has failed at one of these steps.
fn failure(probe: &Probe, steps: &[Step]) -> Option<(NodeId, String)> {
    let (step, why) = probe.outcome.as_ref().err()?;
    steps
        .contains(step)
        .then(|| tells(probe.node, probe.is_kafka, &probe.address, why))
}

/// Keeps the first case of each broker.
fn fold(cases: impl IntoIterator<Item = (NodeId, String)>) -> Option<Seen> {
    let mut first = BTreeMap::new();
    for (node, predicate) in cases {
        first
            .entry(node)
            .or_insert_with(|| Seen::broker(node, &predicate));
    }
    Seen::fold(first.into_values())
}

/// The probes of each broker and protocol.
fn alike(probes: &[Probe]) -> impl Iterator<Item = &[Probe]> {
    probes.chunk_by(|a, b| (a.node, a.is_kafka) == (b.node, b.is_kafka))
}

/// Kafka listeners often serve different networks, so one that this machine can reach is enough.
fn failure_of_all(alike: &[Probe], steps: &[Step]) -> Option<(NodeId, String)> {
    let all_fail = alike.iter().all(|probe| failure(probe, steps).is_some());
    failure(alike.first()?, steps).filter(|_| all_fail)
}

fn reading_of(snapshot: &ClusterSnapshot, node: NodeId) -> Option<&Reading> {
    snapshot.loads.get(&node)?.as_ref().ok()
}

/// The probes that have met the wrong thing. A broker in a container advertises a loopback address to the clients on its host,
/// and elsewhere anything may listen there. So such an address counts only if no other one works.
fn misled(snapshot: &ClusterSnapshot, step: Step) -> Part<Vec<(NodeId, String)>> {
    let mut cases = Vec::new();
    for probes in alike(snapshot.addresses.as_ref()?) {
        let one_works = probes.iter().any(|probe| probe.outcome.is_ok());
        for probe in probes {
            let is_remote = reading_of(snapshot, probe.node).is_some_and(|r| !r.load.is_loopback);
            if !(probe.is_loopback && is_remote && one_works) {
                cases.extend(failure(probe, &[step]));
            }
        }
    }
    Ok(cases)
}

/// A fenced broker may have left its address to a successor.
fn unfenced(snapshot: &ClusterSnapshot) -> Part<Vec<&BrokerDescription>> {
    let mut brokers = snapshot.brokers()?;
    brokers.retain(|broker| !broker.fenced);
    Ok(brokers)
}

fn dns(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let mut cases = Vec::new();
    // DNS may be the reason why a broker is not active.
    let active = snapshot.readings().map(|(_, reading)| &reading.load);
    for load in active.chain(&snapshot.inactive) {
        if let Some(names) = load
            .metric("dns_failing_names")
            .find(|one| one.number() > 0.0)
        {
            let names = count(names.number() as u64, "name");
            cases.push((
                load.node_id,
                format!("dials {names} whose DNS look-up fails or takes over a second"),
            ));
        }
    }
    let probes = snapshot.addresses.as_deref().unwrap_or_default();
    cases.extend(alike(probes).filter_map(|alike| failure_of_all(alike, &[Step::LookUp])));
    for probe in probes {
        if probe.outcome.is_ok() && probe.look_up > LOOK_UP_MAX {
            let problem = format!(
                "the DNS look-up on this machine takes {}",
                short_duration(probe.look_up)
            );
            cases.push(tells(probe.node, probe.is_kafka, &probe.address, &problem));
        }
    }
    despite(
        fold(cases),
        snapshot
            .require_loads()
            .err()
            .or_else(|| snapshot.loads_gap()),
    )
}

fn unreachable(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers().unwrap_or_default();
    let cases = alike(snapshot.addresses.as_ref()?).filter_map(|alike| {
        let probe = alike.first()?;
        let reading = reading_of(snapshot, probe.node);
        let is_leaving = brokers
            .iter()
            .any(|b| b.node_id == probe.node && (b.fenced || b.shutting_down));
        // A broker that cannot serve refuses Kafka's clients on purpose.
        let refuses =
            is_leaving || snapshot.lacks_controller() || reading.is_some_and(Reading::is_cut_off);
        match reading {
            Some(_) if probe.is_kafka && refuses => None,
            Some(_) => failure_of_all(alike, &[Step::LookUp, Step::Connection, Step::Response]),
            // Only a controller can tell a broker with a wrong address from one that is dead.
            None if snapshot.lacks_controller() => None,
            // One that accepts connections and responds nowhere probably hangs.
            None => failure_of_all(alike, &[Step::LookUp, Step::Connection]),
        }
    });
    Ok(fold(cases))
}

/// A shared address is wrong even if this machine cannot reach it, or a load balancer happens to choose the right broker.
fn wrong(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let mut cases = misled(snapshot, Step::Identity)?;
    let mut owners: BTreeMap<String, (NodeId, &str)> = BTreeMap::new();
    for broker in unfenced(snapshot).unwrap_or_default() {
        let (node, listeners) = (broker.node_id, broker.listeners.iter());
        for listener in listeners.filter(|one| one.name != Listener::BROKERS && !is_wildcard(one)) {
            let at = address(&listener.host, listener.port).to_lowercase();
            if let Some((other, name)) = owners.insert(at.clone(), (node, listener.name.as_str())) {
                let problem = format!("the listener {name} of broker {other} has the same address");
                cases.push(tells(node, is_for_kafka(listener), &at, &problem));
            }
        }
    }
    despite(
        fold(cases),
        snapshot.brokers().err().or_else(|| snapshot.loads_gap()),
    )
}

fn missing_listeners(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    snapshot.addresses.as_ref()?;
    let brokers = unfenced(snapshot)?;
    let mut owners: BTreeMap<&str, NodeId> = BTreeMap::new();
    for broker in &brokers {
        for listener in broker.listeners.iter().filter(|one| is_for_kafka(one)) {
            owners.entry(&listener.name).or_insert(broker.node_id);
        }
    }
    let mut cases = Vec::new();
    for (name, owner) in owners {
        for broker in &brokers {
            if broker.listeners.iter().all(|one| one.name != name) {
                cases.push((
                    broker.node_id,
                    format!("lacks the Kafka listener {name}, which broker {owner} has"),
                ));
            }
        }
    }
    Ok(fold(cases))
}

/// Brokers check their hosts themselves, which covers those that this machine cannot reach.
fn certificates(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let refused = misled(snapshot, Step::Certificate)?;
    let lacking = snapshot.readings().filter_map(|(node, reading)| {
        let hosts = listed(reading.flagged("tls_host_missing").iter());
        (!hosts.is_empty()).then(|| {
            (
                node,
                format!("advertises {hosts}, which its certificate does not name"),
            )
        })
    });
    despite(fold(lacking.chain(refused)), snapshot.loads_gap())
}
