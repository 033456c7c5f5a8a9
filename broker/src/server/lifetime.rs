//! The attempts to start a broker, and what ends it.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use highwater_storage::data_dir::pinned::PinnedDir;
use tokio::sync::{oneshot, watch};
use tracing::error;

use super::opening::check_security_mode;
use super::{
    Boxed, Broker, Control, Ending, Launch, RunningBroker, ShutdownError, StartError, Started,
    joining,
};
use crate::resources::spawn;
use crate::shared::readiness::Phase;

/// Interval in which a broker checks that the path of its data directory still leads there.
const PATH_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The pause before a restart doubles between these. A broker that has served for longer begins with the shortest again.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl Broker {
    /// Boxed, because an `async fn` is compiled in every crate that awaits it.
    pub(super) fn launch(launch: Launch) -> Boxed<Result<RunningBroker, StartError>> {
        Box::pin(async move {
            launch.config.validate()?;
            check_security_mode(&launch.config)?;
            // A flaw can show at any stage of a start, and can hide another one, so each repair begins a new attempt. A flaw
            // that shows again is one that the broker cannot repair.
            let (mut damage, mut repaired) = (None, Vec::new());
            loop {
                let error = match Self::attempt(launch.clone(), damage).await {
                    Ok(running) => return Ok(running),
                    Err(error) => error,
                };
                match joining::flaw_of(&error, &launch.config) {
                    Some(flaw) if !repaired.contains(&flaw) => repaired.push(flaw),
                    _ => return Err(error),
                }
                damage = Some(error);
            }
        })
    }

    /// `damage` is the error of the attempt before.
    async fn attempt(
        launch: Launch,
        damage: Option<StartError>,
    ) -> Result<RunningBroker, StartError> {
        launch.progress.0.set(Phase::Starting);
        let kept = Box::new(launch.clone());
        let (ending, ending_seen) = watch::channel(None);
        let (report, reported) = oneshot::channel();
        let control = std::thread::Builder::new()
            .name("hw-control".to_owned())
            .spawn(move || control_thread(launch, damage, report, ending_seen))
            .map_err(StartError::Thread)?;
        match reported.await.unwrap_or(Err(StartError::Aborted)) {
            Ok(started) => Ok(RunningBroker {
                started,
                ending,
                control: Some(control),
                launch: kept,
                since: Instant::now(),
            }),
            Err(error) => {
                // The broker may hold the lock of its data directory until its thread has ended.
                let _ = spawn::blocking(move || control.join()).await;
                Err(error)
            }
        }
    }
}

impl RunningBroker {
    /// Waits until the broker needs [`Self::restart`] because of its disk. Cancel safe.
    pub async fn failed(&self) {
        self.started.failed.cancelled().await;
    }

    /// Shuts the broker down, and starts it again on the same data directory and the same address for clients. It pauses
    /// first, and for longer after each failure.
    ///
    /// # Errors
    /// [`StartError::Displaced`], or the error of a start that has failed after the longest pause.
    ///
    /// # Cancel safety
    /// Dropping the future ends the broker.
    pub async fn restart(self) -> Result<Self, StartError> {
        let mut launch = Launch::clone(&self.launch);
        if self.since.elapsed() > PAUSE_MAX {
            launch.pause = Duration::ZERO;
        }
        if let Some(host) = self.launch.config.listen.strip_suffix(":0") {
            launch.config.listen = format!("{host}:{}", self.address().port());
        }
        // Before the shutdown, so that `/readyz` names the cause meanwhile.
        let paused = back_off(&mut launch).await;
        // The broker logs a shutdown that is not clean, and the start recovers from it.
        let _ = self.shutdown().await;
        paused?;
        loop {
            match Broker::launch(launch.clone()).await {
                Err(error)
                    if launch.pause < PAUSE_MAX && !matches!(error, StartError::Displaced(_)) =>
                {
                    error!(%error, "the broker did not start again, and tries once more");
                }
                started => return started,
            }
            back_off(&mut launch).await?;
        }
    }
}

async fn back_off(launch: &mut Launch) -> Result<(), StartError> {
    launch.pause = (launch.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
    let displaced = tokio::time::timeout(launch.pause, until_displaced(&launch.pinned)).await;
    if displaced.is_ok() {
        return Err(StartError::Displaced(launch.config.data_dir.clone()));
    }
    Ok(())
}

type Report = oneshot::Sender<Result<Started, StartError>>;

fn control_thread(
    launch: Launch,
    damage: Option<StartError>,
    report: Report,
    ending: watch::Receiver<Option<Ending>>,
) -> Result<(), ShutdownError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder
        .enable_all()
        .max_blocking_threads(8)
        .thread_name("hw-control-block");
    let runtime = highwater_transport::build_runtime(&mut builder, 0);
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            // If the caller is gone, nobody needs the report.
            let _ = report.send(Err(StartError::Thread(error)));
            return Ok(());
        }
    };
    let outcome = runtime.block_on(live(launch, damage, report, ending));
    // Blocking work that hangs on a failing disk must not prevent the process from ending.
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

/// Runs the broker from start to end. An aborted start, or one that waits for a cluster, can be
/// ended as well.
async fn live(
    launch: Launch,
    damage: Option<StartError>,
    report: Report,
    mut ending: watch::Receiver<Option<Ending>>,
) -> Result<(), ShutdownError> {
    let mut control = None;
    let pinned = Arc::clone(&launch.pinned);
    let displaced = StartError::Displaced(launch.config.data_dir.clone());
    let displacement = displaced.to_string();
    let started = tokio::select! {
        started = Control::start(launch, damage, &mut control) => started,
        _ = wanted_ending(&mut ending) => Err(StartError::Aborted),
        () = until_displaced(&pinned) => Err(displaced),
    };
    match (started, control) {
        (Ok(started), Some(control)) => {
            let failed = started.failed.clone();
            // If the caller is gone, it has also dropped the other end of `ending`.
            let _ = report.send(Ok(started));
            let ending = tokio::select! {
                biased;
                ending = wanted_ending(&mut ending) => ending,
                () = until_displaced(&pinned) => {
                    error!("{displacement}");
                    failed.cancel();
                    Ending::Orderly
                }
            };
            control.end(ending).await
        }
        (started, control) => {
            if let Some(control) = control {
                control.end(Ending::Abrupt).await?;
            }
            let _ = report.send(Err(started.err().unwrap_or(StartError::Aborted)));
            Ok(())
        }
    }
}

async fn wanted_ending(ending: &mut watch::Receiver<Option<Ending>>) -> Ending {
    match ending.wait_for(Option::is_some).await {
        Ok(ending) => ending.unwrap_or(Ending::Abrupt),
        // The handle was dropped.
        Err(_) => Ending::Abrupt,
    }
}

/// Waits until the path of the data directory leads elsewhere. The broker's files are safe from that, but what it went on
/// to acknowledge would be in a directory that no later start finds.
async fn until_displaced(pinned: &OnceLock<PinnedDir>) {
    loop {
        if let Some(dir) = pinned.get().cloned()
            && matches!(spawn::blocking(move || dir.is_displaced()).await, Ok(true))
        {
            return;
        }
        tokio::time::sleep(PATH_CHECK_INTERVAL).await;
    }
}
