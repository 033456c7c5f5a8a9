//! Requests to admin endpoints, with failures in the words of the command line.

use std::error::Error;
use std::time::Duration;

use highwater_objects::Http;
use hyper::header::CONNECTION;
use hyper::{Request, Uri};

use crate::exit::{Exit, Failure};

/// Sends one request to `host:port` over a new connection. Returns the status, and the body up to `bytes_max`.
pub async fn get(address: &str, path: &str, bytes_max: usize) -> Result<(u16, String), Failure> {
    let failed = |error: &dyn Error| {
        let message = format!("cannot ask {address}: {error}");
        Failure::new(Exit::Error, "ConnectFailed", message)
            .hint("is a broker running there, with its admin endpoint on?")
    };
    let uri = Uri::builder().scheme("http").authority(address);
    let request = uri
        .path_and_query(path)
        .build()
        .and_then(|uri| Request::get(uri).header(CONNECTION, "close").body(()))
        .map_err(|error| failed(&error))?;
    // A time limit is up to the caller.
    let http = Http::with_tls(None, Duration::MAX);
    let response = http.send_once(request, bytes_max).await;
    let (status, body) = response.map_err(|fault| match fault.source() {
        _ if !fault.is::<hyper::Error>() => failed(&*fault),
        Some(cause) if cause.is::<std::io::Error>() => failed(cause),
        _ => {
            let message = format!("{address} does not respond with HTTP");
            Failure::new(Exit::Error, "BadAnswer", message)
        }
    })?;
    Ok((status.as_u16(), String::from_utf8_lossy(&body).into_owned()))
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
    async fn http_responses_are_parsed_and_malformed_ones_are_refused() {
        for (body, kept) in [("{}", "{}"), ("123456", "1234")] {
            let text = format!("HTTP/1.1 503 Service Unavailable\r\na: b\r\n\r\n{body}");
            let response = get_from_server_that_says(&text).await;
            assert_eq!(response, Ok((503, kept.to_owned())));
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
