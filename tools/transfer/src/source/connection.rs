//! A connection to a broker of the Kafka cluster, with or without TLS.

use std::fmt::Debug;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use highwater_client::names;
use highwater_kafka::api::{Request, encode_request};
use highwater_kafka::client::{frame_length, response_to};
use highwater_kafka::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use highwater_security::tls::{ClientTls, explain};
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Problem;
use crate::exit::{Exit, Failure};

/// Memory that is reserved for a response before it arrives.
const RESERVED_BYTES_MAX: usize = 32 << 20;

trait Stream: AsyncRead + AsyncWrite + Debug + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Debug + Unpin + Send> Stream for T {}

async fn dial(
    address: &str,
    tls: Option<&ClientTls>,
    retry_timeout: Duration,
) -> io::Result<Box<dyn Stream>> {
    let stream = names::connect(address, retry_timeout).await?;
    // Without it, the only effect is a delay.
    let _ = stream.set_nodelay(true);
    let Some(tls) = tls else {
        return Ok(Box::new(stream));
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let connecting =
        TlsConnector::from(tls.config()).connect(host.map_err(io::Error::other)?, stream);
    let stream = timeout(retry_timeout, connecting).await;
    let stream = stream.map_err(|_| io::Error::other("no response"))??;
    Ok(Box::new(stream))
}

fn not_trusted(address: &str, refused: &rustls::Error) -> Failure {
    let (reason, hint) = match refused {
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        }) if presented.is_empty() => (
            "its certificate has no subject alternative name, and a common name is not accepted"
                .to_owned(),
            "give the broker a certificate whose subjectAltName has its host name, or use a listener without TLS",
        ),
        _ => (
            explain(refused),
            "--from-trust names the authorities of the Kafka cluster",
        ),
    };
    let message = format!("cannot connect to {address}: {reason}");
    Failure::new(Exit::Denied, "SourceNotTrusted", message).hint(hint)
}

/// A connection to a Kafka broker, with one request at a time.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) address: String,
    stream: Box<dyn Stream>,
    retry_timeout: Duration,
    requests: i32,
    offered: ApiVersionsResponse,
}

impl Connection {
    pub(crate) async fn open(
        address: &str,
        tls: Option<&ClientTls>,
        retry_timeout: Duration,
    ) -> Result<Self, Problem> {
        let opened = dial(address, tls, retry_timeout).await;
        let stream = opened.map_err(|error| {
            let of_tls = error.get_ref().and_then(|inner| inner.downcast_ref());
            match of_tls {
                Some(refused @ rustls::Error::InvalidCertificate(_)) => {
                    Problem::Final(not_trusted(address, refused))
                }
                _ => Problem::Passing(format!("cannot connect to {address}: {error}")),
            }
        })?;
        Ok(Self {
            address: address.to_owned(),
            stream,
            retry_timeout,
            requests: 0,
            offered: ApiVersionsResponse::default(),
        })
    }

    pub(super) async fn learn_versions(&mut self) -> Result<(), Problem> {
        self.offered = self.ask(&ApiVersionsRequest::default(), 0).await?;
        Ok(())
    }

    pub(crate) fn supports<R: Request>(&self, version: i16) -> bool {
        let mut apis = self.offered.api_keys.iter();
        apis.any(|api| api.api_key == R::KEY.number() && api.max_version >= version)
    }

    pub(crate) async fn ask<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Problem> {
        self.ask_within(request, version, self.retry_timeout).await
    }

    /// After an error or a cancellation, the connection is useless.
    pub(crate) async fn ask_within<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        limit: Duration,
    ) -> Result<R::Response, Problem> {
        self.requests += 1;
        let frame = encode_request(request, version, self.requests, "highwater-import").concat();
        let response = timeout(limit, self.exchange(&frame)).await;
        let failed = |reason: String| Problem::Passing(format!("{}: {reason}", self.address));
        let response = response
            .map_err(|_| failed("no response".to_owned()))?
            .map_err(|error| failed(error.to_string()))?;
        response_to::<R>(self.requests, response, version)
            .map_err(|error| failed(error.to_string()))
    }

    async fn exchange(&mut self, frame: &[u8]) -> io::Result<Bytes> {
        self.stream.write_all(frame).await?;
        self.stream.flush().await?;
        let length = frame_length(self.stream.read_u32().await?)?;
        let mut response = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
        let mut read = (&mut self.stream).take(length as u64);
        read.read_to_end(&mut response).await?;
        if response.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(response.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tls_error_for_a_certificate_without_subject_alt_names_includes_a_hint() {
        let error = rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected: ServerName::try_from("kafka-1").unwrap(),
            presented: Vec::new(),
        });
        let failure = not_trusted("kafka-1:9093", &error);
        assert!(failure.message.contains("common name"), "{failure}");
        assert!(failure.hint.unwrap().contains("subjectAltName"));
    }
}
