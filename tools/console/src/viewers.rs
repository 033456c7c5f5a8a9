//! Who is looking, and with whose permissions.
//!
//! The console has no permissions of its own and no list of users. A login makes a client with the viewer's password, and every
//! page uses that client, so the brokers decide and audit. Responses are cached beside the client that got them, and so never
//! reach another user. On an open cluster all viewers share one client without credentials.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use highwater_client::{Client, ClientConfig, ConnectError, Credentials, ErrorCode, Secret};
use highwater_diagnosis::SnapshotTaker;
use highwater_security::failures::Failures;
use highwater_security::{random, token};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cache::Cache;
use crate::dispatch::Peer;
use crate::{Cluster, Options};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// A further login ends the user's least recently used session.
const SESSIONS_PER_USER_MAX: usize = 8;
/// A client that no page has used for this time is closed. Its session stays.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// The brokers see all logins come from the console's address, and forgive it one failure a second. A browser's address
/// gets a tenth of that, so that one guesser cannot use up the allowance of all viewers.
const GUESSES: (u32, Duration) = (5, Duration::from_secs(10));
/// For this time, a failure to connect is the result of further requests.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const NOTES_MAX: usize = 16;

/// A client, and what was learned with its permissions.
pub(crate) struct Link {
    pub(crate) client: Client,
    pub(crate) snapshot_taker: SnapshotTaker,
    pub(crate) cache: Cache,
}

/// A login, or the state that all viewers of an open cluster share.
pub(crate) struct Session {
    /// The name that was entered at the login.
    pub(crate) user: Option<String>,
    /// `None`: it is the shared one.
    pub(crate) until: Option<Instant>,
    ended: CancellationToken,
    config: ClientConfig,
    used: Mutex<Instant>,
    link: tokio::sync::Mutex<Linked>,
    /// The results of actions, by id, until the next page shows them.
    notes: Mutex<VecDeque<(String, String)>>,
}

enum Linked {
    No,
    Yes(Arc<Link>),
    Failed(Instant, ConnectError),
}

/// A session with an open client.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub(crate) session: Arc<Session>,
    pub(crate) link: Arc<Link>,
}

/// The reason why a request has no viewer.
pub(crate) enum ViewerError {
    NeedsLogin,
    Unreachable(ConnectError),
}

/// The reason why a login has failed.
pub(crate) enum LoginError {
    Wrong,
    TooMany,
    Unreachable(ConnectError),
}

/// All sessions.
pub(crate) struct Viewers {
    pub(crate) cluster: Cluster,
    port: u16,
    stop: CancellationToken,
    /// Opens a session with the console's own credentials, if it has any. Other users of the machine can reach the port.
    key: Option<String>,
    shared: Arc<Session>,
    /// By the digest of the cookie, so that the time of a look-up tells nothing.
    sessions: Mutex<HashMap<Vec<u8>, Arc<Session>>>,
    /// Each session has connections to the brokers. A further one ends a session of the user who has the most.
    sessions_max: usize,
    failures: Failures,
    /// One login at a time, so that guesses that arrive together are counted, too.
    turn: tokio::sync::Mutex<()>,
}

fn digest(secret: &str) -> Vec<u8> {
    token::digest(secret).expose().to_vec()
}

/// A cookie opens its session only for the user of this machine who got it.
fn session_id(cookie: &str, peer: Peer) -> Vec<u8> {
    digest(&format!("{:?} {cookie}", peer.owner))
}

impl Viewers {
    pub(crate) fn new(cluster: Cluster, options: &Options, stop: CancellationToken) -> Self {
        Self {
            key: cluster.has_identity().then(random::text::<24>),
            shared: Session::new(None, None, cluster.client.clone(), &stop),
            cluster,
            port: options.listen.port(),
            stop,
            sessions: Mutex::default(),
            sessions_max: options.connections_max.saturating_mul(2),
            failures: Failures::new(GUESSES.0, GUESSES.1),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// The viewer of a request.
    pub(crate) async fn admit(
        &self,
        headers: &HeaderMap,
        peer: Peer,
    ) -> Result<Viewer, ViewerError> {
        if let Some(session) = self.session(headers, peer) {
            match session.open().await {
                Ok(viewer) => return Ok(viewer),
                // Further attempts with an old password would use up the user's allowance of failures.
                Err(error) if is_wrong_login(&error) && session.user.is_some() => {
                    self.log_out(headers, peer);
                }
                Err(error) => return Err(ViewerError::Unreachable(error)),
            }
        }
        self.admit_stranger().await
    }

    /// The viewer without a session, if the cluster is open.
    pub(crate) async fn admit_stranger(&self) -> Result<Viewer, ViewerError> {
        if self.key.is_some() || self.cluster.is_closed {
            return Err(ViewerError::NeedsLogin);
        }
        self.shared.open().await.map_err(|error| match error {
            ConnectError::AuthenticationNeeded { .. } => ViewerError::NeedsLogin,
            other => ViewerError::Unreachable(other),
        })
    }

    /// Has the brokers check a password. Returns the header that sets the cookie.
    pub(crate) async fn log_in(
        &self,
        peer: Peer,
        user: &str,
        password: &str,
    ) -> Result<String, LoginError> {
        let now = || Instant::now().into_std();
        let may_try = || self.failures.allows(peer.address, user, now());
        if !may_try() {
            return Err(LoginError::TooMany);
        }
        let _turn = self.turn.lock().await;
        if !may_try() {
            return Err(LoginError::TooMany);
        }
        let mut config = self.cluster.client.clone();
        let secret = Secret::new(password.to_owned());
        config.credentials = Some(Credentials::password(user, secret));
        let session = self.session_of(Some(user.to_owned()), config);
        let mut guess = Guess {
            failures: &self.failures,
            peer,
            user,
            counts: true,
        };
        let opened = session.open().await;
        guess.counts = opened.as_ref().is_err_and(is_wrong_login);
        match opened {
            Ok(_) => {
                // The brokers' logs have the console's address, so this line has the browser's.
                info!(user, address = %peer.address, "login at the console");
                self.failures.succeeded(peer.address, user);
                Ok(self.keep(session, peer))
            }
            Err(_) if guess.counts => Err(LoginError::Wrong),
            Err(error) => Err(LoginError::Unreachable(error)),
        }
    }

    /// Exchanges the key for a session. Returns the header that sets the cookie.
    pub(crate) fn unlock(&self, peer: Peer, key: &str) -> Option<String> {
        (digest(self.key()?) == digest(key))
            .then(|| self.keep(self.session_of(None, self.cluster.client.clone()), peer))
    }

    /// Ends the session of a request, with its streams. Returns the header that removes the cookie.
    pub(crate) fn log_out(&self, headers: &HeaderMap, peer: Peer) -> String {
        let id = self
            .cookie(headers, peer)
            .map(|cookie| session_id(cookie, peer));
        if let Some(session) = id.and_then(|id| self.sessions.lock().remove(&id)) {
            session.ended.cancel();
        }
        self.set_cookie("", Duration::ZERO, peer)
    }

    /// Forgets expired sessions, and closes idle clients. Returns whether anything is left to sweep later.
    pub(crate) fn sweep(&self) -> bool {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| !session.is_over());
        let all = sessions.values().chain([&self.shared]);
        all.filter(|session| session.sweep()).count() > 0 || !sessions.is_empty()
    }

    fn session_of(&self, user: Option<String>, config: ClientConfig) -> Arc<Session> {
        let until = Instant::now() + SESSION_LIFETIME;
        Session::new(user, Some(until), config, &self.stop)
    }

    fn keep(&self, session: Arc<Session>, peer: Peer) -> String {
        let mut sessions = self.sessions.lock();
        let is_own = |other: &Session| other.user.is_some() && other.user == session.user;
        let own = sessions.values().filter(|other| is_own(other)).count();
        let has_share = own >= SESSIONS_PER_USER_MAX;
        if has_share || sessions.len() >= self.sessions_max {
            let mut counts = HashMap::<_, usize>::new();
            for session in sessions.values() {
                *counts.entry(session.user.clone()).or_default() += 1;
            }
            let candidates = sessions.iter().filter(|(_, one)| !has_share || is_own(one));
            let first_to_go = candidates
                .min_by_key(|(_, session)| (Reverse(counts[&session.user]), *session.used.lock()));
            let id = first_to_go.map(|(id, _)| id.clone());
            if let Some(session) = id.and_then(|id| sessions.remove(&id)) {
                session.ended.cancel();
            }
        }
        let cookie = random::text::<32>();
        sessions.insert(session_id(&cookie, peer), session);
        self.set_cookie(&cookie, SESSION_LIFETIME, peer)
    }

    fn session(&self, headers: &HeaderMap, peer: Peer) -> Option<Arc<Session>> {
        let id = session_id(self.cookie(headers, peer)?, peer);
        let session = self.sessions.lock().get(&id).cloned();
        session.filter(|session| !session.is_over())
    }

    /// Browsers do not keep the cookies of different ports apart. The prefix keeps other hosts of a domain from setting it.
    fn cookie_name(&self, peer: Peer) -> String {
        let prefix = if peer.is_encrypted { "__Host-" } else { "" };
        format!("{prefix}highwater-{}", self.port)
    }

    fn cookie<'a>(&self, headers: &'a HeaderMap, peer: Peer) -> Option<&'a str> {
        let name = self.cookie_name(peer);
        let lines = headers.get_all(header::COOKIE).iter();
        // Cookies of other servers on this host need not be text.
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut cookies = cookies.filter_map(|cookie| str::from_utf8(cookie).ok());
        cookies.find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
    }

    /// `Lax`, so that a link from a colleague opens without a new login. `guard` refuses all else from other sites.
    fn set_cookie(&self, value: &str, lifetime: Duration, peer: Peer) -> String {
        let (name, seconds) = (self.cookie_name(peer), lifetime.as_secs());
        let secure = if peer.is_encrypted { "; Secure" } else { "" };
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
    }
}

/// Counts as a failure when it is dropped. The brokers delay only wrong passwords, so a guesser could otherwise hang up early.
struct Guess<'a> {
    failures: &'a Failures,
    peer: Peer,
    user: &'a str,
    counts: bool,
}

impl Drop for Guess<'_> {
    fn drop(&mut self) {
        if self.counts {
            let (user, address) = (self.user, self.peer.address);
            // The name may be a password in the wrong field. The broker's log has it if the user exists.
            warn!(%address, "login at the console failed");
            self.failures
                .failed(address, user, Instant::now().into_std());
        }
    }
}

fn is_wrong_login(error: &ConnectError) -> bool {
    matches!(error, ConnectError::Refused { code, .. } if *code == ErrorCode::AuthenticationFailed)
}

impl Session {
    fn new(
        user: Option<String>,
        until: Option<Instant>,
        config: ClientConfig,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            user,
            until,
            ended: stop.child_token(),
            config,
            used: Mutex::new(Instant::now()),
            link: tokio::sync::Mutex::new(Linked::No),
            notes: Mutex::default(),
        })
    }

    /// Completes when the session ends or the console stops. Cancel safe.
    pub(crate) async fn ends(&self) {
        match self.until {
            Some(until) => drop(timeout_at(until, self.ended.cancelled()).await),
            None => self.ended.cancelled().await,
        }
    }

    fn is_over(&self) -> bool {
        self.until.is_some_and(|until| until <= Instant::now())
    }

    /// Connects if necessary, and checks that the brokers still accept the client.
    async fn open(self: &Arc<Self>) -> Result<Viewer, ConnectError> {
        *self.used.lock() = Instant::now();
        let link = self.link().await?;
        // If the check takes long, the parts of the page report their own time-outs.
        if let Ok(Err(error)) = timeout(CHECK_TIMEOUT, link.client.check_connection()).await {
            if !error.is_retriable() {
                *self.link.lock().await = Linked::No;
            }
            return Err(error);
        }
        let session = Arc::clone(self);
        Ok(Viewer { session, link })
    }

    async fn link(&self) -> Result<Arc<Link>, ConnectError> {
        let mut linked = self.link.lock().await;
        match &*linked {
            Linked::Yes(link) => return Ok(Arc::clone(link)),
            Linked::Failed(at, error) if at.elapsed() < FAILURE_LIFETIME => {
                return Err(error.clone());
            }
            Linked::Failed(..) | Linked::No => {}
        }
        // `config` replaces the configuration that the process may have installed, with its credentials.
        let connecting = Client::builder()
            .config(self.config.clone())
            .client_name("highwater-console")
            .request_timeout(REQUEST_TIMEOUT)
            .connect();
        let link = connecting.await.map(|client| {
            Arc::new(Link {
                snapshot_taker: SnapshotTaker::new(client.admin()),
                cache: Cache::default(),
                client,
            })
        });
        *linked = match &link {
            Ok(link) => Linked::Yes(Arc::clone(link)),
            Err(error) => Linked::Failed(Instant::now(), error.clone()),
        };
        link
    }

    /// Returns whether it still has a client.
    fn sweep(&self) -> bool {
        let Ok(mut linked) = self.link.try_lock() else {
            return true;
        };
        match &*linked {
            Linked::Yes(link) if self.used.lock().elapsed() < IDLE_MAX => link.cache.expire(),
            _ => *linked = Linked::No,
        }
        matches!(*linked, Linked::Yes(_))
    }

    /// Keeps the result of an action for the next page. The address has only its id, so that no link can put words on a page.
    pub(crate) fn note(&self, text: String) -> String {
        let (id, mut notes) = (random::text::<6>(), self.notes.lock());
        notes.truncate(NOTES_MAX - 1);
        notes.push_front((id.clone(), text));
        id
    }

    pub(crate) fn take_note(&self, id: &str) -> Option<String> {
        let mut notes = self.notes.lock();
        let at = notes.iter().position(|(own, _)| own == id)?;
        notes.remove(at).map(|(_, text)| text)
    }
}
