//! The open transactions that the coordinators know.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Admin, ListedTransaction, NodeId};
use highwater_protocol::messages::ListTransactionsRequest;

use super::{Gap, Part, coordinators_gap, of_each, responses};

/// The open transactions of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Transactions {
    /// The transactions, the oldest first; at most 1,000 of each broker.
    pub open: Vec<ListedTransaction>,
    /// The coordinator of each transactional id in `open`.
    pub coordinators: BTreeMap<String, NodeId>,
    /// Coordinators that are reading their log. Their transactions are missing.
    pub loading: u32,
    /// Brokers whose transactions are missing.
    pub missing: Vec<(NodeId, Gap)>,
}

impl Transactions {
    /// Why some transactions are missing.
    pub(crate) fn gap(&self) -> Option<Gap> {
        coordinators_gap(&self.missing, self.loading)
    }
}

pub(super) async fn list(
    admin: &Admin,
    nodes: &[NodeId],
    deadline: Duration,
) -> Part<Transactions> {
    let request = ListTransactionsRequest {
        producer_id: None,
        open_ms_min: Some(0),
        after: None,
    };
    let asking = of_each(nodes, deadline, |node| admin.ask_broker(node, &request));
    let (found, missing) = responses(asking.await)?;
    let mut all = Transactions {
        missing,
        ..Transactions::default()
    };
    for (node, response) in found {
        all.loading += response.unavailable;
        for one in response.transactions {
            // A transactional id that moves between two responses is in both.
            let id = one.transactional_id.clone();
            if all.coordinators.insert(id, node).is_none() {
                all.open.push(one);
            }
        }
    }
    all.open.sort_by_key(|one| one.begun);
    Ok(all)
}
