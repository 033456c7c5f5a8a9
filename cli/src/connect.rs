//! The connection to the cluster.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use highwater_client::{Admin, Client};

use crate::args::{ConnectArgs, OutputArgs};
use crate::exit::{Exit, Failure, Failures};

/// The connection and output options of verbs that send requests to the cluster.
pub(crate) struct Session {
    client: Client,
    /// Whether results are printed as JSON.
    pub(crate) json: bool,
}

impl Session {
    /// Connects.
    pub(crate) async fn open(args: &ConnectArgs, output: &OutputArgs) -> Result<Self, Failure> {
        Ok(Self {
            client: connect(args).await?,
            json: output.json(),
        })
    }

    /// The administration interface.
    pub(crate) fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// For verbs that continue after one of several operations has failed.
    pub(crate) fn failures(&self) -> Failures {
        Failures::new(self.json)
    }
}

/// Connects to the first broker that responds.
pub(crate) async fn connect(args: &ConnectArgs) -> Result<Client, Failure> {
    let connecting = args
        .login
        .apply(Client::builder())?
        .seeds(&args.bootstrap)
        .client_name("highwater-cli")
        .request_timeout(args.timeout)
        .connect();
    match tokio::time::timeout(args.timeout, connecting).await {
        Ok(client) => Ok(client?),
        Err(_) => Err(Failure::new(
            Exit::Timeout,
            "ConnectTimedOut",
            format!(
                "no response from {} within {}",
                args.bootstrap.join(", "),
                highwater_config::units::format_duration(args.timeout)
            ),
        )
        .hint("is a broker running? start one with `highwater broker`")),
    }
}

/// Asks for confirmation of an irreversible operation, if stdin is a terminal. `yes` skips the
/// question.
pub(crate) fn confirm(question: &str, yes: bool) -> Result<(), Failure> {
    if yes || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(());
    }
    let mut stderr = std::io::stderr().lock();
    let asked = write!(stderr, "{question} [y/N] ").and_then(|()| stderr.flush());
    let mut answer = String::new();
    let answered = asked.and_then(|()| std::io::stdin().lock().read_line(&mut answer));
    if answered.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes") {
        Ok(())
    } else {
        Err(Failure::new(
            Exit::Error,
            "not_confirmed",
            "not confirmed; nothing was changed",
        )
        .hint("-y skips the question"))
    }
}
