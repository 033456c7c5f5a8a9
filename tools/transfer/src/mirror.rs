//! `highwater mirror`: copies topics from another cluster with their offsets, and follows them. `docs/operating/MIRROR.md` has the
//! guarantees.
//!
//! A copy is a topic with `mirror.id`. Its leader appends only at the log end, so a crash, a lost response and a second process
//! are the same case: continue at the end that the leader reports.
//!
//! A [`job`] has one [`worker`] for each leader of the source, which reads over a [`link`] and lets a [`cursor`] decide what to
//! append. [`topic_sync`] follows topics, partitions and [`settings`], and [`groups`] the offsets of consumers. [`partition`] has the
//! progress, of which a [`checkpoint`] keeps what the [`target`] cannot tell. [`verify`] has the last checks of a promotion.
//! [`queues`] are read as [`share_groups`], or over the [`native`] protocol. [`schemas`] are followed
//! too, and [`acls`] on request. [`hidden`] checks that the user can see all that it has selected.
//! [`compare`] collects the [`findings`] about all that differs, for a promotion or a [`dry_run`].

mod acls;
mod checkpoint;
mod compare;
mod cursor;
mod dry_run;
mod findings;
mod groups;
mod hidden;
mod job;
mod link;
mod native;
mod partition;
mod promote;
mod queues;
mod run;
mod schemas;
mod settings;
mod share_groups;
mod status;
mod target;
mod topic_sync;
mod verify;
mod worker;

use std::time::Duration;

use clap::{Args, Subcommand};

pub(crate) use self::groups::reader_of;
pub(crate) use self::hidden::check as check_nothing_hidden;
pub(crate) use self::settings::SourceSettings;
use crate::backup::groups::left_out as left_out_groups;
use crate::exit::{Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::pattern::Pattern;
use crate::schemas::SchemaArgs;
use crate::source::Cluster;
use crate::source::security::SourceSecurityArgs;

/// Requests to this cluster that one task has in flight.
const AT_ONCE: usize = 64;

/// Arguments of `highwater mirror`.
#[derive(Debug, Args)]
#[command(after_help = "\
A mirror has the committed records of a topic in Kafka or in another Highwater, at the same offsets. It can be
read, and refuses producers until it is promoted. After any interruption, the same command continues.

Examples:
  highwater mirror run '*' --from kafka-1:9092 --dry-run       # what would not arrive
  highwater mirror run orders --from kafka-1:9092              # until Ctrl-C
  highwater mirror run '*' --from kafka-1:9092 --once          # all topics, to their current ends
  highwater mirror status --from kafka-1:9092
  highwater mirror promote orders --from kafka-1:9092          # after its producers have stopped
  highwater mirror promote '*' --force                         # the source is lost")]
pub struct MirrorArgs {
    #[command(subcommand)]
    subcommand: MirrorSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    /// The format of the results.
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum MirrorSubcommand {
    /// Copy topics with their settings, groups and queues, and follow them
    Run(Box<run::RunArgs>),
    /// List the mirrors, and with --from their lag; exit status 2 if one cannot continue, or is not whole
    Status(Box<status::StatusArgs>),
    /// Copy the rest, and make the mirrors writable if nothing is missing
    Promote(Box<promote::PromoteArgs>),
}

/// The cluster to copy from.
#[derive(Debug, Args)]
struct SourceArgs {
    /// A broker of the source: Kafka 2.4 or later, or the Kafka listener of a Highwater; with several, they are tried in turn
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    from: Vec<String>,
    #[command(flatten)]
    security: SourceSecurityArgs,
}

impl SourceArgs {
    fn cluster(&self, retry_timeout: Duration) -> Result<Cluster, Failure> {
        if self.from.is_empty() {
            return Err(Failure::usage("--from must name a broker of the source"));
        }
        Cluster::new(&self.from, retry_timeout, self.security.load()?)
    }
}

/// What is copied besides topics.
#[derive(Debug, Args)]
struct GroupsArgs {
    /// Copy the offsets of only these groups and queues, with * and ?
    #[arg(long, value_name = "PATTERN", num_args = 0..=1, require_equals = true, default_value = "*", default_missing_value = "*")]
    groups: Pattern,
    /// Do not copy the offsets of consumer groups, or queues
    #[arg(long, conflicts_with = "groups")]
    no_groups: bool,
    /// Where to read the queues of a Highwater: its address for Highwater's own clients [default: the source tells it]
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        conflicts_with = "no_groups"
    )]
    from_highwater: Vec<String>,
    /// Copy the ACLs of the source, except those that would allow more here
    #[arg(long)]
    acls: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
}

impl GroupsArgs {
    fn pattern(&self) -> Option<&Pattern> {
        (!self.no_groups).then_some(&self.groups)
    }

    /// What a mirror with these options does not copy.
    fn left_out(&self) -> Vec<&'static str> {
        let mut kinds = left_out_groups(self.pattern());
        kinds.extend(self.schemas.no_schemas.then_some("schemas"));
        kinds.extend(["replication and tiering", "users"]);
        kinds.extend((!self.acls).then_some("ACLs"));
        kinds.push("quotas");
        kinds
    }

    fn selects(&self, group: &str) -> bool {
        self.pattern().is_some_and(|pattern| pattern.fits(group))
    }
}

/// Runs the command.
pub(crate) async fn run(args: &MirrorArgs) -> Outcome {
    let json = args.output.json();
    match &args.subcommand {
        MirrorSubcommand::Run(subcommand) => run::run(subcommand, &args.connect, json).await,
        MirrorSubcommand::Status(subcommand) => status::run(subcommand, &args.connect, json).await,
        MirrorSubcommand::Promote(subcommand) => {
            promote::run(subcommand, &args.connect, json).await
        }
    }
}

/// Whether one of the patterns selects a topic. Names that begin with two underscores belong to the cluster or its tools, and must
/// be written out.
fn selects(patterns: &[Pattern], topic: &str) -> bool {
    let fits =
        |one: &Pattern| one.fits(topic) && (one.name().is_some() || !topic.starts_with("__"));
    patterns.iter().any(fits)
}
