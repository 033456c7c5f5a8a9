//! Requests with the headers that a browser would send.

use highwater_tests::http;

/// Sends a request to `HOST:PORT`. Returns the status and the body.
pub(crate) fn request(
    address: &str,
    method: &str,
    path: &str,
    content_type: &str,
    body: &str,
) -> (u16, String) {
    let headers = [
        ("host", address),
        ("accept", "text/html"),
        ("content-type", content_type),
    ];
    let response = http::request(address, &format!("{method} {path}"), &headers, body).unwrap();
    (response.status, response.body)
}

/// Gets a page.
pub(crate) fn get(address: &str, path: &str) -> (u16, String) {
    request(address, "GET", path, "text/plain", "")
}
