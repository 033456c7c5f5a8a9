//! Staggered attempts at the addresses of a name (RFC 8305).
//!
//! An attempt includes the greeting, so an address at which a process hangs, or another peer answers, loses like a dead one.

use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{GRACE, NAMES, Names, Query, SLOW, WARNING_PAUSE, is_within};
use crate::stream::open_socket;

/// The next address is tried in parallel after this time.
const HEAD_START: Duration = Duration::from_millis(250);

/// The greatest age of a response for a caller that cannot tell who is at an address.
const UNCHECKED_AGE_MAX: Duration = Duration::from_hours(24);

/// Connects to the first address of `HOST:PORT` that accepts, for other protocols than Highwater's.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if DNS is the cause, [`io::ErrorKind::TimedOut`] after `limit`, or the error of an address.
pub async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let race = Race::<io::Error>::new(limit);
    let won = race.run(&NAMES, address, |socket| ready(Ok(socket))).await;
    won.map_err(|miss| match miss {
        Miss::Io(error) | Miss::Greeting(error) => error,
        Miss::TimedOut => io::Error::new(io::ErrorKind::TimedOut, "no response"),
    })
}

/// Why an attempt, or a whole race, has failed.
#[derive(Debug)]
pub(crate) enum Miss<E> {
    Io(io::Error),
    TimedOut,
    Greeting(E),
}

impl<E> Miss<E> {
    /// The highest explains a race. A refused connection counts as proof that a broker has ended, so silence outranks it.
    fn rank(&self) -> u8 {
        match self {
            Self::Io(error) => u8::from(error.kind() == io::ErrorKind::ConnectionRefused),
            Self::TimedOut => 2,
            Self::Greeting(_) => 3,
        }
    }
}

/// The rules of a race whose greeting fails with `E`.
pub(crate) struct Race<E> {
    /// For everything, including the look-up.
    pub(crate) limit: Duration,
    /// Whether the greeting refuses strangers. Only then is an address tried that DNS has withdrawn.
    pub(crate) checks_peer: bool,
    /// Whether an error is reported even from an address that DNS does not confirm. Others may be a stranger's, and must not
    /// make the caller give up.
    pub(crate) always_counts: fn(&E) -> bool,
}

impl<E> Race<E> {
    /// For a greeting that accepts any peer.
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            checks_peer: false,
            always_counts: |_| false,
        }
    }

    /// The first greeting that succeeds. Cancel safe: dropping the future closes all sockets.
    pub(crate) async fn run<T, F: Future<Output = Result<T, E>>>(
        &self,
        names: &Names,
        address: &str,
        greet: impl Fn(TcpStream) -> F,
    ) -> Result<T, Miss<E>> {
        let mut time_is_up = pin!(sleep(self.limit));
        let mut query = names.query(address).map_err(Miss::Io)?;
        let grace = query.until(if self.checks_peer { GRACE } else { SLOW });
        let _ = timeout(grace.min(self.limit / 2), query.end()).await;
        let mut running = FuturesUnordered::new();
        // An attempt counts as timed out until it ends.
        let mut tried: Vec<(SocketAddr, Miss<E>)> = Vec::new();
        loop {
            let candidates = self.candidates(&query);
            let next = first_untried(&candidates, &tried);
            if let Some(at) = next {
                // A withdrawn address is usually dead, and must not keep the caller from trying the present ones again.
                let is_listed = query.addresses().contains(&at);
                let limit = if is_listed {
                    self.limit
                } else {
                    self.limit / 2
                };
                running.push(attempt(tried.len(), at, limit, &greet));
                tried.push((at, Miss::TimedOut));
            }
            // Every address gets at least half of the time.
            let count = u32::try_from(candidates.len().max(1)).unwrap_or(u32::MAX);
            let head_start = HEAD_START.min(self.limit / 2 / count);
            let (is_asking, until_slow) = (query.asking.is_some(), query.until(SLOW));
            if running.is_empty() && !is_asking {
                break;
            }
            let have_all_failed = running.is_empty() && !tried.is_empty();
            tokio::select! {
                biased;
                Some((index, outcome)) = running.next() => match outcome {
                    Ok(greeted) => {
                        self.remember(&query, tried[index].0);
                        return Ok(greeted);
                    }
                    Err(miss) => tried[index].1 = miss,
                },
                () = query.end(), if is_asking => {}
                () = &mut time_is_up => break,
                () = sleep(head_start), if next.is_some() => {}
                // The peer may be back at its address long before a slow look-up ends.
                () = sleep(until_slow), if have_all_failed => break,
            }
        }
        Err(self.explain(&query, tried))
    }

    /// The addresses in the order of their attempts. One may come twice.
    fn candidates(&self, query: &Query) -> Vec<SocketAddr> {
        let mut addresses = alternate_families(&query.addresses());
        let name = query.name.borrow();
        if self.checks_peer {
            addresses.extend(name.worked.map(|at| query.with_port(at)));
        } else if !is_within(UNCHECKED_AGE_MAX, name.answered, Instant::now()) {
            addresses.clear();
        }
        addresses
    }

    fn remember(&self, query: &Query, at: SocketAddr) {
        let listed = query.addresses();
        let is_stale = query.failure().is_none() && !listed.contains(&at);
        let (now, mut warns) = (Instant::now(), false);
        query.name.send_if_modified(|name| {
            warns = is_stale && !is_within(WARNING_PAUSE, name.warned, now);
            if warns {
                name.warned = Some(now);
            }
            if self.checks_peer || name.worked.is_none() {
                name.worked = Some(at);
            }
            false
        });
        if warns {
            let host = &query.host;
            warn!(%host, ?listed, %at, "DNS does not list the address at which a broker answers");
        }
    }

    fn explain(&self, query: &Query, mut tried: Vec<(SocketAddr, Miss<E>)>) -> Miss<E> {
        let (failure, listed, has_tried) = (query.failure(), query.addresses(), !tried.is_empty());
        tried.retain(|(at, miss)| {
            (failure.is_none() && listed.contains(at))
                || matches!(miss, Miss::Greeting(error) if (self.always_counts)(error))
        });
        let worst = tried.into_iter().max_by_key(|(_, miss)| miss.rank());
        match (worst, failure) {
            (Some((at, Miss::Io(error))), _) => {
                Miss::Io(with_resolved_address(error, &query.host, at))
            }
            (Some((_, miss)), _) => miss,
            (None, Some(error)) if has_tried => {
                let text = format!("{error}, and its last known addresses do not work");
                Miss::Io(io::Error::new(error.kind(), text))
            }
            (None, Some(error)) => Miss::Io(error),
            (None, None) => Miss::TimedOut,
        }
    }
}

/// Adds the address that was tried, from which the reader can tell a stale record.
fn with_resolved_address(error: io::Error, host: &str, at: SocketAddr) -> io::Error {
    if host == "localhost" || host.parse::<IpAddr>().is_ok() {
        return error;
    }
    let text = format!("{error}; DNS resolves {host} to {}", at.ip());
    io::Error::new(error.kind(), text)
}

/// Returns `index` with the outcome.
async fn attempt<T, E, F: Future<Output = Result<T, E>>>(
    index: usize,
    at: SocketAddr,
    limit: Duration,
    greet: &impl Fn(TcpStream) -> F,
) -> (usize, Result<T, Miss<E>>) {
    let greeting = async {
        match open_socket(at).await {
            Ok(socket) => greet(socket).await.map_err(Miss::Greeting),
            Err(error) => Err(Miss::Io(error)),
        }
    };
    let outcome = timeout(limit, greeting).await;
    (index, outcome.unwrap_or(Err(Miss::TimedOut)))
}

fn first_untried<M>(candidates: &[SocketAddr], tried: &[(SocketAddr, M)]) -> Option<SocketAddr> {
    let mut candidates = candidates.iter().copied();
    candidates.find(|at| tried.iter().all(|(other, _)| other != at))
}

/// IPv4 and IPv6 in turn, because a whole family may be unreachable. Otherwise the resolver's order stays, which may spread load.
pub(super) fn alternate_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    let mut ranked = Vec::with_capacity(addresses.len());
    for at in addresses {
        let count = &mut counts[usize::from(at.is_ipv6())];
        *count += 1;
        ranked.push((*count, *at));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, at)| at).collect()
}
