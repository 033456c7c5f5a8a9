//! `highwater topic delete`

use std::io::IsTerminal as _;

use clap::Args;
use highwater_protocol::error_code::ErrorCode;

use super::queues;
use crate::connect::{Session, confirm};
use crate::deletion::Deletion;
use crate::exit::{Failure, Outcome};
use crate::lost_jobs::warn_of_topic_deletion;
use crate::output;
use crate::pattern::Pattern;

/// The most names in a hint or a question.
const NAMES_MAX: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = "\
On a terminal it asks first, and names the queues that use the topics; -y skips that.
A protected topic is refused until `highwater topic config NAME set protected=off`.

Examples:
  highwater topic delete orders
  highwater topic delete a b c -y --if-exists")]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    deletion: Deletion,
}

pub(super) async fn run(args: &DeleteArgs, session: &Session) -> Outcome {
    let args = &args.deletion;
    refuse_patterns(&args.names, session).await?;
    warn_of_topic_deletion(&session.admin(), &args.names).await;
    if args.dry_run {
        for sentence in uses_by_queues(&args.names, session).await {
            output::note(sentence);
        }
    } else if !args.yes && std::io::stdin().is_terminal() {
        let mut question = uses_by_queues(&args.names, session).await;
        let names = args.names.join(", ");
        question.push(format!("Delete {names} and all records permanently?"));
        confirm(&question.join(" "), false)?;
    }
    let one = |name| delete(name, args.dry_run, session);
    args.run(session, "topic", ErrorCode::UnknownTopicOrPartition, one)
        .await
}

/// Sentences that name the queues whose jobs or dead letters are in these topics.
async fn uses_by_queues(topics: &[String], session: &Session) -> Vec<String> {
    let (admin, mut uses) = (session.admin(), Vec::new());
    for (name, queue) in queues::or_note(queues::all(&admin)).await {
        for topic in topics.iter().filter(|topic| queue.reads(topic)) {
            uses.push(format!("Queue {name} reads {topic}."));
        }
        if let Some(topic) = queue.dead_letters().filter(|dead| topics.contains(dead)) {
            uses.push(format!("Queue {name} keeps its dead letters in {topic}."));
        }
    }
    if uses.len() > NAMES_MAX {
        let more = uses.split_off(NAMES_MAX).len();
        uses.push(format!("The list leaves out {more} more."));
    }
    uses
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

async fn delete(name: &str, dry_run: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.admin();
    if dry_run {
        Ok(admin.validate_deletion(name).await?)
    } else {
        Ok(admin.delete_topic(name).await?)
    }
}
