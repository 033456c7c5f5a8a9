//! Finishes changes whose response was lost, for example because the controller has died.
//!
//! A second deletion is refused because the first one has worked, and also if there never was anything to delete. So such a
//! call first looks at what exists. Without that knowledge it repeats nothing, and its error says that the outcome is unknown.

use std::time::Duration;

use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::TopicMetadata;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Admin;
use crate::error::AdminError;
use crate::metadata::Metadata;
use crate::runtimes::need_runtime;

/// Time limit for the look before a change.
const GLANCE_MAX: Duration = Duration::from_secs(2);

/// Whether a change is sent again when its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repetition {
    /// No, because the response could not be interpreted.
    Forbidden,
    /// Yes, and it is accepted again.
    Accepted,
    /// Yes, and this error shows that an earlier attempt has made the change.
    RefusedWith(ErrorCode),
}

impl Repetition {
    /// [`Self::RefusedWith`], if it is known that the first attempt cannot meet this error.
    pub(super) fn if_known(is_known: bool, code: ErrorCode) -> Self {
        if is_known {
            Self::RefusedWith(code)
        } else {
            Self::Forbidden
        }
    }
}

/// Whether the failure of a repeated change says nothing about the earlier attempt. That attempt may also have taken away the
/// caller's own password or permissions. `code` is the broker's, if one has answered.
pub(crate) fn leaves_doubt(code: Option<ErrorCode>) -> bool {
    code.is_none_or(|code| {
        code.is_retriable()
            || matches!(
                code,
                ErrorCode::AuthenticationRequired
                    | ErrorCode::AuthenticationFailed
                    | ErrorCode::NotAuthorized
            )
    })
}

/// Reads once and briefly. A change does not depend on it, because it needs neither permission to read nor a broker
/// that has recovered.
pub(super) async fn glance<R: Request>(admin: &Admin, request: &R) -> Option<R::Response> {
    need_runtime().ok()?;
    let limit = GLANCE_MAX.min(admin.core().request_timeout / 2);
    let connecting = timeout(limit, admin.core().brokers.any(&[]));
    let connection = connecting.await.ok()?.ok()?;
    connection.call(request, limit).await.ok()
}

/// A topic or its absence, as a broker sees it that is in touch with a controller.
pub(super) async fn glance_at_topic(admin: &Admin, name: &str) -> Option<TopicMetadata> {
    let response = glance(admin, &Metadata::request(name)).await?;
    response.controller.and(response.topics.into_iter().next())
}

/// Retries a change until its outcome is known or the request times out. The argument of `attempt` says whether
/// an earlier attempt may have made the change. Returns `None` if an error has shown that it has.
pub(super) async fn until_certain<T, F>(
    admin: &Admin,
    repetition: Repetition,
    attempt: impl Fn(bool) -> F,
) -> Result<Option<T>, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let deadline = Instant::now() + admin.core().request_timeout;
    let is_lost = |error: &AdminError| error.may_have_committed() && error.is_retriable();
    let doubt = match attempt(false).await {
        Err(error) if repetition != Repetition::Forbidden && is_lost(&error) => error,
        result => return result.map(Some),
    };
    let mut failures = 0;
    loop {
        failures += 1;
        let pause = admin.core().backoff.wait(failures);
        if Instant::now() + pause >= deadline {
            return Err(doubt);
        }
        sleep(pause).await;
        let error = match timeout_at(deadline, attempt(true)).await {
            Ok(Ok(value)) => return Ok(Some(value)),
            Ok(Err(error)) => error,
            Err(_) => return Err(doubt),
        };
        let code = error.broker_code();
        if code.map(Repetition::RefusedWith) == Some(repetition) {
            return Ok(None);
        }
        if !is_lost(&error) {
            return Err(if leaves_doubt(code) { doubt } else { error });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_decision_about_a_repeated_change_ends_the_doubt_about_it() {
        assert!(leaves_doubt(None));
        assert!(leaves_doubt(Some(ErrorCode::NotController)));
        assert!(leaves_doubt(Some(ErrorCode::AuthenticationFailed)));
        assert!(!leaves_doubt(Some(ErrorCode::InvalidConfig)));
    }
}
