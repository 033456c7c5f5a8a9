//! `highwater cluster health`

use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_diagnosis::{
    Counts, Finding, Gap, LoadScope, Scope, State, Verdict, findings, verdict,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::connect::{Session, TIMEOUT_DEFAULT};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::{doctor, output, replicas};

/// Interval at which the cluster is checked during a wait.
const PERIOD: Duration = Duration::from_millis(500);

/// The pause after a refused login. A broker throttles an address that fails more than once a second.
const LOGIN_RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = "\
The exit status is 0 if the cluster is healthy, 2 if something is missing or a link or a disk is slow or
down, and with --wait 3 if that was still so when --timeout was over. `highwater doctor` checks much more.

Examples:
  highwater cluster health
  highwater cluster health --wait healthy --timeout 5m")]
pub(super) struct HealthArgs {
    /// Wait until the cluster is in this state, for at most --timeout
    #[arg(long, value_name = "STATE")]
    wait: Option<Wanted>,
}

/// What can be waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Wanted {
    // Every broker is there, every replica is in sync, and no link or disk is slow or down.
    Healthy,
    // Every partition has a leader and enough replicas for acks=all.
    Writable,
}

/// The state of the cluster, and what it follows from.
struct Health {
    controller: Option<NodeId>,
    counts: Counts,
    findings: Vec<Finding>,
    verdict: Verdict,
}

impl Health {
    fn is(&self, wanted: Wanted) -> bool {
        match wanted {
            Wanted::Healthy => self.verdict.state == State::Healthy,
            Wanted::Writable => self.verdict.state <= State::Degraded,
        }
    }

    fn to_json(&self) -> Value {
        let mut object = json!(self.counts);
        object["state"] = json!(self.verdict.state);
        object["sentence"] = json!(self.verdict.sentence);
        object["controller_id"] = json!(self.controller);
        object["findings"] = json!(self.findings);
        object
    }

    fn to_text(&self) -> String {
        let (controller, counts) = (self.controller, &self.counts);
        let fenced = if counts.fenced.is_empty() {
            String::new()
        } else {
            format!(", missing {}", replicas::join(&counts.fenced))
        };
        let mut text = format!(
            "\
state             {}
controller        {}
brokers           {}{fenced}
partitions        {}
offline           {}
below min isr     {}
at min isr        {}
under-replicated  {}
moving            {}
",
            self.verdict.state.name(),
            output::text_or(controller, "none"),
            counts.brokers,
            counts.partitions,
            counts.offline,
            counts.below_min_isr,
            counts.at_min_isr,
            counts.under_replicated,
            counts.moving,
        );
        for finding in &self.findings {
            text.push('\n');
            text += &doctor::describe(finding);
        }
        text
    }
}

/// Does it.
pub(super) async fn run(args: &HealthArgs, connect: &ConnectArgs, output: &OutputArgs) -> Outcome {
    let Some(wanted) = args.wait else {
        let health = look(&Session::open(connect, output).await?, connect.timeout).await?;
        return report(health, Wanted::Healthy, Exit::Findings, connect, output);
    };
    let deadline = Instant::now() + connect.timeout;
    // Here --timeout is the length of the wait. A long one must not delay the news that a silent broker is back.
    let mut each = connect.clone();
    each.timeout = connect.timeout.min(TIMEOUT_DEFAULT);
    let mut was_refused = false;
    loop {
        // Nobody may be there yet: that is what is waited for.
        let last = match Session::open(&each, output).await {
            Ok(session) => wait(&session, wanted, each.timeout, deadline).await,
            Err(failure) => Err(failure),
        };
        match last {
            Ok(health) => return report(health, wanted, Exit::Timeout, connect, output),
            Err(failure) if Instant::now() + PERIOD >= deadline => return Err(failure),
            Err(failure) if is_refused_login(&failure) => {
                if Instant::now() + LOGIN_RETRY_PAUSE >= deadline {
                    return Err(failure);
                }
                if !was_refused && !output.json() {
                    output::note(
                        "the login was refused; trying again until --timeout, in case the user is yet to be created",
                    );
                }
                was_refused = true;
                sleep(LOGIN_RETRY_PAUSE).await;
            }
            Err(_) => sleep(PERIOD).await,
        }
    }
}

fn is_refused_login(failure: &Failure) -> bool {
    failure.code == ErrorCode::AuthenticationFailed.name()
}

/// Looks until it is as wanted or the time is over; returns what was last seen.
async fn wait(
    session: &Session,
    wanted: Wanted,
    timeout: Duration,
    deadline: Instant,
) -> Result<Health, Failure> {
    loop {
        let health = look(session, timeout).await?;
        if health.is(wanted) || Instant::now() + PERIOD >= deadline {
            return Ok(health);
        }
        sleep(PERIOD).await;
    }
}

/// Why the cluster is not healthy, or cannot be described at the moment.
pub(super) async fn complaint(session: &Session) -> Result<Option<String>, Failure> {
    match look(session, session.timeout.min(TIMEOUT_DEFAULT)).await {
        Ok(health) if health.is(Wanted::Healthy) => Ok(None),
        Ok(health) => Ok(Some(health.verdict.sentence)),
        Err(failure) if failure.exit == Exit::Denied => Err(failure),
        Err(failure) => Ok(Some(failure.message)),
    }
}

/// Keeps the findings that make a cluster less than healthy. `doctor` shows the others.
async fn look(session: &Session, timeout: Duration) -> Result<Health, Failure> {
    let scope = Scope {
        controller: true,
        load: LoadScope::Brokers,
        ..Scope::BASIC
    };
    let snapshot = doctor::snapshot(session, scope, timeout).await;
    let cluster = snapshot.cluster.as_ref().map_err(failure)?;
    snapshot.topics.as_ref().map_err(failure)?;
    let mut findings = findings(&snapshot);
    findings.retain(|finding| finding.check.effect != State::Healthy);
    let verdict = verdict(&snapshot, &findings);
    if verdict.state < State::Unknown
        && let Some(gap) = doctor::hidden_topics(session, timeout).await
    {
        return Err(failure(&gap));
    }
    Ok(Health {
        controller: cluster.controller_id,
        counts: snapshot.counts(),
        verdict,
        findings,
    })
}

fn failure(gap: &Gap) -> Failure {
    let message = format!("cannot describe the cluster: {gap}");
    match gap {
        Gap::TimedOut(_) => Failure::new(Exit::Timeout, "TimedOut", message),
        Gap::Refused(_) => Failure::new(Exit::Denied, "NotAuthorized", message),
        Gap::Unreachable(_) => Failure::new(Exit::Error, "ConnectFailed", message),
        Gap::Failed(_) | Gap::NotRequested => Failure::error(message),
    }
}

/// Prints the health. The status is `otherwise` unless it is as wanted.
fn report(
    mut health: Health,
    wanted: Wanted,
    otherwise: Exit,
    connect: &ConnectArgs,
    format: &OutputArgs,
) -> Outcome {
    doctor::add_address(&mut health.findings, connect);
    output::print_result(format.json(), &health.to_json(), &health.to_text())?;
    let is_wanted = health.is(wanted);
    Ok(if is_wanted { Exit::Ok } else { otherwise })
}
