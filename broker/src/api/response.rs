//! A response frame, and the memory that it holds until the client has read it.
//!
//! A connection sends only values of this type, so every response is accounted for.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::encode_error_response;
use highwater_protocol::ids::CorrelationId;
use highwater_storage::FileRange;

use crate::service::eventual::Eventual;
use crate::service::fetch::Transfer;
use crate::telemetry::metrics::Delivery;

/// Memory overhead of a slice.
const SLICE_BYTES: usize = 64;

/// The place of the correlation id in a frame of Kafka's protocol: behind the length.
const KAFKA_CORRELATION_ID: Range<usize> = 4..8;

/// One response frame.
#[derive(Debug, Clone)]
pub(crate) struct Response {
    slices: Vec<Bytes>,
    /// The places of some of the slices in their files, in the same order.
    files: Vec<FileRange>,
    held: usize,
    /// Set if the request may be repeated, so that "try again later" can replace the response.
    repeatable: Option<Repeatable>,
    /// See [`Transfer::shareable`].
    shareable: Option<Delivery>,
    /// Whether the connection ends with it.
    pub(crate) closes: bool,
}

/// A request that its client may repeat.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Repeatable {
    Native(CorrelationId),
    KafkaFetch {
        version: i16,
        correlation_id: i32,
        /// Makes the replacement from the two.
        throttled: fn(i16, i32) -> Response,
    },
}

impl Response {
    /// A response that must reach the client.
    pub(crate) fn new(slices: Vec<Bytes>) -> Self {
        let held = slices.iter().map(|slice| slice.len() + SLICE_BYTES).sum();
        Self {
            slices,
            files: Vec::new(),
            held,
            repeatable: None,
            shareable: None,
            closes: false,
        }
    }

    /// No response, for requests that have none.
    pub(crate) const fn none() -> Self {
        Self {
            slices: Vec::new(),
            files: Vec::new(),
            held: 0,
            repeatable: None,
            shareable: None,
            closes: false,
        }
    }

    /// Whether there is nothing to send.
    pub(crate) const fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Ends the connection, after the responses before it.
    pub(crate) const fn closing() -> Self {
        Self {
            slices: Vec::new(),
            files: Vec::new(),
            held: 0,
            repeatable: None,
            shareable: None,
            closes: true,
        }
    }

    /// The same response as the last one of its connection.
    pub(crate) const fn and_close(mut self) -> Self {
        self.closes = true;
        self
    }

    /// The same response, to a request that can be repeated.
    pub(crate) const fn repeatable(mut self, request: Repeatable) -> Self {
        self.repeatable = Some(request);
        self
    }

    /// The response to a request that failed as a whole.
    pub(crate) fn error(code: ErrorCode, message: &str, correlation: CorrelationId) -> Self {
        Self::new(encode_error_response(code, message, correlation))
    }

    /// The same response, with the records of a fetch in it. Mapped ones are not accounted for, because the kernel can reclaim
    /// their memory. A range of a file without a slice is ignored, and so are all later ones.
    pub(crate) fn with_transfer(mut self, transfer: Transfer) -> Self {
        self.held = self.held.saturating_sub(transfer.mapped_bytes);
        self.files = transfer.files;
        self.shareable = transfer.shareable;
        self
    }

    /// What each copy adds to the metrics. `None` unless the response may also answer identical fetches that wait.
    pub(crate) const fn delivery(&self) -> Option<Delivery> {
        self.shareable
    }

    /// The response to a fetch with Kafka's protocol, with another correlation id. Only the first slice is copied, which has
    /// no mapped records. `None` for other responses.
    pub(crate) fn for_other_fetch(&self, correlation_id: i32) -> Option<Self> {
        let Repeatable::KafkaFetch {
            version, throttled, ..
        } = self.repeatable?
        else {
            return None;
        };
        let (first, rest) = self.slices.split_first()?;
        let mut head = first.to_vec();
        head.get_mut(KAFKA_CORRELATION_ID)?
            .copy_from_slice(&correlation_id.to_be_bytes());
        let slices = std::iter::once(Bytes::from(head)).chain(rest.iter().cloned());
        Some(Self {
            slices: slices.collect(),
            files: self.files.clone(),
            repeatable: Some(Repeatable::KafkaFetch {
                version,
                correlation_id,
                throttled,
            }),
            ..*self
        })
    }

    /// Bytes of memory that the response holds until it is sent.
    pub(crate) fn held(&self) -> usize {
        self.held
    }

    /// The replacement when no memory is left for this response. `None` if the request made a
    /// change, because the client must learn the outcome.
    pub(crate) fn busy_instead(&self) -> Option<Self> {
        let message =
            "the broker has not enough memory for a response of this size; try again later";
        self.repeatable.map(|request| match request {
            Repeatable::Native(correlation) => Self::error(ErrorCode::Busy, message, correlation),
            Repeatable::KafkaFetch {
                version,
                correlation_id,
                throttled,
            } => throttled(version, correlation_id),
        })
    }

    /// The bytes to send, in order.
    pub(crate) fn into_slices(self) -> Vec<Bytes> {
        self.slices
    }

    /// The bytes to send, in order, each slice with its place in a file if that is known.
    pub(crate) fn into_pieces(self) -> impl Iterator<Item = (Bytes, Option<FileRange>)> {
        let mut files = self.files.into_iter().peekable();
        self.slices.into_iter().map(move |slice| {
            // The same address and length: the encoder shares records, and does not copy them.
            let is_same = |file: &FileRange| std::ptr::eq(file.mapped(), &slice[..]);
            let file = files.next_if(is_same);
            (slice, file)
        })
    }
}

/// A request that fails on its worker pool ends its connection.
impl IntoFuture for Eventual<Response> {
    type Output = Response;
    type IntoFuture = BoxFuture<'static, Response>;

    fn into_future(self) -> Self::IntoFuture {
        self.into_work(Response::closing)
    }
}
