//! The controller, and the presence of brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::check::{CRITICAL, Check, Evaluator, NOTE, Seen, WARNING, alert, despite};
use crate::finding::Subject;
use crate::report::State;
use crate::snapshot::{ClusterSnapshot, Gap, INACTIVE, Part};
use crate::text::{count, listed, short_duration};

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "no-controller",
        title: "There is no controller",
        meaning: "No leader is elected and no topic is created, and brokers stop serving clients when their leases expire.",
        remedy: "Start the missing brokers, or repair the network between them: a majority of the voters must reach each other. A broker whose volume is not mounted has no vote, and its `/readyz` says what it waits for.",
        command: Some("highwater node list"),
        see: Some("operating/REPAIRS.md#quorum-lost"),
        alert: alert("sum by (job) (highwater_controller_active) != 1", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let is_missing = snapshot.lacks_controller();
            let seen =
                is_missing.then(|| Seen::new(Subject::Cluster, without_controller(snapshot)));
            despite(seen, snapshot.cluster.as_ref().err().cloned())
        }),
        ..CRITICAL
    },
    Check {
        code: "broker-down",
        effect: State::Degraded,
        title: "A broker is down",
        meaning: "The controller has fenced a broker, which has stopped, is starting, or sends no heartbeats.",
        remedy: "Start the broker, or look at its log. If it waits for its data directory, mount its own volume. If it runs, repair the link or the disk that `link-down` or `disk-down` names. Remove it only if it does not run and will not come back.",
        command: Some("highwater node list"),
        see: Some("operating/FAILURES.md#what-repairs-itself"),
        alert: alert("highwater_brokers_fenced > 0", 2),
        evaluator: Evaluator::ClusterSnapshot(down),
        ..WARNING
    },
    Check {
        code: "broker-unreachable",
        effect: State::Degraded,
        title: "A broker does not respond",
        meaning: "The observer gets no response from a broker: it has just failed, it hangs, or it cannot be reached from there.",
        remedy: "Start the broker if it has failed; otherwise check its process, its machine and the network. If it has failed, other brokers take over within `cluster.session.timeout`.",
        command: Some("highwater node list"),
        alert: alert(
            "up == 0 and on (job, instance) last_over_time(highwater_build_info[1d])",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(unreachable),
        ..WARNING
    },
    Check {
        code: "broker-cut-off",
        effect: State::Degraded,
        title: "A broker has no lease",
        meaning: "A running broker is fenced, or reaches no controller or no other broker, so it serves no clients.",
        remedy: "Repair the network between this broker and the others, or start the missing brokers. Its `/readyz` gives the reason.",
        see: Some("operating/REPAIRS.md#quorum-lost"),
        alert: alert(
            "highwater_lease_remaining_seconds == 0 or highwater_broker_fenced == 1 or highwater_quorum_leader_known == 0",
            2,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let predicate = "is running, but its lease has expired";
            reading.is_cut_off().then(|| predicate.to_owned())
        }),
        ..WARNING
    },
    Check {
        code: "cluster-forming",
        effect: State::Degraded,
        title: "The cluster is still forming, or lacks voters",
        meaning: "The first brokers have not all registered, or the quorum has fewer voters than it could have. Until that changes, topics may get too few replicas, and the loss of one broker can destroy the cluster.",
        remedy: "Wait a few seconds. If it lasts, look at the logs of the brokers that are missing or do not vote. A vote that was taken away returns after ten session timeouts, or with `highwater cluster voters --add NODE`.",
        command: Some("highwater cluster quorum"),
        evaluator: Evaluator::Broker(|reading| {
            (reading.gauge("cluster_forming")? > 0.0)
                .then(|| "waits for other brokers to register and to get their votes".to_owned())
        }),
        ..NOTE
    },
    Check {
        code: "single-voter",
        title: "One broker is the whole quorum",
        meaning: "The cluster has several brokers, but it stops when the only voter fails.",
        remedy: "Run at least three brokers, all with `cluster.voters` of 3 or more; a change of that setting needs a restart. New brokers get their votes within seconds.",
        command: Some("highwater cluster quorum"),
        see: Some("operating/OPERATIONS.md#what-survives-what"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let brokers = snapshot.brokers()?;
            let voters: Vec<_> = brokers.iter().filter(|broker| broker.voter).collect();
            Ok(match voters[..] {
                [only] if brokers.len() > 1 => {
                    let predicate = format!("is the only voter among {} brokers", brokers.len());
                    Some(Seen::broker(only.node_id, &predicate))
                }
                _ => None,
            })
        }),
        ..NOTE
    },
    Check {
        code: "voters-share-rack",
        title: "The quorum depends on one rack",
        meaning: "The cluster has several racks, but without one of them the other voters are no majority. If that rack fails, the brokers of all racks stop serving clients.",
        remedy: "Run brokers in at least three racks, and for five voters two brokers each in two of them. The controller then moves the votes by itself, while all voters are up.",
        command: Some("highwater node list"),
        see: Some("operating/FORMING.md#racks"),
        evaluator: Evaluator::ClusterSnapshot(voters_share_rack),
        ..WARNING
    },
    Check {
        code: "healing-paused",
        title: "No replicas are moved",
        meaning: "The controller heals and moves nothing: it is in safe mode, many brokers are gone at once, or the disks are full.",
        remedy: "Bring back missing brokers, or add brokers or disk space. Safe mode ends when no broker has come or gone for one session; if it lasts, look for a broker that keeps restarting.",
        command: Some("highwater balance status"),
        see: Some("operating/FAILURES.md#safe-mode"),
        alert: alert("highwater_safe_mode == 1", 15),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let moves = snapshot.moves.as_ref()?;
            let has_work = moves.waiting > 0 || moves.absent.iter().any(|node| node.replicas > 0);
            let reason = moves.paused.as_ref().filter(|_| has_work);
            let evidence = reason.map(|reason| format!("Healing and moves wait: {reason}."));
            Ok(evidence.map(|evidence| Seen::new(Subject::Cluster, evidence)))
        }),
        ..NOTE
    },
    Check {
        code: "mixed-versions",
        title: "Brokers run different versions",
        meaning: "An upgrade has not reached all brokers.",
        remedy: "Finish the rolling restart.",
        command: Some("highwater node list"),
        see: Some("operating/UPGRADING.md#versions-and-upgrades"),
        alert: alert(
            "count by (job) (count by (job, version) (highwater_build_info)) > 1",
            360,
        ),
        evaluator: Evaluator::ClusterSnapshot(mixed_versions),
        ..NOTE
    },
    Check {
        code: "upgrade-unfinished",
        title: "The cluster still uses the formats of an earlier release",
        meaning: "All brokers know a higher `metadata.version`. The features and safeguards that need it are off.",
        remedy: "When you want to keep this build, run `highwater cluster upgrade`. There is no way back afterwards.",
        see: Some("operating/UPGRADING.md#versions-and-upgrades"),
        evaluator: Evaluator::ClusterSnapshot(unfinished_upgrade),
        ..NOTE
    },
];

/// A broker that is starting refuses requests with what it waits for, and only some of them may know the cause. One that runs
/// reports it in its metrics.
fn without_controller(snapshot: &ClusterSnapshot) -> String {
    let missing = snapshot.groups.iter().flat_map(|groups| &groups.missing);
    let loads = snapshot.loads.iter();
    let loads = loads.filter_map(|(node, load)| Some((*node, load.as_ref().err()?)));
    let gaps = loads.chain(missing.map(|(node, gap)| (*node, gap)));
    let errors = gaps.filter_map(|(node, gap)| match gap {
        Gap::Failed(why) if why != INACTIVE => {
            Some((node, format!(" Broker {node} refuses: {why}.")))
        }
        _ => None,
    });
    let errors: BTreeMap<_, _> = errors.collect();
    let errors: String = errors.into_values().take(5).collect();
    let mut readings = snapshot.readings();
    let reporter = readings.find(|(_, one)| one.present("directories_unexpected").is_some());
    let directories = reporter.map_or_else(String::new, |(node, _)| {
        format!(
            " Broker {node} finds brokers on other data directories than it knows, which its `/readyz` names. If an empty directory \
             has replaced a volume that is now back, start that broker on the directory under the mount point."
        )
    });
    format!("The broker that responded reaches no controller.{errors}{directories}")
}

/// A quorum of one or two voters may depend on a rack, too, but no rack is to blame if it has only one of them.
fn voters_share_rack(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers()?;
    let racks: BTreeSet<&str> = brokers.iter().filter_map(|b| b.rack.as_deref()).collect();
    let voters: Vec<_> = brokers.iter().filter(|broker| broker.voter).collect();
    let all = voters.len();
    if racks.len() < 2 {
        return Ok(None);
    }
    Ok(racks.iter().find_map(|rack| {
        let inside = voters.iter().filter(|b| b.rack.as_deref() == Some(*rack));
        let inside: Vec<_> = inside.map(|b| Subject::Broker(b.node_id)).collect();
        let (votes, names) = (inside.len(), listed(inside.iter()));
        let evidence = format!("Rack {rack} has {votes} of the {all} voters: {names}.");
        (votes > 1 && votes * 2 >= all).then(|| Seen::new(Subject::Cluster, evidence))
    }))
}

fn unfinished_upgrade(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let cluster = snapshot.cluster.as_ref()?;
    let (now, possible) = (
        cluster.metadata_version,
        cluster.metadata_version_possible(),
    );
    let evidence = format!("The metadata.version is {now}, and {possible} is possible.");
    Ok((now < possible).then(|| Seen::new(Subject::Cluster, evidence)))
}

/// Builds between two releases have the same version, but may know different formats.
fn mixed_versions(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers()?;
    let versions: BTreeSet<&str> = brokers.iter().map(|b| b.version.as_str()).collect();
    let formats = brokers.iter().map(|b| b.metadata_versions.highest.get());
    let formats: BTreeSet<_> = formats.collect();
    let builds = if versions.len() > 1 {
        listed(versions.iter())
    } else if formats.len() > 1 {
        let formats = listed(formats.iter());
        format!("builds whose highest metadata.version is {formats}")
    } else {
        return Ok(None);
    };
    let evidence = format!("The brokers run {builds}.");
    Ok(Some(Seen::new(Subject::Cluster, evidence)))
}

fn down(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let fenced = snapshot
        .brokers()?
        .into_iter()
        .filter(|broker| broker.fenced);
    Ok(Seen::fold(fenced.map(|broker| {
        let node = broker.node_id;
        let rack = broker.rack.as_ref().map(|rack| format!("(rack {rack}) "));
        let state = if snapshot.has_responded(node) {
            "is fenced, but it runs and responds. Unless it is starting or stopping, a link or its disk is at fault"
        } else if snapshot.shows_life(node) {
            "is fenced, but other brokers have heard from it in the last seconds. Unless it has just stopped, it runs, and a link or its disk is at fault"
        } else {
            "serves no clients"
        };
        let mut predicate = format!("{}{state}", rack.unwrap_or_default());
        let mut absent = snapshot.moves.iter().flat_map(|moves| &moves.absent);
        let absent = absent.find(|absent| absent.node_id == node && absent.replicas > 0);
        if let Some(lack) = snapshot.lack_of_successors(node) {
            predicate += &format!(". {lack}: bring it back, or add one");
        } else if let Some((replicas, millis)) =
            absent.and_then(|a| Some((a.replicas, a.heals_in_ms?)))
        {
            let replicas = count(replicas.into(), "replica");
            predicate += &format!("; the rebuilding of its {replicas} on other brokers is due");
            if millis > 0 {
                predicate += &format!(" in {}", short_duration(Duration::from_millis(millis)));
            }
        }
        Seen::broker(node, &predicate)
            .since(broker.silent_ms.map(Duration::from_millis))
            .command(format!("highwater node describe {node}"))
    })))
}

fn unreachable(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    if snapshot.loads.is_empty() {
        snapshot.require_loads()?;
    }
    let fenced = snapshot.brokers().unwrap_or_default();
    let is_fenced = |node| fenced.iter().any(|b| b.node_id == node && b.fenced);
    let cases = snapshot.loads.iter().filter_map(|(node, load)| match load {
        Err(gap @ (Gap::TimedOut(_) | Gap::Unreachable(_))) if !is_fenced(*node) => {
            let mut predicate = format!("counts as active, but does not respond: {gap}");
            if snapshot.shows_life(*node) {
                predicate += ". Other brokers have heard from it in the last seconds";
            }
            let seen = Seen::broker(*node, &predicate);
            Some(seen.command(format!("highwater node describe {node}")))
        }
        _ => None,
    });
    Ok(Seen::fold(cases))
}
