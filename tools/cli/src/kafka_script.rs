//! `highwater kafka-script`: stands in for the scripts that Compose files call in Kafka's image, to check a broker's health and to
//! create topics. Files with their names in our image run it. It speaks Kafka's protocol, since it is given Kafka's port.

mod probes;
mod server;
mod topics;

use clap::{Args, Subcommand};
use highwater_kafka::api::ApiKey;
use highwater_kafka::messages::api_versions::ApiVersionsRequest;

use self::server::Server;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Arguments of `highwater kafka-script`.
#[derive(Debug, Args)]
#[command(after_help = "\
The image has these as commands, for Compose files that were written for an image of Kafka. They
take only the options that health checks and start scripts use, and connect without TLS or a login.

Examples:
  highwater kafka-script kafka-topics.sh --bootstrap-server localhost:9092 --create --topic orders
  highwater kafka-script kafka-broker-api-versions.sh --bootstrap-server localhost:9092
  highwater kafka-script kafka-cluster.sh cluster-id --bootstrap-server localhost:9092
  highwater kafka-script cub kafka-ready -b localhost:9092 1 30
  highwater kafka-script nc -z localhost 9092")]
pub(crate) struct KafkaScriptArgs {
    #[command(subcommand)]
    script: Script,
}

#[derive(Debug, Subcommand)]
enum Script {
    /// Create, list and describe topics
    #[command(name = "kafka-topics.sh")]
    Topics(topics::TopicsArgs),
    /// List the brokers, and the versions of Kafka's requests that the given one serves
    #[command(name = "kafka-broker-api-versions.sh")]
    ApiVersions(Server),
    /// Print the id of the cluster
    #[command(name = "kafka-cluster.sh")]
    Cluster {
        /// What to print
        #[arg(value_parser = ["cluster-id"])]
        command: String,
        #[command(flatten)]
        server: Server,
    },
    /// Wait until the cluster has a number of brokers
    Cub(probes::CubArgs),
    /// Check that a port accepts connections
    Nc(probes::NcArgs),
}

/// Runs the command.
pub(crate) fn run(args: &KafkaScriptArgs) -> Outcome {
    let lines = match &args.script {
        Script::Topics(args) => topics::run(args)?,
        Script::ApiVersions(server) => api_versions(server)?,
        Script::Cub(args) => probes::cub(args)?,
        Script::Nc(args) => probes::nc(args)?,
        Script::Cluster { server, .. } => {
            vec![format!(
                "Cluster ID: {}",
                server.metadata()?.cluster_id.unwrap_or_default()
            )]
        }
    };
    for line in lines {
        output::print(format_args!("{}\n", output::printable(&line)))?;
    }
    Ok(Exit::Ok)
}

/// Health checks search or count the lines of the brokers, so those begin as Kafka's do.
fn api_versions(server: &Server) -> Result<Vec<String>, Failure> {
    let mut lines = Vec::new();
    for broker in server.metadata()?.brokers {
        let rack = broker.rack.as_deref().unwrap_or("null");
        lines.push(format!(
            "{}:{} (id: {} rack: {rack})",
            broker.host, broker.port, broker.node_id
        ));
    }
    for api in server.ask(&ApiVersionsRequest::default(), 0)?.api_keys {
        let name = ApiKey::from_number(api.api_key).map_or("Unknown", ApiKey::name);
        lines.push(format!(
            "{name}({}): {} to {}",
            api.api_key, api.min_version, api.max_version
        ));
    }
    Ok(lines)
}
