//! Release 0.3.0 has six operations as optional fields in the requests of other APIs. These are their *old forms*.
//!
//! A connection sends the old form to a broker that lacks the operation's own API. A broker converts an old form that it
//! receives before it checks any rights, so each operation has one rule, one name in the audit log and one handler.

use bytes::Bytes;

use crate::api::{Api, Request};
use crate::codec::{ApiVersion, DecodeError, Decoder};
use crate::frame::{decode_body, encode_request};
use crate::ids::{BrokerEpoch, CorrelationId, Offset};
use crate::messages as m;

/// The version that has the old form, in all six APIs. A lower one would drop the field, and ask for something else.
pub const SINCE: ApiVersion = ApiVersion(2);

/// A request that has an old form.
pub trait HasOldForm: Request {
    /// The request that can carry the operation.
    type Old: Request;

    /// The old form.
    fn to_old(&self) -> Self::Old;

    /// The operation that a request carries, if any.
    fn from_old(old: &Self::Old) -> Option<Self>;

    /// Why a request that carries the operation is invalid, if it is.
    fn fault(_old: &Self::Old) -> Option<&'static str> {
        None
    }

    /// The response for the sender of an old form.
    fn response_to_old(response: Self::Response) -> OldResponse<Self>;

    /// The result of the operation, unless the response lacks it.
    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response>;
}

type OldResponse<R> = <<R as HasOldForm>::Old as Request>::Response;
type Decoded<R> = Result<<R as Request>::Response, DecodeError>;

/// The sender's half of [`HasOldForm`] as a value, for code that sends any [`Request`].
#[derive(Debug)]
pub struct OldForm<R: Request> {
    /// The API that carries the operation.
    pub api: Api,
    /// Makes the frame of the old form.
    pub encode: fn(&R, ApiVersion, CorrelationId) -> Vec<Bytes>,
    /// Reads the body of the response to that frame.
    pub decode: fn(Decoder, ApiVersion) -> Decoded<R>,
}

impl<R: HasOldForm> OldForm<R> {
    pub(crate) const fn of<Old: Request>() -> Self {
        Self {
            api: Old::API,
            encode: encode::<R>,
            decode: decode::<R>,
        }
    }
}

fn encode<R: HasOldForm>(request: &R, version: ApiVersion, id: CorrelationId) -> Vec<Bytes> {
    encode_request(&request.to_old(), version, id)
}

fn decode<R: HasOldForm>(body: Decoder, version: ApiVersion) -> Decoded<R> {
    R::response_from_old(decode_body(body, version)?).ok_or(DecodeError::Invalid {
        what: "number of results",
        value: 0,
    })
}

impl HasOldForm for m::SetLogLevelRequest {
    type Old = m::ExtendedDescribeSettingsRequest;

    fn to_old(&self) -> Self::Old {
        m::ExtendedDescribeSettingsRequest {
            base: m::DescribeSettingsRequest { reserved: false },
            log_level: Some(m::LogLevelChange {
                filter: self.filter.clone(),
                duration_ms: self.duration_ms,
            }),
        }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        let change = old.log_level.clone()?;
        Some(Self::new(change.filter, change.duration_ms))
    }

    fn response_to_old(response: Self::Response) -> OldResponse<Self> {
        // The right to change the level does not include that to read the settings.
        let settings = Vec::new();
        m::ExtendedDescribeSettingsResponse {
            base: m::DescribeSettingsResponse { settings },
            log_level: Some(response.log_level),
        }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.log_level.map(m::SetLogLevelResponse::new)
    }
}

impl HasOldForm for m::PeekQueueRequest {
    type Old = m::ExtendedLeaseRequest;

    fn to_old(&self) -> Self::Old {
        let base = m::LeaseRequest {
            queue: self.queue.clone(),
            member_id: "peek".to_owned(),
            wait_ms_max: 0,
            records_max: 0,
            bytes_max: 0,
            partitions: Vec::new(),
        };
        let peek = Some(self.peek.clone());
        m::ExtendedLeaseRequest { base, peek }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        let peek = old.peek.clone()?;
        Some(Self::new(old.queue.clone(), peek))
    }

    fn fault(old: &Self::Old) -> Option<&'static str> {
        (old.records_max != 0 || !old.partitions.is_empty())
            .then_some("a peek leases nothing: records_max must be 0, and partitions must be empty")
    }

    fn response_to_old(response: Self::Response) -> OldResponse<Self> {
        let base = m::LeaseResponse {
            throttle_ms: 0,
            waited_ms: 0,
            lease_ms: 0,
            is_alone: false,
            partitions: Vec::new(),
        };
        let peeked = Some(response.peeked);
        m::ExtendedLeaseResponse { base, peeked }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.peeked.map(m::PeekQueueResponse::new)
    }
}

impl HasOldForm for m::FlushTierRequest {
    type Old = m::ExtendedCheckTierRequest;

    fn to_old(&self) -> Self::Old {
        let base = m::CheckTierRequest {
            topic_id: self.topic_id,
            partition: self.partition,
            from: Offset::MAX,
            deep: false,
            action: m::TierAction::Check,
        };
        let flush = Some(m::PartitionFlush { end: self.end });
        m::ExtendedCheckTierRequest { base, flush }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        let end = old.flush.as_ref()?.end;
        Some(Self::new(old.topic_id, old.partition, end))
    }

    fn response_to_old(response: Self::Response) -> OldResponse<Self> {
        let base = m::CheckTierResponse {
            objects: 0,
            bytes: 0,
            faults: Vec::new(),
            next: None,
        };
        let flush = Some(response.progress);
        m::ExtendedCheckTierResponse { base, flush }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.flush.map(m::FlushTierResponse::new)
    }
}

impl HasOldForm for m::SaveCatalogRequest {
    type Old = m::ExtendedRecoverTierRequest;

    fn to_old(&self) -> Self::Old {
        m::ExtendedRecoverTierRequest {
            base: m::RecoverTierRequest {
                step: m::RecoveryStep::List,
                name: "owners/".to_owned(),
                position: 0,
                length: 0,
            },
            save_within_ms: Some(self.wait_ms_max),
        }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        old.save_within_ms.map(Self::new)
    }

    fn response_to_old(response: Self::Response) -> OldResponse<Self> {
        let base = m::RecoverTierResponse {
            objects: Vec::new(),
            bytes: None,
        };
        let catalog_time = Some(response.catalog_time);
        m::ExtendedRecoverTierResponse { base, catalog_time }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.catalog_time.map(m::SaveCatalogResponse::new)
    }
}

impl HasOldForm for m::RemindQueueRequest {
    type Old = m::ExtendedStoreQueueRequest;

    fn to_old(&self) -> Self::Old {
        let Self { queue, load } = self.clone();
        let partitions = Vec::new();
        m::ExtendedStoreQueueRequest {
            base: m::StoreQueueRequest { queue, partitions },
            reminder: Some(m::QueueReminder { load }),
        }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        let load = old.reminder.as_ref()?.load.clone();
        let queue = old.queue.clone();
        Some(Self { queue, load })
    }

    fn fault(old: &Self::Old) -> Option<&'static str> {
        (!old.partitions.is_empty())
            .then_some("a reminder stores nothing: partitions must be empty")
    }

    fn response_to_old(_: Self::Response) -> OldResponse<Self> {
        m::ExtendedStoreQueueResponse {
            base: m::StoreQueueResponse {
                definition: None,
                partitions: Vec::new(),
            },
            is_reminded: true,
        }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.is_reminded
            .then_some(m::RemindQueueResponse { reserved: false })
    }
}

impl HasOldForm for m::ProbeLinkRequest {
    type Old = m::ExtendedWitnessRequest;

    fn to_old(&self) -> Self::Old {
        // Beside a probe, the receiver reads only `from`.
        let base = m::WitnessRequest {
            from: self.from,
            subject: self.from,
            subject_epoch: BrokerEpoch::ZERO,
            timeout_ms: 0,
            session_ms: 0,
            metadata_index: 0,
        };
        let probe = Some(self.probe.clone());
        m::ExtendedWitnessRequest { base, probe }
    }

    fn from_old(old: &Self::Old) -> Option<Self> {
        let (from, probe) = (old.from, old.probe.clone()?);
        Some(Self { from, probe })
    }

    fn response_to_old(response: Self::Response) -> OldResponse<Self> {
        let base = m::WitnessResponse {
            broker_epoch: BrokerEpoch::ZERO,
            agrees: false,
        };
        let probe = Some(response.probe);
        m::ExtendedWitnessResponse { base, probe }
    }

    fn response_from_old(old: OldResponse<Self>) -> Option<Self::Response> {
        old.probe.map(|probe| m::ProbeLinkResponse { probe })
    }
}
