//! What exists only for the programs and brokers of earlier releases.

use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::api_key::ApiKey;
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::ids::CorrelationId;
use highwater_protocol::old_forms;

use crate::connection::Connection;
use crate::dialer::Greeting;
use crate::error::{CallFault, RequestError};

impl Connection {
    /// [`Self::api_version`] for an [`ApiKey`].
    #[must_use]
    pub fn version_of(&self, api: ApiKey) -> Option<ApiVersion> {
        self.api_version(api.api())
    }
}

/// The frame of a request's old form, with its API and version, if it has one that the broker understands.
pub(crate) fn encode_old_form<R: Request>(
    greeting: &Greeting,
    request: &R,
    correlation: CorrelationId,
) -> Option<(Api, ApiVersion, Vec<Bytes>)> {
    let old = R::OLD_FORM?;
    let version = greeting.version_of(old.api);
    let version = version.filter(|version| *version >= old_forms::SINCE)?;
    Some((
        old.api,
        version,
        (old.encode)(request, version, correlation),
    ))
}

impl RequestError {
    /// The error of a request, in the variant that released programs expect for its API.
    #[doc(hidden)]
    #[must_use]
    pub fn of_call(address: Arc<str>, api: Api, fault: CallFault) -> Self {
        match (key_in_errors(api), fault) {
            (None, fault) => Self::Call {
                address,
                api,
                fault,
            },
            (Some(api), CallFault::NotSent(after)) => Self::NotSent {
                address,
                api,
                after,
            },
            (Some(api), CallFault::TimedOut(after)) => Self::TimedOut {
                address,
                api,
                after,
            },
            (Some(api), CallFault::MalformedAnswer(source)) => Self::MalformedAnswer {
                address,
                api,
                source,
            },
            (Some(api), CallFault::NoCommonVersion) => Self::NoCommonVersion { address, api },
        }
    }
}

/// Released methods of the client send four of the later APIs. Their callers match the errors of the old forms.
const fn key_in_errors(api: Api) -> Option<ApiKey> {
    match api {
        Api::SetLogLevel => Some(ApiKey::DescribeSettings),
        Api::PeekQueue => Some(ApiKey::Lease),
        Api::FlushTier => Some(ApiKey::CheckTier),
        Api::SaveCatalog => Some(ApiKey::RecoverTier),
        _ => ApiKey::from_code(api.code()),
    }
}
