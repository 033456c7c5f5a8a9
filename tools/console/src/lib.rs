//! The web console of a Highwater cluster: a client of the cluster that serves HTML. See `docs/operating/CONSOLE.md`.
//!
//! ```text
//! server     connections, TLS, and their limits
//! dispatch   the path of a request: guard -> viewers -> routes -> a page
//! guard      host names, foreign origins, and the headers of every response
//! viewers    sessions; each has its own client, so the brokers decide what a viewer may do
//! owner      the user of this machine to whom a connection belongs
//! shares     the pools that viewers share, and each user's part; body: responses that hold a part
//! visit      what a page gets: the viewer's client, the path's parts, the fields
//! pages      one function from a visit to HTML for each address; action: forms that change something
//! records    browsing, following and searching the records of a topic
//! look       the frame of a page, and its pieces; assets: the files in `assets/`
//! ```
//!
//! The console has one thread, which sleeps while nobody is looking.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod action;
mod address;
mod assets;
mod body;
mod cache;
mod dispatch;
mod fields;
mod guard;
mod look;
mod owner;
mod pages;
mod problem;
mod records;
mod routes;
mod server;
mod shares;
#[cfg(test)]
mod tests;
mod viewers;
mod visit;

use std::fmt::{self, Display};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use highwater_client::ClientConfig;
pub use highwater_security::tls::ServerTls;
use thiserror::Error;

use crate::dispatch::State;

/// The names of the console's threads begin with this. They share no state with a broker in the same process.
pub const THREAD_NAME: &str = "hw-console";

/// The most that viewers may do. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Allow {
    /// See the state of the cluster.
    Overview,
    /// Also read records.
    Records,
    /// Also change things.
    Changes,
}

impl Display for Allow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Overview => "overview",
            Self::Records => "records",
            Self::Changes => "changes",
        })
    }
}

/// How a console listens.
#[non_exhaustive]
pub struct Options {
    /// The address; port 0 takes any free port.
    pub listen: SocketAddr,
    /// `None`: [`Allow::Changes`] for viewers on this machine if the address is a loopback address, and for viewers who
    /// have logged in, otherwise [`Allow::Overview`].
    pub allow: Option<Allow>,
    /// Host names under which browsers may reach it, besides IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// With it the port speaks both HTTPS and HTTP, told apart by the first byte.
    pub tls: Option<ServerTls>,
    /// Whether other machines are served without TLS. Otherwise they are redirected to HTTPS.
    pub plain_text: bool,
    /// Maximum number of open connections, at least 1. There may be twice as many sessions. Default: 128.
    pub connections_max: usize,
    /// What every page says until [`Console::connect_to`] is called.
    pub starting: Option<Box<dyn Display + Send + Sync>>,
    /// A registry in place of the cluster's. All viewers share its login.
    pub registry: Option<highwater_registry::Registry>,
    /// The schema of all values, with the name of the Protobuf message.
    pub schema: Option<highwater_registry::Local>,
    /// The most memory that a JSON Schema may take when it is compiled to check a record that a viewer sends.
    pub schema_memory_bytes: usize,
}

impl Options {
    /// The defaults for an address.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            allow: None,
            hosts: Vec::new(),
            tls: None,
            plain_text: false,
            connections_max: 128,
            starting: None,
            registry: None,
            schema: None,
            schema_memory_bytes: highwater_schemas::MEMORY_BYTES_MAX,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("listen", &self.listen)
            .field("allow", &self.allow)
            .finish_non_exhaustive()
    }
}

/// The cluster that a console shows.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Cluster {
    /// How to reach it. If this has credentials or a certificate, the console acts with them, and only for browsers that
    /// have opened [`Console::url`], which then contains a key. Otherwise viewers log in if the brokers demand it.
    pub client: ClientConfig,
    /// Whether it is known that the brokers demand a login. Otherwise the console finds out.
    pub is_closed: bool,
    /// The address in the commands and examples that the console shows.
    pub shown_address: String,
}

impl Cluster {
    /// The cluster of a client's configuration.
    #[must_use]
    pub fn new(client: ClientConfig) -> Self {
        Self {
            shown_address: client.bootstrap.first().cloned().unwrap_or_default(),
            is_closed: false,
            client,
        }
    }

    /// A cluster without TLS.
    pub fn open(seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut client = ClientConfig::default();
        client.bootstrap = seeds.into_iter().map(Into::into).collect();
        Self::new(client)
    }

    /// Whether the console itself has the permissions of a user.
    fn has_identity(&self) -> bool {
        let tls = self.client.tls.as_ref();
        self.client.credentials.is_some()
            || tls.is_some_and(highwater_client::ClientTls::has_certificate)
    }
}

/// The reason why a console did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// Other machines could reach it, and there is neither [`Options::tls`] nor [`Options::plain_text`].
    #[error(
        "other machines can reach {0}, and passwords and records would cross the network unencrypted"
    )]
    NotEncrypted(SocketAddr),
    /// The address cannot be used.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// Its thread or runtime could not be created.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
}

/// A running console. Dropping it stops it.
pub struct Console {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

impl Console {
    /// Listens, and serves on a thread of its own.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn start(mut options: Options) -> Result<Self, StartError> {
        let address = options.listen;
        if !address.ip().is_loopback() && options.tls.is_none() && !options.plain_text {
            return Err(StartError::NotEncrypted(address));
        }
        let cannot_listen = |source| StartError::Listen { address, source };
        let listener = TcpListener::bind(address).map_err(cannot_listen)?;
        listener.set_nonblocking(true).map_err(cannot_listen)?;
        options.listen = listener.local_addr().map_err(cannot_listen)?;
        let state = Arc::new(State::new(options));
        let (report, reported) = std::sync::mpsc::channel();
        let serving = Arc::clone(&state);
        // The runtime is made and dropped on its thread, because the caller may be inside another runtime.
        let run = move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder
                .enable_all()
                .max_blocking_threads(32)
                .thread_name(format!("{THREAD_NAME}-work"));
            let opened = highwater_transport::build_runtime(&mut builder, 0).and_then(|runtime| {
                let entered = runtime.enter();
                let listener = tokio::net::TcpListener::from_std(listener)?;
                drop(entered);
                Ok((runtime, listener))
            });
            match opened {
                Ok((runtime, listener)) => {
                    drop(report);
                    runtime.block_on(server::run(listener, serving));
                    runtime.shutdown_timeout(Duration::from_millis(500));
                }
                Err(error) => drop(report.send(error)),
            }
        };
        let thread = std::thread::Builder::new().name(THREAD_NAME.to_owned());
        let thread = Some(thread.spawn(run).map_err(StartError::Thread)?);
        match reported.recv() {
            Ok(error) => Err(StartError::Thread(error)),
            Err(_) => Ok(Self { state, thread }),
        }
    }

    /// Names the cluster. Only the first call counts. No connection is opened until a viewer asks for a page.
    pub fn connect_to(&self, cluster: Cluster) {
        self.state.connect_to(cluster);
    }

    /// The address on which it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.state.options.listen
    }

    /// The address for a browser on this machine. It contains a secret if [`Cluster::client`] has the permissions of a user.
    #[must_use]
    pub fn url(&self) -> String {
        let mut address = self.address();
        match address {
            _ if !address.ip().is_unspecified() => {}
            SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        }
        let needs_tls = self.state.needs_tls(address.ip());
        let scheme = if needs_tls { "https" } else { "http" };
        match self.state.viewers().and_then(viewers::Viewers::key) {
            Some(key) => format!("{scheme}://{address}/login?key={key}"),
            None => format!("{scheme}://{address}"),
        }
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Console").field(&self.address()).finish()
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        self.state.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // After a panic the thread has ended, too.
            let _ = thread.join();
        }
    }
}
