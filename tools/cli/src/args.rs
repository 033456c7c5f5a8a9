//! The command line of `highwater`. The arguments of each subcommand are in its module.

use clap::{Parser, Subcommand};
use highwater_bench::BenchArgs;
use highwater_transfer::{BackupArgs, ImportArgs, MirrorArgs, TierArgs};

use crate::acl::AclArgs;
use crate::apply::ApplyArgs;
use crate::balance::BalanceArgs;
use crate::broker::BrokerArgs;
use crate::cluster::ClusterArgs;
use crate::completion::CompletionArgs;
use crate::config::ConfigArgs;
use crate::conformance::ConformanceArgs;
use crate::console::ConsoleArgs;
use crate::consume::ConsumeArgs;
use crate::demo::DemoArgs;
use crate::doctor::DoctorArgs;
use crate::group::GroupArgs;
use crate::health::HealthArgs;
use crate::kafka_script::KafkaScriptArgs;
use crate::log::LogArgs;
use crate::manual::ManualArgs;
use crate::monitoring::MonitoringArgs;
use crate::node::NodeArgs;
use crate::partition::PartitionArgs;
use crate::produce::ProduceArgs;
use crate::profile::ProfileArgs;
use crate::queue::QueueArgs;
use crate::quorum::QuorumArgs;
use crate::quota::QuotaArgs;
use crate::schema::SchemaArgs;
use crate::security::SecurityArgs;
use crate::support::SupportArgs;
use crate::token::TokenArgs;
use crate::top::TopArgs;
use crate::topic::TopicArgs;
use crate::txn::TxnArgs;
use crate::user::UserArgs;
use crate::verify::VerifyArgs;

const EXAMPLES: &str = "\
Examples:
  highwater topic create orders -p 3
  echo 'k1:hello' | highwater produce orders -K :
  highwater consume orders -o start -e -f '%o %k %v\\n'

Exit status: 0 done, 1 failed, 2 something was found (check, verify, conformance), 3 timed out,
4 denied, 5 not found, 6 too little to judge (verify, doctor), 64 wrong usage, 130 interrupted.

Try first:
  highwater demo                 # see it work; needs nothing else
  highwater broker               # run a broker, with its console on http://127.0.0.1:7170";

/// Highwater: an append-only distributed log broker.
#[derive(Debug, Parser)]
#[command(name = "highwater", version, after_help = EXAMPLES)]
pub(crate) struct Cli {
    /// The verb.
    #[command(subcommand)]
    pub(crate) subcommand: TopCommand,
    /// No colours (as does the environment variable NO_COLOR)
    #[arg(
        long,
        global = true,
        help_heading = "Common options",
        display_order = 1000
    )]
    pub(crate) no_color: bool,
}

/// The verbs.
#[derive(Debug, Subcommand)]
pub(crate) enum TopCommand {
    /// Run a broker
    Broker(BrokerArgs),
    /// Run the web console for any cluster
    Console(ConsoleArgs),
    /// Create, list, describe, change and delete topics
    Topic(TopicArgs),
    /// Send records from files or stdin, one per line
    Produce(ProduceArgs),
    /// Print the records of a topic
    Consume(ConsumeArgs),
    /// Register, show, compare and import schemas
    Schema(SchemaArgs),
    /// Copy a topic from a Kafka cluster
    Import(ImportArgs),
    /// Copy topics from another cluster with their offsets, and follow them
    Mirror(MirrorArgs),
    /// Back topics up, and restore them with their offsets
    Backup(BackupArgs),
    /// Show, check and repair tiered storage; recover a cluster from it
    Tier(TierArgs),
    /// Make topics, queues, users, ACLs and quotas match a file
    Apply(ApplyArgs),
    /// Show consumer groups, set and delete their offsets
    Group(GroupArgs),
    /// Share records among workers, with retries and dead letters
    Queue(QueueArgs),
    /// Show transactions, and abort them
    Txn(TxnArgs),
    /// Create, list, change and delete users
    User(UserArgs),
    /// Create, list and revoke tokens for the admin endpoint
    Token(TokenArgs),
    /// Allow and deny operations, list and delete the rules
    Acl(AclArgs),
    /// Limit what users, clients, addresses and topics may use
    Quota(QuotaArgs),
    /// Show the cluster, its health, settings and quorum; grow and upgrade it
    Cluster(ClusterArgs),
    /// Show, drain, remove and replace single brokers
    Node(NodeArgs),
    /// Show partitions, move replicas, elect leaders
    Partition(PartitionArgs),
    /// Give every broker its share of the replicas
    Balance(BalanceArgs),
    /// Watch rates, brokers, topics, groups and findings live
    Top(TopArgs),
    /// Collect the state, settings and logs of all brokers in one file
    Support(SupportArgs),
    /// Make, check, renew and revoke the certificates of a cluster
    Security(SecurityArgs),
    /// Find what is wrong with a cluster, and what to do about it
    Doctor(DoctorArgs),
    /// Print alert rules for Prometheus and dashboards for Grafana
    Monitoring(MonitoringArgs),
    /// Ask a broker whether it is ready, for health checks
    Health(HealthArgs),
    /// Stand in for the scripts of Kafka's image that Compose files call
    KafkaScript(KafkaScriptArgs),
    /// Rejoin the metadata quorum, end its wait for a voter, or replace a lost one
    Quorum(QuorumArgs),
    /// Use a cluster while brokers fail, and check every response
    Verify(VerifyArgs),
    /// Test a client of your own against failures, and judge its behaviour
    Conformance(ConformanceArgs),
    /// Read a broker's files, offline
    Log(LogArgs),
    /// Check and explain a broker's configuration
    Config(ConfigArgs),
    /// Measure a broker, and compare it with the limits of this machine
    Bench(BenchArgs),
    /// See Highwater at work: brokers, real data, a kill, and a check of every record
    Demo(DemoArgs),
    /// Save clusters under names, and choose the default one
    Profile(ProfileArgs),
    /// Print shell completions
    Completion(CompletionArgs),
    /// Write the manual pages
    Manual(ManualArgs),
}

impl TopCommand {
    /// Whether results and errors are printed as JSON.
    pub(crate) fn reports_json(&self) -> bool {
        match self {
            Self::Topic(args) => args.output.json(),
            Self::Produce(args) => args.output.json(),
            Self::Consume(args) => args.reports_json(),
            Self::Schema(args) => args.output.json(),
            Self::Import(args) => args.output.json(),
            Self::Mirror(args) => args.output.json(),
            Self::Backup(args) => args.output.json(),
            Self::Tier(args) => args.output.json(),
            Self::Apply(args) => args.output.json(),
            Self::Group(args) => args.output.json(),
            Self::Queue(args) => args.output.json(),
            Self::Txn(args) => args.output.json(),
            Self::User(args) => args.output.json(),
            Self::Token(args) => args.output.json(),
            Self::Acl(args) => args.output.json(),
            Self::Quota(args) => args.output.json(),
            Self::Cluster(args) => args.output.json(),
            Self::Node(args) => args.output.json(),
            Self::Partition(args) => args.output.json(),
            Self::Balance(args) => args.output.json(),
            Self::Top(args) => args.output.json(),
            Self::Support(args) => args.output.json(),
            Self::Security(args) => args.output.json(),
            Self::Doctor(args) => args.output.json(),
            Self::Verify(args) => args.output.json(),
            Self::Conformance(args) => args.output.json(),
            Self::Log(args) => args.output.json(),
            Self::Quorum(args) => args.output.json(),
            Self::Config(args) => args.output.json(),
            Self::Bench(args) => args.output.json(),
            Self::Profile(args) => args.output.json(),
            Self::Broker(_) | Self::Console(_) | Self::Health(_) | Self::Demo(_) => false,
            Self::KafkaScript(_) | Self::Monitoring(_) | Self::Completion(_) | Self::Manual(_) => {
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(std::iter::once("highwater").chain(line.split_whitespace()))
    }

    #[test]
    fn the_cli_definition_passes_the_debug_assertions_of_clap() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_cli_reference_lists_every_top_level_command() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/CLI.md");
        let document = std::fs::read_to_string(path).unwrap();
        let table = document.lines().filter(|line| line.starts_with('|'));
        let table: String = table.collect();
        for subcommand in Cli::command().get_subcommands() {
            let name = format!("`highwater {}", subcommand.get_name());
            assert!(table.contains(&name), "docs/reference/CLI.md has no {name}");
        }
    }

    #[test]
    fn command_lines_that_scripts_rely_on_parse_successfully() {
        for line in [
            "broker",
            "broker --config f.toml --data-dir d --listen h:1 --admin h:2 --node-id 3 --seed a:1 --seed b:2 --set a=b --set c=d",
            "topic create orders",
            "topic create orders -p 3 -r 1 -c retention.ms=1d -c segment.bytes=1MiB -b h:1 -b h:2",
            "topic list",
            "topic list -b h:1 -o json",
            "topic describe orders",
            "topic delete orders --yes",
            "topic add-partitions orders --to 6",
            "topic set-replicas orders --to 3 --no-wait",
            "topic config orders",
            "topic config orders get",
            "topic config orders set retention.ms=1d",
            "topic config orders unset retention.ms -b h:1 -o json",
            "topic offsets orders --at earliest",
            "topic offsets orders --at @2026-01-01T00:00Z -p 0 -p 1",
            "topic trim orders --before 100 -p 0,1",
            "produce orders",
            "produce orders a.txt b.txt -K : -p 1 -H a=b -H c=d --acks all -z zstd",
            "produce orders -b h:1 --acks 0",
            "produce orders --transaction import",
            "consume orders",
            "consume orders -p 0 -p 1 -o start -e -n 5 --output json",
            "consume orders -o -10 -f %v\\n",
            "consume orders -o @-1h:end",
            "consume orders -o :end -b h:1 -b h:2",
            "consume orders -o 5:9",
            "consume orders --group billing",
            "consume orders -g billing --commit each -o end -n 5",
            "consume orders --read-uncommitted",
            "group list",
            "group list --state empty,stable -o json",
            "group describe billing",
            "group describe billing --members -w",
            "group reset billing --topic orders --to start --dry-run",
            "group reset billing --topic a,b --topic c -p 0,1 --to -10 -y",
            "group reset billing --topic orders --to @-1h",
            "group reset billing --topic orders --to end",
            "group delete billing -y --if-exists",
            "group forget billing --topic orders",
            "txn list --older 5m -o json",
            "txn describe billing-7",
            "txn hanging --topic orders",
            "txn abort billing-7 -y",
            "txn abort --partition orders/3 --producer 4711",
            "cluster info",
            "cluster info -o json -b h:1",
            "topic create orders -r 3",
            "cluster quorum",
            "cluster quorum -o json",
            "cluster voters --add 4 --remove 1",
            "cluster voters --add 4,5",
            "cluster health",
            "cluster health --wait healthy --timeout 5m",
            "cluster health --wait writable -o json",
            "node list",
            "node describe 2 -o json",
            "node drain 3",
            "node drain 3 --wait",
            "node undrain 3",
            "node remove 3 --force -y",
            "partition list",
            "partition list orders --only under-replicated",
            "partition list --only offline",
            "partition list --only at-min-isr",
            "partition list --only moving -o json",
            "partition move orders/0=1,2,3 orders/1=2,3,1 --wait",
            "partition move --cancel orders/0",
            "partition elect",
            "partition elect --preferred orders/0",
            "partition elect orders/0 --to 2",
            "partition elect --unclean orders/3 --accept-data-loss",
            "partition elect --unclean --offline --accept-data-loss",
            "quorum rejoin --data-dir d --seed a:1 --seed b:1 --set node.id=2",
            "quorum recover --data-dir d",
            "quorum recover --data-dir d --accept-metadata-loss -o json",
            "balance plan",
            "balance run -w",
            "balance status --watch",
            "balance cancel -o json",
            "health",
            "health --url http://h:1/readyz --timeout 2s",
            "verify run",
            "verify run -b h:1 -d 10m -p 8 -r 3 --producers 4 --rate 500 --value-bytes 100",
            "verify run --spawn 3 --faults kill,pause,stop --fault-every 5s --fault-for 2s --seed 7",
            "verify run --fault-command false --heal-command true --history f --keep -o json",
            "verify run --acks 1 --no-idempotence --readers 2 -c durability=synced",
            "verify check f -o json",
            "conformance list",
            "conformance run -o json busy lost-answer --listen 127.0.0.1:7171 --timeout 2m -- python3 client.py -x",
            "log dump dir",
            "log verify dir -o json",
            "log dump dir --decode group",
            "log replay dir -o json",
            "config check",
            "config check f.toml -o json",
            "config explain retention.ms",
            "profile add prod -b a,b --user ann --password-file f --replace",
            "profile use --none",
            "topic list --profile prod",
            "completion bash",
            "completion zsh",
            "completion fish",
        ] {
            if let Err(error) = parse(line) {
                panic!("highwater {line}: {error}");
            }
        }
    }

    #[test]
    fn every_example_command_in_the_operations_docs_parses() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let pages = [
            "../../docs/operating/OPERATIONS.md",
            "../../docs/operating/FORMING.md",
            "../../docs/operating/CHANGING.md",
            "../../docs/operating/TOPICS.md",
            "../../docs/operating/FAILURES.md",
            "../../docs/operating/REPAIRS.md",
        ];
        let text = pages
            .map(|page| std::fs::read_to_string(root.join(page)).unwrap())
            .concat();
        let mut known = 0;
        for line in text.split("```").skip(1).step_by(2).flat_map(str::lines) {
            let line = line.split(" #").next().unwrap_or(line);
            let Some(arguments) = line.strip_prefix("highwater ") else {
                continue;
            };
            // Dots mark omitted parts.
            if arguments.contains('…') {
                continue;
            }
            if let Err(error) = parse(arguments) {
                panic!("{line}: {error}");
            }
            known += 1;
        }
        assert!(known > 20, "only {known} commands were found");
    }

    #[test]
    fn invalid_command_lines_are_refused() {
        for line in [
            "",
            "topic",
            "topic create",
            "topic add-partitions orders",
            "topic set-replicas orders --to 0",
            "produce",
            "consume",
            "consume orders -o sideways",
            "consume orders -f %q",
            "produce orders --acks 2",
            "produce orders --acks 1 --transaction import",
            "produce orders -z rar",
            "topic create orders -p 0",
            "topic create orders -c novalue",
            "topic list --timeout 5",
            "consume orders --commit each",
            "consume orders -g billing -p 0",
            "group describe",
            "group reset billing --to start",
            "group reset billing --topic orders",
            "group reset billing --topic orders --to 3:5",
            "group forget billing",
            "txn abort",
            "txn abort --partition orders/3",
            "txn abort billing-7 --partition orders/3 --producer 4711",
            "group list --state sleepy",
            "tier repair",
            "tier repair orders --give-up --use-store",
            "tier drop",
            "cluster voters",
            "cluster health --wait sick",
            "node drain",
            "node remove x",
            "partition move",
            "partition move orders/0",
            "partition list --only broken",
            "partition elect --to 2",
            "partition elect --unclean orders/3",
            "partition elect --unclean --accept-data-loss",
            "partition elect orders/3 --accept-data-loss",
            "partition elect --offline",
            "partition elect orders/3 --unclean --offline --accept-data-loss",
            "quorum recover",
            "partition elect orders/3 --to 2 --unclean --accept-data-loss",
            "balance",
            "profile add prod",
            "profile use",
            "profile use prod --none",
            "verify",
            "verify check",
            "verify run --faults kill",
            "verify run --spawn 3 --faults flood",
            "verify run --spawn 3 -b h:1",
            "verify run --heal-command true",
            "produce orders -K :  -k fixed",
            "broker --set novalue=",
        ] {
            // An empty value is passed on, and the configuration accepts or rejects it.
            if line.ends_with("novalue=") {
                assert!(parse(line).is_ok());
            } else {
                assert!(parse(line).is_err(), "highwater {line}");
            }
        }
    }

    #[test]
    fn bootstrap_and_output_options_are_accepted_before_or_after_the_subcommand() {
        let topic_args = |line: &str| match parse(line).map(|cli| cli.subcommand) {
            Ok(TopCommand::Topic(args)) => args,
            _ => panic!("{line}"),
        };
        for line in ["topic -b h:1 -o json list", "topic list -b h:1 -o json"] {
            let args = topic_args(line);
            assert_eq!(args.connect.bootstrap, ["h:1"], "{line}");
            assert!(args.output.json(), "{line}");
        }
        let args = topic_args("topic list -b a:1,b:2 -b c:3");
        assert_eq!(args.connect.bootstrap, ["a:1", "b:2", "c:3"]);
    }
}
