//! `highwater health`: asks a broker's admin endpoint whether it is ready. Used for health checks
//! of containers, whose image has no other HTTP client.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use highwater_config::{LoadOptions, load};
use highwater_terminal::http;

use crate::exit::{Exit, Failure, Outcome};
use crate::options::parse_duration;
use crate::output;

/// Larger than any response of `/readyz`.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Arguments of `highwater health`.
#[derive(Debug, Args)]
#[command(after_help = "\
Prints what the broker answers. Status 0 if it is ready, 1 if it is not or cannot be reached, 3 if it
does not answer in time. Without --url, the configuration file and the environment tell where the
admin endpoint is, as they tell the broker.

Examples:
  highwater health
  highwater health --url http://127.0.0.1:7180/readyz --timeout 2s")]
pub(crate) struct HealthArgs {
    /// The URL [default: /readyz of the configured admin endpoint]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Time limit for the response
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
    /// The broker's configuration file
    #[arg(short = 'c', long, value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = crate::config::file_name())]
    config: Option<PathBuf>,
}

/// Runs the command.
pub(crate) async fn run(args: &HealthArgs) -> Outcome {
    let target = match &args.url {
        Some(url) => Target::parse(url)?,
        None => Target::configured(args.config.clone())?,
    };
    let asking = http::get(&target.address, &target.path, RESPONSE_BYTES_MAX);
    let (status, body) = tokio::time::timeout(args.timeout, asking)
        .await
        .map_err(|_| {
            let timeout = highwater_config::units::format_duration(args.timeout);
            let message = format!("no response from {} within {timeout}", target.address);
            Failure::new(Exit::Timeout, "TimedOut", message)
        })??;
    let body = body.trim();
    if status == 200 {
        output::print(output::escaped_lines(body) + "\n")?;
        return Ok(Exit::Ok);
    }
    let message = format!("{} responded with {status}: {body}", target.address);
    Err(Failure::new(Exit::Error, "NotReady", message))
}

/// The address and path of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    /// `host:port`
    address: String,
    path: String,
}

impl Target {
    /// Parses `http://HOST[:PORT][/PATH]`.
    fn parse(url: &str) -> Result<Self, Failure> {
        let wrong = || {
            let example = "http://127.0.0.1:7180/readyz";
            Failure::usage(format!("{url:?}: write a URL such as {example}"))
        };
        let rest = url.strip_prefix("http://").ok_or_else(wrong)?;
        let (authority, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, "/readyz"),
        };
        // A line break in the path would start another header.
        let printable = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        if authority.is_empty() || !printable(authority) || !printable(path) {
            return Err(wrong());
        }
        let port = authority.rsplit_once(':').map(|(_, port)| port);
        let has_port = port.is_some_and(|port| port.parse::<u16>().is_ok());
        let default_port = if has_port { "" } else { ":80" };
        let (address, path) = (format!("{authority}{default_port}"), path.to_owned());
        Ok(Self { address, path })
    }

    /// The admin endpoint in this configuration.
    fn configured(file: Option<PathBuf>) -> Result<Self, Failure> {
        let loaded = load(&LoadOptions::from_process(file)).map_err(|errors| {
            let faults = crate::config::fault_lines(&errors).join("; ");
            Failure::new(Exit::Error, "invalid_config", faults)
        })?;
        let Some(listen) = loaded.config.admin.listen else {
            let message = "the admin endpoint is off";
            return Err(Failure::new(Exit::Error, "NoAdminEndpoint", message)
                .hint("set admin.listen, or use --url"));
        };
        Ok(Self {
            address: reachable(&listen),
            path: "/readyz".to_owned(),
        })
    }
}

/// Replaces a wildcard address by one that can be connected to.
fn reachable(listen: &str) -> String {
    match listen.rsplit_once(':') {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => listen.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(address: &str, path: &str) -> Target {
        Target {
            address: address.to_owned(),
            path: path.to_owned(),
        }
    }

    #[test]
    fn a_health_check_url_is_parsed_into_an_address_and_a_path() {
        for (url, expected) in [
            ("http://h:1/readyz", target("h:1", "/readyz")),
            ("http://h:1", target("h:1", "/readyz")),
            ("http://h/a/b?c", target("h:80", "/a/b?c")),
            ("http://[::1]:7180/x", target("[::1]:7180", "/x")),
            ("http://[::1]/x", target("[::1]:80", "/x")),
        ] {
            assert_eq!(Target::parse(url), Ok(expected), "{url}");
        }
        for url in [
            "",
            "h:1/readyz",
            "https://h/readyz",
            "http:///readyz",
            "http://h:1/a b",
            "http://h:1/\r\nx: y",
        ] {
            assert!(Target::parse(url).is_err(), "{url:?}");
        }
    }

    #[test]
    fn the_health_command_replaces_a_wildcard_listen_address_with_loopback() {
        assert_eq!(reachable("0.0.0.0:7180"), "127.0.0.1:7180");
        assert_eq!(reachable("[::]:7180"), "[::1]:7180");
        assert_eq!(reachable("10.0.0.1:7180"), "10.0.0.1:7180");
    }
}
