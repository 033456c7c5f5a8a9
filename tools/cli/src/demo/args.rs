//! The command line of `highwater demo`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::options::parse_duration;

/// A load that two cores can handle together with the checks, so that records do not queue.
const RECORDS_PER_SECOND: u64 = if cfg!(debug_assertions) {
    2_000
} else {
    40_000
};

const AFTER_HELP: &str = "\
Three consumers share the records. One of them is killed, and the others take over from it.
Meanwhile a program reads orders and writes an invoice for each, exactly once. Then a broker is
killed. With one broker, that broker recovers. With several, every partition has three replicas: the
broker that leads the busiest one is killed, the others take over, and it comes back and catches up.
Older records move to tiered storage in a directory, and are read back from there at the end.
The demo prints the address of a console. On a terminal it leaves time to open that first.
Exit status 0 means that every acknowledged record was read back once, in order and unchanged, that
the consumers skipped nothing, and that each order has one invoice.

Examples:
  highwater demo                              # one broker: kill and recovery
  highwater demo --nodes 3                    # three brokers: kill a leader, watch the failover
  highwater demo --nodes 3 --duration 1m
  highwater demo --nodes 5 --keep --files /usr/share/doc
  highwater demo --nodes 3 2>/dev/null        # only the verdict

The brokers have short time-outs. If they keep electing leaders on a slow machine, give them less
work or more time:
  highwater demo --nodes 3 --rate 500
  highwater demo --nodes 3 --set cluster.election.timeout=3s --set cluster.session.timeout=9s";

/// Arguments of `highwater demo`.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DemoArgs {
    /// Number of brokers: 1, 3, 5, 7 or 9
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) nodes: u16,
    /// Duration of the data stream, during which a broker is killed
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
    pub(crate) duration: Duration,
    /// Records of text per second, at least 100
    #[arg(long, value_name = "N", default_value_t = RECORDS_PER_SECOND, value_parser = clap::value_parser!(u64).range(100..))]
    pub(crate) rate: u64,
    /// Start at once; on a terminal it otherwise leaves time to open the console
    #[arg(long)]
    pub(crate) no_pause: bool,
    /// Keep the data directories, and print their paths
    #[arg(long)]
    pub(crate) keep: bool,
    /// A setting of the brokers; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Directory with text files to send; every user of this machine can read them in the console
    /// [default: /usr/include, /usr/share/doc, or generated text]
    #[arg(long, value_name = "DIR")]
    pub(crate) files: Option<PathBuf>,
}
