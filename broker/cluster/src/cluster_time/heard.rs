//! The controller's side: the clocks that it has heard, and their medians.
//!
//! A heartbeat that arrives late makes its sender's clock seem behind. While another clock is wrong, timestamps can be too early by
//! that delay. A broker of release 0.2 sends no clock, and a controller of that release answers with no medians.

use std::collections::BTreeMap;

use highwater_protocol::ids::{NodeId, Timestamp};
use highwater_protocol::messages::ClockMedians;

use super::Reading;
use crate::metadata::image::ClusterImage;
use crate::moment::Moment;

/// The last heartbeat of a broker.
#[derive(Debug, Clone, Copy)]
struct Heard {
    arrived: Moment,
    clock: Reading,
}

/// The wall clocks of the brokers, as far as the controller has heard them in its term.
#[derive(Debug, Clone)]
pub struct HeardClocks {
    session_ms: u64,
    heal_after_ms: Option<u64>,
    /// The term, and when its first heartbeat arrived.
    term: Option<(u64, Moment)>,
    heard: BTreeMap<NodeId, Heard>,
}

impl HeardClocks {
    /// A clock counts for `session_ms`. An only clock suffices once the other brokers have been away for `heal_after_ms`;
    /// with `None` it never does.
    #[must_use]
    pub const fn new(session_ms: u64, heal_after_ms: Option<u64>) -> Self {
        Self {
            session_ms,
            heal_after_ms,
            term: None,
            heard: BTreeMap::new(),
        }
    }

    /// Takes other times than those of [`Self::new`].
    pub const fn configure(&mut self, session_ms: u64, heal_after_ms: Option<u64>) {
        self.session_ms = session_ms;
        self.heal_after_ms = heal_after_ms;
    }

    /// Notes a heartbeat that the controller has accepted in this term.
    pub fn hear(&mut self, term: u64, node: NodeId, clock: Timestamp, arrived: Moment) {
        if self.term.is_none_or(|(known, _)| known < term) {
            self.term = Some((term, arrived));
            self.heard.clear();
        }
        let last = self.heard.get(&node);
        if last.is_none_or(|last| last.arrived <= arrived) {
            let clock = Reading::of(clock, arrived);
            self.heard.insert(node, Heard { arrived, clock });
        }
    }

    /// The medians for the response to a heartbeat, after [`Self::hear`]. `own` is the wall clock of the controller `me`.
    ///
    /// They are complete once every active broker has been heard, and if there is only one clock, once no other can be
    /// expected.
    #[must_use]
    pub fn medians(
        &self,
        image: &ClusterImage,
        me: NodeId,
        own: Timestamp,
        now: Moment,
    ) -> ClockMedians {
        let began = self.term.map_or(now, |(_, began)| began);
        let mut clocks = vec![Reading::of(own, now)];
        let (mut lacks_active, mut expects_another) = (false, false);
        for (node, broker) in image.brokers() {
            if node == me || broker.epoch().is_none() {
                continue;
            }
            let last = self.heard.get(&node);
            let away_ms = now.millis_since(last.map_or(began, |last| last.arrived));
            match last {
                Some(last) if away_ms <= self.session_ms => clocks.push(last.clock),
                _ => {
                    lacks_active |= broker.is_active();
                    expects_another |= self.heal_after_ms.is_none_or(|after| away_ms < after);
                }
            }
        }
        clocks.sort_unstable();
        let count = clocks.len();
        let is_waiting = lacks_active || (count == 1 && expects_another);
        ClockMedians {
            lower: clocks[(count - 1) / 2].at(now),
            upper: clocks[count / 2].at(now),
            clocks: u32::try_from(count).unwrap_or(u32::MAX),
            is_complete: !is_waiting,
        }
    }
}
