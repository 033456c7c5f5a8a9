//! A client inside a broker trusts that broker's certificate, regardless of its issuer and its host names.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::delegate_signatures;

/// Accepts one certificate as it is, and checks all others as usual. The server must prove that it has the key in both cases.
#[derive(Debug)]
pub(super) struct Pinned {
    pub(super) certificate: CertificateDer<'static>,
    pub(super) chains: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if *first == self.certificate {
            return Ok(ServerCertVerified::assertion());
        }
        self.chains.verify_server_cert(first, rest, name, ocsp, now)
    }

    delegate_signatures!();
}
