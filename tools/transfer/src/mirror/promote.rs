//! `highwater mirror promote`
//!
//! It copies the rest itself, so it needs no `mirror run`, and one that is running does no harm. Until every check has passed it
//! changes nothing that a mirror would not. It copies queues before it unlocks a topic, so that a repeated command still copies them.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use highwater_client::{Admin, Client, ErrorCode, PartitionName, TopicDescription};
use highwater_config::MIRROR_ID;
use highwater_registry::Registry;
use serde_json::json;
use tokio::time::sleep;

use super::checkpoint::Stop;
use super::compare::{Comparison, Stage};
use super::findings::{Findings, NEVER_COMPARED};
use super::groups::Offsets;
use super::job::{Job, Plan, TICK};
use super::settings::SettingsArgs;
use super::verify::verify;
use super::{GroupsArgs, SourceArgs, acls, checkpoint, native, queues, schemas, target};
use crate::backup::queues::Locked;
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, parse_duration};
use crate::output::{self, printable};
use crate::pattern::Pattern;
use crate::schemas::skip_missing_ids;
use crate::source::Cluster;

const FORCE_HINT: &str = "if the source is lost, --force promotes the mirrors with what they have";

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the producers and consumers of the source first. The command copies the remaining records, offsets of groups
and changes of settings, and promotes the topics only if all of them are complete. It keeps the -c and --skip-setting
of the last run. A promoted topic never becomes a mirror again. Warnings name the settings, groups, schemas, ACLs,
quotas, users and transactional ids that differ from the source, or cannot be compared.

Queues that read the topics are copied with their settings, and continue at their first unfinished records. If one
cannot be copied, nothing is promoted. The queues of a Highwater also keep their pauses, attempts and redrives.

Exit status 2: the topics are promoted, but something that was to be copied is not as in the source.")]
pub(super) struct PromoteArgs {
    /// Mirrors; * and ? select all that fit
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<Pattern>,
    /// Do not ask the source. Its last records may be missing, and a transaction may be there in part
    #[arg(long, conflicts_with_all = ["configs", "skipped", "from_registry", "from_highwater", "acls"])]
    force: bool,
    /// Time for which the source must get no records, and its groups no new offsets
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    quiet: Duration,
    /// Time to wait for the producers and consumers of the source, and for its open transactions
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    wait: Duration,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    groups: GroupsArgs,
    #[command(flatten)]
    source: SourceArgs,
}

/// A topic with its `mirror.id`.
type Mirror = (TopicDescription, u64);

/// The mirrors to promote, and what the user should know about them.
#[derive(Default)]
struct Ready {
    mirrors: Vec<Mirror>,
    warnings: BTreeSet<String>,
    /// See [`Job::surplus`].
    surplus: BTreeSet<String>,
    groups_ahead: BTreeSet<String>,
    /// The names of all queues of the source.
    queues: BTreeSet<String>,
    /// The ends of the partitions, by topic.
    ends: BTreeMap<String, Vec<u64>>,
}

impl Ready {
    fn locked(&self) -> Locked<'_> {
        let mirrors = self.mirrors.iter().map(|(topic, _)| {
            let ends = self.ends.get(&topic.name).cloned().unwrap_or_default();
            (topic.name.as_str(), (topic, ends))
        });
        mirrors.collect()
    }
}

/// Where the source was at the end of a pass.
struct Pass {
    /// `None` where the source has grown during the pass.
    ends: BTreeMap<PartitionName, Option<u64>>,
    groups: BTreeMap<String, Offsets>,
}

impl Pass {
    fn ends_by_topic(&self) -> BTreeMap<String, Vec<u64>> {
        let mut topics = BTreeMap::<String, Vec<u64>>::new();
        for (at, end) in &self.ends {
            let ends = topics.entry(at.topic.clone()).or_default();
            ends.push(end.unwrap_or_default());
        }
        topics
    }

    /// What has moved since an earlier pass, and the remedy.
    fn change_since(&self, before: &Self) -> Option<(String, &'static str)> {
        let mut ends = self.ends.iter();
        if let Some((name, _)) =
            ends.find(|(name, end)| end.is_none() || before.ends.get(*name) != Some(*end))
        {
            let hint = "stop its producers; --wait waits longer";
            return Some((format!("{name} of the source still gets records"), hint));
        }
        let mut groups = self.groups.iter();
        let (group, _) =
            groups.find(|(group, offsets)| before.groups.get(*group) != Some(*offsets))?;
        let hint = "stop its consumers; --wait waits longer, and --groups=PATTERN or --no-groups leaves the group out";
        Some((
            format!("group {group:?} of the source still commits offsets"),
            hint,
        ))
    }
}

pub(super) async fn run(args: &PromoteArgs, connect_args: &ConnectArgs, json: bool) -> Outcome {
    args.settings.overrides()?;
    let cluster = (!args.force).then(|| args.source.cluster(connect_args.timeout));
    let cluster = cluster.transpose().map_err(with_hint)?;
    let client = connect(connect_args).await?;
    let admin = client.admin();
    let (mut mirrors, mut others) = (Vec::new(), Vec::new());
    for found in target::select(&admin, &args.topics).await? {
        match found.mirror_id {
            Some(id) => mirrors.push((found.topic, id)),
            None => others.push(found.topic.name),
        }
    }
    if mirrors.is_empty() {
        let message = "none of these topics is a mirror; a promoted one is an ordinary topic";
        return Err(Failure::new(Exit::Error, "NotAMirror", message));
    }
    for name in &others {
        output::note(format_args!(
            "topic {name} is not a mirror, and is left as it is"
        ));
    }
    for (topic, _) in &mirrors {
        let checked = admin.validate_configs(&topic.name, [(MIRROR_ID, None::<&str>)]);
        checked
            .await
            .map_err(|error| after_promoting(&[], error.into()))?;
    }
    let native = connect_natively(args, cluster.as_ref()).await?;
    let mut ready = match &cluster {
        Some(cluster) => complete(args, (&admin, cluster), &mirrors, &others, json).await?,
        None => Ready {
            mirrors,
            ..Ready::default()
        },
    };
    let findings = Findings::default();
    let gaps = make_whole(args, &client, cluster.as_ref(), &ready, &findings).await;
    let gaps = gaps.map_err(|failure| after_promoting(&[], failure))?;
    ready.warnings.extend(gaps);
    let mut is_all_done = others.is_empty() && ready.warnings.is_empty();
    ready.warnings.append(&mut ready.surplus);
    if let Some(cluster) = &cluster {
        is_all_done &= copy_acls(args, &admin, cluster).await?;
        compare(args, &admin, cluster, &ready, &findings).await;
    }
    ready.warnings.extend(findings.messages());
    let queues = copy_queues(args, &admin, cluster.as_ref(), native, &ready).await;
    let mut queues = queues.map_err(|failure| after_promoting(&[], failure))?;
    is_all_done &= !findings.is_inexact.get() && !queues.is_inexact;
    ready.warnings.append(&mut queues.warnings);
    ready.warnings.extend(ready.groups_ahead.iter().map(|group| {
        format!("group {group:?} keeps later offsets than it has in the source; if it was rewound there, `highwater group reset` does so here")
    }));
    for warning in &ready.warnings {
        output::note(format_args!("warning: {}", printable(warning)));
    }
    let mut names = Vec::new();
    for mirror in &ready.mirrors {
        let unlocked = unlock(&admin, mirror, connect_args.timeout).await;
        unlocked.map_err(|failure| after_promoting(&names, failure))?;
        names.push(mirror.0.name.as_str());
    }
    acls::release(&admin).await;
    let result = json!({
        "promoted": names,
        "not_mirrors": others,
        "is_complete": !args.force,
        "groups_ahead": ready.groups_ahead,
        "queues": queues.copied,
        "queues_left_behind": queues.left_behind,
        "differences": findings.differences.take(),
        "unchecked": findings.unchecked.take(),
        "warnings": ready.warnings,
    });
    output::print_result(json, &result, &summary(args, &names, &queues))?;
    Ok(Exit::ok_or_findings(is_all_done))
}

fn summary(args: &PromoteArgs, names: &[&str], queues: &queues::Report) -> String {
    let mut text = match args.force {
        true => format!(
            "promoted without a comparison with the source: {}\n",
            names.join(", ")
        ),
        false => format!("complete and writable: {}\n", names.join(", ")),
    };
    for (title, names) in [
        ("queues copied", &queues.copied),
        ("queues left behind", &queues.left_behind),
    ] {
        if !names.is_empty() {
            text += &format!("{title}: {}\n", printable(&names.join(", ")));
        }
    }
    if !args.force {
        text += &format!("{NEVER_COMPARED}\n");
    }
    text
}

/// Copies the schemas, or checks that none are needed. Without a source, it returns warnings of what the mirrors lack.
async fn make_whole(
    args: &PromoteArgs,
    client: &Client,
    cluster: Option<&Cluster>,
    ready: &Ready,
    findings: &Findings,
) -> Result<Vec<String>, Failure> {
    let (admin, wanted) = (client.admin(), &args.groups.schemas);
    let topics = Vec::from_iter(ready.mirrors.iter().map(|(topic, _)| topic.name.clone()));
    if let Some(cluster) = cluster {
        let check = async || wanted.check(cluster, &admin, &topics).await;
        cluster.with_retries(Duration::ZERO, check).await?;
        schemas::copy_all(wanted, &Registry::of(client), findings).await?;
        return Ok(Vec::new());
    }
    let (mut warnings, mut stops) = (Vec::new(), BTreeSet::new());
    match checkpoint::load(&admin).await {
        Ok(mut stored) => {
            stored.retain(|at, _| topics.contains(&at.topic));
            stops.extend(stored.values().filter_map(|one| one.checkpoint.stop));
        }
        Err(error) => warnings.push(format!("what the last run has copied is unknown: {error}")),
    }
    if stops.contains(&Stop::QueueMissing) && !args.groups.no_groups {
        let warning = "the last run has not copied all queues: create the others with `highwater queue create` before their workers start";
        warnings.push(warning.to_owned());
    }
    if stops.contains(&Stop::SourceHides) {
        warnings.push(Stop::SourceHides.problem().to_owned());
    }
    if !wanted.no_schemas {
        let are_missing = stops.contains(&Stop::SchemasMissing);
        warnings.extend(skip_missing_ids(client, &topics, are_missing).await?);
    }
    Ok(warnings)
}

/// Returns whether all ACLs that were asked for are copied as they are. The comparison names the others.
async fn copy_acls(args: &PromoteArgs, admin: &Admin, cluster: &Cluster) -> Result<bool, Failure> {
    if !args.groups.acls {
        return Ok(true);
    }
    let copier = acls::Copier::new(admin, cluster, &args.topics);
    let copied = Box::pin(copier.copy(&BTreeSet::new())).await;
    Ok(copied
        .map_err(|why| after_promoting(&[], why))?
        .inexact
        .is_empty())
}

async fn compare(
    args: &PromoteArgs,
    admin: &Admin,
    cluster: &Cluster,
    ready: &Ready,
    findings: &Findings,
) {
    let names = ready.mirrors.iter().map(|(topic, _)| topic.name.clone());
    let comparison = Comparison {
        admin,
        cluster,
        stage: Stage::Copied,
        patterns: &args.topics,
        topics: names.collect(),
        args: &args.groups,
        findings,
    };
    comparison.run().await;
}

async fn connect_natively(
    args: &PromoteArgs,
    cluster: Option<&Cluster>,
) -> Result<Option<Admin>, Failure> {
    let Some(cluster) = cluster.filter(|_| !args.groups.from_highwater.is_empty()) else {
        return Ok(None);
    };
    let source = native::connect(&args.groups.from_highwater, cluster).await;
    source.map(Some).map_err(|why| after_promoting(&[], why))
}

async fn copy_queues(
    args: &PromoteArgs,
    admin: &Admin,
    cluster: Option<&Cluster>,
    native: Option<Admin>,
    ready: &Ready,
) -> Result<queues::Report, Failure> {
    let Some(cluster) = cluster else {
        return Ok(queues::Report::default());
    };
    let native = native.map_or_else(OnceCell::new, OnceCell::from);
    let moving = queues::Move {
        admin,
        cluster,
        native: &native,
        unreached: OnceCell::new(),
        mirrors: ready.locked(),
        groups: args.groups.pattern(),
    };
    moving.run(ready.queues.clone()).await
}

/// Adds to a failure which topics are writable already.
fn after_promoting(promoted: &[&str], mut failure: Failure) -> Failure {
    failure.message = match promoted {
        [] => format!("nothing was promoted: {failure}"),
        names => format!("promoted {}, but not the rest: {failure}", names.join(", ")),
    };
    failure
}

fn with_hint(failure: Failure) -> Failure {
    match failure.exit {
        Exit::Timeout | Exit::Usage => failure.hint(FORCE_HINT),
        _ => failure,
    }
}

/// Copies until two passes in a row end at the same high watermarks and offsets of groups.
async fn complete(
    args: &PromoteArgs,
    (admin, cluster): (&Admin, &Cluster),
    mirrors: &[Mirror],
    others: &[String],
    json: bool,
) -> Result<Ready, Failure> {
    // By name as well, so that a mirror whose source is gone is not overlooked.
    let names = mirrors
        .iter()
        .flat_map(|(topic, _)| topic.name.parse::<Pattern>());
    let topics: Vec<Pattern> = args.topics.iter().cloned().chain(names).collect();
    let plan = Plan {
        topics: &topics,
        groups: args.groups.pattern(),
        settings: &args.settings,
        replicas: None,
        follows: false,
        follows_deletions: false,
        is_final: true,
        transaction_wait: args.wait,
        interval: Duration::from_secs(5),
        json,
    };
    let (began, mut before) = (Instant::now(), None::<Pass>);
    loop {
        let job = Job::new(admin.clone(), cluster, &plan);
        job.left.borrow_mut().extend(others.iter().cloned());
        job.run().await.map_err(with_hint)?;
        job.progress.finish();
        check(&job, others)?;
        let partitions = job.all_partitions().into_iter();
        let ends = partitions.map(|one| {
            let standing = one.standing.borrow();
            (
                one.name.clone(),
                (standing.lag() == 0).then_some(standing.source_end),
            )
        });
        let groups = job.groups.take();
        let pass = Pass {
            ends: ends.collect(),
            groups: groups.offsets,
        };
        if let Some(before) = &before {
            let Some((message, hint)) = pass.change_since(before) else {
                cluster
                    .with_retries(Duration::ZERO, async || verify(&job).await)
                    .await
                    .map_err(with_hint)?;
                check(&job, others)?;
                let topics = job.topics.take().into_values();
                return Ok(Ready {
                    mirrors: topics
                        .map(|one| (one.target.clone(), one.mirror_id))
                        .collect(),
                    warnings: job.warnings.take(),
                    surplus: job.surplus.take(),
                    groups_ahead: groups.ahead,
                    queues: groups.queues,
                    ends: pass.ends_by_topic(),
                });
            };
            if began.elapsed() >= args.wait {
                let failure = Failure::new(Exit::Timeout, "SourceInUse", message).hint(hint);
                return Err(after_promoting(&[], failure));
            }
            output::note(format_args!("waiting: {message}"));
        }
        before = Some(pass);
        sleep(args.quiet).await;
    }
}

/// The job has reported the causes.
fn check(job: &Job<'_>, others: &[String]) -> Result<(), Failure> {
    let failed = job.failures.borrow().exit();
    if failed.is_none() && job.has_caught_up() && job.left.borrow().len() <= others.len() {
        return Ok(());
    }
    let message = "nothing was promoted: not every mirror is known to be complete";
    Err(Failure::new(
        failed.unwrap_or(Exit::Error),
        "MirrorIncomplete",
        message,
    ))
}

async fn unlock(
    admin: &Admin,
    (topic, id): &Mirror,
    retry_timeout: Duration,
) -> Result<(), Failure> {
    admin
        .alter_configs(&topic.name, [(MIRROR_ID, None::<&str>)])
        .await?;
    // Producers do not retry after the error from a leader that has not seen the change yet.
    let began = Instant::now();
    let by_leader = topic
        .partitions
        .iter()
        .map(|one| (one.leader, one.partition));
    for partition in by_leader.collect::<BTreeMap<_, _>>().into_values() {
        loop {
            let probe = target::append(admin, (topic, *id), partition, Bytes::new()).await;
            if probe.is_err_and(|error| error.broker_code() == Some(ErrorCode::PreconditionFailed))
            {
                break;
            }
            if began.elapsed() >= retry_timeout {
                output::note(format_args!(
                    "warning: the leader of {}/{partition} has not confirmed the promotion, and may still refuse producers",
                    topic.name
                ));
                break;
            }
            sleep(TICK).await;
        }
    }
    // Leftover checkpoints expire like other offsets.
    let partitions = topic.partitions.iter();
    let names = partitions.map(|one| PartitionName::new(topic.name.as_str(), one.partition));
    let _ = admin
        .delete_group_offsets(checkpoint::GROUP, &names.collect())
        .await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_client::{Offset, PartitionId};

    use super::*;

    #[test]
    fn mirror_promotion_detects_that_clients_still_produce_or_commit_on_the_source_cluster() {
        let pass = |end: Option<u64>, committed: u64| {
            let name = PartitionName::new("t", PartitionId::ZERO);
            let offsets = Offsets::from([(name.clone(), (Offset::new(committed), None))]);
            Pass {
                ends: BTreeMap::from([(name, end)]),
                groups: BTreeMap::from([("g".to_owned(), offsets)]),
            }
        };
        let change = |end, committed| pass(end, committed).change_since(&pass(Some(5), 2));
        assert_eq!(change(Some(5), 2), None);
        for (end, committed, cause) in [
            (Some(6), 2, "records"),
            (None, 2, "records"),
            (Some(5), 3, "commits"),
        ] {
            assert!(change(end, committed).unwrap().0.contains(cause));
        }
    }
}
