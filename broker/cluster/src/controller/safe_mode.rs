//! Safe mode: no replica is moved until the state of the brokers has settled.
//!
//! A controller that has just become active does not know yet which brokers are up. And if many brokers
//! disappear at once, they will probably come back. Moving their data would be in vain, and would burden the
//! remaining brokers.
//!
//! Elections go on, because they depend on the metadata log, and not on the controller's view of the brokers.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{BrokerEpoch, NodeId};

use crate::metadata::image::ClusterImage;
use crate::placement::node_loads::NodeLoads;

/// Whether moves are held back, and why. Each term of a controller has its own.
#[derive(Debug, Clone)]
pub struct SafeMode {
    session_timeout_ms: u64,
    active_reason: Option<Entered>,
    /// The brokers at the last observation.
    brokers: BTreeMap<NodeId, Seen>,
    changed_ms: u64,
    /// When brokers were fenced without a controlled shutdown; only within the last session timeout.
    fenced: BTreeMap<NodeId, u64>,
    /// Brokers that still keep safe mode on although nothing has changed for long enough.
    awaited: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entered {
    Activation,
    MassFencing { fenced: usize, of: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seen {
    epoch: Option<BrokerEpoch>,
    active: bool,
    shutting_down: bool,
}

impl SafeMode {
    /// Safe mode of a controller that became active at `now_ms` (monotonic).
    #[must_use]
    pub fn at_activation(now_ms: u64, session_timeout_ms: u64) -> Self {
        Self {
            session_timeout_ms,
            active_reason: Some(Entered::Activation),
            brokers: BTreeMap::new(),
            changed_ms: now_ms,
            fenced: BTreeMap::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// Observes the state of the brokers at `now_ms`. Must be called often: in each tick of the controller, and
    /// whenever a broker was fenced or came back.
    ///
    /// Safe mode begins when more than a third of the brokers were fenced within one session timeout. It ends
    /// when no broker came, went or changed for one session timeout, and every broker is either active or has
    /// been absent for longer than that.
    pub fn observe(&mut self, image: &ClusterImage, loads: &NodeLoads, now_ms: u64) {
        let brokers: BTreeMap<NodeId, Seen> = image
            .brokers()
            .filter(|(_, broker)| broker.registration.is_some())
            .map(|(id, broker)| {
                let seen = Seen {
                    epoch: broker.epoch(),
                    active: broker.is_active(),
                    shutting_down: broker.shutting_down,
                };
                (id, seen)
            })
            .collect();
        // An operator has said that a removed broker will not come back: it is neither a loss nor a change.
        self.fenced.retain(|id, _| brokers.contains_key(id));
        self.brokers.retain(|id, _| brokers.contains_key(id));
        for (id, seen) in &brokers {
            let was_active = self.brokers.get(id).is_some_and(|before| before.active);
            if was_active && !seen.active && !seen.shutting_down {
                self.fenced.insert(*id, now_ms);
            }
        }
        let timeout_ms = self.session_timeout_ms;
        self.fenced
            .retain(|_, at_ms| now_ms.saturating_sub(*at_ms) <= timeout_ms);
        if self.brokers != brokers {
            self.brokers = brokers;
            self.changed_ms = now_ms;
        }
        if self.fenced.len() * 3 > self.brokers.len() {
            self.active_reason = Some(Entered::MassFencing {
                fenced: self.fenced.len(),
                of: self.brokers.len(),
            });
        }
        if self.active_reason.is_some() {
            self.awaited = self
                .brokers
                .iter()
                .filter(|(_, seen)| !seen.active)
                .filter(|(id, _)| {
                    let absent_ms = loads.get(id).and_then(|load| load.absent_ms(now_ms));
                    absent_ms.is_none_or(|absent_ms| absent_ms <= timeout_ms)
                })
                .map(|(id, _)| *id)
                .collect();
            let is_settled = now_ms.saturating_sub(self.changed_ms) >= timeout_ms;
            if is_settled && self.awaited.is_empty() && self.fenced.is_empty() {
                self.active_reason = None;
            }
        }
    }

    /// Why no replica may be moved; `None` if moves are allowed.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        let why = match self.active_reason? {
            Entered::Activation => "the controller became active a short while ago".to_owned(),
            Entered::MassFencing { fenced, of } => {
                format!("{fenced} of {of} brokers were lost at once")
            }
        };
        let awaited: Vec<String> = self.awaited.iter().map(ToString::to_string).collect();
        Some(if awaited.is_empty() {
            format!("safe mode: {why}")
        } else {
            format!("safe mode: {why}; waiting for node {}", awaited.join(", "))
        })
    }
}
