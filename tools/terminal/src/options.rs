//! Options and parsers that several subcommands have.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, ColorChoice, ValueEnum};
use highwater_client::ClientSettings;
use highwater_protocol::variable::meant;

use crate::exit::Failure;

/// Arguments for the connection to the cluster.
// The variables are read by `ClientSettings::find`, as for the library. clap would take an empty one as a value.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Common options")]
pub struct ConnectArgs {
    /// A broker of the cluster; with several, they are tried in turn [default: those of the profile or client.toml, or 127.0.0.1:7171] [env: HIGHWATER_BOOTSTRAP=]
    #[arg(
        short = 'b',
        long = "bootstrap",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        global = true
    )]
    pub bootstrap: Vec<String>,
    /// Time limit for a response, such as 500ms, 10s or 2m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration, global = true)]
    pub timeout: Duration,
    /// Addresses and credentials of the cluster: a client.toml, or Kafka's client.properties [default: ~/.config/highwater/client.toml, if it exists] [env: HIGHWATER_CLIENT_CONFIG=]
    #[arg(long, value_name = "FILE", global = true)]
    pub client_config: Option<PathBuf>,
    /// The cluster that `highwater profile add` has saved under this name [env: HIGHWATER_PROFILE=]
    #[arg(long, value_name = "NAME", global = true)]
    pub profile: Option<String>,
    /// Use TLS, and trust the authorities in this file [env: HIGHWATER_CLIENT_TLS_TRUST_FILE=]
    #[arg(long, value_name = "FILE", global = true)]
    pub tls_trust: Option<String>,
    /// The certificate of the user [env: HIGHWATER_CLIENT_TLS_CERTIFICATE_FILE=]
    #[arg(long, value_name = "FILE", global = true)]
    pub tls_certificate: Option<String>,
    /// The key of that certificate [env: HIGHWATER_CLIENT_TLS_KEY_FILE=]
    #[arg(long, value_name = "FILE", global = true)]
    pub tls_key: Option<String>,
    #[command(flatten)]
    pub(crate) login: crate::login::LoginArgs,
    /// The file is read once: it may be a pipe.
    #[arg(skip)]
    pub(crate) found: OnceLock<Box<Result<ClientSettings, Failure>>>,
}

/// Arguments for the output.
#[derive(Debug, Clone, Args)]
pub struct OutputArgs {
    /// Format of results and errors
    #[arg(
        short = 'o',
        long = "output",
        value_name = "FORMAT",
        default_value = "table",
        global = true
    )]
    pub output: OutputFormat,
}

impl OutputArgs {
    /// Whether the subcommand gives its result as JSON. The output module makes CSV from that.
    pub fn json(&self) -> bool {
        self.output != OutputFormat::Table
    }
}

/// Formats of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[allow(missing_docs)]
pub enum OutputFormat {
    // For people. No doc comments here: they would become a paragraph each in every --help.
    Table,
    // For programs.
    Json,
    // For spreadsheets. Only lists have it.
    Csv,
}

/// Parses a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match highwater_config::units::parse_duration(text) {
        Ok(duration) if duration.is_zero() => Err("must be longer than 0".to_owned()),
        Ok(duration) => Ok(duration),
        Err(_) => Err("write a number and a unit, such as 500ms, 10s, 2m or 1h".to_owned()),
    }
}

/// Parses `key=value`.
pub fn parse_assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("write key=value, such as retention.ms=7d".to_owned()),
    }
}

/// Whether the user allows colours.
pub fn may_color() -> bool {
    color_choice(std::env::args_os(), std::env::var_os("NO_COLOR")) != ColorChoice::Never
}

/// Whether colours are allowed, determined before the arguments are parsed, because the parser's
/// own messages use it.
pub fn color_choice(
    mut args: impl Iterator<Item = OsString>,
    no_color: Option<OsString>,
) -> ColorChoice {
    let is_set = |value: OsString| !meant(&value.to_string_lossy()).is_empty();
    if no_color.is_some_and(is_set) || args.any(|arg| arg == "--no-color") {
        ColorChoice::Never
    } else {
        ColorChoice::Auto
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_no_color_flag_or_environment_variable_disables_colour() {
        let choice = |args: &[&str], no_color: Option<&str>| {
            color_choice(
                args.iter().map(OsString::from),
                no_color.map(OsString::from),
            )
        };
        assert_eq!(choice(&["topic"], None), ColorChoice::Auto);
        assert_eq!(choice(&["topic", "--no-color"], None), ColorChoice::Never);
        assert_eq!(choice(&[], Some("1")), ColorChoice::Never);
        assert_eq!(choice(&[], Some("")), ColorChoice::Auto);
        assert_eq!(choice(&[], Some("\r")), ColorChoice::Auto);
    }
}
