//! The requests of a connection that are answered later, and the memory that they hold.

use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};

use crate::api::Response;

type Work = Pin<Box<dyn Future<Output = Response> + Send>>;

/// See the module.
pub(super) struct InFlight {
    /// A request that has no other beside it, as most have. It is polled directly, because a set of futures costs it an
    /// allocation and another turn of the task.
    only: Option<Request>,
    /// Empty while there is [`Self::only`].
    several: Several,
}

enum Several {
    /// Each response is sent when it is ready.
    Unordered(FuturesUnordered<Request>),
    /// Responses are sent in the order of the requests, as Kafka's clients expect it.
    Ordered(FuturesOrdered<Request>),
}

struct Request {
    work: Work,
    bytes: usize,
}

impl Future for Request {
    type Output = (Response, usize);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let bytes = self.bytes;
        let polled = self.work.as_mut().poll(context);
        polled.map(|response| (response, bytes))
    }
}

impl InFlight {
    pub(super) fn new(is_ordered: bool) -> Self {
        let several = if is_ordered {
            Several::Ordered(FuturesOrdered::new())
        } else {
            Several::Unordered(FuturesUnordered::new())
        };
        Self {
            only: None,
            several,
        }
    }

    pub(super) fn len(&self) -> usize {
        match &self.several {
            _ if self.only.is_some() => 1,
            Several::Unordered(requests) => requests.len(),
            Several::Ordered(requests) => requests.len(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a request that holds so many bytes.
    pub(super) fn push(&mut self, work: Work, bytes: usize) {
        let request = Request { work, bytes };
        if self.is_empty() {
            self.only = Some(request);
            return;
        }
        let added = self.only.take().into_iter().chain([request]);
        match &mut self.several {
            Several::Unordered(requests) => requests.extend(added),
            Several::Ordered(requests) => requests.extend(added),
        }
    }

    /// Returns a response that can be sent at once, or puts it behind those that must be sent first.
    pub(super) fn after_others(&mut self, response: Response) -> Option<Response> {
        if matches!(self.several, Several::Ordered(_)) && !self.is_empty() {
            let held = response.held();
            self.push(Box::pin(ready(response)), held);
            return None;
        }
        Some(response)
    }

    /// The next response that can be sent, and the bytes that its request has held. `None` if there is no request.
    ///
    /// Cancel safety: no response is lost.
    pub(super) async fn next(&mut self) -> Option<(Response, usize)> {
        if let Some(only) = &mut self.only {
            let finished = only.await;
            self.only = None;
            return Some(finished);
        }
        match &mut self.several {
            Several::Unordered(requests) => requests.next().await,
            Several::Ordered(requests) => requests.next().await,
        }
    }

    /// Like [`Self::next`], if a response is ready now. No request wakes the task until [`Self::next`] is polled again.
    pub(super) fn try_next(&mut self) -> Option<(Response, usize)> {
        if self.is_empty() {
            return None;
        }
        self.next().now_or_never().flatten()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn try_next_returns_ready_responses_without_waiting_for_pending_ones() {
        for (is_ordered, at_once) in [(true, vec![1, 2]), (false, vec![1, 2, 4])] {
            let mut in_flight = InFlight::new(is_ordered);
            let (finish, finished) = oneshot::channel::<()>();
            in_flight.push(Box::pin(ready(Response::none())), 1);
            in_flight.push(Box::pin(ready(Response::none())), 2);
            in_flight.push(Box::pin(finished.map(|_| Response::none())), 3);
            in_flight.push(Box::pin(ready(Response::none())), 4);
            let taken = std::iter::from_fn(|| in_flight.try_next());
            assert_eq!(taken.map(|(_, bytes)| bytes).collect::<Vec<_>>(), at_once);
            tokio::spawn(async move { drop(finish) });
            assert_eq!(in_flight.next().await.unwrap().1, 3);
        }
    }
}
