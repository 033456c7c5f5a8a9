//! The course of the demo.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use highwater_client::{Admin, Client, NewTopic};
use highwater_rig::{Cleanup, Observer, number_of};
use highwater_verify::event::Phase as FaultPhase;
use highwater_verify::{CopyPlan, GroupPlan, Plan, Workload};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::demo::TOPIC;
use crate::demo::args::DemoArgs;
use crate::demo::board::Board;
use crate::demo::cluster_watch;
use crate::demo::pause;
use crate::demo::screen::{Phase, Screen};
use crate::demo::text::FileSet;
use crate::demo::tier::{Moved, tiered};
use crate::demo::verdict::{DemoReport, Kill, millis};
use crate::exit::{Exit, Failure};
use crate::output::{bytes, note, note_lines};
use crate::own_brokers::{Brokers, timeouts};

pub(super) const PARTITIONS: u32 = 6;
/// With this number, a partition stays writable after the loss of one broker.
const REPLICAS_MAX: u16 = 3;
/// Enough for the default rate with response times of tens of milliseconds.
const RECORDS_IN_FLIGHT: usize = 4_000;
/// The consumer group that reads the topic, and its members.
const GROUP: &str = "readers";
const CONSUMERS: u32 = 3;
/// The consumer that is killed, counted from 1.
const VICTIM: usize = 2;
/// An application reads orders and writes an invoice for each, exactly once.
const ORDERS: &str = "orders";
const INVOICES: &str = "invoices";
const BILLING: &str = "billing";
const ORDER_PARTITIONS: u32 = 2;
const ORDERS_PER_SECOND_MAX: u64 = 500;
/// A lower rate of text lowers that of the orders too.
const RECORDS_PER_ORDER: u64 = 10;
/// During a planned move, the old leader may report an outdated end for this long.
const HANDOVER_MS_MAX: u64 = 1_000;
/// Time limit for each step; far longer than a busy machine needs.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Starts the brokers and the stream, kills a leader, restarts it, and checks the responses to
/// clients.
pub(super) async fn tell(
    args: &DemoArgs,
    files: Option<&FileSet>,
    cleanup: &Cleanup,
) -> Result<DemoReport> {
    let began = Instant::now();
    let mut brokers = Brokers::start("demo", args.nodes, &args.set, cleanup)?;
    let seeds = brokers.seeds();
    note(format_args!(
        "{} started, serving after {}; bootstrap {}",
        crate::output::count(args.nodes.into(), "broker"),
        millis(began.elapsed()),
        seeds.join(",")
    ));
    let settings = timeouts(&args.set).join(",\n          ");
    note_lines(format_args!("Settings: {settings}"));
    match files {
        Some(files) => note(format_args!(
            "Sending the lines of {} in {} ({})",
            crate::output::count(files.len() as u64, "file"),
            files.root().display(),
            bytes(files.bytes())
        )),
        None => note("Sending generated text"),
    }
    note(format_args!("Schema registry: {}", brokers.schemas_urls()));
    let console = crate::console::for_demo(seeds.clone())?;
    note(format_args!("Watch it in the console: {}", console.url()));
    if !args.no_pause {
        pause::for_the_browser().await;
    }
    let start = Instant::now();
    let load = start_load(args, files, &seeds).await?;
    let board = Arc::new(Board::new(start, PARTITIONS));
    let phase = Phase::new("streaming, and reading everything back");
    // Aborted when this function ends.
    let mut watching = JoinSet::new();
    cluster_watch::watch(&board, &seeds, load.monitor(), &mut watching).await?;
    let monitor = load.monitor();
    let screen = Screen::new(monitor, Arc::clone(&board), phase.clone(), args.duration);
    watching.spawn(screen.run());

    reach("the cluster is whole", || board.is_whole()).await?;
    reach("the consumers share the topic", || board.is_shared()).await?;
    sleep(args.duration / 12).await;
    phase.set("a consumer is killed, the others take over its partitions");
    board.killed_consumer(VICTIM);
    load.kill_member(VICTIM - 1);
    sleep(args.duration / 4).await;
    let mut kill = kill_and_restart(args, &mut brokers, &load, &board, &phase).await?;
    let is_replaced = || board.is_consumer_replaced();
    reach("others read its partitions", is_replaced).await?;
    phase.set("streaming on, after a kill and a recovery");
    load.restart_member(VICTIM - 1);
    board.note(format!("consumer {VICTIM} is started again"));
    sleep(args.duration.saturating_sub(start.elapsed())).await;
    board.end_stream();
    phase.set("waiting for the last records");
    load.settle().await;
    let stopped = load.stop().await?;
    phase.set("reading everything once more, and judging it");
    let moved = Moved::ask(&seeds).await?;
    let evaluated = stopped.check(&seeds).await?;
    watching.shutdown().await;
    kill.at = kill.killed.saturating_duration_since(start);
    let consumer = board.consumer_kill().context("a consumer was killed")?;
    if args.keep {
        keep(brokers)?;
    }
    Ok(DemoReport {
        elapsed: start.elapsed(),
        nodes: args.nodes,
        kill,
        consumer,
        moved,
        evaluated,
    })
}

async fn start_load(
    args: &DemoArgs,
    files: Option<&FileSet>,
    seeds: &[String],
) -> Result<Workload> {
    let client = Client::builder().seeds(seeds);
    let client = client.client_name("highwater-demo").connect().await?;
    let observer = Observer::new(client.admin(), STEP_TIMEOUT);
    let replicas = args.nodes.min(REPLICAS_MAX);
    // Before that, the death of the first broker would leave no quorum.
    observer.voters(replicas.into()).await?;
    let topic = |name: &str, count| NewTopic::new(name).partitions(count).replicas(replicas);
    let admin = client.admin();
    create(&admin, tiered(topic(TOPIC, PARTITIONS))).await?;
    observer.whole(TOPIC, replicas.into()).await?;
    for name in [ORDERS, INVOICES] {
        create(&admin, topic(name, ORDER_PARTITIONS)).await?;
    }
    let mut plan = Plan::new(TOPIC, PARTITIONS);
    plan.rate = Some(args.rate);
    plan.in_flight = RECORDS_IN_FLIGHT;
    plan.texts = files.map_or_else(super::text::generated, FileSet::lines);
    let group = |name: &str, members| GroupPlan {
        name: name.to_owned(),
        members,
        turnover: false,
    };
    plan.group = Some(group(GROUP, CONSUMERS));
    plan.copy = Some(CopyPlan {
        source: ORDERS.to_owned(),
        copy: INVOICES.to_owned(),
        partitions: ORDER_PARTITIONS,
        rate: ORDERS_PER_SECOND_MAX.min(args.rate / RECORDS_PER_ORDER),
        group: group(BILLING, ORDER_PARTITIONS),
    });
    plan.rules.stale_ms_max = HANDOVER_MS_MAX;
    Ok(Workload::start_plan(seeds, plan).await?)
}

/// Creates a topic, and tries again if an election leaves the outcome unknown.
async fn create(admin: &Admin, topic: NewTopic) -> Result<()> {
    let began = Instant::now();
    loop {
        match admin.create_topic(topic.clone().if_not_exists()).await {
            Ok(_) => return Ok(()),
            Err(error) if error.may_have_committed() && began.elapsed() < STEP_TIMEOUT => {
                sleep(LOOK_EVERY).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn kill_and_restart(
    args: &DemoArgs,
    brokers: &mut Brokers,
    load: &Workload,
    board: &Board,
    phase: &Phase,
) -> Result<Kill> {
    // On a busy machine, the short time-outs can cause an election at any moment.
    let leader = || board.busiest_leader().filter(|_| board.is_whole());
    let (victim, busiest) = wait_for("the cluster is whole", leader).await?;
    let led = board.led_by(victim);
    let controller = board.controller();
    let target = format!("broker {victim}");
    phase.set(format!("killing broker {victim}, the leader of {busiest}"));
    board.killed(victim, &led);
    let invoke = load.now();
    let killed = Instant::now();
    brokers.kill(number_of(victim))?;
    load.note_fault(invoke, "kill", &target, FaultPhase::Installed, true);
    let mut elected = None;
    if args.nodes > 1 {
        phase.set(format!("broker {victim} is dead, the others take over"));
        reach("the others lead", || board.is_without(victim)).await?;
        elected = Some(killed.elapsed());
        phase.set(format!("broker {victim} is dead, the others serve"));
        sleep(args.duration / 6).await;
    }
    phase.set(format!("broker {victim} starts again"));
    board.note(format!("broker {victim} is started again on its data"));
    let invoke = load.now();
    let restarted = Instant::now();
    brokers.restart(number_of(victim))?;
    let serving = restarted.elapsed();
    load.note_fault(invoke, "kill", &target, FaultPhase::Healed, true);
    board.returned();
    phase.set(format!("broker {victim} catches up"));
    reach("it is in sync again", || board.is_whole()).await?;
    let in_sync = restarted.elapsed();
    board.note(format!(
        "broker {victim} is in sync with all partitions again"
    ));
    Ok(Kill {
        killed,
        at: Duration::ZERO,
        victim,
        led,
        controllers: (controller, board.controller()),
        elected,
        down: restarted.saturating_duration_since(killed),
        serving,
        in_sync,
    })
}

/// Continues the stream until the cluster is in a state.
async fn reach(what: &str, is_there: impl Fn() -> bool) -> Result<()> {
    wait_for(what, || is_there().then_some(())).await
}

/// Continues the stream until `look` finds something.
async fn wait_for<T>(what: &str, look: impl Fn() -> Option<T>) -> Result<T> {
    let reached = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(STEP_TIMEOUT, reached).await.map_err(|_| {
        let message = format!("waited {} s in vain until {what}", STEP_TIMEOUT.as_secs());
        let hint = "a slow machine needs longer time-outs: `highwater demo --help` has an example";
        Failure::new(Exit::Timeout, "timeout", message)
            .hint(hint)
            .into()
    })
}

/// Stops the brokers and prints the path of their data.
fn keep(mut brokers: Brokers) -> Result<()> {
    for at in (0..brokers.count()).rev() {
        brokers.stop(at)?;
    }
    for at in 0..brokers.count() {
        let (number, dir) = (at + 1, brokers.data_dir(at).display().to_string());
        note(format_args!("The data of broker {number} is kept in {dir}"));
    }
    brokers.keep();
    note("Look at it: highwater log verify DIRECTORY");
    Ok(())
}
