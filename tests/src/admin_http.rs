//! Requests to the admin endpoint of a broker.

use std::io::{self, Read, Write};
use std::net::SocketAddr;

use crate::raw::RawClient;

/// Sends a GET request, and returns the status and the body.
///
/// # Panics
/// When there is no response.
pub async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let path = path.to_owned();
    let response = tokio::task::spawn_blocking(move || get_blocking(address, &path, "localhost"));
    response
        .await
        .expect("the response is HTTP")
        .expect("the broker answers")
}

/// Sends a GET request with this `Host` over a new connection, and returns the status and the body.
///
/// # Errors
/// If the connection fails, or there is no response within a minute.
///
/// # Panics
/// If the response is not HTTP.
pub fn get_blocking(address: SocketAddr, path: &str, host: &str) -> io::Result<(u16, String)> {
    let mut connection = RawClient::connect(address)?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes())?;
    let mut text = String::new();
    connection.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((status.expect("a status"), body.to_owned()))
}
