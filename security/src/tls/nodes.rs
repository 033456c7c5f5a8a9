//! The check of a node's certificate. It is the same for the broker that connects and the one that accepts: signed by an
//! authority of nodes, in force, not revoked, and of the same domain. Host names do not count: addresses change, nodes do not.

use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::facts::public_key;
use super::{Facts, delegate_signatures, rejection};

#[derive(Debug)]
pub(super) struct NodeVerifier {
    /// Checks everything but the name.
    pub(super) chains: Arc<dyn ClientCertVerifier>,
    pub(super) domain: String,
    /// The keys of the authorities of users. One of them may have been signed by an authority of nodes.
    pub(super) user_keys: Vec<Vec<u8>>,
}

impl NodeVerifier {
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<NodeId, Error> {
        self.chains
            .verify_client_cert(certificate, intermediates, now)?;
        let is_for_nodes = |der: &CertificateDer<'_>| {
            public_key(der).is_some_and(|key| !self.user_keys.contains(&key))
        };
        if !intermediates.iter().all(is_for_nodes) {
            let reason = "the certificate is signed by an authority of users";
            return Err(rejection(reason.to_owned()));
        }
        match Facts::of(certificate).and_then(|facts| facts.node()) {
            Some(name) if name.domain == self.domain => Ok(name.node),
            Some(name) => Err(rejection(format!(
                "the certificate belongs to the security domain {:?}, not to {:?}",
                name.domain, self.domain
            ))),
            None => Err(rejection("the certificate names no node".to_owned())),
        }
    }
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    delegate_signatures!();
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    delegate_signatures!();
}
