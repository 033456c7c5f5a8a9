//! The stand-ins for `nc` and for Confluent's `cub`, with which Compose files wait for a broker.

use std::time::Duration;

use clap::Args;

use super::server::{self, Server};
use crate::exit::Failure;

#[derive(Debug, Args)]
pub(super) struct NcArgs {
    /// Only connect, and send nothing
    #[arg(short = 'z', required = true)]
    only_connect: bool,
    /// Also report a success
    #[arg(short = 'v')]
    verbose: bool,
    /// How long to wait for the connection
    #[arg(short = 'w', value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    wait: u32,
    /// The name or the IPv4 address of the host
    host: String,
    /// The TCP port
    port: u16,
}

/// Tries once, because its callers have their own loops.
pub(super) fn nc(args: &NcArgs) -> Result<Vec<String>, Failure> {
    let address = format!("{}:{}", args.host, args.port);
    server::connect(&address, Duration::from_secs(args.wait.into()))
        .map_err(|error| Failure::error(format!("cannot connect to {address}: {error}")))?;
    let line = format!("Connection to {address} succeeded!");
    Ok(Vec::from_iter(args.verbose.then_some(line)))
}

#[derive(Debug, Args)]
pub(super) struct CubArgs {
    /// What to wait for
    #[arg(value_parser = ["kafka-ready"])]
    command: String,
    /// A broker's listener for Kafka's clients; separate several with commas
    #[arg(
        short = 'b',
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required = true
    )]
    bootstrap: Vec<String>,
    /// How many brokers the cluster must have
    brokers: usize,
    /// How long to wait for them
    seconds: u32,
}

pub(super) fn cub(args: &CubArgs) -> Result<Vec<String>, Failure> {
    let server = Server::new(
        args.bootstrap.clone(),
        Duration::from_secs(args.seconds.into()),
    );
    let metadata = server.metadata_until(|metadata| metadata.brokers.len() >= args.brokers)?;
    let (found, expected) = (metadata.brokers.len(), args.brokers);
    if found < expected {
        return Err(Failure::error(format!(
            "the cluster has only {found} of {expected} brokers"
        )));
    }
    Ok(Vec::new())
}
