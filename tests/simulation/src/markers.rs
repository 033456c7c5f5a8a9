//! The ends of transactions in partitions, with the steps of `broker/src/tasks/markers.rs` and `broker/src/api/write_markers.rs`
//! in the same order.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::replication::leader::AckWhen;
use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::shard::host::{Outcome, Shard};
use highwater_coordinator::transactions::markers::write::{self, MarkerWrite, ResultIndex};
use highwater_coordinator::transactions::markers::{Delivered, Delivery, MarkerSender};
use highwater_coordinator::transactions::{Reply, Request, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{WriteMarkersRequest, WriteMarkersResponse};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::{Acknowledgement, Partition};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

use crate::cluster::Cluster;
use crate::message::{Message, Sender};
use crate::node::number_of;
use crate::plan::Coordinated;

/// Time limit for a response, in ms.
const RESPONSE_MS: u64 = 300;
/// Time limit for markers to be committed, in ms.
const COMMIT_MS: u64 = 100;

/// The markers that a coordinator has to write.
#[derive(Debug)]
pub(crate) struct PendingMarkers {
    shard: Arc<Shard<Transactions>>,
    sender: MarkerSender,
    poll: Option<Receiver<Outcome<Transactions>>>,
    in_flight: BTreeMap<u64, Delivery>,
}

/// Markers that are being committed.
#[derive(Debug)]
pub(crate) struct Marking {
    from: Sender,
    response: WriteMarkersResponse,
    batches: Vec<(ResultIndex, Arc<Partition>, LeaderEpoch, AckWhen)>,
    offsets: Vec<(ResultIndex, Receiver<Outcome<Groups>>)>,
    until: u64,
}

fn rejection(code: ErrorCode) -> ApiError {
    ApiError {
        code,
        message: String::new(),
    }
}

impl Cluster {
    // ---- coordinators ----

    /// Lets every coordinator of transactions on a broker write its markers.
    pub(crate) fn send_markers(&mut self, node: usize) {
        if self.plan.coordinated != Coordinated::Transactions {
            return;
        }
        let process = self.nodes[node].running_mut();
        let shards = process.transactions.shards.all();
        process
            .markers
            .pending_rpcs
            .retain(|_, pending_rpc| !pending_rpc.shard.is_over());
        for shard in shards {
            let process = self.nodes[node].running_mut();
            let mut pending_rpc = match process.markers.pending_rpcs.remove(&shard.index()) {
                Some(pending_rpc) if Arc::ptr_eq(&pending_rpc.shard, &shard) => pending_rpc,
                _ => PendingMarkers {
                    shard: Arc::clone(&shard),
                    sender: MarkerSender::new(shard.partition().key().1),
                    poll: None,
                    in_flight: BTreeMap::new(),
                },
            };
            self.run_pending_rpc(node, &mut pending_rpc);
            let pending_rpcs = &mut self.nodes[node].running_mut().markers.pending_rpcs;
            pending_rpcs.insert(shard.index(), pending_rpc);
        }
    }

    fn run_pending_rpc(&mut self, node: usize, pending_rpc: &mut PendingMarkers) {
        let now = self.moment(node);
        if let Some(poll) = &mut pending_rpc.poll {
            let markers = match poll.try_recv() {
                Err(TryRecvError::Empty) => None,
                Ok(Ok(Reply::Markers(markers))) if self.has_lease(node) => Some(Some(markers)),
                _ => Some(None),
            };
            if let Some(markers) = markers {
                pending_rpc.poll = None;
                pending_rpc.sender.on_markers(markers, now);
            }
        }
        while let Some(request) = pending_rpc.sender.next_request(now) {
            let is_poll = matches!(request, Request::Markers { .. });
            match self.ask_shard(node, &pending_rpc.shard, request.clone()) {
                Ok(accepted) if is_poll => pending_rpc.poll = Some(accepted.outcome),
                Ok(_) => {}
                Err(_) => pending_rpc.sender.on_refused(request, now),
            }
        }
        let image = Arc::clone(&self.nodes[node].running().image);
        for delivery in pending_rpc.sender.due(&image, now) {
            let body = Message::WriteMarkers(delivery.request.clone());
            let call = self.ask(node, number_of(delivery.to), body, RESPONSE_MS);
            pending_rpc.in_flight.insert(call, delivery);
        }
    }

    /// Takes in the response to a call, or its timeout. Returns whether the call was a request for markers.
    pub(crate) fn on_delivered(
        &mut self,
        node: usize,
        call: u64,
        response: Option<WriteMarkersResponse>,
    ) -> bool {
        let now = self.moment(node);
        let process = self.nodes[node].running_mut();
        for pending_rpc in process.markers.pending_rpcs.values_mut() {
            if let Some(delivery) = pending_rpc.in_flight.remove(&call) {
                let delivered = response.map_or(Delivered::Unknown, Delivered::Responded);
                pending_rpc.sender.on_response(&delivery, &delivered, now);
                return true;
            }
        }
        false
    }

    // ---- leaders ----

    pub(crate) fn on_write_markers(
        &mut self,
        node: usize,
        from: Sender,
        request: &WriteMarkersRequest,
    ) {
        let wall = self.wall(node);
        let process = self.nodes[node].running();
        let image = Arc::clone(&process.image);
        let arrivals = Arc::clone(&process.markers.arrivals);
        let (mut batches, mut offsets) = (Vec::new(), Vec::new());
        let response = write::write_all(request, &image, &arrivals, |place, key, epoch, write| {
            let process = self.nodes[node].running();
            match write {
                MarkerWrite::Batch(marker, version, decided) => {
                    let leaders = process.replicas.fetches(&self.plan, node).leaders;
                    let partition = leaders.find(key, epoch)?;
                    if !self.has_lease(node) {
                        return Err(rejection(ErrorCode::NotLeader));
                    }
                    self.touched.push((node, key));
                    let decided = decided.unwrap_or(wall);
                    let appended =
                        partition.append_marker_in(epoch, &marker, version, decided, wall);
                    let appended = appended.map_err(|error| rejection(error.code()))?;
                    batches.push((place, partition, appended.epoch, appended.ack));
                }
                MarkerWrite::Offsets(end) => {
                    let shard = process.groups.shards.in_epoch(key.1, epoch)?;
                    let end = GroupRequest::EndTransaction(end);
                    offsets.push((place, self.ask_shard(node, &shard, end)?.outcome));
                }
            }
            Ok(())
        });
        let marking = Marking {
            from,
            response,
            batches,
            offsets,
            until: self.now + COMMIT_MS,
        };
        self.nodes[node].running_mut().markers.marking.push(marking);
        self.use_disk(node);
    }

    /// Answers the requests whose markers are committed, or will not be in time.
    pub(crate) fn respond_to_markers(&mut self, node: usize) {
        let (now, has_lease) = (self.now, self.has_lease(node));
        let process = self.nodes[node].running_mut();
        let mut responses = Vec::new();
        for mut marking in std::mem::take(&mut process.markers.marking) {
            marking.look(now);
            if !marking.batches.is_empty() || !marking.offsets.is_empty() {
                process.markers.marking.push(marking);
                continue;
            }
            if !has_lease {
                write::fail_all(&mut marking.response, &rejection(ErrorCode::NotLeader));
            }
            responses.push((marking.from, marking.response));
        }
        for (from, response) in responses {
            self.respond(node, from, Message::MarkersWritten(response));
        }
    }
}

impl Marking {
    fn look(&mut self, now: u64) {
        let (response, is_over) = (&mut self.response, now >= self.until);
        self.batches.retain(|(place, partition, epoch, when)| {
            match partition.acknowledgement(*epoch, *when) {
                Acknowledgement::Done => return false,
                Acknowledgement::Waiting if !is_over => return true,
                _ => {}
            }
            write::fail(response, *place, rejection(ErrorCode::RequestTimedOut));
            false
        });
        self.offsets.retain_mut(|(place, outcome)| {
            match outcome.try_recv() {
                Ok(Ok(GroupReply::EndTransaction)) => return false,
                Err(TryRecvError::Empty) if !is_over => return true,
                _ => {}
            }
            write::fail(response, *place, rejection(ErrorCode::RequestTimedOut));
            false
        });
    }
}
