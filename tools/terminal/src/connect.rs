//! The connection to the cluster.

use std::fmt::Display;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use highwater_client::{
    Admin, Client, ClientConfig, ClientConfigError, ClientSettings, ConnectError, Stretch, names,
};
use highwater_protocol::variable::meant;
use serde::Serialize;

use crate::exit::{Exit, Failure, Failures, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{note, print_result, printable};

/// The default of `--timeout`.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The profile that this process uses.
static PROFILE: OnceLock<String> = OnceLock::new();

/// The connection and output options of subcommands that send requests to the cluster.
#[derive(Debug)]
pub struct Session {
    client: Client,
    /// Whether results are printed as JSON.
    pub json: bool,
    /// Time limit for a response.
    pub timeout: Duration,
}

impl Session {
    /// Connects.
    pub async fn open(args: &ConnectArgs, output: &OutputArgs) -> Result<Self, Failure> {
        Ok(Self {
            client: connect(args).await?,
            json: output.json(),
            timeout: args.timeout,
        })
    }

    /// The client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The administration interface.
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// Prints the value as JSON, or the text.
    pub fn reply(&self, value: &impl Serialize, text: &dyn Display) -> Outcome {
        print_result(self.json, value, text)?;
        Ok(Exit::Ok)
    }

    /// Prints the items as JSON, or their rows. A table without items is replaced by the note `none`.
    pub fn reply_list(&self, items: &[impl Serialize], rows: &dyn Display, none: &str) -> Outcome {
        if items.is_empty() && !self.json {
            note(none);
            return Ok(Exit::Ok);
        }
        self.reply(&items, rows)
    }

    /// For subcommands that continue after one of several operations has failed.
    pub fn failures(&self) -> Failures {
        Failures::new(self.json)
    }
}

impl ConnectArgs {
    /// The file or the profile, overridden by the environment and the flags.
    pub fn settings(&self) -> Result<ClientSettings, Failure> {
        let found = self.found.get_or_init(|| Box::new(self.find()));
        (**found).clone()
    }

    fn find(&self) -> Result<ClientSettings, Failure> {
        let mut flags = ClientSettings::default();
        if !self.bootstrap.is_empty() {
            flags.set("bootstrap", self.bootstrap.join(","));
        }
        for (key, value) in [
            ("tls.trust.file", &self.tls_trust),
            ("tls.certificate.file", &self.tls_certificate),
            ("tls.key.file", &self.tls_key),
        ]
        .into_iter()
        .chain(self.login.settings())
        {
            if let Some(value) = value {
                flags.set(key, value);
            }
        }
        let (file, profile) = (self.client_config.as_deref(), self.profile.as_deref());
        let settings = ClientSettings::find(file, profile, flags)?;
        print_warnings(&settings);
        if let Some(name) = settings.profile() {
            PROFILE.get_or_init(|| name.to_owned());
        }
        Ok(settings)
    }

    /// The configuration that results from [`Self::settings`].
    pub fn config(&self) -> Result<ClientConfig, Failure> {
        Ok(self.settings()?.load()?)
    }

    /// The brokers of `-b` or `HIGHWATER_BOOTSTRAP`, with commas between them.
    pub fn named_brokers(&self) -> Option<String> {
        if !self.bootstrap.is_empty() {
            return Some(self.bootstrap.join(","));
        }
        let value = std::env::var("HIGHWATER_BOOTSTRAP").ok()?;
        Some(meant(&value).to_owned()).filter(|list| !list.is_empty() && self.profile.is_none())
    }
}

/// Writes the warnings about the settings to stderr.
pub fn print_warnings(settings: &ClientSettings) {
    for warning in settings.warnings() {
        note(format_args!("warning: {warning}"));
    }
}

impl From<ClientConfigError> for Failure {
    fn from(error: ClientConfigError) -> Self {
        let text = error.to_string();
        match error {
            ClientConfigError::Address(_) => Self::new(Exit::Usage, "InvalidAddress", text)
                .hint("an address is HOST or HOST:PORT, such as -b 127.0.0.1:7171; --tls-trust turns TLS on"),
            ClientConfigError::UnknownProfile(_) => Self::new(Exit::NotFound, "unknown_profile", text)
                .hint("`highwater profile add` saves a profile, and `highwater profile use` chooses the default"),
            _ => Self::new(Exit::Error, "invalid_client_config", text),
        }
    }
}

/// Says once that a quota slows the command down, when that has cost a second.
pub fn note_quota(waited: Duration) {
    static NOTED: Once = Once::new();
    if waited >= Duration::from_secs(1) {
        let text = "a quota slows this command down; `highwater quota list` shows the quotas";
        NOTED.call_once(|| note(text));
    }
}

/// Connects to the first broker that responds.
pub async fn connect(args: &ConnectArgs) -> Result<Client, Failure> {
    connect_with(&args.config()?, args.timeout).await
}

/// The same with another configuration than that of the arguments.
pub async fn connect_with(config: &ClientConfig, timeout: Duration) -> Result<Client, Failure> {
    let builder = Client::builder()
        .config(config.clone())
        .client_name("highwater-cli")
        .request_timeout(timeout)
        .wait_for_quotas(note_quota);
    let connecting = async {
        loop {
            match builder.clone().connect().await {
                Err(ConnectError::TimedOut { .. }) => {}
                outcome => return outcome,
            }
        }
    };
    if let Ok(client) = tokio::time::timeout(timeout, connecting).await {
        return Ok(client?);
    }
    let message = format!(
        "no response from {} within {}",
        config.bootstrap.join(", "),
        highwater_config::units::format_duration(timeout)
    );
    let failure = Failure::new(Exit::Timeout, "ConnectTimedOut", message);
    let failing = names::failing().join(", ");
    Err(if failing.is_empty() {
        failure.hint("is a broker running? start one with `highwater broker`")
    } else {
        failure.hint(format!("DNS is slow or fails for {failing}"))
    })
}

/// The part of `--timeout` for which one broker may delay a result: `usual` with the default, and more in proportion.
pub fn part_of(timeout: Duration, usual: Duration) -> Duration {
    timeout.min(Stretch::new(timeout, TIMEOUT_DEFAULT).of(usual))
}

/// Asks for confirmation of an irreversible operation, if stdin is a terminal. `yes` skips the
/// question. After [`ConnectArgs::settings`], the question names the profile.
pub fn confirm(question: &str, yes: bool) -> Result<(), Failure> {
    if yes || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(());
    }
    let question = printable(question);
    let mut stderr = std::io::stderr().lock();
    let profile = PROFILE.get().map(|name| format!("Profile {name}: "));
    let profile = profile.unwrap_or_default();
    let prompted = write!(stderr, "{profile}{question} [y/N] ").and_then(|()| stderr.flush());
    let mut answer = String::new();
    let answered = prompted.and_then(|()| std::io::stdin().lock().read_line(&mut answer));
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
