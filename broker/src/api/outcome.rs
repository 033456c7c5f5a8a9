//! What a connection gets for a request, in either protocol.

use std::fmt;

use futures_util::future::BoxFuture;

use super::Response;
use crate::service::eventual::{Eventual, Pending};

/// How a request is answered.
pub(crate) enum Answer {
    /// At once.
    Now(Response),
    Later(Pending<Response>),
    /// Not at all (acks = 0).
    Never,
    /// With a last response, after which the connection is closed.
    Last(Response),
}

impl Answer {
    /// The answer when the work is done. Until then the request holds about this many bytes.
    pub(crate) fn later(
        work: impl Future<Output = Response> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        Self::Later(Pending::new(work, held_bytes))
    }

    /// The same answer, to a request that holds so many more bytes while it waits.
    pub(crate) fn holding(mut self, bytes: usize) -> Self {
        if let Self::Later(pending) = &mut self {
            pending.held_bytes += bytes;
        }
        self
    }

    /// Waits for the response. For a request that is in flight already, and so has reserved its memory.
    pub(crate) async fn into_response(self) -> Response {
        Eventual::from(self).wait(Response::closing).await
    }
}

impl From<Eventual<Response>> for Answer {
    fn from(response: Eventual<Response>) -> Self {
        match response {
            Eventual::Ready(response) => Self::Now(response),
            Eventual::Pending(pending) => Self::Later(pending),
        }
    }
}

impl From<Answer> for Eventual<Response> {
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Now(response) => Self::Ready(response),
            Answer::Later(pending) => Self::Pending(pending),
            Answer::Never => Self::Ready(Response::none()),
            Answer::Last(response) => Self::Ready(response.and_close()),
        }
    }
}

/// A request that fails on its worker pool ends its connection.
impl IntoFuture for Pending<Response> {
    type Output = Response;
    type IntoFuture = BoxFuture<'static, Response>;

    fn into_future(self) -> Self::IntoFuture {
        self.into_work(Response::closing)
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Now(_) => "Now",
            Self::Later(_) => "Later",
            Self::Never => "Never",
            Self::Last(_) => "Last",
        })
    }
}
