//! `highwater security`: the certificates of a cluster.

mod check;
mod directory;
mod reload;
mod single;

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand, ValueEnum};
use highwater_client::NodeId;
use highwater_security::pki::{Holder, Pki, Rotation};
use serde_json::json;

use self::directory::Node;
pub(crate) use self::single::{Secured, check_stays_closed, has_run_closed, may_create, secure};
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs, parse_duration};
use crate::output;

/// Arguments of `highwater security`.
#[derive(Debug, Args)]
#[command(
    after_help = "docs/operating/SECURITY.md explains what is protected, and how to rotate everything."
)]
pub(crate) struct SecurityArgs {
    #[command(subcommand)]
    subcommand: SecuritySubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum SecuritySubcommand {
    /// Make authorities, and certificates and configurations for the brokers and the user admin
    Init(InitArgs),
    /// Make the certificate and configuration of a further node or user
    Issue(IssueArgs),
    /// Make new keys and certificates for all nodes and users
    Renew(RenewArgs),
    /// Revoke all certificates of a node or user
    Revoke(RevokeArgs),
    /// Find what expires, is unusable, or is still open
    Check(check::CheckArgs),
    /// Make all brokers read their certificate files now
    #[command(after_help = "\
Examples:
  highwater security reload")]
    Reload,
}

#[derive(Debug, Args)]
struct DirArgs {
    /// The directory of the authorities
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
struct LifetimeArgs {
    /// Lifetime of the certificates. Those of nodes get up to an eighth more, so that they do not end together
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = parse_lifetime)]
    lifetime: Duration,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater security init --node 1=db1.example --node 2=db2.example --node 3=db3.example,10.0.0.3
  highwater broker --config pki/node-1/highwater.toml
  HIGHWATER_CLIENT_CONFIG=pki/user-admin/client.toml highwater cluster info")]
struct InitArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// A broker: its id, the host that others connect to, and further names for its certificate; can be repeated
    #[arg(long, value_name = "ID=HOST[,HOST]", required = true)]
    node: Vec<Node>,
    /// The name of the cluster in the certificates [default: a random one]
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    lifetime: LifetimeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The seeds of a new node are the hosts of all nodes that are not revoked, so first revoke those that have left
the cluster. A highwater.toml or client.toml that exists is kept. A new node needs an id that was never used.
One that has lost its disk keeps its id and its certificate.

Examples:
  highwater security issue --node 4=db4.example
  highwater security issue --for-user alice")]
struct IssueArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// A broker, as for `init`
    #[arg(
        long,
        value_name = "ID=HOST[,HOST]",
        required_unless_present = "for_user"
    )]
    node: Vec<Node>,
    /// A user
    #[arg(long, value_name = "NAME")]
    for_user: Vec<String>,
    #[command(flatten)]
    lifetime: LifetimeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater security renew
  highwater security renew --authorities add")]
struct RenewArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// Replace the authorities instead, in three steps. The files of each must reach all brokers and clients before the next
    #[arg(long, value_name = "STEP")]
    authorities: Option<Step>,
    #[command(flatten)]
    lifetime: LifetimeArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Step {
    Add,
    Use,
    Drop,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater security revoke --node 4
  highwater security revoke --for-user alice")]
struct RevokeArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// The id of a broker
    #[arg(long, value_name = "ID", required_unless_present = "for_user")]
    node: Vec<u32>,
    /// A user
    #[arg(long, value_name = "NAME")]
    for_user: Vec<String>,
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = parse_duration(text)?;
    let fits = lifetime <= highwater_security::pki::YEAR * 10;
    fits.then_some(lifetime)
        .ok_or_else(|| "must be at most 3650d, the lifetime of an authority".to_owned())
}

impl DirArgs {
    fn open(&self) -> Result<Pki, Failure> {
        Pki::open(&self.dir).map_err(|error| {
            Failure::from(error).hint("--dir names the directory of `highwater security init`")
        })
    }
}

const HAND_OUT: &str = "Copy each directory to its machine. Running brokers use the new files within tls.reload.interval, \
    or after `highwater security reload`.";

/// Runs the command.
pub(crate) async fn run(args: &SecurityArgs) -> Outcome {
    let (pki, changed, advice) = match &args.subcommand {
        SecuritySubcommand::Check(check) => {
            return check::run(check, &args.connect, &args.output).await;
        }
        SecuritySubcommand::Reload => {
            return reload::run(&Session::open(&args.connect, &args.output).await?).await;
        }
        SecuritySubcommand::Init(init) => {
            let (dir, lifetime) = (&init.dir.dir, init.lifetime.lifetime);
            let pki = directory::init(dir, init.domain.as_deref(), &init.node, lifetime)?;
            let advice = format!(
                "Copy each node's directory to its machine, and start there:\n  highwater broker --config {}/highwater.toml\n\
                 Then, as the administrator:\n  export HIGHWATER_CLIENT_CONFIG={}/client.toml\n\
                 Keep {} away from the brokers and in a safe place: its keys can make a broker or any user.",
                pki.dir_of(&Holder::Node(init.node[0].id)).display(),
                pki.dir_of(&directory::admin()).display(),
                dir.join("ca").display(),
            );
            (pki.clone(), pki.holders()?, advice)
        }
        SecuritySubcommand::Issue(issue) => {
            let pki = issue.dir.open()?;
            if !issue.for_user.is_empty() {
                // A certificate's dates have whole seconds, and it must be later than a deletion of its user just before.
                let now = UNIX_EPOCH.elapsed().unwrap_or_default();
                tokio::time::sleep(Duration::from_millis((1001 - now.subsec_millis()).into()))
                    .await;
            }
            let issued =
                directory::issue(&pki, &issue.node, &issue.for_user, issue.lifetime.lifetime)?;
            (pki, issued, HAND_OUT.to_owned())
        }
        SecuritySubcommand::Renew(renew) => {
            let (pki, lifetime) = (renew.dir.open()?, renew.lifetime.lifetime);
            let changed = match renew.authorities {
                None => pki.renew(lifetime)?,
                Some(step) => {
                    let step = match step {
                        Step::Add => Rotation::Add,
                        Step::Use => Rotation::Use,
                        Step::Drop => Rotation::Drop,
                    };
                    pki.rotate(step, lifetime)?;
                    pki.holders()?
                }
            };
            (pki, changed, HAND_OUT.to_owned())
        }
        SecuritySubcommand::Revoke(revoke) => {
            let pki = revoke.dir.open()?;
            let nodes = revoke.node.iter().map(|id| Holder::Node(NodeId::new(*id)));
            for holder in nodes.chain(revoke.for_user.iter().cloned().map(Holder::User)) {
                let count = output::count(pki.revoke(&holder)? as u64, "certificate");
                output::note(format_args!("{holder}: {count} revoked"));
            }
            let nodes = directory::valid_nodes(&pki)?;
            (pki, nodes, HAND_OUT.to_owned())
        }
    };
    let dirs = changed
        .iter()
        .map(|holder| pki.dir_of(holder).display().to_string());
    let dirs: Vec<_> = dirs.collect();
    if args.output.json() {
        output::print_json(&json!({ "domain": pki.domain(), "written": dirs }))?;
    } else {
        output::print(format_args!("written: {}\n{advice}\n", dirs.join(" ")))?;
    }
    Ok(Exit::Ok)
}
