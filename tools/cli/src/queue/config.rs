//! `highwater queue create` and `config`

use clap::{Args, Subcommand};
use highwater_client::{NewQueue, TopicName};
use highwater_protocol::messages::{AlterQueueRequest, ConfigChange, QueueAction};
use highwater_protocol::queue_settings::{check_key, default_dead_letters, kafka};
use highwater_protocol::views::QueueView;
use serde_json::json;

use super::{advice, stored};
use crate::connect::{Session, confirm};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::parse_assignment;
use crate::output::{self, Table, printable};
use crate::topic::queues::{Changes, warn_of_removal};

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the queue
    name: String,
    /// The topic to read; can be repeated, or separated by commas
    #[arg(long, required = true, value_delimiter = ',')]
    topic: Vec<String>,
    /// earliest, latest, or an age such as 2h [default: earliest]
    #[arg(long, value_name = "WHERE")]
    start: Option<String>,
    /// Deliveries of a record before it is dead [default: 5]
    #[arg(long, value_name = "N")]
    attempts: Option<String>,
    /// The first and the longest pause between attempts, or none [default: 1s..5m]
    #[arg(long, value_name = "RANGE")]
    backoff: Option<String>,
    /// key: records of one key are handled one at a time, in order [default: none]
    #[arg(long)]
    order: Option<String>,
    /// Any setting, such as lease=2m, delay=10m or dead.letters=none; can be repeated
    #[arg(short = 'c', long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    config: Vec<(String, String)>,
    /// Do not fail if the queue exists
    #[arg(long)]
    if_not_exists: bool,
    /// Check the request without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// `KEY=VALUE`, in Highwater's notation or in Kafka's.
fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, text) = parse_assignment(text)?;
    let change = kafka::to_native(&name, Some(text.as_str())).map_err(|error| error.to_string())?;
    Ok((change.key, change.value.unwrap_or_default()))
}

fn parse_key(name: &str) -> Result<String, !> {
    Ok(kafka::native_key(name).to_owned())
}

pub(super) async fn create(args: &CreateArgs, session: &Session) -> Outcome {
    let mut settings = args.config.clone();
    for (key, value) in [
        ("start", &args.start),
        ("attempts", &args.attempts),
        ("backoff", &args.backoff),
        ("order", &args.order),
    ] {
        let Some(value) = value else { continue };
        if args.config.iter().any(|(other, _)| other == key) {
            return Err(Failure::usage(format!("both --{key} and -c set {key}")));
        }
        settings.push((key.to_owned(), value.clone()));
    }
    let mut queue = NewQueue::new(&args.name).topics(&args.topic);
    for (key, value) in &settings {
        queue = queue.config(key, value);
    }
    if args.if_not_exists {
        queue = queue.if_not_exists();
    }
    if args.dry_run {
        queue = queue.validate_only();
    }
    let is_new = session.admin().create_queue(queue).await?;
    if is_new {
        warn_of_losses(creation(args, settings), session).await;
    }
    if is_new && !args.dry_run {
        advice::warn_of_inherited_letters(&session.admin(), &[args.name.as_str()]).await;
    }
    let (what, created) = match is_new {
        true if args.dry_run => ("would be created", false),
        true => ("created", true),
        false => ("exists already", false),
    };
    let text = format!("queue {} {what}\n", printable(&args.name));
    session.reply(&json!({ "name": args.name, "created": created }), &text)
}

/// The request that a successful `queue create` amounts to.
fn creation(args: &CreateArgs, settings: Vec<(String, String)>) -> AlterQueueRequest {
    let mut request = AlterQueueRequest::new(&args.name, QueueAction::Create);
    request.validate_only = args.dry_run;
    for topic in &args.topic {
        request.add_topics.extend(TopicName::new(topic).ok());
    }
    for (key, value) in settings {
        let value = Some(value);
        request.settings.push(ConfigChange { key, value });
    }
    request
}

async fn warn_of_losses(request: AlterQueueRequest, session: &Session) {
    let (mut changes, is_dry_run) = (Changes::default(), request.validate_only);
    changes.queue(request);
    changes.warn(&session.admin(), is_dry_run).await;
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater queue config mail
  highwater queue config mail get attempts
  highwater queue config mail set attempts=10 lease=2m
  highwater queue config mail unset lease
  highwater queue config mail add-topic refunds
  highwater queue config mail remove-topic refunds")]
pub(super) struct ConfigArgs {
    /// Name of the queue
    name: String,
    #[command(subcommand)]
    action: Option<Action>,
    /// Check the request without changing anything
    #[arg(long, global = true)]
    dry_run: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show all settings, or the named ones
    Get {
        /// The settings
        #[arg(value_parser = parse_key)]
        keys: Vec<String>,
    },
    /// Set values; all are set, or none
    Set {
        /// The settings and their values
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_setting)]
        values: Vec<(String, String)>,
    },
    /// Use the defaults again
    Unset {
        /// The settings
        #[arg(required = true, value_parser = parse_key)]
        keys: Vec<String>,
    },
    /// Read further topics, from where the setting `start` says
    AddTopic {
        /// The topics
        #[arg(required = true)]
        topics: Vec<TopicName>,
    },
    /// Stop reading topics, and forget their unfinished records
    RemoveTopic {
        /// The topics
        #[arg(required = true)]
        topics: Vec<TopicName>,
        /// Do not ask for confirmation
        #[arg(short = 'y', long)]
        yes: bool,
    },
}

pub(super) async fn run(args: &ConfigArgs, session: &Session) -> Outcome {
    let (admin, name) = (session.admin(), &args.name);
    let mut request = AlterQueueRequest::new(name, QueueAction::Change);
    request.validate_only = args.dry_run;
    let mut set = |key: &String, value: Option<&String>| {
        let (key, value) = (key.clone(), value.cloned());
        request.settings.push(ConfigChange { key, value });
    };
    match &args.action {
        None => return get(name, &[], session).await,
        Some(Action::Get { keys }) => return get(name, keys, session).await,
        Some(Action::Set { values }) => values.iter().for_each(|(k, v)| set(k, Some(v))),
        Some(Action::Unset { keys }) => {
            for key in keys {
                // Without a value, the broker would drop dead jobs.
                let dead = (key == "dead.letters").then(|| default_dead_letters(name));
                let dead = dead.transpose();
                let dead = dead.map_err(|error| Failure::usage(error.to_string()))?;
                set(key, dead.as_ref());
            }
        }
        Some(Action::AddTopic { topics }) => request.add_topics.clone_from(topics),
        Some(Action::RemoveTopic { topics, yes }) => {
            let read = stored(&admin, name).await?.topics;
            if let Some(topic) = topics.iter().find(|topic| !read.contains(topic)) {
                let text = format!("queue {name} does not read topic {topic}");
                return Err(Failure::new(Exit::NotFound, "UnknownTopic", text));
            }
            warn_of_removal(&admin, name, topics).await;
            let question = format!("Forget the progress of {name} in {}?", names(topics));
            confirm(&question, *yes || args.dry_run)?;
            request.remove_topics.clone_from(topics);
        }
    }
    let keys: Vec<_> = request.settings.iter().map(|one| one.key.clone()).collect();
    let hidden = advice::hidden_letters(&admin, &request).await;
    admin.add_queue_topics(request.clone()).await?;
    if let Some(warning) = hidden {
        output::note(warning);
    }
    warn_of_losses(request, session).await;
    if args.dry_run {
        output::note("the change is valid; nothing was changed");
        return Ok(Exit::Ok);
    }
    if !keys.is_empty() {
        return get(name, &keys, session).await;
    }
    let topics = stored(&admin, name).await?.topics;
    let text = format!("topics of queue {}: {}\n", printable(name), names(&topics));
    session.reply(&json!({ "name": name, "topics": topics }), &text)
}

async fn get(name: &str, keys: &[String], session: &Session) -> Outcome {
    let known = keys.iter().try_for_each(|key| check_key(key));
    known.map_err(|error| Failure::new(Exit::NotFound, "InvalidConfig", error.to_string()))?;
    let queue = stored(&session.admin(), name).await?;
    let mut settings = QueueView::new(name, None, &queue, Vec::new()).settings;
    settings.retain(|one| keys.is_empty() || keys.iter().any(|key| key == one.key));
    let rows = Table::of(&settings)
        .text("SETTING", |one| one.key.to_owned())
        .text("VALUE", |one| one.value.clone())
        .text("DEFAULT", |one| output::yes_or_no(one.is_default));
    session.reply(&settings, &rows)
}

pub(super) fn names(topics: &[TopicName]) -> String {
    let names = topics.iter().map(TopicName::to_string);
    output::or_dash(names.reduce(|all, one| format!("{all},{one}")))
}
