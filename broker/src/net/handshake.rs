//! TLS for a connection that this broker has accepted. The caller limits its time.
//!
//! A handshake costs as much as hundreds of requests, and strangers can ask for one. So each thread starts only so many in a
//! second. A limit on the handshakes in progress would let a few slow strangers block all clients; there is one only for each
//! address (`connection_limits.rs`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::encode_error_response;
use highwater_protocol::ids::CorrelationId;
use highwater_security::tls::FIRST_BYTE;
use highwater_transport::ConnectionStage;
use highwater_transport::tls_failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::auth::certificates::{Certificates, Credential};

/// Average time between the starts of two handshakes on one thread and for one kind of listener, and the number that may start
/// at once. One with the keys of `security init` takes about a quarter of this time.
const INTERVAL: Duration = Duration::from_millis(1);
const BURST: u32 = 32;

/// Time for the other end to read the last bytes before the socket is closed.
const LINGER_MAX: Duration = Duration::from_millis(200);

thread_local! {
    /// The next turn for each [`Port`], so that clients cannot delay brokers.
    static TURNS: [Arc<Mutex<Option<Instant>>>; 3] = Default::default();
}

/// The kind of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Clients,
    Brokers,
    Admin,
}

/// The reason why there is no TLS connection.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The other end is gone.
    Lost,
    /// TLS has failed, for a reason that an operator wants to know.
    Refused(String),
}

/// Waits for the first byte, and leaves it in the socket. `reach` learns which stage the connection has reached.
pub(crate) async fn begins_with_tls(
    stream: &TcpStream,
    reach: impl Fn(ConnectionStage),
) -> io::Result<bool> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let is_tls = first[0] == FIRST_BYTE;
    reach(if is_tls {
        ConnectionStage::Handshake
    } else {
        ConnectionStage::Plain
    });
    Ok(is_tls)
}

/// Completes the handshake. Returns the certificate of the other end too, if it has shown one.
pub(crate) async fn accept(
    certificates: &Certificates,
    stream: TcpStream,
    port: Port,
) -> Result<(TlsStream<TcpStream>, Option<Credential>), Failure> {
    take_turn(&TURNS.with(|turns| Arc::clone(&turns[port as usize]))).await;
    let set = certificates.in_force();
    let config = Arc::clone(match port {
        Port::Clients => &set.tls.for_clients,
        Port::Brokers => &set.tls.for_brokers,
        Port::Admin => &set.tls.for_admin,
    });
    let refused = |reason| {
        certificates.metrics.handshake_failures.inc();
        Failure::Refused(format!("TLS has failed: {reason}"))
    };
    let accepting = TlsAcceptor::from(config).accept(stream);
    let stream = match accepting.into_fallible().await {
        Ok(stream) => stream,
        Err((error, mut stream)) => {
            let failure = tls_failure(&error).map_or(Failure::Lost, refused);
            linger(&mut stream).await;
            return Err(failure);
        }
    };
    let chain = stream.get_ref().1.peer_certificates();
    let credential = chain.map(|chain| Credential::of(chain, port == Port::Brokers, &set));
    Ok((stream, credential.transpose().map_err(refused)?))
}

/// Waits in the order of arrival. Nothing is reserved ahead: a connection that is closed while it waits delays no other, so
/// the wait is bounded by the connections that a listener keeps open.
async fn take_turn(next: &Mutex<Option<Instant>>) {
    let mut next = next.lock().await;
    let now = Instant::now();
    let earliest = now.checked_sub(INTERVAL * (BURST - 1)).unwrap_or(now);
    let turn = next.map_or(earliest, |next| next.max(earliest));
    if turn > now {
        sleep_until(turn).await;
    }
    *next = Some(turn + INTERVAL);
}

/// Tells a client of Highwater's own protocol that it has to use TLS, and ends the connection.
pub(crate) async fn refuse_plain_text(mut stream: TcpStream, port: Port) {
    let message = match port {
        Port::Brokers => "this port is for brokers, and needs TLS with the certificate of a node",
        Port::Clients | Port::Admin => "this port needs TLS, but the client has sent plain text",
    };
    let code = ErrorCode::AuthenticationRequired;
    let frame = encode_error_response(code, message, CorrelationId::ZERO);
    if stream.write_all(&frame.concat()).await.is_ok() {
        linger(&mut stream).await;
    }
}

/// Tells a client of Highwater's own protocol why its certificate is refused although TLS has accepted it, and ends the connection.
pub(crate) async fn refuse_certificate(mut stream: TlsStream<TcpStream>, reason: &str) {
    let code = ErrorCode::AuthenticationFailed;
    let frame = encode_error_response(code, reason, CorrelationId::ZERO);
    if stream.write_all(&frame.concat()).await.is_ok() && stream.flush().await.is_ok() {
        linger(stream.get_mut().0).await;
    }
}

/// Closes our side and reads for another moment. Closing a socket with unread bytes resets the
/// connection, and the client could lose the last responses.
pub(crate) async fn linger(stream: &mut TcpStream) {
    let close = async {
        stream.shutdown().await?;
        let mut rest = [0; 4096];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection is closed in any case.
    let _ = tokio::time::timeout(LINGER_MAX, close).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_tls_handshake_rate_limit_does_not_count_clients_that_stopped_waiting() {
        let (next, began) = (Mutex::new(None), Instant::now());
        for _ in 0..BURST + 100 {
            take_turn(&next).await;
        }
        assert!(began.elapsed() >= INTERVAL * 100);
        for _ in 0..10_000 {
            futures_util::FutureExt::now_or_never(take_turn(&next));
        }
        tokio::task::yield_now().await;
        let began = Instant::now();
        take_turn(&next).await;
        assert!(began.elapsed() <= INTERVAL * 3);
    }
}
