//! `highwater tier recover`
//!
//! Every step can be repeated, so the same command continues. No topic is unlocked before all are complete, and until then
//! the cluster changes nothing in the store but its owner.
//!
//! - `remote` reads the store; `plan` what comes back; `write` brings it back
//! - `topic` recovers one topic into a running cluster; `source` finds it; `subjects` chooses its schemas

mod plan;
pub(super) mod remote;
mod source;
mod subjects;
mod topic;
mod write;

use std::time::Duration;

use clap::Args;
use highwater_client::Admin;
use highwater_protocol::ids::ClusterId;
use highwater_protocol::messages::{RECOVERY_ID, RESTORE_ID, RecoveryStep};
use highwater_schemas::transfer::{load, restore};
use highwater_tier::{TierError, catalog, owner};
use serde_json::json;

use self::plan::Plan;
use self::remote::Remote;
use crate::backup::bucket::BucketArgs;
use crate::backup::patiently;
use crate::connect::Session;
use crate::demands;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{note, short_duration};
use crate::registry_failure::refused;

#[derive(Debug, Args)]
#[command(after_help = "\
Run it in a cluster without topics that has the lost one's tier.store. It first watches the store for one and
a half tier.catalog.interval, and refuses if the owner is alive. Stop the clients until it is
complete. After an interruption, the same command continues. The exit status is 2 if something is lacking.

With --topic, it brings one topic into a running cluster, and takes no store over: a topic that was deleted
or that older metadata hides, or one from the store of another cluster.

Examples:
  highwater tier recover --dry-run
  highwater tier recover
  highwater tier recover --topic orders
  highwater tier recover s3://acme-logs/prod --topic orders --as orders-old")]
pub(super) struct RecoverArgs {
    /// The store that has the topic of --topic [default: this cluster's tier.store]
    #[arg(value_name = "URL", requires = "topic")]
    url: Option<String>,
    /// Recover only the topic with this name or id, into a cluster that may be in use
    #[arg(long, value_name = "NAME", conflicts_with_all = ["force", "take_back"])]
    topic: Option<String>,
    /// Give that topic another name
    #[arg(long = "as", value_name = "NAME", requires = "topic")]
    new_name: Option<String>,
    /// Leave out the offsets of groups and the state of queues in that topic
    #[arg(long, requires = "topic", conflicts_with = "newest_offsets")]
    no_groups: bool,
    /// Leave out the schemas of that topic
    #[arg(long, requires = "topic")]
    no_schemas: bool,
    /// Show what would come back, without changing anything. Safe on the store of a live cluster
    #[arg(long)]
    dry_run: bool,
    /// Take the store even from a cluster that seems to be alive
    #[arg(long)]
    force: bool,
    /// Go on despite lost manifests and objects that `tier repair` cannot rebuild, and lose their records permanently
    #[arg(long)]
    give_up: bool,
    /// Give groups and queues their newest offsets, although they may skip work whose results were not uploaded
    #[arg(long)]
    newest_offsets: bool,
    /// Undo a recovery by another cluster: only make this one the owner of its store again
    #[arg(long, conflicts_with_all = ["dry_run", "force", "give_up", "newest_offsets"])]
    take_back: bool,
    #[command(flatten)]
    bucket: BucketArgs,
}

pub(super) fn of_store(error: impl Into<TierError>) -> Failure {
    Failure::new(Exit::Error, "TierUnavailable", error.into().to_string())
}

pub(super) async fn run(args: &RecoverArgs, session: &Session) -> Outcome {
    if args.url.is_none() && args.bucket != BucketArgs::default() {
        return Err(Failure::usage(
            "the --store options need the URL of a bucket",
        ));
    }
    if let Some(wanted) = &args.topic {
        return topic::run(wanted, args, session).await;
    }
    let remote = Remote::new(session);
    let registry = highwater_registry::Registry::of(session.client());
    let cluster = remote.admin.describe_cluster().await?.cluster_id;
    // Directly, so that an error from the broker keeps its exit status.
    remote.ask(RecoveryStep::List, "owners/", 0..0).await?;
    if args.take_back {
        return take_back(&remote, cluster, session).await;
    }
    if args.dry_run {
        let mut plan = Plan::read(&remote, None).await?;
        plan.list_store(&remote, args).await?;
        return plan.report(args, session);
    }
    let owners = owner::newest(&remote).await.map_err(of_store)?;
    let is_owner = matches!(&owners[..], [only] if only.cluster == cluster);
    let topics = remote.admin.list_topics().await?;
    let mut continues = false;
    for topic in topics.iter().filter(|_| is_owner) {
        continues = continues || is_locked(&remote.admin, &topic.name, session.timeout).await?;
    }
    if !continues {
        check_empty(&remote.admin).await?;
    } else if has_newest_catalog(&remote, cluster).await? {
        // Going on would bring back all topics of an earlier cluster.
        return Err(
            Failure::error("the unfinished recovery is that of a single topic")
                .hint("`highwater tier recover --topic NAME` continues it"),
        );
    }
    let mut plan = Plan::read(&remote, Some(cluster)).await?;
    if !continues {
        plan.validate(&remote).await?;
        if let Some(dump) = &plan.schemas {
            load(&registry, dump, true).await.map_err(refused)?;
        }
        let interval = Duration::from_millis(plan.catalog.interval_ms);
        if !is_owner && !args.force {
            watch(&remote, &owners, interval).await?;
            check_empty(&remote.admin).await?;
        }
        remote.ask(RecoveryStep::TakeOver, "", 0..0).await?;
        // Brokers look at the owner five times in an interval.
        let pause = interval * 2 / 5;
        note(format_args!(
            "this cluster owns the store; waiting {} for the former owner to stop",
            short_duration(pause)
        ));
        tokio::time::sleep(pause).await;
        check_owner(&remote, cluster).await?;
        check_empty(&remote.admin).await?;
        plan = Plan::read(&remote, Some(cluster)).await?;
    }
    let done = async {
        plan.list_store(&remote, args).await?;
        check_owner(&remote, cluster).await?;
        if !args.give_up && plan.found.values().any(|found| found.gives_up) {
            let message = "the newest manifests of some partitions cannot be used, and their records would be deleted";
            return Err(Failure::error(message)
                .hint("--dry-run names them: restore their objects, or add --give-up"));
        }
        if let Some(dump) = &plan.schemas {
            restore(&registry, dump).await.map_err(refused)?;
        }
        // The filled log replaces the copy, whose objects are then swept.
        let on_loss = match args.give_up {
            true => write::OnLoss::SkipAsOwner(cluster),
            false => write::OnLoss::Stop,
        };
        plan.write(&remote, on_loss).await
    };
    done.await.map_err(|failure| Failure {
        message: format!(
            "{}; the recovery is not complete, and can be continued with `highwater tier recover`",
            failure.message
        ),
        ..failure
    })?;
    let names = Vec::from_iter(plan.catalog.topics.iter().map(|one| one.name.to_string()));
    demands::warn_of_unmet(&remote.admin, &names).await;
    plan.report(args, session)
}

/// A cluster writes no catalog until its own recovery is complete.
async fn has_newest_catalog(remote: &Remote, cluster: ClusterId) -> Result<bool, Failure> {
    let newest = catalog::list(remote).await.map_err(of_store)?.pop();
    Ok(newest.is_some_and(|one| one.cluster == cluster))
}

/// Also shows that objects which seemed missing were not on a mount that has vanished.
async fn check_owner(remote: &Remote, cluster: ClusterId) -> Result<(), Failure> {
    match &owner::newest(remote).await.map_err(of_store)?[..] {
        [only] if only.cluster == cluster => Ok(()),
        [] => Err(Failure::error("the store has lost this cluster's claim")
            .hint("check that it is mounted")),
        _ => Err(is_alive(
            "another cluster has claimed the store in the meantime",
        )),
    }
}

async fn check_empty(admin: &Admin) -> Result<(), Failure> {
    let Some(topic) = admin.list_topics().await?.into_iter().next() else {
        return Ok(());
    };
    let message = format!(
        "this cluster has topics, such as {}, and no recovery to continue",
        topic.name
    );
    Err(Failure::new(Exit::Error, "cluster_not_empty", message).hint(
        "use a cluster without topics, with kafka.auto.create.topics=off so that clients create none; if another cluster has \
         taken this one's store, add --take-back; --topic recovers a single topic"))
}

pub(super) async fn is_locked(
    admin: &Admin,
    topic: &str,
    retry_timeout: Duration,
) -> Result<bool, Failure> {
    Ok(lock_of(admin, topic, retry_timeout).await? == Some(RECOVERY_ID))
}

/// The `restore.id` of a topic.
async fn lock_of(
    admin: &Admin,
    topic: &str,
    retry_timeout: Duration,
) -> Result<Option<u64>, Failure> {
    let settings = patiently(retry_timeout, || {
        admin.describe_configs(topic, Some(&[RESTORE_ID]))
    })
    .await?;
    Ok(settings.iter().find_map(|one| one.value.parse().ok()))
}

fn is_alive(message: &str) -> Failure {
    Failure::new(Exit::Error, "store_in_use", message)
        .hint("for a drill, use --dry-run or a copy of the store; --force takes the store from that cluster")
}

/// Fails if a new catalog appears. The age of the last one proves nothing, because clocks may differ.
async fn watch(
    remote: &Remote,
    owners: &[owner::Claim],
    interval: Duration,
) -> Result<(), Failure> {
    if owners.iter().any(|claim| claim.is_suspension()) {
        let message = "a cluster and its copy have both used the store, so its newest state may be the copy's";
        return Err(Failure::new(Exit::Error, "store_in_use", message).hint(
            "--force accepts that; to go back instead, move all objects away that were written since the copy started, also in `owners`"));
    }
    let time = short_duration(interval * 3 / 2);
    note(format_args!(
        "watching the store for {time}, to be sure that its owner is gone; --force skips that"
    ));
    let before = catalog::list(remote).await.map_err(of_store)?.pop();
    if owners
        .iter()
        .any(|claim| before.is_none_or(|last| last.cluster != claim.cluster))
    {
        return Err(is_alive(
            "another cluster has begun a recovery from this store",
        ));
    }
    for _ in 0..15 {
        tokio::time::sleep(interval / 10).await;
        if catalog::list(remote).await.map_err(of_store)?.pop() != before {
            return Err(is_alive(
                "the cluster that owns the store is alive: it has just written a catalog",
            ));
        }
    }
    Ok(())
}

async fn take_back(remote: &Remote, cluster: ClusterId, session: &Session) -> Outcome {
    let claims = owner::claims(remote).await.map_err(of_store)?;
    if !claims.is_empty() && claims.iter().all(|claim| claim.cluster != cluster) {
        let failure = Failure::new(
            Exit::Error,
            "store_in_use",
            "this cluster has never owned the store",
        );
        return Err(failure.hint("give it a tier.store of its own"));
    }
    remote.ask(RecoveryStep::TakeOver, "", 0..0).await?;
    if claims.is_empty() {
        note("warning: the store had no claim at all; make sure that tier.store is the right one");
    }
    let text =
        "this cluster owns the store again; `highwater tier check` shows what was changed there\n";
    session.reply(&json!({ "taken_back": true }), &text)
}
