//! `highwater cluster settings`

use std::time::Duration;

use clap::Args;
use highwater_client::{ClusterSettings, ComparedSetting};
use serde_json::{Value, json};

use crate::connect::{Session, part_of};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{self, Column, Rows};
use crate::replicas;

/// A broker that hangs delays the settings of the others for at most this time.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `highwater cluster settings`.
#[derive(Debug, Args)]
#[command(after_help = "\
Shows the settings that some broker has changed from the default, with their sources. Settings in which
brokers differ come first; addresses, paths, node ids and racks do not count as differences.

Exit status: 2 if a broker does not respond, and with --check if brokers differ.

Examples:
  highwater cluster settings
  highwater cluster settings retention.ms heal.    # with their meaning; a final dot makes a prefix
  highwater cluster settings --check")]
pub(super) struct SettingsArgs {
    /// Only these settings, with their meaning
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// Also the settings that have their default on all brokers
    #[arg(long)]
    all: bool,
    /// Exit with status 2 unless all brokers respond and agree
    #[arg(long)]
    check: bool,
}

/// Runs the command.
pub(super) async fn run(args: &SettingsArgs, session: &Session, timeout: Duration) -> Outcome {
    let admin = session.admin();
    let cluster = admin.describe_cluster().await?;
    let timeout = part_of(timeout, BROKER_TIMEOUT);
    let mut all = admin.cluster_settings(&cluster, timeout).await;
    if all.settings.is_empty()
        && let Some((_, error)) = all.failed.pop()
    {
        return Err(error.into());
    }
    // Aliases and environment variables are understood, as far as this build knows them.
    let canonical = |key| highwater_config::explain(key).map_or(key, |setting| setting.key);
    let keys = Vec::from_iter(args.keys.iter().map(String::as_str).map(canonical));
    let is_known = |key: &&str| all.settings.iter().any(|setting| selects(key, setting));
    if let Some(key) = keys.iter().find(|key| !is_known(key)) {
        let message = format!("no broker has a setting {key}");
        let failure = Failure::new(Exit::NotFound, "unknown_setting", message);
        return Err(failure.hint("`highwater cluster settings --all` lists the settings"));
    }
    all.settings.retain(|setting| match keys.is_empty() {
        true => args.all || setting.is_changed(),
        false => keys.iter().any(|key| selects(key, setting)),
    });
    if session.json {
        output::print_json(&to_json(&all))?;
    } else {
        output::print(to_text(&all.settings, !keys.is_empty()))?;
        for (node, error) in &all.failed {
            output::note(format_args!("broker {node} is missing: {error}"));
        }
    }
    let differ = all.settings.iter().any(|setting| setting.differs);
    let is_clean = all.failed.is_empty() && !(args.check && differ);
    Ok(Exit::ok_or_findings(is_clean))
}

fn selects(key: &str, setting: &ComparedSetting) -> bool {
    setting.key == key || key.ends_with('.') && setting.key.starts_with(key)
}

/// The settings as `-o json` prints them.
pub(crate) fn to_json(all: &ClusterSettings) -> Value {
    let settings = all.settings.iter().map(|setting| {
        let values = setting.values.iter();
        let values =
            values.map(|of| json!({"node_id": of.node_id, "value": of.value, "source": of.source}));
        json!({
            "key": setting.key,
            "differs": setting.differs,
            "values": values.collect::<Value>(),
            "default": setting.default,
            "doc": setting.doc,
        })
    });
    let failed = all.failed.iter();
    let failed = failed.map(|(node, error)| json!({"node_id": node, "error": error.to_string()}));
    json!({"settings": settings.collect::<Value>(), "failed": failed.collect::<Value>()})
}

fn to_text(settings: &[ComparedSetting], with_meaning: bool) -> String {
    let (differing, others) = settings.split_at(settings.partition_point(|one| one.differs));
    let mut text = match (differing, others) {
        ([], _) => table(others),
        (_, []) => format!("The brokers differ in:\n{}", table(differing)),
        _ => format!(
            "The brokers differ in:\n{}\nOther settings:\n{}",
            table(differing),
            table(others)
        ),
    };
    for setting in settings.iter().filter(|_| with_meaning) {
        let (key, default, doc) = (&setting.key, &setting.default, &setting.doc);
        let meaning = format!("{key} (default: {default}): {doc}");
        text.push_str(&format!("\n{}\n", output::printable(&meaning)));
    }
    text
}

/// One row for all brokers that have the same value from the same source.
fn table(settings: &[ComparedSetting]) -> String {
    let mut rows = Rows::new(&["SETTING", "BROKERS", "VALUE", "SOURCE"].map(Column::Text));
    for setting in settings {
        let mut rest: Vec<_> = setting.values.iter().collect();
        let mut key = setting.key.clone();
        while let Some(first) = rest.first().copied() {
            let same = rest.extract_if(.., |of| {
                (&of.value, &of.source) == (&first.value, &first.source)
            });
            let nodes: Vec<_> = same.map(|of| of.node_id).collect();
            rows.push([
                std::mem::take(&mut key),
                replicas::join(&nodes),
                first.value.clone(),
                first.source.clone(),
            ]);
        }
    }
    rows.to_string()
}
