//! `highwater acl`: the rules of who may do what.

use clap::{Args, Subcommand};
use highwater_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, ResourceKind};
use serde_json::json;

use crate::connect::{self, Session};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{self, Table};

/// Arguments of `highwater acl`.
#[derive(Debug, Args)]
#[command(after_help = "\
With security.mode = on, a user may do only what a rule allows and no rule denies. Administrators need no rules.
A name that ends with * is a prefix.

Examples:
  highwater acl allow alice write --topic orders
  highwater acl allow Group:billing read --topic 'orders.*' --group 'billing.*'
  highwater acl allow ops read,alter-configs --group mail    # create and change this queue
  highwater acl deny '*' all --topic 'secret.*'
  highwater acl list --topic orders.eu --covering
  highwater acl delete alice")]
pub(crate) struct AclArgs {
    #[command(subcommand)]
    subcommand: AclSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum AclSubcommand {
    /// Add rules that allow operations
    Allow(AddArgs),
    /// Add rules that deny operations, whatever other rules allow
    Deny(AddArgs),
    /// List rules
    List(SelectArgs),
    /// Remove rules
    Delete {
        #[command(flatten)]
        select: SelectArgs,
        /// Do not ask for confirmation
        #[arg(short = 'y', long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct AddArgs {
    /// A user, * for all users, or Group:NAME
    #[arg(value_parser = principal)]
    principal: String,
    /// With commas: all, read, write, create, delete, alter, describe, describe-configs, alter-configs
    #[arg(required = true, num_args = 1, action = clap::ArgAction::Set, value_delimiter = ',', value_parser = operation)]
    operations: Vec<AclOperation>,
    #[command(flatten)]
    resources: Resources,
}

#[derive(Debug, Args)]
struct SelectArgs {
    /// Only the rules that name this user, * or Group:NAME
    #[arg(value_parser = principal)]
    principal: Option<String>,
    /// Only the rules that name this operation
    #[arg(long, value_parser = operation)]
    operation: Option<AclOperation>,
    /// Only the rules that allow
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Only the rules that deny
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    resources: Resources,
    /// Also the rules that cover the named resources by a prefix or by *
    #[arg(long)]
    covering: bool,
}

#[derive(Debug, Args)]
struct Resources {
    /// A topic, a prefix such as 'orders.*', or '*'; can be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group or a queue, in the same way
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id, in the same way
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
    /// The cluster: its brokers, users, rules and quotas
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    fn named(&self) -> Vec<(ResourceKind, AclPattern, &str)> {
        let mut named = Vec::new();
        for (kind, names) in [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
        ] {
            let names = names.iter().map(|name| pattern(name));
            named.extend(names.map(|(pattern, name)| (kind, pattern, name)));
        }
        if self.cluster {
            named.push((ResourceKind::Cluster, AclPattern::Literal, Acl::ANY));
        }
        named
    }
}

/// A name that ends with `*` is a prefix.
pub(crate) fn pattern(name: &str) -> (AclPattern, &str) {
    match name.strip_suffix('*') {
        None | Some("") => (AclPattern::Literal, name),
        Some(prefix) => (AclPattern::Prefixed, prefix),
    }
}

/// Parses `NAME`, `User:NAME` or `Group:NAME`.
pub(crate) fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':') {
        _ if text.is_empty() => Err("write a name, User:NAME or Group:NAME".to_owned()),
        Some(("User" | "Group", _)) => Ok(text.to_owned()),
        Some(_) => Err(
            "write Group:NAME for a group, and User:NAME for a user with a colon in its name"
                .to_owned(),
        ),
        None => Ok(format!("User:{text}")),
    }
}

/// Parses the name of an operation.
pub(crate) fn operation(text: &str) -> Result<AclOperation, String> {
    let wanted = text.replace(['-', '_'], "");
    let mut all = AclOperation::ALL.into_iter();
    all.find(|operation| format!("{operation:?}").eq_ignore_ascii_case(&wanted)).ok_or_else(|| {
        "the operations are all, read, write, create, delete, alter, describe, describe-configs and alter-configs".to_owned()
    })
}

impl AddArgs {
    fn rules(&self, permission: AclPermission) -> Vec<Acl> {
        let mut rules = Vec::new();
        for (resource, pattern, name) in self.resources.named() {
            rules.extend(self.operations.iter().map(|operation| Acl {
                permission,
                pattern,
                ..Acl::allow(&self.principal, *operation, resource, name)
            }));
        }
        rules
    }
}

impl SelectArgs {
    fn filters(&self) -> Vec<AclFilter> {
        let allow = self.allow.then_some(AclPermission::Allow);
        let common = AclFilter {
            principal: self.principal.clone(),
            permission: allow.or(self.deny.then_some(AclPermission::Deny)),
            operation: self.operation,
            covering: self.covering,
            ..AclFilter::ALL
        };
        let named = self.resources.named();
        if named.is_empty() {
            return vec![common];
        }
        let filter = |(resource, pattern, name): (_, _, &str)| AclFilter {
            resource: Some(resource),
            pattern: (!self.covering).then_some(pattern),
            name: Some(name.to_owned()),
            ..common.clone()
        };
        named.into_iter().map(filter).collect()
    }

    async fn selected(&self, session: &Session) -> Result<Vec<Acl>, Failure> {
        let (filters, mut acls) = (self.filters(), Vec::new());
        for (at, filter) in filters.iter().enumerate() {
            let listed = session.admin().describe_acls(filter.clone()).await?;
            let is_new = |acl: &Acl| !filters[..at].iter().any(|earlier| earlier.selects(acl));
            acls.extend(listed.into_iter().filter(is_new));
        }
        Ok(acls)
    }
}

/// Runs the command.
pub(crate) async fn run(args: &AclArgs) -> Outcome {
    if let AclSubcommand::Allow(add) | AclSubcommand::Deny(add) = &args.subcommand
        && add.resources.named().is_empty()
    {
        let failure = Failure::usage("the rule names no resource");
        return Err(failure.hint("add --topic, --group, --transactional-id or --cluster"));
    }
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        AclSubcommand::Allow(args) => add(args.rules(AclPermission::Allow), &session).await,
        AclSubcommand::Deny(args) => add(args.rules(AclPermission::Deny), &session).await,
        AclSubcommand::List(args) => print(&args.selected(&session).await?, &session),
        AclSubcommand::Delete { select, yes } => {
            let selected = select.selected(&session).await?;
            if selected.is_empty() {
                let message = "no rule agrees with the arguments";
                let failure = Failure::new(Exit::NotFound, "NoRule", message);
                return Err(failure.hint("`highwater acl list` lists all rules"));
            }
            let rules = output::count(selected.len() as u64, "rule");
            connect::confirm(&format!("Delete {rules}?"), *yes)?;
            let deleted = session.admin().delete_acls(select.filters()).await?;
            print(&deleted, &session)
        }
    }
}

async fn add(acls: Vec<Acl>, session: &Session) -> Outcome {
    let created = session.admin().create_acls(acls.clone()).await?;
    if session.json {
        output::print_json(&json!({ "created": created, "acls": acls }))?;
        return Ok(Exit::Ok);
    }
    let rules = output::count(created.into(), "new rule");
    // After a lost response, 0 does not prove that the rules are older than this command.
    if created == 0 {
        output::note("all these rules exist");
    } else {
        output::note(format_args!("{rules} added"));
    }
    print(&acls, session)
}

fn print(acls: &[Acl], session: &Session) -> Outcome {
    // Names are chosen by others, and must not steer the terminal.
    let rows = Table::of(acls)
        .text("PRINCIPAL", |acl| acl.principal.escape_debug().to_string())
        .text("PERMISSION", |acl| format!("{:?}", acl.permission))
        .text("OPERATION", |acl| format!("{:?}", acl.operation))
        .text("RESOURCE", |acl| format!("{:?}", acl.resource))
        .text("NAME", |acl| match (acl.resource, acl.pattern) {
            (ResourceKind::Cluster, _) => "-".to_owned(),
            (_, AclPattern::Literal) => acl.name.escape_debug().to_string(),
            (_, AclPattern::Prefixed) => format!("{}*", acl.name.escape_debug()),
        });
    session.reply_list(acls, &rows, "no rules")
}
