//! `GET /`: a page for somebody who has opened the admin port in a browser and is looking for the console.

use std::net::SocketAddr;

use axum::http::{HeaderMap, header};
use axum::response::Html;

use super::routes::AppState;

pub(super) async fn page(app: AppState, headers: HeaderMap) -> Html<String> {
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok());
    let console = match app.backend.console().and_then(|at| url(at, host)) {
        Some(url) => format!("The console is at <a href=\"{url}\">{url}</a>."),
        None => "This broker has no console; <code>highwater console</code> starts one.".to_owned(),
    };
    Html(format!(
        "<!DOCTYPE html><html lang=\"en\"><meta charset=\"utf-8\"><title>Highwater</title>\
         <p>This is the admin endpoint of a Highwater broker: <a href=\"/readyz\">/readyz</a>, \
         <a href=\"/metrics\">/metrics</a>, <a href=\"/openapi.json\">/openapi.json</a>.<p>{console}</html>\n"
    ))
}

/// A console on a wildcard address is reached under the host of the request. The result needs no escaping.
fn url(console: &str, host: Option<&str>) -> Option<String> {
    let address = match console.parse::<SocketAddr>() {
        Ok(at) if at.ip().is_unspecified() => {
            let host = host?;
            let with_port = host.rsplit_once(':').filter(|_| !host.ends_with(']'));
            format!("{}:{}", with_port.map_or(host, |(name, _)| name), at.port())
        }
        _ => console.to_owned(),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    let is_safe = address.chars().all(is_plain);
    is_safe.then(|| format!("http://{address}/"))
}

#[cfg(test)]
mod tests {
    use super::url;

    #[test]
    fn the_console_url_uses_the_host_header_if_the_listen_address_is_a_wildcard() {
        for (console, host, link) in [
            ("127.0.0.1:7170", "db1:7180", Some("http://127.0.0.1:7170/")),
            ("0.0.0.0:7170", "db1:7180", Some("http://db1:7170/")),
            ("[::]:7170", "[::1]", Some("http://[::1]:7170/")),
            ("0.0.0.0:7170", "\"><script>:1", None),
        ] {
            assert_eq!(url(console, Some(host)).as_deref(), link);
        }
    }
}
