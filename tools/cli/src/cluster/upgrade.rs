//! `highwater cluster upgrade`

use clap::Args;
use highwater_protocol::ids::MetadataVersion;
use serde_json::json;

use crate::connect::{self, Session};
use crate::exit::{Exit, Outcome};
use crate::{output, replicas};

#[derive(Debug, Args)]
#[command(after_help = "\
The last step of an upgrade: once all brokers run the new build, the cluster may use its formats. From then
on no older build can start in this cluster, so first make sure that you want to keep the new one.

Exit status 2: without --to, a broker with an older build keeps the cluster below the newest version.

Examples:
  highwater cluster info                      # shows the version in force
  highwater cluster upgrade -y                # to the highest version that every broker knows")]
pub(super) struct UpgradeArgs {
    /// The new metadata.version [default: the highest that every broker supports]
    #[arg(long, value_name = "VERSION")]
    to: Option<MetadataVersion>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

/// Does it.
pub(super) async fn run(args: &UpgradeArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let cluster = admin.describe_cluster().await?;
    let now = cluster.metadata_version;
    let wanted = args.to.unwrap_or(cluster.metadata_version_possible());
    if wanted != now {
        let question = format!(
            "Raise metadata.version from {now} to {wanted}? Older builds can then no longer start in this cluster."
        );
        connect::confirm(&question, args.yes)?;
    }
    let raised = admin.raise_metadata_version(Some(wanted)).await?;
    // A request that was repeated for a new controller finds the version that it has raised itself.
    let (before, after) = (raised.before.min(now), raised.now);
    let text = match before == after {
        true => format!("metadata.version {after} is in force: nothing to raise\n"),
        false => format!("metadata.version raised from {before} to {after}\n"),
    };
    let result = json!({ "before": before.get(), "now": after.get() });
    session.reply(&result, &text)?;
    let brokers = cluster.brokers.iter();
    let known = brokers.map(|broker| (broker.node_id, broker.metadata_versions.highest));
    let newest = known.clone().map(|(_, highest)| highest).max();
    if let Some(newest) = newest.filter(|newest| args.to.is_none() && *newest > after) {
        let older = known.filter(|(_, highest)| *highest < newest);
        let older: Vec<_> = older.map(|(node, _)| node).collect();
        output::note(format_args!(
            "the upgrade is not complete: metadata.version {newest} needs the new build on node {}",
            replicas::join(&older)
        ));
        return Ok(Exit::Findings);
    }
    Ok(Exit::Ok)
}
