//! `highwater top`: a live view of the cluster in the terminal.
//!
//! - `frame` the figures of one moment, which `-o json` prints
//! - `view` a frame as lines of text
//! - `terminal` keys, size and drawing; it restores the terminal

mod frame;
mod terminal;
mod view;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;
use highwater_diagnosis::{LoadScope, Scope, SnapshotTaker};
use tokio::signal::unix::{SignalKind, signal};

use self::frame::{Frame, Order};
use self::terminal::Terminal;
use self::view::View;
use crate::connect::{Session, part_of};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{self, ConnectArgs, OutputArgs, parse_duration};
use crate::output;

/// The width of a frame that does not go to a terminal.
const WIDTH_WITHOUT_TERMINAL: usize = 120;

/// The first frame opens the connections, and may be the only one, so brokers get more time for it.
const FIRST_DEADLINE: Duration = Duration::from_secs(5);

const CTRL_C: u8 = 3;

/// Arguments of `highwater top`.
#[derive(Debug, Args)]
#[command(after_help = "\
Keys: q quits, s changes the order, Tab or o, t, g, f show the overview, topics, groups, findings.

Rates are averages over the last 10 to 20 seconds; each bar of a graph is 10 seconds. Without a terminal,
and with -o json, one frame is printed. ≥ marks a sum that lacks some partitions.

Examples:
  highwater top
  highwater top --once --sort size -n 20
  highwater top -o json | jq '.topics[0]'")]
pub(crate) struct TopArgs {
    /// Print one frame and exit
    #[arg(long)]
    once: bool,
    /// Time between updates
    #[arg(short = 'i', long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    interval: Duration,
    /// The order of topics and groups
    #[arg(long, value_name = "ORDER", default_value = "rate")]
    sort: Order,
    /// Rows of each table in a printed frame; JSON has all
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 10)]
    rows: usize,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Runs the command.
pub(crate) async fn run(args: &TopArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    // A missing permission is an error with its exit status, not an empty screen.
    session.admin().describe_cluster().await?;
    let snapshot_taker = SnapshotTaker::new(session.admin());
    let mut frame = look(
        &snapshot_taker,
        part_of(args.connect.timeout, FIRST_DEADLINE),
    )
    .await;
    frame.sort(args.sort);
    let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if session.json {
        output::print_json(&frame)?;
    } else if args.once || !is_terminal || is_dumb {
        let width = terminal::size().map_or(WIDTH_WITHOUT_TERMINAL, |(width, _)| width);
        output::print(view::printed(&frame, width, args.rows))?;
    } else {
        let shown = live(args, &snapshot_taker, frame).await;
        return shown.map_err(|error| Failure::error(format!("cannot use the terminal: {error}")));
    }
    Ok(Exit::ok_or_findings(frame.missing.is_empty()))
}

async fn look(snapshot_taker: &SnapshotTaker, deadline: Duration) -> Frame {
    let scope = Scope {
        load: LoadScope::Topics,
        deadline,
        ..Scope::OVERVIEW
    };
    Frame::of(&snapshot_taker.snapshot(&scope).await)
}

/// Updates the screen until a key or a signal ends it. Keys work while brokers are slow to respond.
async fn live(
    args: &TopArgs,
    snapshot_taker: &SnapshotTaker,
    mut frame: Frame,
) -> io::Result<Exit> {
    let mut resized = signal(SignalKind::window_change())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut quit = signal(SignalKind::quit())?;
    let mut terminal = Terminal::enter(options::may_color())?;
    let mut view = View::overview(args.sort);
    let next = || async {
        tokio::time::sleep(args.interval).await;
        look(snapshot_taker, Scope::OVERVIEW.deadline).await
    };
    let mut coming = Box::pin(next());
    loop {
        frame.sort(view.order);
        terminal.draw(&view.screen(&frame, terminal::size().unwrap_or((80, 24))))?;
        tokio::select! {
            mut new = &mut coming => {
                new.keep_history(&frame);
                frame = new;
                coming.set(next());
            }
            key = terminal.key() => match key {
                None | Some(b'q' | b'Q' | CTRL_C) => return Ok(Exit::Ok),
                Some(key) => view.press(key),
            },
            _ = resized.recv() => {}
            _ = interrupt.recv() => return Ok(Exit::Interrupted),
            _ = terminate.recv() => return Ok(Exit::Interrupted),
            _ = hangup.recv() => return Ok(Exit::Interrupted),
            _ = quit.recv() => return Ok(Exit::Interrupted),
        }
    }
}
