//! `highwater config`: checks a broker's configuration, and explains settings.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use highwater_config::{
    BrokerConfig, ConfigErrors, Explanation, LoadOptions, Loaded, explain, load,
};
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::options::OutputArgs;
use crate::output::{self, Column, Rows};
use crate::security;

/// Arguments of `highwater config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    subcommand: ConfigSubcommand,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum ConfigSubcommand {
    /// Find all errors in a configuration; exit status 2 if there are any
    #[command(after_help = "\
The environment (HIGHWATER_…) is checked along, as the broker would read it.

Examples:
  highwater config check highwater.toml
  highwater config check server.properties      # also lists the settings of Kafka that are ignored
  highwater config check --set retention.ms=7d --set segment.bytes=1GiB")]
    Check(CheckArgs),
    /// Show the meaning of a setting, its values and default, and the source of its value
    #[command(after_help = "\
Examples:
  highwater config explain                              # all settings
  highwater config explain retention.ms
  highwater config explain log.retention.hours          # Kafka's names are known too
  highwater config explain listen --config highwater.toml")]
    Explain(ExplainArgs),
}

#[derive(Debug, Args)]
struct CheckArgs {
    /// The file, TOML or Kafka's server.properties; without it, only the environment and --set are checked
    #[arg(value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = file_name())]
    file: Option<PathBuf>,
    /// An additional setting to check
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Debug, Args)]
struct ExplainArgs {
    /// The setting, by its name, an alias or its environment variable
    #[arg(value_name = "KEY")]
    key: Option<String>,
    /// The configuration file from which the value is shown
    #[arg(short = 'c', long, value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = file_name())]
    config: Option<PathBuf>,
}

/// Parses the name of a configuration file. Unlike clap's parser of paths it accepts an empty `HIGHWATER_CONFIG`, which
/// [`load`] treats as unset.
pub(crate) fn file_name() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// Runs the command.
pub(crate) fn run(args: &ConfigArgs) -> Outcome {
    let json = args.output.json();
    match &args.subcommand {
        ConfigSubcommand::Check(check) => run_check(check, json),
        ConfigSubcommand::Explain(explain) => run_explain(explain, json),
    }
}

fn run_check(args: &CheckArgs, json: bool) -> Outcome {
    let mut options = LoadOptions::from_process(args.file.clone());
    options.sets.clone_from(&args.set);
    let (faults, warnings) = match load(&options) {
        Ok(mut loaded) => match highwater_broker::check_security_mode(&loaded.config) {
            Ok(()) => {
                loaded.warnings.extend(unreadable_files(&loaded.config));
                let store = highwater_broker::check_store(&loaded.config).err();
                (
                    Vec::from_iter(store.map(|error| error.to_string())),
                    loaded.warnings,
                )
            }
            Err(unchosen) => (fault_lines(&unchosen), loaded.warnings),
        },
        Err(errors) => (fault_lines(&errors), Vec::new()),
    };
    let is_valid = faults.is_empty();
    if json {
        output::print_json(&json!({ "ok": is_valid, "faults": faults, "warnings": warnings }))?;
    } else {
        let mut text = String::new();
        for fault in &faults {
            text.push_str(&format!("fault: {fault}\n"));
        }
        for warning in &warnings {
            text.push_str(&format!("warning: {warning}\n"));
        }
        match faults.len() as u64 {
            0 => text.push_str("the configuration is valid\n"),
            number => text.push_str(&format!("{} found\n", output::count(number, "fault"))),
        }
        output::print(text)?;
    }
    Ok(Exit::ok_or_findings(is_valid))
}

/// A warning for each file of certificates or keys that cannot be read. It is no fault, because the configuration may be
/// meant for another machine.
fn unreadable_files(config: &BrokerConfig) -> Vec<String> {
    let (tls, oidc) = (&config.tls, &config.login.oidc);
    let oidc_trust = oidc.keys_url.is_some().then_some(&oidc.trust_file);
    let files = [
        ("broker.tls.certificate.file", tls.node_certificate.as_ref()),
        ("broker.tls.key.file", tls.node_key.as_ref()),
        ("broker.tls.trust.file", tls.node_trust.as_ref()),
        ("tls.certificate.file", tls.certificate.as_ref()),
        ("tls.key.file", tls.key.as_ref()),
        ("tls.trust.file", tls.user_trust.as_ref()),
        ("tls.crl.file", tls.revocations.as_ref()),
        ("console.trust.file", config.console.trust.as_ref()),
        ("oidc.keys.file", oidc.keys_file.as_ref()),
        ("oidc.trust.file", oidc_trust),
        ("tier.trust.file", config.tier.trust_file.as_ref()),
    ];
    let warnings = files.into_iter().filter_map(|(key, path)| {
        let path = path.filter(|path| !security::may_create(config, path))?;
        let error = check_readable(path).err()?;
        Some(format!("`{key}`: cannot read {}: {error}", path.display()))
    });
    warnings.collect()
}

/// Opens only regular files, because opening a pipe waits for its writer.
fn check_readable(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if metadata.is_file() {
        File::open(path)?;
    }
    Ok(())
}

fn run_explain(args: &ExplainArgs, json: bool) -> Outcome {
    let loaded =
        load(&LoadOptions::from_process(args.config.clone())).map_err(|errors| failure(&errors))?;
    match &args.key {
        None => list(&loaded, json)?,
        Some(key) => one(&explain(key).map_err(|e| unknown(&e))?, &loaded, json)?,
    }
    Ok(Exit::Ok)
}

fn list(loaded: &Loaded, json: bool) -> Result<(), Failure> {
    if json {
        let settings = loaded.values().into_iter().map(|(setting, value, origin)| {
            json!({
                "key": setting.key,
                "value": value,
                "origin": origin.to_string(),
                "default": setting.default,
                "topic": setting.is_topic(),
                "doc": setting.doc,
            })
        });
        return output::print_json(&settings.collect::<Vec<_>>());
    }
    let mut rows = Rows::new(&["KEY", "VALUE", "FROM", "MEANING"].map(Column::Text));
    for (setting, value, origin) in loaded.values() {
        let meaning = first_sentence(setting.doc).to_owned();
        rows.push([setting.key.to_owned(), value, origin.to_string(), meaning]);
    }
    output::print(rows)
}

fn one(explanation: &Explanation, loaded: &Loaded, json: bool) -> Result<(), Failure> {
    let value = loaded.config.value(explanation.key).unwrap_or_default();
    let origin = loaded.origins.of(explanation.key).to_string();
    if json {
        return output::print_json(&json!({
            "key": explanation.key,
            "doc": explanation.doc,
            "values": explanation.values,
            "default": explanation.default,
            "value": value,
            "origin": origin,
            "variable": explanation.variable,
            "aliases": explanation.aliases,
            "topic": explanation.is_topic,
            "takes_effect": explanation.takes_effect,
        }));
    }
    let mut lines = vec![
        explanation.key.to_owned(),
        format!("  {}", explanation.doc),
        String::new(),
        format!("  value         {value} (from: {origin})"),
        format!("  values        {}", explanation.values),
        format!("  default       {}", shown(explanation.default)),
        format!("  environment   {}", shown(&explanation.variable)),
        format!("  takes effect  {}", explanation.takes_effect),
    ];
    if explanation.is_topic {
        lines.push("  per topic     yes: highwater topic config TOPIC set KEY=VALUE".to_owned());
    }
    if !explanation.aliases.is_empty() {
        let aliases = explanation.aliases.join(", ");
        lines.push(format!("  also called   {aliases}"));
    }
    output::print(lines.join("\n") + "\n")
}

fn shown(text: &str) -> &str {
    if text.is_empty() { "(none)" } else { text }
}

/// The first sentence, without its full stop.
pub(crate) fn first_sentence(doc: &str) -> &str {
    doc.split_once(". ")
        .map_or(doc, |(first, _)| first)
        .trim_end_matches('.')
}

/// The configuration that a broker would have with this file and this environment.
pub(crate) fn of_broker(file: Option<PathBuf>) -> Result<BrokerConfig, Failure> {
    let loaded = load(&LoadOptions::from_process(file));
    Ok(loaded.map_err(|errors| failure(&errors))?.config)
}

/// Each error on its own line.
pub(crate) fn fault_lines(errors: &ConfigErrors) -> Vec<String> {
    errors.faults().iter().map(ToString::to_string).collect()
}

/// An invalid configuration, with all errors in one line.
pub(crate) fn failure(errors: &ConfigErrors) -> Failure {
    let message = fault_lines(errors).join("; ");
    Failure::new(Exit::Error, "invalid_config", message)
        .hint("`highwater config check FILE` lists every error on its own line")
}

fn unknown(errors: &ConfigErrors) -> Failure {
    let text = errors.to_string();
    let text = text.strip_prefix("configuration: ").unwrap_or(&text);
    Failure::new(Exit::NotFound, "unknown_setting", text)
        .hint("`highwater config explain` lists the settings")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_sentence_ends_at_a_full_stop_but_not_at_a_decimal_point() {
        assert_eq!(first_sentence("One. Two."), "One");
        assert_eq!(first_sentence("Only 1.5 of it."), "Only 1.5 of it");
    }

    #[test]
    fn explaining_a_misspelled_setting_fails_and_suggests_the_correct_name() {
        let failure = unknown(&explain("retention.sm").unwrap_err());
        assert_eq!(failure.exit, Exit::NotFound);
        assert!(failure.message.contains("retention.ms"), "{failure}");
    }
}
