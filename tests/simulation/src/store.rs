//! The object store, and the [`Host`] through which the steps of tiered storage reach it and the controller.
//!
//! The store has an address on the network, so requests and responses are lost, repeated and late like other messages. A
//! request may take effect long after its sender has given it up, or has died.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::TierCommit;
use highwater_replica::api_error::ApiError;
use highwater_tier::{Host, StoreError};
use tokio::sync::oneshot;

use crate::cluster::Cluster;
use crate::message::{Envelope, Message, STORE};

mod misleading;

/// A request to the store.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Put(String, Bytes),
    Get(String, Range<u64>),
    List(String),
    Delete(String),
}

/// What a step waits for.
#[derive(Debug)]
pub(crate) enum Wait {
    Store(Request),
    Commit(TierCommit),
    /// Another thread. Anything may happen meanwhile.
    Thread,
}

/// The end of a wait. One that fails has none.
#[derive(Debug, Clone)]
pub(crate) enum StoreResponse {
    Done,
    NotFound,
    /// An error that says nothing about the object.
    Refused,
    Bytes(Bytes),
    Names(Vec<(String, u64)>),
}

/// The waits that steps have begun.
pub(crate) type Waits = mpsc::Receiver<(Wait, oneshot::Sender<StoreResponse>)>;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Store {
    /// Each with the time from which listings have it.
    pub(crate) objects: BTreeMap<String, (Bytes, u64)>,
    pub(crate) down_until: u64,
    spells: Option<misleading::Spells>,
}

impl Store {
    fn apply(&mut self, request: Request, now: u64, listed_from: u64) -> StoreResponse {
        match request {
            Request::Put(name, bytes) => {
                self.objects.insert(name, (bytes, listed_from));
                StoreResponse::Done
            }
            Request::Get(name, range) => match self.objects.get(&name) {
                Some((bytes, _)) => {
                    let within = |at: u64| at.min(bytes.len() as u64) as usize;
                    StoreResponse::Bytes(bytes.slice(within(range.start)..within(range.end)))
                }
                None => StoreResponse::NotFound,
            },
            Request::List(prefix) => {
                let listed = self
                    .objects
                    .iter()
                    .filter(|(name, (_, from))| name.starts_with(&prefix) && *from <= now);
                StoreResponse::Names(
                    listed
                        .map(|(name, (bytes, _))| (name.clone(), bytes.len() as u64))
                        .collect(),
                )
            }
            Request::Delete(name) => {
                self.objects.remove(&name);
                StoreResponse::Done
            }
        }
    }

    /// Runs steps that only read, at once and without faults.
    pub(crate) fn inspect<T>(&mut self, steps: impl AsyncFnOnce(&SimHost) -> T) -> T {
        let (host, waits) = SimHost::new(0);
        let mut steps = pin!(steps(&host));
        loop {
            if let Poll::Ready(result) =
                steps.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                return result;
            }
            for (wait, waiter) in waits.try_iter() {
                let Wait::Store(request @ (Request::Get(..) | Request::List(_))) = wait else {
                    unreachable!("{wait:?} is no read");
                };
                let _ = waiter.send(self.apply(request, u64::MAX, 0));
            }
        }
    }
}

impl Cluster {
    /// A request arrives at the store.
    pub(crate) fn store_hears(&mut self, envelope: Envelope) {
        let (Message::ToStore(request), Some(plan)) = (envelope.body, self.plan.tiering) else {
            return;
        };
        if self.now < self.store.down_until {
            return;
        }
        let from = envelope.from;
        match &request {
            Request::Put(name, _) => self.note(format_args!("{from} puts {name}")),
            Request::Delete(name) => {
                self.note(format_args!("{from} deletes {name}"));
                self.oracle.on_object_deleted(name);
            }
            Request::Get(..) | Request::List(_) => {}
        }
        let listed_from = self.now + self.dice.below(1 + plan.listing_ms);
        let mut response = match plan.misleading_seed.filter(|_| self.is_faulty) {
            Some(seed) => self
                .store
                .apply_misleadingly(seed, request, self.now, listed_from),
            None => self.store.apply(request, self.now, listed_from),
        };
        match &mut response {
            StoreResponse::Bytes(bytes) => self.may_flip(bytes),
            StoreResponse::Names(names) => {
                for at in 1..names.len() {
                    names.swap(at, self.dice.below(at as u64 + 1) as usize);
                }
            }
            StoreResponse::Done | StoreResponse::NotFound | StoreResponse::Refused => {}
        }
        let sender = (from, envelope.from_life, envelope.call);
        self.respond(STORE, sender, Message::FromStore(response));
    }

    /// Now and then, a bit changes on the way to or from the store.
    pub(crate) fn may_flip(&mut self, bytes: &mut Bytes) {
        let rate = self.plan.tiering.map_or(0, |plan| plan.flips);
        if self.is_faulty && !bytes.is_empty() && self.dice.below(1000) < rate {
            let mut changed = bytes.to_vec();
            changed[self.dice.below(bytes.len() as u64) as usize] ^= 1 << self.dice.below(8);
            *bytes = changed.into();
        }
    }
}

/// The host of one process.
#[derive(Debug)]
pub(crate) struct SimHost {
    waits: mpsc::Sender<(Wait, oneshot::Sender<StoreResponse>)>,
    now_ms: AtomicU64,
    drawn: AtomicU64,
}

impl SimHost {
    /// No other host has the same `number`.
    pub(crate) fn new(number: u64) -> (Self, Waits) {
        let (waits, begun) = mpsc::channel();
        let host = Self {
            waits,
            now_ms: AtomicU64::new(0),
            drawn: AtomicU64::new(number << 32),
        };
        (host, begun)
    }

    pub(crate) fn set_clock(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    async fn wait(&self, wait: Wait) -> Option<StoreResponse> {
        let (waiter, response) = oneshot::channel();
        self.waits.send((wait, waiter)).ok()?;
        response.await.ok()
    }

    async fn ask(&self, request: Request) -> Result<StoreResponse, StoreError> {
        match self.wait(Wait::Store(request)).await {
            Some(StoreResponse::NotFound) => Err(StoreError::NotFound),
            Some(StoreResponse::Refused) => Err(StoreError::Failed("refused".to_owned())),
            response => response.ok_or_else(|| StoreError::Failed("timed out".to_owned())),
        }
    }
}

impl Host for SimHost {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let bytes = Bytes::from(parts.concat());
        self.ask(Request::Put(name.to_owned(), bytes.clone()))
            .await?;
        match self.get(name, 0..u64::MAX).await {
            Ok(found) if found == bytes => Ok(()),
            _ => Err(StoreError::Failed("not read back".to_owned())),
        }
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        match self.ask(Request::Get(name.to_owned(), range)).await? {
            StoreResponse::Bytes(bytes) => Ok(bytes),
            other => unreachable!("{other:?} answers a GET"),
        }
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        match self.ask(Request::List(prefix.to_owned())).await? {
            StoreResponse::Names(names) => Ok(names),
            other => unreachable!("{other:?} answers a LIST"),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.ask(Request::Delete(name.to_owned())).await.map(drop)
    }

    async fn commit(&self, commit: TierCommit, _is_urgent: bool) -> Result<(), ApiError> {
        let response = self.wait(Wait::Commit(commit)).await;
        response.map(drop).ok_or_else(|| ApiError {
            code: ErrorCode::NotController,
            message: "refused or timed out".to_owned(),
        })
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.wait(Wait::Thread).await;
        let result = work();
        self.wait(Wait::Thread).await;
        result
    }

    async fn confirm_owner(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn is_owner(&self) -> bool {
        true
    }

    fn stamp(&self) -> Timestamp {
        Timestamp::from_millis(self.moment().millis() as i64)
    }

    fn expiry(&self) -> ExpiryTime {
        ExpiryTime::exact(self.stamp())
    }

    fn moment(&self) -> Moment {
        Moment::from_millis(self.now_ms.load(Ordering::Relaxed))
    }

    fn random(&self) -> u64 {
        // An odd factor changes the order of the numbers, and keeps them distinct.
        self.drawn
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }
}
