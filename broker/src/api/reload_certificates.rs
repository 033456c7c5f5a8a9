//! ReloadCertificates: reads the certificate files now.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::{ReloadCertificatesRequest, ReloadCertificatesResponse};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::{Call, Handle};
use crate::auth::certificates::{CertificateError, Certificates};
use crate::resources::spawn;
use crate::service::eventual::Eventual;

impl Handle for ReloadCertificatesRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let certificates = call.shared.security.certificates.clone();
        let lock = std::sync::Arc::clone(&call.peer.disk_lock);
        call.later(async move {
            // One connection occupies one thread at most.
            let _guard = lock.lock().await;
            let reloaded = spawn::blocking(move || reload(certificates.as_deref()));
            match reloaded.await {
                Ok(reloaded) => reloaded.map_err(|error| {
                    ApiError::new(ErrorCode::PreconditionFailed, error.to_string())
                }),
                Err(error) => Err(ApiError::new(ErrorCode::Internal, error.to_string())),
            }
        })
    }
}

fn reload(
    certificates: Option<&Certificates>,
) -> Result<ReloadCertificatesResponse, CertificateError> {
    let certificates = certificates.ok_or(CertificateError::Off)?;
    let changed = certificates.reload()?;
    let set = certificates.in_force();
    let seconds = set.tls.expiries.iter().map(|expiry| expiry.at).min();
    let expires = Timestamp::from_millis(seconds.unwrap_or(0).saturating_mul(1000));
    Ok(ReloadCertificatesResponse { changed, expires })
}
