//! `highwater schema`: the subjects of the registry.

mod files;
mod import;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use futures_util::future::try_join_all;
use highwater_diagnosis::Demand;
use highwater_registry::{Registry, diff, pretty, version_path};
use highwater_schemas::rest::{self, Api as _, escape};
use highwater_schemas::transfer::input;
use highwater_schemas::{Level, SchemaType};
use serde_json::{Value, Value::Null, json};

pub(crate) use self::files::SchemaSource;
use crate::connect::{Session, confirm};
use crate::exit::Outcome;
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{Table, note, or_dash, printable, text_or};
use crate::registry_failure::refused;

/// Number of subjects that `list` asks for at a time. One response for all could exceed the size of a frame.
const SUBJECTS_AT_ONCE: usize = 32;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  highwater schema add orders-value order.avsc --reference shop.Customer=customer:1
  highwater schema list
  highwater schema show orders-value 1
  highwater schema diff orders-value
  highwater schema config orders-value --compatibility full
  highwater schema delete orders-value 1
  highwater schema import --from http://registry:8081 --skip-subject 'test-*' --dry-run")]
pub(crate) struct SchemaArgs {
    #[command(subcommand)]
    subcommand: SchemaSubcommand,
    /// Check the command, and change nothing
    #[arg(long, global = true)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, clap::Subcommand)]
enum SchemaSubcommand {
    /// Register a .avsc, .proto or .json file as a version of a subject, such as TOPIC-value
    Add(Add),
    /// List the subjects with their latest versions
    List,
    /// Print a version, by default the latest
    Show(At),
    /// Compare a version, by default the latest, with the one before it
    Diff {
        #[command(flatten)]
        at: At,
        /// Compare that version with this one instead
        to: Option<u32>,
    },
    /// Show or set the compatibility level of a subject, or the default
    Config {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        /// none, backward, forward or full; the last three also with -transitive
        #[arg(long = "compatibility")]
        level: Option<Level>,
    },
    /// Delete a subject, or one version
    Delete {
        #[command(flatten)]
        at: At,
        /// Also remove the schemas: their records can no longer be decoded
        #[arg(long)]
        permanent: bool,
        /// Do not ask for confirmation
        #[arg(short = 'y', long)]
        yes: bool,
    },
    /// Copy another registry with its ids and versions, and name what cannot be copied
    Import(import::Import),
}

#[derive(Debug, clap::Args)]
struct At {
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    version: Option<u32>,
}

#[derive(Debug, clap::Args)]
struct Add {
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// A schema, or a version as `schema show -o json` prints it
    file: PathBuf,
    /// avro, protobuf or json [default: by the extension]
    #[arg(long)]
    r#type: Option<SchemaType>,
    /// A type, import or $ref, and where it is registered; can be repeated
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = input::reference)]
    reference: Vec<rest::Reference>,
}

/// A result as JSON and as text.
type Reply = Result<(Value, String), rest::Failure>;

pub(crate) async fn run(args: &SchemaArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    let (api, is_dry) = (&Registry::of(session.client()), args.dry_run);
    let reply = match &args.subcommand {
        SchemaSubcommand::Add(new) => {
            add(api, new, files::read(&new.file, new.r#type)?, is_dry).await
        }
        SchemaSubcommand::List => list(api).await,
        SchemaSubcommand::Show(at) => show(api, &at.subject, at.version).await,
        SchemaSubcommand::Diff { at, to } => compare(api, at, *to).await,
        SchemaSubcommand::Config { subject, level } => {
            config(api, subject.as_deref(), *level, is_dry).await
        }
        SchemaSubcommand::Delete { at, permanent, yes } => {
            let what = (at.version).map_or("all versions".into(), |n| format!("version {n}"));
            warn_of_demand(&session, at).await;
            confirm(&format!("Delete {what} of {}?", at.subject), *yes || is_dry)?;
            delete(api, at, *permanent, is_dry).await
        }
        SchemaSubcommand::Import(import) => return import::run(&session, import, is_dry).await,
    };
    let (value, text) = reply.map_err(refused)?;
    let prefix = if is_dry { "dry run: " } else { "" };
    session.reply(&value, &format!("{prefix}{}\n", text.trim_end()))
}

async fn add(api: &Registry, new: &Add, mut entry: rest::Entry, is_dry: bool) -> Reply {
    input::add_references(&mut entry, &new.reference);
    let subject = &new.subject;
    let target = format!("/subjects/{}/versions?dryRun={is_dry}", escape(subject));
    let added: Value = api.call("POST", &target, json!(entry)).await?;
    let text = match &added["version"] {
        Null => format!("{subject} accepts the schema"),
        version => format!("{subject} version {version} has id {}", added["id"]),
    };
    Ok((added, printable(&text)))
}

async fn list(api: &Registry) -> Reply {
    let mut all = Vec::new();
    let subjects: Vec<String> = api.get("/subjects").await?;
    for subjects in subjects.chunks(SUBJECTS_AT_ONCE) {
        let asking = Vec::from_iter(subjects.iter().map(|subject| show(api, subject, None)));
        for (entry, _) in try_join_all(asking).await? {
            all.push(entry);
        }
    }
    let table = Table::of(&all)
        .text("SUBJECT", |one| or_dash(one["subject"].as_str()))
        .number("VERSION", |one| one["version"].to_string())
        .number("ID", |one| one["id"].to_string())
        .text("TYPE", |one| text_or(one["schemaType"].as_str(), "AVRO"));
    Ok((json!(all), table.to_string()))
}

async fn show(api: &Registry, subject: &str, version: Option<u32>) -> Reply {
    let target = version_path(subject, text_or(version, "latest"));
    let entry: rest::Entry = api.get(&target).await?;
    Ok((json!(entry), pretty(&entry.schema)))
}

async fn compare(api: &Registry, at: &At, to: Option<u32>) -> Reply {
    let target = format!("/subjects/{}/versions", escape(&at.subject));
    let mut all = api.get::<Vec<u32>>(&target).await?.into_iter();
    let new = to.or(at.version).or(all.next_back());
    let old = to.and(at.version).or(all.rfind(|one| Some(*one) < new));
    let (_, after) = show(api, &at.subject, new).await?;
    let old = old.ok_or(rest::Failure::new(404, "there is no earlier version"))?;
    let (_, before) = show(api, &at.subject, Some(old)).await?;
    let lines = diff(&before, &after).into_iter();
    let text: String = lines
        .map(|line| format!("{}{}\n", line.change.sign(), line.text))
        .collect();
    Ok((json!({ "from": old, "to": new, "diff": text }), text))
}

async fn config(api: &Registry, subject: Option<&str>, new: Option<Level>, is_dry: bool) -> Reply {
    let path = subject.map_or("/config".into(), |one| format!("/config/{}", escape(one)));
    let old: Value = api.get(&format!("{path}?defaultToGlobal=true")).await?;
    let level = new.map(Level::name).or(old["compatibilityLevel"].as_str());
    let body = json!({ "compatibility": level });
    if new.is_some() && !is_dry {
        api.call::<Value>("PUT", &path, body.clone()).await?;
    }
    Ok((body, or_dash(level)))
}

/// Says before a deletion what the subject's topic will refuse.
async fn warn_of_demand(session: &Session, at: &At) {
    let Some((topic, "key" | "value")) = at.subject.rsplit_once('-') else {
        return;
    };
    let demands = Demand::of(&session.admin(), &[topic.to_owned()]).await;
    for demand in demands
        .iter()
        .flatten()
        .filter(|one| one.subject == at.subject)
    {
        match at.version {
            None => note(format_args!("warning: after the deletion, topic {demand}")),
            Some(version) => note(format_args!(
                "warning: topic {topic} has {}, and will refuse records with version {version}",
                demand.setting
            )),
        }
    }
}

async fn delete(api: &Registry, at: &At, is_permanent: bool, is_dry: bool) -> Reply {
    let all = format!("/subjects/{}", escape(&at.subject));
    let path = at.version.map_or(all, |n| version_path(&at.subject, n));
    let below = at.version.map_or("/versions", |_| "");
    let target = format!("{path}{below}?deleted={is_permanent}");
    let found: Value = api.get(&target).await?;
    // A permanent deletion must follow a soft one.
    for step in (0..=u8::from(is_permanent)).filter(|_| !is_dry) {
        let target = format!("{path}?permanent={}", step == 1);
        match api.call::<Value>("DELETE", &target, Null).await {
            Err(failure) if !matches!(failure.error_code, 40404 | 40406) => return Err(failure),
            _ => {}
        }
    }
    let versions = at.version.map_or(found, |version| json!([version]));
    let text = format!("versions {versions} of {} deleted", printable(&at.subject));
    Ok((json!({ "versions": versions, "deleted": !is_dry }), text))
}
