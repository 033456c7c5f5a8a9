//! `highwater balance`: spreads replicas evenly over the brokers.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use highwater_client::{
    BalanceStatus, MoveProgress, MoveReason, MoveThrottle, PlannedMove, ThrottleKind,
};
use highwater_config::units::format_duration;
use serde::Serialize;
use tokio::time::sleep;

use crate::cluster::settle::Wait;
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{self, Table, or_dash};
use crate::replicas;

/// Interval at which the progress of moves is checked.
const PERIOD: Duration = Duration::from_secs(1);

/// Interval at which it is printed while the same moves are under way.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Arguments of `highwater balance`.
#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    #[command(subcommand)]
    subcommand: BalanceSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum BalanceSubcommand {
    /// Show the moves that would give every broker its share
    #[command(after_help = "\
Examples:
  highwater balance plan
  highwater balance plan -o json | jq '.moves | length'")]
    Plan,
    /// Make those moves
    #[command(after_help = "\
Examples:
  highwater balance run -w")]
    Run(WatchArgs),
    /// Show the moves under way with their progress, their throttles, and the brokers that are unavailable
    #[command(after_help = "\
Examples:
  highwater balance status
  highwater balance status -w")]
    Status(WatchArgs),
    /// Cancel all moves that balancing has started
    #[command(after_help = "\
Examples:
  highwater balance cancel")]
    Cancel,
    /// Remove all throttles of moves, such as leftovers of kafka-reassign-partitions
    #[command(after_help = "\
Examples:
  highwater balance unthrottle")]
    Unthrottle,
}

#[derive(Debug, Args)]
struct WatchArgs {
    /// Continue until no moves are left and healing is not paused
    #[arg(short = 'w', long)]
    watch: bool,
}

/// Runs the command.
pub(crate) async fn run(args: &BalanceArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    let admin = session.admin();
    match &args.subcommand {
        BalanceSubcommand::Plan => print(&admin.plan_balance().await?, "to make", session.json)?,
        BalanceSubcommand::Run(args) => {
            if args.watch {
                await_restarts(&session).await?;
            }
            let begun = admin.run_balance().await?;
            if args.watch {
                watch(&session, is_finished).await?;
                // A plan ends early if it is cancelled, if a broker leaves, and with the controller that has made it.
                let plan = admin.plan_balance().await?;
                expect_balanced(&plan)?;
                expect_all_planned(&plan)?;
            } else {
                print(&begun, "begun", session.json)?;
                if begun.moves.is_empty() {
                    expect_balanced(&begun)?;
                }
            }
        }
        BalanceSubcommand::Status(args) if args.watch => watch(&session, is_healed).await?,
        BalanceSubcommand::Status(_) => print_status(&session).await?,
        BalanceSubcommand::Cancel => return cancel(&session).await,
        BalanceSubcommand::Unthrottle => unthrottle(&session).await?,
    }
    Ok(Exit::Ok)
}

/// A plan leaves out the partitions of a broker that is away, so this gives it `--timeout` to return. Planning again
/// afterwards would undo a `balance cancel`.
async fn await_restarts(session: &Session) -> Result<(), Failure> {
    let mut wait = Wait::new(session, "`highwater node list` shows the brokers");
    loop {
        let status = session.admin().balance_status().await?;
        let away = status.absent.iter().find(|node| node.replicas > 0);
        let away = away.map(|node| format!("node {} is away", node.node_id));
        match away.or(status.paused) {
            Some(reason) if wait.pause(&reason).await.is_ok() => {}
            // After the time-out, the other brokers are balanced without it.
            _ => return Ok(()),
        }
    }
}

const UNDER_WAY: &str = "under way";

async fn print_status(session: &Session) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Shown {
        #[serde(flatten)]
        status: BalanceStatus,
        throttles: Vec<MoveThrottle>,
    }
    let status = session.admin().balance_status().await?;
    let throttles = session.admin().describe_throttles().await?;
    let text = to_text(&status, UNDER_WAY) + &throttles_text(&throttles);
    output::print_result(session.json, &Shown { status, throttles }, &text)
}

fn throttles_text(throttles: &[MoveThrottle]) -> String {
    if throttles.is_empty() {
        return String::new();
    }
    let table = Table::of(throttles)
        .text("NODE", |one| {
            let node = one.node_id.map(|node| node.to_string());
            node.unwrap_or_else(|| "all".to_owned())
        })
        .text("THROTTLE", |one| match one.kind {
            ThrottleKind::Leader => "sending".to_owned(),
            ThrottleKind::Follower => "receiving".to_owned(),
            ThrottleKind::LogDirs => "log-dirs".to_owned(),
        })
        .number("RATE", |one| {
            format!("{}/s", output::bytes(one.bytes_per_second.unwrap_or(0)))
        });
    format!("\nmoves and healing are throttled until `highwater balance unthrottle`:\n{table}")
}

async fn unthrottle(session: &Session) -> Result<(), Failure> {
    let mut throttles = session.admin().describe_throttles().await?;
    for throttle in &mut throttles {
        throttle.bytes_per_second = None;
    }
    // The controller's count is 0 if the request had to be repeated.
    let removed = throttles.len() as u64;
    if removed > 0 {
        session.admin().alter_throttles(throttles).await?;
    }
    let text = format!("{} removed\n", output::count(removed, "throttle"));
    output::print_result(
        session.json,
        &serde_json::json!({ "removed": removed }),
        &text,
    )
}

/// The moves that wait in a plan are those for which no disk has space.
pub(crate) fn expect_balanced(plan: &BalanceStatus) -> Result<(), Failure> {
    let left = plan.moves.len() as u64 + u64::from(plan.waiting);
    if left == 0 {
        return Ok(());
    }
    let moves = output::count(left, "move");
    let message = format!("the balancing has ended with {moves} left to make");
    let repeat = "`highwater balance plan` shows them; the same command makes them";
    let hint = plan.paused.as_deref().unwrap_or(repeat);
    Err(Failure::new(Exit::Error, "NotBalanced", message).hint(hint))
}

/// A plan leaves out the partitions of a broker that is gone, such as the last controller. Then an empty one proves nothing.
pub(crate) fn expect_all_planned(plan: &BalanceStatus) -> Result<(), Failure> {
    let Some(gone) = plan.absent.iter().find(|node| node.replicas > 0) else {
        return Ok(());
    };
    let message = format!(
        "the balancing has ended without the partitions of node {}, which is gone",
        gone.node_id
    );
    let hint = "the same command continues when the node is back or its replicas are rebuilt";
    Err(Failure::new(Exit::Error, "NotBalanced", message).hint(hint))
}

/// A move cannot be cancelled if the partition depends on its new replicas.
async fn cancel(session: &Session) -> Outcome {
    let admin = session.admin();
    let mut begun = admin.balance_status().await?.moves;
    begun.retain(|one| one.reason == MoveReason::Balance);
    let status = admin.cancel_balance().await?;
    print(&status, UNDER_WAY, session.json)?;
    if !session.json {
        output::note(
            "no move off a filling disk begins for 10 minutes, unless you run `highwater balance run` or the controller changes",
        );
    }
    let is_same = |a: &PlannedMove, b: &PlannedMove| a.name() == b.name() && a.to == b.to;
    let goes_on = |now: &&PlannedMove| begun.iter().any(|one| is_same(one, now));
    match status.moves.iter().filter(goes_on).count() {
        0 => {
            if !session.json && !status.moves.is_empty() {
                output::note(
                    "these moves go on; `highwater partition move --cancel TOPIC/N` cancels one",
                );
            }
            Ok(Exit::Ok)
        }
        left => {
            let moves = output::count(left as u64, "move");
            let message = format!("{moves} of the balancing could not be cancelled");
            Err(Failure::new(Exit::Error, "NotCancelled", message)
                .hint("`highwater partition move --cancel TOPIC/N` gives the reason"))
        }
    }
}

/// Prints the moves whenever they change, and their progress at intervals, until the status is the wanted one.
async fn watch(session: &Session, is_wanted: fn(&BalanceStatus) -> bool) -> Result<(), Failure> {
    let mut printed = Instant::now();
    let mut before: Option<BalanceStatus> = None;
    loop {
        let status = match session.admin().balance_status().await {
            Ok(status) => status,
            // The controller may change while this runs.
            Err(error) if error.is_retriable() && before.is_some() => {
                sleep(PERIOD).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let news = before.as_ref().is_none_or(|before| {
            let names =
                |status: &BalanceStatus| Vec::from_iter(status.moves.iter().map(PlannedMove::name));
            (names(before), before.waiting, &before.paused)
                != (names(&status), status.waiting, &status.paused)
        });
        if news || !status.moves.is_empty() && printed.elapsed() >= PROGRESS_EVERY {
            printed = Instant::now();
            print(&status, UNDER_WAY, session.json)?;
        }
        if is_wanted(&status) {
            return Ok(());
        }
        before = Some(status);
        sleep(PERIOD).await;
    }
}

/// A paused controller may have moves that it does not count yet, such as those to a new broker.
fn is_finished(status: &BalanceStatus) -> bool {
    status.moves.is_empty() && status.waiting == 0 && status.paused.is_none()
}

/// Also no rebuild is scheduled. A new controller begins `heal.after` again, so moves that waited are only scheduled then.
fn is_healed(status: &BalanceStatus) -> bool {
    let mut absent = status.absent.iter();
    is_finished(status) && !absent.any(|node| node.replicas > 0 && node.heals_in_ms > Some(0))
}

fn print(status: &BalanceStatus, what: &str, json: bool) -> Result<(), Failure> {
    output::print_result(json, status, &to_text(status, what))
}

fn to_text(status: &BalanceStatus, what: &str) -> String {
    let moves = output::count(status.moves.len() as u64, "move");
    let mut text = format!("{moves} {what}");
    if status.waiting > 0 {
        text.push_str(&format!(", {} waiting", status.waiting));
    }
    text.push('\n');
    if let Some(paused) = &status.paused {
        text.push_str(&format!("paused: {}\n", output::printable(paused)));
    }
    for node in &status.absent {
        let replicas = output::count(node.replicas.into(), "replica");
        let then = match node.heals_in_ms.map(|ms| Duration::from_secs(ms / 1000)) {
            Some(Duration::ZERO) => "will be rebuilt as soon as possible".to_owned(),
            Some(left) => format!("will be rebuilt in {}", format_duration(left)),
            None => "will not be rebuilt".to_owned(),
        };
        text += &format!("node {} is gone: {replicas} {then}\n", node.node_id);
    }
    if !status.moves.is_empty() {
        text.push_str(&format!("\n{}", table(&status.moves)));
    }
    text
}

/// One row for each move, with its progress if any move has one.
pub(crate) fn table(moves: &[PlannedMove]) -> Table<'_, PlannedMove> {
    let table = Table::of(moves)
        .text("PARTITION", |planned| planned.name().to_string())
        .text("FROM", |planned| replicas::join(&planned.from))
        .text("TO", |planned| replicas::join(&planned.to))
        .text("REASON", |planned| planned.reason.name().to_owned());
    if moves.iter().all(|planned| planned.progress.is_none()) {
        return table;
    }
    let progress = |cell: fn(&MoveProgress) -> String| {
        move |planned: &PlannedMove| or_dash(planned.progress.as_ref().map(cell))
    };
    let done = progress(|of| {
        let hundredfold = of.done_bytes.saturating_mul(100);
        let percent = hundredfold.checked_div(of.total_bytes);
        format!("{}%", percent.unwrap_or(100))
    });
    let rate = progress(|of| format!("{}/s", output::bytes(of.bytes_per_second)));
    let left = progress(|of| {
        let whole_seconds = |ms: u64| Duration::from_secs(ms.div_ceil(1000));
        or_dash(of.left_ms.map(whole_seconds).map(output::short_duration))
    });
    table
        .number("DONE", done)
        .number("OF", progress(|of| output::bytes(of.total_bytes)))
        .number("RATE", rate)
        .number("LEFT", left)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{NodeId, PartitionId};
    use highwater_protocol::messages::{AbsentNode, BalanceResponse};

    use super::*;

    fn sample() -> BalanceStatus {
        let absent = |node, replicas, heals_in_ms| AbsentNode {
            node_id: NodeId::new(node),
            replicas,
            heals_in_ms,
        };
        BalanceResponse {
            moves: vec![PlannedMove {
                topic: "orders".to_owned(),
                partition: PartitionId::new(3),
                from: [1, 2, 3].map(NodeId::new).to_vec(),
                to: [1, 2, 4].map(NodeId::new).to_vec(),
                reason: MoveReason::Heal,
                progress: Some(MoveProgress {
                    done_bytes: 412 << 20,
                    total_bytes: 580 << 20,
                    bytes_per_second: 2 << 20,
                    left_ms: Some(83_500),
                }),
            }],
            waiting: 5,
            paused: Some("too many brokers are gone".to_owned()),
            absent: vec![
                absent(3, 1, Some(90_400)),
                absent(5, 2, None),
                absent(6, 1, Some(400)),
            ],
        }
        .into()
    }

    #[test]
    fn the_balance_status_output_shows_reassignments_why_they_are_paused_and_offline_brokers() {
        assert_eq!(
            to_text(&sample(), UNDER_WAY),
            "\
1 move under way, 5 waiting
paused: too many brokers are gone
node 3 is gone: 1 replica will be rebuilt in 1m30s
node 5 is gone: 2 replicas will not be rebuilt
node 6 is gone: 1 replica will be rebuilt as soon as possible

PARTITION  FROM   TO     REASON  DONE         OF       RATE   LEFT
orders/3   1,2,3  1,2,4  heal     71%  580.0 MiB  2.0 MiB/s  1m24s
"
        );
        let json = serde_json::json!(sample());
        assert_eq!(json["moves"][0]["reason"], "heal");
        assert_eq!(json["absent"][0]["heals_in_ms"], 90_400);
    }

    #[test]
    fn throttles_are_shown_with_the_command_that_removes_them() {
        assert_eq!(throttles_text(&[]), "");
        let throttle = |node_id, kind| MoveThrottle {
            node_id,
            kind,
            bytes_per_second: Some(2 << 20),
        };
        let throttles = [
            throttle(None, ThrottleKind::Leader),
            throttle(Some(NodeId::new(2)), ThrottleKind::Follower),
        ];
        assert_eq!(
            throttles_text(&throttles),
            "
moves and healing are throttled until `highwater balance unthrottle`:
NODE  THROTTLE        RATE
all   sending    2.0 MiB/s
2     receiving  2.0 MiB/s
"
        );
    }

    #[test]
    fn a_cluster_is_not_reported_as_balanced_while_replica_moves_wait_for_disk_space() {
        let mut plan = sample();
        plan.moves.clear();
        assert!(expect_balanced(&plan).is_err());
        plan.waiting = 0;
        assert!(expect_balanced(&plan).is_ok());
    }

    #[test]
    fn a_plan_is_incomplete_while_a_broker_with_replicas_is_gone() {
        let mut plan = sample();
        assert!(expect_all_planned(&plan).is_err());
        plan.absent.clear();
        assert!(expect_all_planned(&plan).is_ok());
    }

    #[test]
    fn an_empty_plan_is_printed_as_one_line() {
        let nothing = BalanceResponse {
            moves: Vec::new(),
            waiting: 0,
            paused: None,
            absent: Vec::new(),
        };
        assert_eq!(to_text(&nothing.into(), "to make"), "0 moves to make\n");
    }

    #[test]
    fn the_cli_does_not_treat_paused_partition_balancing_as_finished() {
        let mut status = sample();
        status.moves.clear();
        status.waiting = 0;
        assert!(!is_finished(&status));
        status.paused = None;
        assert!(is_finished(&status));
        assert!(!is_healed(&status), "a rebuild is scheduled");
        status.absent.clear();
        assert!(is_healed(&status));
        status.waiting = 1;
        assert!(!is_finished(&status));
    }
}
