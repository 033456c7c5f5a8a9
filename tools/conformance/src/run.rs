//! Runs scenarios with a client.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Cluster;
use crate::evaluation::Findings;
use crate::scenario::{Scenario, Task};

/// A client that should give up has done so when it has not connected for this long.
const QUIET: Duration = Duration::from_secs(3);

/// Time for a finished client to close its connections before the brokers close them.
const FAREWELL: Duration = Duration::from_secs(2);
/// Interval of the checks whether a client is done.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Why a scenario could not be run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The port of the first broker leaves no ports for the others.
    #[error("the ports after --listen do not exist")]
    NoPorts,
    /// A broker cannot listen, or the client's command cannot be run.
    #[error("{0}")]
    Failed(String),
}

/// The report on a client.
#[derive(Debug, Serialize)]
pub struct ClientReport {
    /// The name of the scenario.
    pub scenario: &'static str,
    /// Whether there are no faults.
    pub passed: bool,
    /// What the client did wrong.
    pub faults: Vec<String>,
    /// What else the reader should know.
    pub notes: Vec<String>,
    /// The duration of the run.
    pub seconds: f64,
    connections: usize,
    requests: usize,
}

/// Starts the brokers of a scenario, tells `listening` their addresses, and evaluates the client that `command` starts.
/// With an empty command, the client is started by hand.
pub async fn play(
    scenario: &Scenario,
    listen: SocketAddr,
    command: &[String],
    time_limit: Duration,
    listening: &dyn Fn(&str),
) -> Result<ClientReport, RunError> {
    let cluster = Cluster::start(listen, (scenario.script)()).await?;
    let bootstrap = cluster.theatre.play.lock().0.bootstrap();
    listening(&bootstrap);
    let begin = Instant::now();
    let over = until_over(scenario, command, &cluster, &bootstrap);
    let ended = timeout(time_limit, over).await;
    let play = cluster.theatre.play.lock();
    let (stage, script) = &*play;
    let mut findings = Findings::default();
    findings.evaluate_conduct(stage);
    script.evaluate(stage, &mut findings);
    match ended {
        Ok(result) => result?,
        Err(_) => findings.fault(format!("it did not finish within {time_limit:?}")),
    }
    Ok(ClientReport {
        scenario: scenario.name,
        passed: findings.faults.is_empty(),
        faults: findings.faults,
        notes: findings.notes,
        seconds: (begin.elapsed().as_secs_f64() * 10.0).round() / 10.0,
        connections: stage.journal.connections.len(),
        requests: stage.journal.requests,
    })
}

/// Waits until the client is done, or its command has ended.
async fn until_over(
    scenario: &Scenario,
    command: &[String],
    cluster: &Cluster,
    bootstrap: &str,
) -> Result<(), RunError> {
    let Some((program, arguments)) = command.split_first() else {
        let over = cluster.theatre.over.notified();
        if scenario.task == Task::Connect {
            quiet(cluster).await;
        } else {
            over.await;
            // The client still needs the response for its last line.
            let _ = timeout(FAREWELL, closed(cluster)).await;
        }
        return Ok(());
    };
    let mut client = Command::new(program)
        .args(arguments)
        .env("HIGHWATER_BOOTSTRAP", bootstrap)
        .env("HIGHWATER_TASK", scenario.task.name())
        .env("HIGHWATER_SCENARIO", scenario.name)
        .stdin(Stdio::null())
        // Stdout is for the report.
        .stdout(std::io::stderr())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| RunError::Failed(format!("cannot run {program}: {error}")))?;
    let ended = client.wait().await;
    ended.map_err(|error| RunError::Failed(format!("cannot wait for {program}: {error}")))?;
    Ok(())
}

/// Waits until the client has closed its connections.
async fn closed(cluster: &Cluster) {
    loop {
        {
            let stage = &mut cluster.theatre.play.lock().0;
            // A suspended broker would not notice.
            stage.hung = None;
            if stage.journal.open == 0 {
                return;
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Waits until the client has not connected again for a while, or has sent too many requests.
async fn quiet(cluster: &Cluster) {
    loop {
        {
            let stage = &cluster.theatre.play.lock().0;
            let journal = &stage.journal;
            let last = journal.connections.last();
            if journal.is_flooded() || last.is_some_and(|last| journal.elapsed() - *last > QUIET) {
                return;
            }
        }
        sleep(LOOK_EVERY).await;
    }
}
