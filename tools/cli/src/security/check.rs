//! `highwater security check`

use std::path::{Path, PathBuf};

use clap::Args;
use highwater_broker::{EXPIRY_WARNING_DAYS, load_certificates};
use highwater_client::{Listener, ListenerSecurity, Timestamp};
use highwater_config::{BrokerConfig, SecurityMode};
use highwater_security::pki::{Holder, Pki};
use highwater_security::tls::{BrokerTls, Facts, now};
use serde_json::json;

use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::format_timestamp;
use crate::options::{ConnectArgs, OutputArgs};
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
Status 2 if something expires within 30 days, is unusable, or is open.

Examples:
  highwater security check                          # the mode of every running broker
  highwater security check --config highwater.toml  # one broker's files and addresses, offline
  highwater security check --dir pki                # all certificates that were issued, offline")]
pub(super) struct CheckArgs {
    /// Check the configuration of a broker
    #[arg(short = 'c', long, value_name = "FILE", conflicts_with = "dir")]
    config: Option<PathBuf>,
    /// Check the directory of the authorities
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Each line with whether it needs action.
#[derive(Debug, Default)]
struct Report(Vec<(bool, String)>);

impl Report {
    fn add(&mut self, is_finding: bool, text: String) {
        self.0.push((is_finding, text));
    }

    fn end_of(&mut self, path: &Path, seconds: i64) {
        let days = (seconds - now()).div_euclid(24 * 3600);
        let end = format_timestamp(Timestamp::from_millis(seconds.saturating_mul(1000)));
        let path = path.display();
        let text = match days {
            1 => format!("{path} is valid for 1 more day, until {end}"),
            0.. => format!("{path} is valid for {days} more days, until {end}"),
            _ => format!("{path} has expired at {end}"),
        };
        self.add(days < EXPIRY_WARNING_DAYS, text);
    }

    fn files(&mut self, loaded: Result<BrokerTls, impl std::fmt::Display>) {
        let tls = match loaded {
            Ok(tls) => tls,
            Err(error) => return self.add(true, error.to_string()),
        };
        for expiry in &tls.expiries {
            self.end_of(&expiry.path, expiry.at);
        }
        for list in tls.revocation_lists() {
            let mut text = format!(
                "{} revokes {} of {}",
                list.path.display(),
                output::count(list.revoked_count() as u64, "certificate"),
                list.issuer
            );
            if !list.has_trusted_issuer {
                text += ", which is in no trust file";
            }
            if list.is_outdated() {
                text += "; the list is past its next update, so later revocations may be missing";
            }
            self.add(list.is_outdated(), text);
        }
    }
}

pub(super) async fn run(args: &CheckArgs, connect: &ConnectArgs, output: &OutputArgs) -> Outcome {
    let mut report = Report::default();
    match (&args.config, &args.dir) {
        (Some(file), _) => of_broker(&crate::config::of_broker(Some(file.clone()))?, &mut report),
        (None, Some(dir)) => of_directory(&Pki::open(dir)?, &mut report)?,
        (None, None) => of_cluster(connect, &mut report).await?,
    }
    if output.json() {
        let lines = report.0.iter();
        let lines = lines.map(|(is_finding, text)| json!({ "finding": is_finding, "text": text }));
        output::print_json(&lines.collect::<Vec<_>>())?;
    } else {
        for (is_finding, text) in &report.0 {
            let word = if *is_finding { "FINDING" } else { "ok     " };
            output::print_line(format_args!("{word} {text}"))?;
        }
    }
    let is_clean = report.0.iter().all(|(is_finding, _)| !is_finding);
    Ok(Exit::ok_or_findings(is_clean))
}

fn of_broker(config: &BrokerConfig, report: &mut Report) {
    let mode = config.security_mode();
    report.add(mode != SecurityMode::On, format!("security.mode is {mode}"));
    if mode != SecurityMode::On {
        for (key, address) in config.beyond_loopback() {
            let text = format!("{key} is open to everybody who reaches {address}");
            report.add(true, text);
        }
    }
    if mode == SecurityMode::Off {
        return;
    }
    report.files(load_certificates(config));
    let tls = &config.tls;
    let served = tls.certificate.as_ref().or(tls.node_certificate.as_ref());
    if let Some(Ok(facts)) = served.map(|path| Facts::read(path)) {
        let covers = |name: &String, host: &str| {
            let rest = host.split_once('.').map(|(_, rest)| rest);
            name.eq_ignore_ascii_case(host) || rest.is_some() && name.strip_prefix("*.") == rest
        };
        for host in config.hosts() {
            if !facts.hosts.iter().any(|name| covers(name, &host)) {
                let text = format!(
                    "clients are told the host {host}, which the certificate does not name"
                );
                report.add(true, text);
            }
        }
    }
}

fn of_directory(pki: &Pki, report: &mut Report) -> Result<(), Failure> {
    for holder in pki.holders()? {
        let path = pki.key_files(&holder).certificate;
        match holder {
            _ if pki.is_revoked(&holder)? => report.add(false, format!("{holder} is revoked")),
            Holder::Node(node) => report.files(BrokerTls::load(&pki.broker_files(node))),
            Holder::User(_) => match pki.client_tls(&holder).and_then(|_| Facts::read(&path)) {
                Ok(facts) => report.end_of(&path, facts.not_after),
                Err(error) => report.add(true, error.to_string()),
            },
        }
    }
    Ok(())
}

/// A cluster is as closed as its most open broker: that one forwards what strangers ask of it.
async fn of_cluster(args: &ConnectArgs, report: &mut Report) -> Result<(), Failure> {
    let cluster = connect(args).await?.admin().describe_cluster().await?;
    for broker in cluster.brokers {
        // Kafka listeners do not tell the mode: one named SASL_PLAINTEXT takes plain text on a closed broker.
        let mut listeners = broker.listeners.iter();
        let for_clients = listeners.find(|one| one.name == Listener::CLIENTS);
        let has = |security| for_clients.is_some_and(|one| one.security == security);
        let state = if has(ListenerSecurity::Plaintext) {
            Err("off: it is open, and cannot work with brokers that are on")
        } else if has(ListenerSecurity::Either) {
            Err(
                "permissive: it is open; its metric highwater_plain_text_connections_total shows whether clients without TLS are left",
            )
        } else {
            Ok("on")
        };
        let (Ok(text) | Err(text)) = state;
        let text = format!("node {} has security.mode {text}", broker.node_id);
        report.add(state.is_err(), text);
        let plain = broker.listeners.iter();
        let plain = plain.filter(|one| state.is_ok() && one.security == ListenerSecurity::Either);
        for Listener { name, .. } in plain {
            let node = broker.node_id;
            let text = format!("node {node} serves records without TLS on its listener {name}");
            report.add(false, text);
        }
    }
    Ok(())
}
