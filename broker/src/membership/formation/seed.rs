//! One seed, as a broker without a cluster sees it: its addresses, and who answers there.
//!
//! A name may stand for one broker with several addresses, or for several brokers. The resolver's responses may come in any order, and may
//! name only some of the addresses each time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_protocol::messages::DiscoverResponse;

/// An address counts for this long after the name has last resolved to it.
const REMEMBERED: Duration = Duration::from_secs(10);

/// A seed and its addresses.
#[derive(Debug)]
pub(super) struct Seed {
    /// As in `cluster.seeds`.
    pub(super) name: String,
    /// When the name last resolved to each address.
    resolved: BTreeMap<SocketAddr, Instant>,
    /// The responses of the last round.
    pub(super) responses: BTreeMap<SocketAddr, Option<DiscoverResponse>>,
}

/// How much of a seed has answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    /// Every address of IPv4 or of IPv6, and the other family has no more than that. Its addresses are taken for those of the
    /// same brokers, which need not listen on both.
    All,
    /// Every address of the smaller family.
    OneFamily,
    /// Some addresses.
    Partly,
    /// No address, or there is none.
    Nothing,
}

impl Seed {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            resolved: BTreeMap::new(),
            responses: BTreeMap::new(),
        }
    }

    /// Whether the seed is a host name, which each broker may resolve differently.
    pub(super) fn is_name(&self) -> bool {
        self.name.parse::<SocketAddr>().is_err()
    }

    pub(super) fn host(&self) -> &str {
        let split = self.name.rsplit_once(':');
        split.map_or(self.name.as_str(), |(host, _)| host)
    }

    /// Takes note of a response of the resolver. Returns the addresses to ask.
    pub(super) fn on_resolved(&mut self, found: &[SocketAddr], now: Instant) -> Vec<SocketAddr> {
        self.resolved.extend(found.iter().map(|at| (*at, now)));
        let resolved = &mut self.resolved;
        resolved.retain(|_, last| now.duration_since(*last) < REMEMBERED);
        resolved.keys().copied().collect()
    }

    /// The addresses that have answered.
    pub(super) fn answered(&self) -> impl Iterator<Item = (SocketAddr, &DiscoverResponse)> {
        let responses = self.responses.iter();
        responses.filter_map(|(at, response)| Some((*at, response.as_ref()?)))
    }

    pub(super) fn heard(&self) -> Heard {
        let families = [false, true].map(|is_v6| {
            let all = self.responses.keys().filter(|at| at.is_ipv6() == is_v6);
            let answered = self.answered().filter(|(at, _)| at.is_ipv6() == is_v6);
            (all.count(), answered.count())
        });
        let whole = families.iter().filter(|(all, answered)| all == answered);
        match whole.map(|(all, _)| *all).max().unwrap_or(0) {
            0 if self.answered().next().is_none() => Heard::Nothing,
            0 => Heard::Partly,
            whole if families.iter().all(|(all, _)| *all <= whole) => Heard::All,
            _ => Heard::OneFamily,
        }
    }

    /// The seed for a log line, with the addresses that do not answer.
    pub(super) fn with_silent(&self) -> String {
        let name = &self.name;
        if !self.is_name() {
            return name.clone();
        }
        if self.responses.is_empty() {
            return format!("{name} (which does not resolve in DNS)");
        }
        let silent = self
            .responses
            .iter()
            .filter(|(_, response)| response.is_none());
        let silent: Vec<String> = silent.map(|(at, _)| at.to_string()).collect();
        format!("{name} (at {})", silent.join(" and "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_host_name_resolves_to_the_addresses_of_all_recent_dns_lookups() {
        let [a, b] = ["127.0.0.1:1", "127.0.0.2:1"].map(|at| at.parse::<SocketAddr>().unwrap());
        let (mut seed, began) = (Seed::new("brokers:1"), Instant::now());
        assert_eq!(seed.on_resolved(&[b], began), [b]);
        assert_eq!(seed.on_resolved(&[a], began + REMEMBERED / 2), [a, b]);
        assert_eq!(seed.on_resolved(&[], began + REMEMBERED), [a]);
    }
}
