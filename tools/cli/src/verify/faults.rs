//! Causes faults, one at a time, and lifts them.

use std::time::Duration;

use clap::ValueEnum;
use highwater_protocol::random::Random;
use highwater_verify::Workload;
use highwater_verify::event::Phase;
use tokio::process::Command;

use crate::exit::Failure;
use crate::output;
use crate::own_brokers::Brokers;

/// A fault of a broker that the command started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FaultKind {
    // For --help, in one line each.
    /// SIGKILL, then started again
    Kill,
    /// SIGSTOP, then SIGCONT
    Pause,
    /// SIGTERM, then started again
    Stop,
}

impl FaultKind {
    /// Name in histories.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Stop => "stop",
        }
    }
}

/// Name of the user's commands in histories.
pub(super) const COMMAND: &str = "command";

/// A fault that the run can cause.
#[derive(Debug, Clone)]
pub(super) enum Fault {
    /// A fault of a broker that the command started.
    Broker(FaultKind),
    /// The user's commands.
    Command { fault: String, heal: Option<String> },
}

impl Fault {
    /// Name in histories.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Broker(kind) => kind.name(),
            Self::Command { .. } => COMMAND,
        }
    }
}

/// Order and targets of the faults.
#[derive(Debug)]
pub(super) struct Faults {
    kinds: Vec<Fault>,
    /// Faults of this round that are still to come: each happens once per round.
    left: Vec<Fault>,
    random: Random,
    /// Duration of a fault.
    lasts: Duration,
    installed: Vec<&'static str>,
}

impl Faults {
    pub(super) fn new(kinds: Vec<Fault>, seed: u64, lasts: Duration) -> Self {
        Self {
            kinds,
            left: Vec::new(),
            random: Random::new(seed),
            lasts,
            installed: Vec::new(),
        }
    }

    /// Whether each fault has happened.
    pub(super) fn have_all_happened(&self) -> bool {
        let mut kinds = self.kinds.iter();
        kinds.all(|kind| self.installed.contains(&kind.name()))
    }

    /// Whether the run has no faults.
    pub(super) fn are_none(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Causes one fault and lifts it after its duration, or as soon as `cut_short` is ready.
    pub(super) async fn one(
        &mut self,
        load: &Workload,
        brokers: Option<&mut Brokers>,
        cut_short: impl Future<Output = ()>,
    ) -> Result<(), Failure> {
        if self.left.is_empty() {
            self.left.clone_from(&self.kinds);
        }
        let fault = self.left.swap_remove(self.random.below(self.left.len()));
        match (&fault, brokers) {
            (Fault::Broker(kind), Some(brokers)) => {
                let at = self.random.below(brokers.count());
                self.hit(load, brokers, *kind, at, cut_short).await
            }
            (Fault::Broker(_), None) => Err(Failure::usage(
                "`--faults` needs brokers to fail: add `--spawn N`",
            )),
            (Fault::Command { fault, heal }, _) => {
                if command(load, fault, Phase::Installed, fault).await {
                    self.installed.push(COMMAND);
                }
                self.last(cut_short).await;
                if let Some(heal) = heal {
                    command(load, fault, Phase::Healed, heal).await;
                }
                Ok(())
            }
        }
    }

    async fn last(&self, cut_short: impl Future<Output = ()>) {
        tokio::select! {
            () = tokio::time::sleep(self.lasts) => {}
            () = cut_short => {}
        }
    }

    async fn hit(
        &mut self,
        load: &Workload,
        brokers: &mut Brokers,
        kind: FaultKind,
        at: usize,
        cut_short: impl Future<Output = ()>,
    ) -> Result<(), Failure> {
        let target = format!("broker {}", at + 1);
        let invoke = load.now();
        output::note(format_args!("{invoke} {} {target}", kind.name()));
        match kind {
            FaultKind::Kill => brokers.kill(at)?,
            FaultKind::Pause => brokers.pause(at)?,
            FaultKind::Stop => brokers.stop(at)?,
        }
        load.note_fault(invoke, kind.name(), &target, Phase::Installed, true);
        self.installed.push(kind.name());
        self.last(cut_short).await;
        let invoke = load.now();
        match kind {
            FaultKind::Kill | FaultKind::Stop => brokers.restart(at)?,
            FaultKind::Pause => brokers.resume(at)?,
        }
        load.note_fault(invoke, kind.name(), &target, Phase::Healed, true);
        output::note(format_args!("{} {target} is back", load.now()));
        Ok(())
    }
}

/// Runs a command of the user and records, under the name of the fault, whether it succeeded.
async fn command(load: &Workload, fault: &str, phase: Phase, command: &str) -> bool {
    let invoke = load.now();
    output::note(format_args!("{invoke} {COMMAND}: {command}"));
    let done = shell(command).await;
    if let Err(why) = &done {
        output::note(format_args!("{} {command}: {why}", load.now()));
    }
    load.note_fault(invoke, COMMAND, fault, phase, done.is_ok());
    done.is_ok()
}

async fn shell(command: &str) -> Result<(), String> {
    let status = Command::new("sh").arg("-c").arg(command).status().await;
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
