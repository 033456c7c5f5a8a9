//! `highwater monitoring`: prints alert rules for Prometheus and dashboards for Grafana.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use highwater_diagnosis::monitoring::{alert_rules, cluster_dashboard, topic_dashboard};

use crate::doctor::parse_code;
use crate::exit::{Exit, Outcome};
use crate::options::parse_duration;
use crate::output;

/// Arguments of `highwater monitoring`.
#[derive(Debug, Args)]
#[command(after_help = "docs/operating/MONITORING.md has the configuration of Prometheus.")]
pub(crate) struct MonitoringArgs {
    #[command(subcommand)]
    subcommand: MonitoringSubcommand,
}

#[derive(Debug, Subcommand)]
enum MonitoringSubcommand {
    /// Print alert rules for Prometheus
    #[command(after_help = "\
The rules have the codes and remedies of `highwater doctor`.

Examples:
  highwater monitoring alerts > /etc/prometheus/highwater.yml
  highwater monitoring alerts --skip cluster-open
  highwater monitoring alerts --for 10s      # for a drill")]
    Alerts {
        /// Leave out the rules with these codes; can be repeated, or separated by commas
        #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = parse_code)]
        skip: Vec<String>,
        /// Let no rule wait for longer than this before it fires
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
        pending_max: Option<Duration>,
    },
    /// Print a dashboard for Grafana
    #[command(after_help = "\
In Grafana: Dashboards, New, Import.

Examples:
  highwater monitoring dashboard > highwater-cluster.json
  highwater monitoring dashboard topic > highwater-topic.json")]
    Dashboard {
        /// The subject of the dashboard
        #[arg(value_name = "KIND", default_value = "cluster")]
        kind: Kind,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    Cluster,
    Topic,
}

/// Runs the command.
pub(crate) fn run(args: &MonitoringArgs) -> Outcome {
    output::print(match &args.subcommand {
        MonitoringSubcommand::Alerts { skip, pending_max } => alert_rules(skip, *pending_max),
        MonitoringSubcommand::Dashboard {
            kind: Kind::Cluster,
        } => format!("{:#}\n", cluster_dashboard()),
        MonitoringSubcommand::Dashboard { kind: Kind::Topic } => {
            format!("{:#}\n", topic_dashboard())
        }
    })?;
    Ok(Exit::Ok)
}
