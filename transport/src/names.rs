//! Host names: the look-ups of this process, their last good responses (RFC 8767), and connections to their addresses.
//!
//! A name has at most one look-up in flight, which all callers share. It runs on a thread of its own, because the system's
//! resolver cannot be interrupted: so it outlives an impatient caller, and neither occupies a runtime nor delays its end.

pub(crate) mod race;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

pub use self::race::connect;

/// A look-up that takes longer counts as failing.
const SLOW: Duration = Duration::from_secs(1);

/// How long a look-up may delay a caller that has an earlier response, and checks who is at an address.
const GRACE: Duration = Duration::from_millis(100);

/// A response is used for this long without another look-up.
const FRESH: Duration = Duration::from_millis(250);

/// A name is in use for this long after a look-up.
const IN_USE: Duration = Duration::from_secs(30);

/// Shortest time between two warnings about a name.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Most names that are kept, and so most look-ups in flight.
const NAMES_MAX: usize = 1024;

/// The names of this process.
pub(crate) static NAMES: LazyLock<Names> =
    LazyLock::new(|| Names::new(|host| Ok((host, 0_u16).to_socket_addrs()?.collect())));

/// The addresses of `HOST:PORT`, which are those of the last good response if DNS is slow or fails. The caller must check who
/// is there.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if the name has never resolved, and does not within `limit`.
pub async fn resolve(address: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    NAMES.query(address)?.or_last(limit).await
}

/// The addresses that DNS has for `HOST:PORT` at present, however long the system's resolver takes.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if the look-up fails.
pub async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut query = NAMES.query(address)?;
    query.end().await;
    query.failure().map_or_else(|| Ok(query.addresses()), Err)
}

/// Looks up the name of `HOST:PORT` in the background.
pub fn refresh(address: &str) {
    drop(NAMES.query(address));
}

/// The names in use whose latest look-up has failed, or has taken more than a second so far. Sorted.
#[must_use]
pub fn failing() -> Vec<String> {
    NAMES.failing(Instant::now())
}

type Resolver = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// See the module.
pub(crate) struct Names {
    resolver: Arc<Resolver>,
    /// Only the end of a look-up notifies the receivers.
    known: Mutex<HashMap<String, watch::Sender<Name>>>,
}

/// What is known about a name. The ports of its addresses mean nothing.
#[derive(Debug, Default)]
struct Name {
    /// The last good response.
    response: Vec<SocketAddr>,
    answered: Option<Instant>,
    /// Where the peer was last found.
    worked: Option<SocketAddr>,
    /// The start of the look-up in flight.
    asking: Option<Instant>,
    /// The end of the latest look-up, to which `took` and `error` belong.
    ended: Option<Instant>,
    took: Duration,
    error: Option<String>,
    warned: Option<Instant>,
}

fn is_within(time: Duration, since: Option<Instant>, now: Instant) -> bool {
    since.is_some_and(|since| now.duration_since(since) < time)
}

impl Name {
    fn is_failing(&self, now: Instant) -> bool {
        let is_overdue = self.asking.is_some() && !is_within(SLOW, self.asking, now);
        let was_bad = self.error.is_some() || self.took > SLOW;
        is_overdue || (was_bad && is_within(IN_USE, self.ended, now))
    }

    /// Ends the look-up in flight. Returns what to warn of.
    fn on_outcome(&mut self, found: io::Result<Vec<SocketAddr>>, now: Instant) -> Option<String> {
        self.took = now.duration_since(self.asking.take().unwrap_or(now));
        self.ended = Some(now);
        self.error = match found {
            Ok(found) if found.is_empty() => Some("it has no address".to_owned()),
            Ok(found) => {
                (self.response, self.answered) = (found, Some(now));
                None
            }
            Err(error) => Some(error.to_string()),
        };
        if !self.is_failing(now) || is_within(WARNING_PAUSE, self.warned, now) {
            return None;
        }
        self.warned = Some(now);
        let slow = || format!("the look-up took {} ms", self.took.as_millis());
        Some(self.error.clone().unwrap_or_else(slow))
    }
}

impl Names {
    fn new(resolver: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self {
            resolver: Arc::new(resolver),
            known: Mutex::default(),
        }
    }

    /// Starts a look-up, unless one is in flight or has just succeeded.
    fn query(&self, address: &str) -> io::Result<Query> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "it is not HOST:PORT");
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        let (host, now) = (host.trim_matches(['[', ']']), Instant::now());
        let name = match host.parse() {
            Ok(ip) => watch::Sender::new(Name {
                response: vec![SocketAddr::new(ip, port)],
                answered: Some(now),
                ..Name::default()
            }),
            Err(_) => self.entry(host)?,
        };
        let news = name.subscribe();
        let (mut starts, mut asking) = (false, None);
        name.send_if_modified(|name| {
            starts = name.asking.is_none() && !is_within(FRESH, name.answered, now);
            if starts {
                name.asking = Some(now);
            }
            asking = name.asking;
            false
        });
        if starts {
            self.start(host, &name);
        }
        Ok(Query {
            host: host.to_owned(),
            port,
            name,
            news,
            asking,
        })
    }

    fn entry(&self, host: &str) -> io::Result<watch::Sender<Name>> {
        let mut known = self.known.lock();
        if known.len() >= NAMES_MAX && !known.contains_key(host) {
            let idle = known
                .iter()
                .filter(|(_, name)| name.borrow().asking.is_none());
            // Names that have never resolved go first, so they cannot displace good responses.
            let oldest = idle.min_by_key(|(_, name)| name.borrow().answered);
            let oldest = oldest.map(|(host, _)| host.clone());
            let busy = || unresolved(host, "too many look-ups are in flight");
            known.remove(&oldest.ok_or_else(busy)?);
        }
        let new = || watch::Sender::new(Name::default());
        Ok(known.entry(host.to_owned()).or_insert_with(new).clone())
    }

    fn start(&self, host: &str, name: &watch::Sender<Name>) {
        let work = {
            let (resolver, host, name) =
                (Arc::clone(&self.resolver), host.to_owned(), name.clone());
            move || finish(&host, &name, resolver(&host))
        };
        let thread = std::thread::Builder::new().name("hw-dns".to_owned());
        if let Err(error) = thread.spawn(work) {
            let error = io::Error::other(format!("no thread for the look-up: {error}"));
            finish(host, name, Err(error));
        }
    }

    fn failing(&self, now: Instant) -> Vec<String> {
        let known = self.known.lock();
        let failing = known
            .iter()
            .filter(|(_, name)| name.borrow().is_failing(now));
        let mut hosts: Vec<String> = failing.map(|(host, _)| host.clone()).collect();
        hosts.sort_unstable();
        hosts
    }
}

fn finish(host: &str, name: &watch::Sender<Name>, found: io::Result<Vec<SocketAddr>>) {
    let mut warning = None;
    name.send_modify(|name| warning = name.on_outcome(found, Instant::now()));
    if let Some(reason) = warning {
        let known_addresses = name.borrow().response.len();
        warn!(%host, %reason, known_addresses, "DNS is slow or fails for a host name");
    }
}

fn unresolved(host: &str, reason: &str) -> io::Error {
    let text = format!("the host name {host} cannot be resolved by DNS ({reason})");
    io::Error::new(io::ErrorKind::NotFound, text)
}

/// One caller's view of a look-up.
struct Query {
    host: String,
    port: u16,
    name: watch::Sender<Name>,
    news: watch::Receiver<Name>,
    /// The start of the look-up, until this caller has seen its end.
    asking: Option<Instant>,
}

impl Query {
    /// Waits for the end of the look-up. Cancel safe.
    async fn end(&mut self) {
        if self.asking.is_some() {
            // It cannot fail, because `self` has a sender.
            let _ = self.news.changed().await;
            self.asking = None;
        }
    }

    /// The time until the look-up has been in flight for `time`; zero after its end.
    fn until(&self, time: Duration) -> Duration {
        let left = self
            .asking
            .map(|began| time.saturating_sub(began.elapsed()));
        left.unwrap_or_default()
    }

    async fn or_last(mut self, mut limit: Duration) -> io::Result<Vec<SocketAddr>> {
        if !self.addresses().is_empty() {
            limit = limit.min(self.until(GRACE));
        }
        let _ = timeout(limit, self.end()).await;
        let addresses = self.addresses();
        match self.failure() {
            Some(error) if addresses.is_empty() => Err(error),
            _ => Ok(addresses),
        }
    }

    fn with_port(&self, mut address: SocketAddr) -> SocketAddr {
        address.set_port(self.port);
        address
    }

    /// The last good response.
    fn addresses(&self) -> Vec<SocketAddr> {
        let name = self.name.borrow();
        name.response.iter().map(|at| self.with_port(*at)).collect()
    }

    /// Why [`Self::addresses`] may be out of date.
    fn failure(&self) -> Option<io::Error> {
        let reason = match self.asking {
            Some(began) => format!("no response after {} ms", began.elapsed().as_millis()),
            None => self.name.borrow().error.clone()?,
        };
        Some(unresolved(&self.host, &reason))
    }
}
