//! `highwater quota`: how much users, clients, addresses and topics may use.

use clap::{Args, Subcommand};
use highwater_client::{Quota, QuotaEntity, QuotaLimit};
use highwater_config::units::parse_size;
use serde_json::json;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{self, Column, Rows};

/// The name of each limit, whether it is a size, and its period; in the order of [`QuotaLimit::ALL`].
pub(crate) const LIMITS: [(&str, bool, &str); QuotaLimit::ALL.len()] = [
    ("produce-bytes", true, " a second"),
    ("fetch-bytes", true, " a second"),
    ("requests", false, " a second"),
    ("connections", false, ""),
    ("new-connections", false, " a second"),
    ("new-partitions", false, " a minute"),
    ("storage-bytes", true, ""),
    ("memory", true, ""),
];

/// Arguments of `highwater quota`.
#[derive(Debug, Args)]
#[command(after_help = "\
Limits of a user, a client or an address, on each broker:
  produce-bytes, fetch-bytes, requests, new-connections   a second
  new-partitions                                          a minute
  connections, memory                                     at a time
Limit of the topics with a prefix, in the whole cluster: storage-bytes

Examples:
  highwater quota set --for-user '*' produce-bytes=10MiB connections=100    # each user's default
  highwater quota set --for-user importer produce-bytes=200MiB memory=512MiB
  highwater quota set --topic-prefix team-a. storage-bytes=500GiB
  highwater quota delete --for-user importer produce-bytes
  highwater quota list")]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    subcommand: QuotaSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum QuotaSubcommand {
    /// Set limits
    Set {
        #[command(flatten)]
        entity: Entity,
        /// Such as produce-bytes=10MiB
        #[arg(required = true, value_name = "LIMIT=VALUE", value_parser = assignment)]
        limits: Vec<(QuotaLimit, u64)>,
    },
    /// Remove limits
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// Such as produce-bytes [default: all]
        #[arg(value_name = "LIMIT", value_parser = limit)]
        limits: Vec<QuotaLimit>,
    },
    /// List all quotas
    List,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Entity {
    /// A user, or '*' for each that has no value of its own
    #[arg(long, value_name = "NAME")]
    for_user: Option<String>,
    /// The name that a client gives itself, or '*'
    #[arg(long, value_name = "NAME")]
    for_client: Option<String>,
    /// An IP address, or '*'
    #[arg(long, value_name = "ADDRESS")]
    for_address: Option<String>,
    /// All topics whose names begin with this, together
    #[arg(long, value_name = "PREFIX")]
    topic_prefix: Option<String>,
}

impl Entity {
    fn quota(&self, limit: QuotaLimit, value: Option<u64>) -> Quota {
        let names = QuotaEntity::ALL.into_iter().zip([
            &self.for_user,
            &self.for_client,
            &self.for_address,
            &self.topic_prefix,
        ]);
        let mut named = names.filter_map(|(entity, name)| Some((entity, name.clone()?)));
        let (entity, name) = named.next().expect("the parser demands one of the four");
        Quota {
            entity,
            name: (name != "*").then_some(name),
            limit,
            value,
        }
    }
}

fn limit(text: &str) -> Result<QuotaLimit, String> {
    let mut limits = QuotaLimit::ALL.into_iter().zip(LIMITS);
    let found = limits.find(|(_, (name, ..))| *name == text.replace('_', "-"));
    found.map(|(limit, _)| limit).ok_or_else(|| {
        format!(
            "the limits are {}",
            LIMITS.map(|(name, ..)| name).join(", ")
        )
    })
}

fn assignment(text: &str) -> Result<(QuotaLimit, u64), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("write LIMIT=VALUE, such as produce-bytes=10MiB")?;
    let limit = limit(name)?;
    Ok((limit, parse_value(limit, value)?))
}

/// Parses the value of a limit.
pub(crate) fn parse_value(limit: QuotaLimit, text: &str) -> Result<u64, &'static str> {
    match LIMITS[limit as usize] {
        (_, true, _) => parse_size(text).map_err(|_| "write a size, such as 10MiB"),
        (_, false, _) => text.parse().map_err(|_| "write a whole number"),
    }
}

/// Runs the command.
pub(crate) async fn run(args: &QuotaArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    let quotas: Vec<_> = match &args.subcommand {
        QuotaSubcommand::List => return list(&session).await,
        QuotaSubcommand::Set { entity, limits } => limits
            .iter()
            .map(|(limit, value)| entity.quota(*limit, Some(*value)))
            .collect(),
        QuotaSubcommand::Delete { entity, limits } if limits.is_empty() => {
            let own = QuotaLimit::ALL.into_iter().filter(|limit| {
                (*limit == QuotaLimit::StorageBytes) == entity.topic_prefix.is_some()
            });
            own.map(|limit| entity.quota(limit, None)).collect()
        }
        QuotaSubcommand::Delete { entity, limits } => limits
            .iter()
            .map(|limit| entity.quota(*limit, None))
            .collect(),
    };
    let changed = session.admin().alter_quotas(quotas).await?;
    if changed == 0 && matches!(args.subcommand, QuotaSubcommand::Delete { .. }) {
        let failure = Failure::new(Exit::NotFound, "NoQuota", "there is no such quota");
        return Err(failure.hint("`highwater quota list` lists all quotas"));
    }
    let text = format!("{} changed\n", output::count(changed.into(), "quota"));
    session.reply(&json!({ "changed": changed }), &text)
}

async fn list(session: &Session) -> Outcome {
    let listed = session.admin().describe_quotas().await?;
    if session.json {
        output::print_json(&listed)?;
    } else if listed.quotas.is_empty() {
        output::note("no quotas");
    } else {
        let mut rows = Rows::new(&["FOR", "NAME", "LIMIT", "VALUE"].map(Column::Text));
        for quota in &listed.quotas {
            let (limit, is_size, period) = LIMITS[quota.limit as usize];
            let value = quota.value.unwrap_or_default();
            let value = if is_size {
                output::bytes(value)
            } else {
                value.to_string()
            };
            let name = quota.name.as_deref().unwrap_or("*");
            let is_full = quota.entity == QuotaEntity::TopicPrefix
                && listed.full.iter().any(|prefix| prefix == name);
            rows.push([
                format!("{:?}", quota.entity),
                name.escape_debug().to_string(),
                limit.to_owned(),
                format!("{value}{period}{}", if is_full { ", used up" } else { "" }),
            ]);
        }
        output::print(rows)?;
    }
    Ok(Exit::Ok)
}
