//! `highwater verify run`

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use highwater_client::Acks;
use highwater_rig::Cleanup;
use highwater_verify::event::{AckLevel, Rules};
use highwater_verify::{
    AccountsPlan, CopyPlan, GroupPlan, Outcome as HeartbeatDecision, Plan, TablePlan, Verdict,
    Workload, WorkloadError,
};
use tokio::time::{Instant, sleep_until};

use super::faults::{Fault, FaultKind, Faults};
use super::topic::{self, Topics};
use super::{racks, report};
use crate::connect::connect_with;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::options::{ConnectArgs, parse_assignment, parse_duration};
use crate::output;
use crate::own_brokers::Brokers;
use crate::progress::Progress;

/// Members of the consumer group.
const MEMBERS: u32 = 3;

/// Instances of the application that copies.
const COPIERS: u32 = 2;

/// Records per second that it copies.
const COPY_RATE: u64 = 200;

/// Producers of transfers.
const TELLERS: u32 = 2;

/// Changes of the table per second.
const TABLE_RATE: u64 = 200;

/// What a run uses besides a stream of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    // For --help, in one line each.
    /// A consumer group whose members leave, are killed and suspended, and come back
    Group,
    /// A table in a compacted topic
    Table,
    /// An application that copies a topic exactly once, with transactions
    Copy,
    /// Transfers between accounts: transactions that write to two partitions
    Transfers,
    /// Two queues, one with order by key, whose workers accept, retry and reject records
    Queue,
    /// Nothing else
    Nothing,
}

/// Interval of the progress messages, on a terminal and otherwise.
const SHOWN_EVERY: Duration = Duration::from_millis(500);
const LOGGED_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(after_help = "\
Producers send records with unique values, a reader follows them, and probes repeatedly request the
ends of the partitions, while brokers fail: by your actions, or by `--faults` or `--fault-command`.
Meanwhile the members of a consumer group come and go, the rows of a table change, an application
copies a topic exactly once, transactions transfer amounts between accounts, and workers serve
queues. Then the command reads all partitions from their start and checks all responses: no
acknowledged record is lost, none is stored twice, all are in order, no reported end is outdated, each
partition has one owner in the group, the table has the newest row of each key, the copy has every
record once, each transfer counts as a whole or not at all, queues skip no record and repeat no
accepted one, and the cluster recovers.

Ctrl-C and SIGTERM end the run early; it still gets a verdict. Exit status: 0 valid, 2 invalid (with
evidence; the topics are kept), 6 insufficient: too little happened to prove anything.

Examples:
  highwater verify run -b b1:7171 -d 10m                     # you cause the faults
  highwater verify run --spawn 3 --faults kill,pause -d 1m   # with brokers of its own
  highwater verify run --spawn 3 --faults kill,pause,stop --seed 7 --history h.jsonl
  highwater verify run -b b1:7171 -d 5m --fault-every 30s \\
      --fault-command 'docker kill hw-2' --heal-command 'docker start hw-2'")]
pub(super) struct RunArgs {
    /// Duration of the run; it lasts longer until each requested fault has happened
    #[arg(short, long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    duration: Duration,
    /// Name of the topic and of the group, which must not exist. The names of the run's other topics,
    /// groups and queues begin with it [default: verify- and a number]
    #[arg(long, value_name = "NAME")]
    pub(super) topic: Option<String>,
    /// Partitions of the topic
    #[arg(short, long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) partitions: u32,
    /// Copies of each partition [default: 3, or as many as there are brokers]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) replicas: Option<u16>,
    /// A setting of the topic; can be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = parse_assignment)]
    pub(super) configs: Vec<(String, String)>,
    /// Keep the topics, groups and queues after the run
    #[arg(long)]
    keep: bool,
    /// Number of producers
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    producers: u32,
    /// Number of readers; each follows all partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=1000))]
    readers: u32,
    /// Check reads from followers: add a reader in each rack of the brokers, and give the members of
    /// the groups racks. Started brokers get three racks
    #[arg(long)]
    racks: bool,
    /// Records per second of all producers together; each takes about 400 bytes of memory
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Size of a value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    value_bytes: u32,
    /// Acknowledgement level; with less than `all`, fewer checks apply
    #[arg(long, value_name = "LEVEL", default_value = "all", value_parser = crate::acks::parser())]
    acks: Acks,
    /// Use producers that are not idempotent; values may then be stored twice
    #[arg(long)]
    no_idempotence: bool,
    /// What to use besides a stream of records [default: everything; queues only where they can be
    /// created]
    #[arg(long = "with", value_name = "PART", value_delimiter = ',')]
    parts: Vec<Part>,
    /// Write the history to this file
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Start this number of brokers in a temporary directory, and use them
    #[arg(long, value_name = "N", conflicts_with = "bootstrap", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) spawn: Option<u16>,
    /// A setting of the started brokers; can be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "spawn")]
    set: Vec<String>,
    /// Faults of the started brokers, one at a time
    #[arg(long, value_name = "FAULT", value_delimiter = ',', requires = "spawn")]
    faults: Vec<FaultKind>,
    /// A shell command that causes a fault
    #[arg(long, value_name = "COMMAND")]
    fault_command: Option<String>,
    /// A shell command that lifts this fault
    #[arg(long, value_name = "COMMAND", requires = "fault_command")]
    heal_command: Option<String>,
    /// Time between two faults
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    fault_every: Duration,
    /// Duration of a fault
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_duration)]
    fault_for: Duration,
    /// Seed for the order and the targets of the faults [default: from the clock]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Time after the last fault within which the cluster must recover
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    heal_within: Duration,
    /// For how long a broker may report an outdated end of a partition. Planned moves of
    /// leaderships need some ms [default: 0ms for started brokers that are killed or paused, 1s
    /// otherwise]
    #[arg(long, value_name = "DURATION", value_parser = highwater_config::units::parse_duration)]
    stale_max: Option<Duration>,
}

impl RunArgs {
    fn fault_kinds(&self) -> Vec<Fault> {
        let of_brokers = self.faults.iter().map(|kind| Fault::Broker(*kind));
        let of_user = self.fault_command.iter().map(|fault| Fault::Command {
            fault: fault.clone(),
            heal: self.heal_command.clone(),
        });
        of_brokers.chain(of_user).collect()
    }

    fn stale_max(&self) -> Duration {
        let moves_leaders = self.spawn.is_none()
            || self.fault_command.is_some()
            || self.faults.contains(&FaultKind::Stop);
        self.stale_max.unwrap_or(if moves_leaders {
            Duration::from_secs(1)
        } else {
            Duration::ZERO
        })
    }

    /// Whether the run uses this part.
    pub(super) fn has(&self, part: Part) -> bool {
        self.parts.is_empty() || self.names(part)
    }

    /// Whether the user has asked for this part.
    pub(super) fn names(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    fn plan(&self, topics: &Topics) -> Plan {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let acks = match self.acks {
            Acks::None => AckLevel::None,
            Acks::Leader => AckLevel::Leader,
            Acks::All => AckLevel::All,
        };
        let mut plan = Plan::new(&topics.stream, self.partitions);
        plan.group = self.has(Part::Group).then(|| GroupPlan {
            name: topics.stream.clone(),
            members: MEMBERS,
            turnover: true,
        });
        plan.table = topics.table.as_ref().map(|name| TablePlan {
            topic: name.clone(),
            partitions: topic::TABLE_PARTITIONS,
            rate: TABLE_RATE,
        });
        plan.accounts = topics.accounts.as_ref().map(|name| AccountsPlan {
            topic: name.clone(),
            partitions: topic::ACCOUNT_PARTITIONS,
            tellers: TELLERS,
        });
        plan.copy = topics.copied.as_ref().map(|[source, copy]| CopyPlan {
            source: source.clone(),
            copy: copy.clone(),
            partitions: topic::COPY_PARTITIONS,
            rate: COPY_RATE,
            group: GroupPlan {
                name: copy.clone(),
                members: COPIERS,
                turnover: true,
            },
        });
        plan.queues.clone_from(&topics.queues);
        plan.producers = self.producers;
        plan.readers = self.readers;
        plan.rate = Some(self.rate);
        plan.value_bytes = self.value_bytes as usize;
        plan.rules = Rules {
            acks,
            // Idempotence needs acknowledgements.
            idempotent: !self.no_idempotence && acks != AckLevel::None,
            stale_ms_max: ms(self.stale_max()),
            heal_ms_max: ms(self.heal_within),
            ..Rules::default()
        };
        let kinds = self.fault_kinds();
        plan.faults_wanted = kinds.iter().map(|kind| kind.name().to_owned()).collect();
        plan.file.clone_from(&self.history);
        plan
    }
}

/// Runs `highwater verify run`.
pub(super) async fn run(args: &RunArgs, connect_args: &ConnectArgs, json: bool) -> Outcome {
    let cleanup = Cleanup::default();
    let of_signals = cleanup.clone();
    let interrupt = Interrupt::listen_and(move || of_signals.run())?;
    let seed = args.seed.unwrap_or_else(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        now.map_or(0, |now| u64::try_from(now.as_nanos()).unwrap_or_default())
    });
    let mut brokers = match args.spawn {
        Some(count) if args.racks => Some(Brokers::start_in_racks(
            "verify", count, &args.set, &cleanup,
        )?),
        Some(count) => Some(Brokers::start("verify", count, &args.set, &cleanup)?),
        None => None,
    };
    let mut config = highwater_client::ClientConfig::default();
    match &brokers {
        Some(brokers) => config.bootstrap = brokers.seeds(),
        None => config = connect_args.config()?,
    }
    // For the many clients of the workload.
    config.clone().install();
    let client = connect_with(&config, connect_args.timeout).await?;
    let racks = if args.racks {
        racks::of_cluster(&client.admin()).await?
    } else {
        Vec::new()
    };
    let topics = topic::create(&client.admin(), args, seed).await?;
    output::note(format_args!("topic {}, seed {seed}", topics.stream));
    let seeds = &config.bootstrap;
    let verdict = evaluate(
        args,
        seeds,
        &topics,
        racks,
        seed,
        brokers.as_mut(),
        interrupt,
    )
    .await;
    let is_evidence =
        !matches!(&verdict, Ok(verdict) if verdict.outcome != HeartbeatDecision::Invalid);
    if is_evidence || args.keep {
        output::note(format_args!(
            "topic {} is kept, and so are the other topics, groups and queues that begin with its name",
            topics.stream
        ));
        if let Some(brokers) = brokers {
            let dir = brokers.keep();
            output::note(format_args!("the brokers' files are in {}", dir.display()));
        }
    } else if brokers.is_none() {
        topics.delete(&client.admin()).await?;
    }
    report::print(&verdict?, json)
}

async fn evaluate(
    args: &RunArgs,
    seeds: &[String],
    topics: &Topics,
    racks: Vec<String>,
    seed: u64,
    brokers: Option<&mut Brokers>,
    mut interrupt: Interrupt,
) -> Result<Verdict, Failure> {
    let load = Workload::start_in_racks(seeds, args.plan(topics), racks);
    let load = load.await.map_err(failure)?;
    break_things(args, &load, seed, brokers, &mut interrupt).await?;
    if args.acks != Acks::None {
        let now = load.now();
        output::note(format_args!("{now} waits until the cluster has recovered"));
        let said = match load.settle().await {
            true => "recovered",
            false => "not recovered in time",
        };
        output::note(format_args!("{} {said}; reads all partitions", load.now()));
    }
    let monitor = load.monitor();
    let stopped = load.stop().await.map_err(failure)?;
    // A cluster that cannot be read any more still gets a verdict.
    match stopped.check(seeds).await {
        Ok(mut verdict) => {
            if args.racks {
                racks::demand_followers(&mut verdict, monitor.read_from_followers());
            }
            Ok(verdict)
        }
        Err(
            error @ (WorkloadError::Connect(_)
            | WorkloadError::Ends { .. }
            | WorkloadError::FinalRead { .. }),
        ) => {
            output::note(format_args!("the final read failed: {error}"));
            stopped.check_unread().map_err(failure)
        }
        Err(error) => Err(failure(error)),
    }
}

/// Causes faults until the time is over and each fault has happened, or until an interrupt.
async fn break_things(
    args: &RunArgs,
    load: &Workload,
    seed: u64,
    mut brokers: Option<&mut Brokers>,
    interrupt: &mut Interrupt,
) -> Result<(), Failure> {
    let mut faults = Faults::new(args.fault_kinds(), seed, args.fault_for);
    let end = Instant::now() + args.duration;
    let shown = show(load);
    tokio::pin!(shown);
    loop {
        let now = Instant::now();
        if interrupt.is_set() || (now >= end && faults.have_all_happened()) {
            return Ok(());
        }
        let until = if faults.are_none() {
            end
        } else {
            now + args.fault_every
        };
        tokio::select! {
            () = interrupt.wait() => return Ok(()),
            () = sleep_until(until) => {}
            () = &mut shown => {}
        }
        if faults.are_none() || (Instant::now() >= end && faults.have_all_happened()) {
            continue;
        }
        let mut cut_short = interrupt.clone();
        let fault = faults.one(load, brokers.as_deref_mut(), cut_short.wait());
        tokio::select! {
            done = fault => done?,
            () = &mut shown => {}
        }
    }
}

/// Shows the progress; never returns.
async fn show(load: &Workload) {
    let line = Progress::message();
    let every = if line.is_shown() {
        SHOWN_EVERY
    } else {
        LOGGED_EVERY
    };
    let monitor = load.monitor();
    let mut before = monitor.state();
    loop {
        tokio::time::sleep(every).await;
        let state = monitor.state();
        let rate = (state.acked - before.acked) as f64 / every.as_secs_f64();
        let text = format!(
            "{} acknowledged, {rate:.0}/s, {} in doubt, {} refused, silent for {} ms",
            state.acked,
            state.in_doubt,
            state.refused,
            state.silent_for.as_millis()
        );
        if line.is_shown() {
            line.say(text);
        } else {
            output::note(format_args!("{} {text}", load.now()));
        }
        before = state;
    }
}

fn failure(error: WorkloadError) -> Failure {
    match error {
        WorkloadError::Connect(error) => error.into(),
        error => Failure::new(Exit::Error, "workload_failed", error.to_string()),
    }
}
