//! The session of a transactional producer with its coordinator. It ends every transaction in a task of its own, so that the
//! result is found out even if the application does not wait for it any more.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    EndTransactionRequest, InitTransactionsRequest, ProducerIdentity,
};
use highwater_protocol::transaction_record::TransactionResult;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use crate::coordinators::Coordinated;
use crate::error::{RequestError, SendError, TransactionError, has_ended};
use crate::producer::sequences::{Identity, Part};
use crate::producer::{Producer, ProducerBuilder};

/// The state of the session.
#[derive(Debug, Clone)]
pub(super) enum Stage {
    /// No transaction is open.
    Idle(Idle),
    /// This transaction is open.
    Open(Identity),
    /// A transaction is being ended. The error is there if its result is not known after a request timeout.
    Ending(Option<RequestError>),
    /// The producer cannot begin another transaction.
    Over(TransactionError),
}

#[derive(Debug, Clone)]
pub(super) struct Idle {
    /// The identity for the next transaction.
    pub(super) identity: Identity,
    pub(super) last: Option<Ended>,
}

/// The result of a transaction.
#[derive(Debug, Clone)]
pub(super) enum Ended {
    Committed,
    /// With the reason, if the application did not want it.
    Aborted(Option<TransactionError>),
}

/// What a transaction contains besides the batches in the queues of the producer.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Commits of offsets that were begun, and those that succeeded.
    offsets_begun: u32,
    offsets_done: u32,
    /// The first error of a call. The transaction can only be aborted then.
    failure: Option<TransactionError>,
}

impl Contents {
    /// Of a transaction that is aborted without any knowledge of it.
    pub(super) fn unknown() -> Self {
        Self {
            offsets_begun: 1,
            ..Self::default()
        }
    }

    pub(super) const fn begin_offsets(&mut self) {
        self.offsets_begun += 1;
    }

    pub(super) const fn end_offsets(&mut self) {
        self.offsets_done += 1;
    }

    pub(super) fn fail(&mut self, error: &TransactionError) {
        self.failure.get_or_insert_with(|| error.clone());
    }
}

#[derive(Debug)]
pub(super) struct Session {
    subject: Coordinated,
    timeout: Duration,
    producer: Producer,
    stage: watch::Sender<Stage>,
}

/// The end of one transaction. It outlives its task, which starts over if its runtime ends.
struct Ending {
    session: Arc<Session>,
    identity: Identity,
    result: TransactionResult,
    contents: Contents,
    /// What has become of the records. The queues tell that only once.
    part: OnceLock<Part>,
    is_done: AtomicBool,
}

impl Ending {
    async fn run(self: Arc<Self>) {
        let session = &self.session;
        let stage = self.carry_out().await;
        debug!(transactional_id = session.id(), ?stage, "transaction ended");
        // Set before others can begin the next transaction.
        self.is_done.store(true, Ordering::Release);
        session.stage.send_replace(stage);
    }

    async fn carry_out(&self) -> Stage {
        let (session, contents) = (&self.session, &self.contents);
        let is_commit = self.result == TransactionResult::Commit;
        let is_repeated = self.part.get().is_some();
        if is_commit && contents.failure.is_none() && !is_repeated {
            session.producer.until_resolved().await;
        }
        let part = self.part.get_or_init(|| session.producer.end_transaction());
        let failure = is_commit.then(|| session.failure(part, contents)).flatten();
        if part.was_sent || contents.offsets_begun > 0 {
            let decided = session.decide(self.identity, self.result, failure, is_repeated);
            decided.await
        } else {
            // The coordinator does not know of this transaction.
            idle(self.identity, self.result, failure)
        }
    }
}

/// Tells those who wait for the end of the transaction if no runtime is left for its task.
impl Drop for Ending {
    fn drop(&mut self) {
        if !*self.is_done.get_mut() {
            let transactional_id = self.session.shared_id();
            let error = TransactionError::Abandoned { transactional_id };
            self.session.stage.send_replace(Stage::Over(error));
        }
    }
}

fn message(identity: Identity) -> ProducerIdentity {
    ProducerIdentity {
        producer_id: identity.id,
        producer_epoch: identity.epoch,
    }
}

fn identity(message: &ProducerIdentity) -> Identity {
    Identity {
        id: message.producer_id,
        epoch: message.producer_epoch,
    }
}

fn initialize(
    subject: &Coordinated,
    timeout: Duration,
    present: Option<Identity>,
) -> InitTransactionsRequest {
    InitTransactionsRequest {
        transactional_id: subject.id().to_string(),
        timeout_ms: crate::moment::millis(timeout),
        present: present.map(message),
    }
}

impl Session {
    pub(super) fn start(
        producer: ProducerBuilder,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Arc<Self>, TransactionError>> {
        Box::pin(async move {
            let id = producer.transactional_id.as_deref().unwrap_or_default();
            let subject = Coordinated::transaction(id);
            let request = || initialize(&subject, timeout, None);
            let response = producer.client.ask_coordinator(&subject, request, |_| None);
            let failed = |source| TransactionError::Coordinator {
                transactional_id: Arc::clone(subject.id()),
                source,
            };
            let response = response.await.map_err(failed)?;
            let idle = Idle {
                identity: identity(&response.identity),
                last: None,
            };
            Ok(Arc::new(Self {
                subject,
                timeout,
                producer: producer.build(),
                stage: watch::Sender::new(Stage::Idle(idle)),
            }))
        })
    }

    pub(super) fn id(&self) -> &str {
        self.subject.id()
    }

    pub(super) fn shared_id(&self) -> Arc<str> {
        Arc::clone(self.subject.id())
    }

    pub(super) const fn producer(&self) -> &Producer {
        &self.producer
    }

    pub(super) fn undelivered(&self, error: SendError) -> TransactionError {
        TransactionError::Undelivered {
            transactional_id: self.shared_id(),
            source: Box::new(error),
        }
    }

    pub(super) fn begin(&self, identity: Identity) {
        self.producer.begin_transaction(identity);
        self.stage.send_replace(Stage::Open(identity));
    }

    /// Waits until no transaction is open. If the result of the last one is not known, and there is no response for another
    /// request timeout, that is an error.
    pub(super) async fn ended(self: &Arc<Self>) -> Result<Idle, TransactionError> {
        let open = match &*self.stage.borrow() {
            Stage::Open(identity) => Some(*identity),
            _ => None,
        };
        if let Some(identity) = open {
            // The application has leaked the transaction: nobody else would end it.
            self.end(identity, TransactionResult::Abort, Contents::unknown());
        }
        let mut stage = self.stage.subscribe();
        let mut has_waited = false;
        loop {
            match &*stage.borrow_and_update() {
                Stage::Idle(idle) => return Ok(idle.clone()),
                Stage::Over(error) => return Err(error.clone()),
                Stage::Ending(Some(source)) if has_waited => {
                    return Err(TransactionError::InDoubt {
                        transactional_id: self.shared_id(),
                        source: source.clone(),
                    });
                }
                Stage::Ending(_) | Stage::Open(_) => {}
            }
            has_waited = true;
            // The sender is in `self`.
            let _ = stage.changed().await;
        }
    }

    /// Ends a transaction in the background.
    pub(super) fn end(
        self: &Arc<Self>,
        identity: Identity,
        result: TransactionResult,
        contents: Contents,
    ) {
        self.stage.send_replace(Stage::Ending(None));
        let ending = Arc::new(Ending {
            session: Arc::clone(self),
            identity,
            result,
            contents,
            part: OnceLock::new(),
            is_done: AtomicBool::new(false),
        });
        let client = &self.producer.core.client;
        client.spawn(move || Arc::clone(&ending).run());
    }

    /// Why a transaction cannot be committed.
    fn failure(&self, part: &Part, contents: &Contents) -> Option<TransactionError> {
        let is_in_doubt = contents.offsets_begun > contents.offsets_done;
        let undelivered = || part.failure.clone().map(|error| self.undelivered(error));
        let in_doubt = || {
            is_in_doubt.then(|| TransactionError::OffsetsInDoubt {
                transactional_id: self.shared_id(),
            })
        };
        let failure = contents.failure.clone();
        failure.or_else(undelivered).or_else(in_doubt)
    }

    /// Lets the coordinator decide on the result, and finds it out. `is_repeated`: an earlier task may have asked already.
    async fn decide(
        self: &Arc<Self>,
        present: Identity,
        wanted: TransactionResult,
        mut failure: Option<TransactionError>,
        is_repeated: bool,
    ) -> Stage {
        let mut result = match failure {
            Some(_) => TransactionResult::Abort,
            None => wanted,
        };
        loop {
            let request = || EndTransactionRequest {
                transactional_id: self.id().to_owned(),
                identity: message(present),
                result,
            };
            let (response, attempts) = self.ask(request).await;
            let source = match response {
                Ok(response) => {
                    return idle(identity(&response.identity), result, self.explain(failure));
                }
                Err(source) => source,
            };
            let is_commit = result == TransactionResult::Commit;
            match source.broker_code() {
                Some(ErrorCode::ProducerFenced) => {
                    return self.fenced(is_commit && (attempts > 1 || is_repeated));
                }
                Some(ErrorCode::TransactionAbortable) if is_commit => {
                    result = TransactionResult::Abort;
                    failure = Some(self.expired(source));
                }
                Some(ErrorCode::TransactionNotFound | ErrorCode::InvalidTransactionState) => {
                    let failure = failure.or_else(|| is_commit.then(|| self.expired(source)));
                    return self.start_again(present, failure).await;
                }
                _ => return self.refused(source),
            }
        }
    }

    /// Gets another identity. An open transaction is aborted.
    async fn start_again(
        self: &Arc<Self>,
        present: Identity,
        failure: Option<TransactionError>,
    ) -> Stage {
        let request = || initialize(&self.subject, self.timeout, Some(present));
        match self.ask(request).await.0 {
            Ok(response) => {
                let next = identity(&response.identity);
                idle(next, TransactionResult::Abort, failure)
            }
            Err(source) if source.broker_code() == Some(ErrorCode::ProducerFenced) => {
                self.fenced(false)
            }
            Err(source) => self.refused(source),
        }
    }

    /// Sends a request to the coordinator until there is a response. Also returns the number of attempts: all but the last one
    /// may have been carried out.
    async fn ask<R: Request>(
        self: &Arc<Self>,
        request: impl Fn() -> R,
    ) -> (Result<R::Response, RequestError>, u32) {
        let client = &self.producer.core.client;
        let begun = Instant::now();
        let mut attempts = 0;
        loop {
            let request = || {
                attempts += 1;
                request()
            };
            let response = client.ask_coordinator(&self.subject, request, |_| None);
            match response.await {
                Err(error) if error.is_retriable() && !self.is_forgotten(begun) => {
                    self.stage.send_replace(Stage::Ending(Some(error)));
                }
                response => return (response, attempts),
            }
        }
    }

    /// Whether nobody waits for the result any more, and the coordinator has aborted the transaction unless it is decided.
    fn is_forgotten(self: &Arc<Self>, begun: Instant) -> bool {
        Arc::strong_count(self) == 1 && begun.elapsed() > self.timeout
    }

    /// The coordinator still accepts this producer. So if brokers have refused it, the coordinator had aborted the
    /// transaction.
    fn explain(&self, failure: Option<TransactionError>) -> Option<TransactionError> {
        let failure = failure?;
        match failure.broker_code().filter(|code| has_ended(Some(*code))) {
            Some(code) if !matches!(failure, TransactionError::Expired { .. }) => {
                let message = failure.to_string();
                Some(self.expired(RequestError::Refused { code, message }))
            }
            _ => Some(failure),
        }
    }

    fn expired(&self, source: RequestError) -> TransactionError {
        TransactionError::Expired {
            transactional_id: self.shared_id(),
            source,
        }
    }

    fn fenced(&self, may_have_committed: bool) -> Stage {
        Stage::Over(TransactionError::Fenced {
            transactional_id: self.shared_id(),
            may_have_committed,
        })
    }

    fn refused(&self, source: RequestError) -> Stage {
        Stage::Over(TransactionError::Coordinator {
            transactional_id: self.shared_id(),
            source,
        })
    }
}

fn idle(next: Identity, result: TransactionResult, failure: Option<TransactionError>) -> Stage {
    let last = match (result, failure) {
        (TransactionResult::Commit, None) => Ended::Committed,
        (_, reason) => Ended::Aborted(reason),
    };
    Stage::Idle(Idle {
        identity: next,
        last: Some(last),
    })
}

impl Producer {
    /// Sends the following records in a transaction.
    fn begin_transaction(&self, identity: Identity) {
        let mut is_troubled = false;
        for partition in self.core.all_partitions() {
            let outside = {
                let mut queue = partition.queue.lock();
                is_troubled |= queue.troubled;
                queue.begin_transaction(identity)
            };
            self.core.finish(&partition, outside);
        }
        // For partitions that are new to the producer.
        self.core.identity.set(Some(identity));
        if is_troubled {
            // What they have waited for concerns the last transaction.
            self.core.periodic_work.wake();
        }
    }

    /// Gives up all records that are not acknowledged, and returns what has become of the transaction.
    fn end_transaction(&self) -> Part {
        self.core.identity.set(None);
        let mut whole = Part::default();
        for partition in self.core.all_partitions() {
            let (finished, part) = partition.queue.lock().end_transaction();
            // The application has aborted these records, or its commit fails.
            self.core.finish_quietly(&partition, finished);
            whole.was_sent |= part.was_sent;
            whole.failure = whole.failure.or(part.failure);
        }
        whole
    }
}
