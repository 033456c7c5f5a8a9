//! The HTTP client for admin endpoints.

use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;

use hyper::Request;
use hyper::body::Body as _;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::exit::{Exit, Failure};

/// Sends one request to `host:port` over a new connection. Returns the status, and the body up to `bytes_max`.
pub async fn get(address: &str, path: &str, bytes_max: usize) -> Result<(u16, String), Failure> {
    let failed = |error: &dyn Error| {
        let message = format!("cannot ask {address}: {error}");
        Failure::new(Exit::Error, "ConnectFailed", message)
            .hint("is a broker running there, with its admin endpoint on?")
    };
    let unreadable = |error: hyper::Error| match error.source() {
        Some(cause) if cause.is::<std::io::Error>() => failed(cause),
        _ => {
            let message = format!("{address} does not respond with HTTP");
            Failure::new(Exit::Error, "BadAnswer", message)
        }
    };
    let stream = TcpStream::connect(address).await;
    let stream = stream.map_err(|error| failed(&error))?;
    let request = Request::get(path)
        .header(HOST, address)
        .header(CONNECTION, "close")
        .body(String::new())
        .map_err(|error| failed(&error))?;
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(unreadable)?;
    // It ends when the request is dropped, and its errors are also those of the request.
    tokio::spawn(connection);
    let response = sender.send_request(request).await.map_err(unreadable)?;
    let status = response.status().as_u16();
    let mut frames = pin!(response.into_body());
    let mut body = Vec::new();
    while body.len() < bytes_max
        && let Some(frame) = poll_fn(|context| frames.as_mut().poll_frame(context)).await
    {
        body.extend_from_slice(&frame.map_err(unreadable)?.into_data().unwrap_or_default());
    }
    body.truncate(bytes_max);
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    async fn get_from_server_that_says(text: &str) -> Result<(u16, String), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(text.as_bytes()).await.unwrap();
        };
        tokio::join!(get(&address, "/", 4), serve).0
    }

    #[tokio::test]
    async fn answers_are_taken_apart_and_nonsense_is_refused() {
        for (body, kept) in [("{}", "{}"), ("123456", "1234")] {
            let text = format!("HTTP/1.1 503 Service Unavailable\r\na: b\r\n\r\n{body}");
            let answer = get_from_server_that_says(&text).await;
            assert_eq!(answer, Ok((503, kept.to_owned())));
        }
        for text in [
            "",
            "HTTP/1.1 200 OK",
            "SSH-2.0\r\n\r\n",
            "HTTP/1.1 x\r\n\r\n",
        ] {
            let failure = get_from_server_that_says(text).await.unwrap_err();
            assert_eq!(failure.code, "BadAnswer", "{text:?}");
        }
    }
}
