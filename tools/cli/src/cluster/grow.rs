//! `highwater cluster grow`

use clap::Args;
use serde_json::json;

use super::settle;
use crate::connect::Session;
use crate::exit::Outcome;
use crate::output;
use crate::topic::set_replicas;

#[derive(Debug, Args)]
#[command(after_help = "\
For a cluster that began with fewer brokers than its topics should have replicas. The command waits until
enough brokers are online, raises every topic that has fewer replicas, and spreads replicas and leaderships
evenly. Clients can read and write all the time.

It exits with status 3 if nothing moves for --timeout. That and Ctrl-C end the waiting, not the moves: the
same command continues.

Examples:
  highwater cluster grow
  highwater cluster grow --replicas 2 --timeout 10m")]
pub(super) struct GrowArgs {
    /// The replication factor that every topic gets at least
    #[arg(long, value_name = "REPLICAS", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    replicas: u16,
}

/// Does it.
pub(super) async fn run(args: &GrowArgs, session: &Session) -> Outcome {
    let (admin, wanted) = (session.admin(), args.replicas);
    settle::until_online(session, |online| {
        let count = online.len();
        (count < usize::from(wanted)).then(|| format!("{count} of {wanted} brokers online"))
    })
    .await?;
    let mut raised = Vec::new();
    for topic in admin.list_topics().await? {
        if topic.replication_factor() < wanted {
            admin.set_replicas(&topic.name, wanted).await?;
            raised.push(topic.name);
        }
    }
    for name in &raised {
        set_replicas::wait(&admin, name, wanted, session.timeout, session.json).await?;
    }
    settle::spread(session).await?;
    let conclusion = settle::conclusion(session).await;
    let replicas = output::count(wanted.into(), "replica");
    let text = format!("every topic has at least {replicas}; {conclusion}\n");
    session.reply(&json!({ "replicas": wanted, "raised": raised }), &text)
}
