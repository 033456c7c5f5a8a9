//! `highwater topic delete`

use clap::Args;
use highwater_client::AdminError;
use highwater_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::connect::{Session, confirm};
use crate::exit::{Exit, Failure, Outcome};
use crate::output;
use crate::pattern::Pattern;

/// The most names in a hint.
const NAMES_MAX: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = "\
On a terminal it asks first; -y skips that.

Examples:
  highwater topic delete orders
  highwater topic delete a b c -y --if-exists")]
pub(super) struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Show what would be deleted, without deleting it
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &DeleteArgs, session: &Session) -> Outcome {
    refuse_patterns(&args.names, session).await?;
    if !args.dry_run {
        let names = args.names.join(", ");
        let question = format!("Delete {names} and all records permanently?");
        confirm(&question, args.yes)?;
    }
    let mut results = Vec::new();
    let mut failures = session.failures();
    for name in &args.names {
        let (what, deleted) = match delete(name, args.dry_run, session).await {
            Ok(()) if args.dry_run => ("would be deleted", false),
            Ok(()) => ("deleted", true),
            Err(error) if args.if_exists && is_unknown(&error) => ("did not exist", false),
            Err(error) => {
                failures.add(error);
                continue;
            }
        };
        if session.json {
            results.push(json!({ "name": name, "deleted": deleted }));
        } else {
            output::print(format_args!("topic {name} {what}\n"))?;
        }
    }
    if session.json {
        output::print_json(&results)?;
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

/// Scripts are never asked for confirmation, so a pattern could delete topics that nobody has looked at.
async fn refuse_patterns(names: &[String], session: &Session) -> Result<(), Failure> {
    for name in names {
        let Ok(pattern) = name.parse::<Pattern>();
        if pattern.name().is_some() {
            continue;
        }
        let topics = session.admin().list_topics().await?;
        let all = topics.iter().map(|topic| topic.name.as_str());
        let matching: Vec<_> = all.filter(|topic| pattern.fits(topic)).collect();
        let hint = match matching.len() {
            0 => "no topic matches it".to_owned(),
            1..=NAMES_MAX => format!(
                "to delete those that match: highwater topic delete {}",
                matching.join(" ")
            ),
            count => format!(
                "to delete the {count} that match: highwater topic list '{name}' -o json | jq -r '.[].name' | xargs highwater topic delete"
            ),
        };
        let message = format!("{name} is a pattern, and topics are deleted only by name");
        return Err(Failure::usage(message).hint(hint));
    }
    Ok(())
}

async fn delete(name: &str, dry_run: bool, session: &Session) -> Result<(), AdminError> {
    let admin = session.admin();
    if dry_run {
        admin.describe_topic(name).await.map(drop)
    } else {
        admin.delete_topic(name).await
    }
}

fn is_unknown(error: &AdminError) -> bool {
    error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition)
}
