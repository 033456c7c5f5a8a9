//! Keeps other web sites from reading or using the console through a viewer's browser.

use std::net::IpAddr;

use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use highwater_security::hosts::AllowedHosts;

use crate::problem::Problem;

/// Nothing comes from elsewhere, and no script can turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The value of a header. One that is not text equals nothing that the console expects.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().unwrap_or("?"))
}

/// Refuses a name that an attacker's DNS has pointed at this machine. Browsers always send a host.
pub(crate) fn check_host(request: &Parts, hosts: &AllowedHosts) -> Result<(), Problem> {
    let in_headers = request.headers.get_all(header::HOST).iter();
    let in_headers = in_headers.map(|host| host.to_str().unwrap_or("?"));
    let mut named = in_headers.chain(request.uri.authority().map(Authority::as_str));
    if named.all(|host| hosts.contains(host)) {
        return Ok(());
    }
    let message = "The host name in the address is not a name of this console.";
    Err(Problem::new(StatusCode::FORBIDDEN, message)
        .hint("Use an IP address or localhost, or add the name to console.hosts."))
}

/// Refuses requests that another site has caused, except for links to pages. Programs send none of these headers.
pub(crate) fn check_origin(request: &Parts) -> Result<(), Problem> {
    let get = |name| text(&request.headers, name);
    let is_own = match (get("sec-fetch-site"), get("origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Browsers send Sec-Fetch-Site only with HTTPS or to this machine.
        (None, Some(origin)) => origin
            .split_once("://")
            .is_some_and(|(_, host)| Some(host) == get("host")),
        (None, None) => true,
    };
    let path = request.uri.path();
    let is_data =
        path.matches('/').count() > 2 && (path.ends_with("/records") || path.ends_with("/value"));
    let is_link = request.method == Method::GET
        && get("sec-fetch-mode") == Some("navigate")
        && get("sec-fetch-dest") == Some("document")
        && !is_data;
    if is_own || is_link {
        return Ok(());
    }
    let message = "The request comes from another web site.";
    Err(Problem::new(StatusCode::FORBIDDEN, message)
        .hint("A proxy in front of the console must keep the Host header."))
}

/// Whether a request to a loopback address shows no sign of a proxy, behind which anybody could be.
pub(crate) fn is_direct(request: &Parts) -> bool {
    let host = text(&request.headers, "host").unwrap_or("localhost");
    let is_loopback = host.parse::<Authority>().is_ok_and(|host| {
        let name = host.host().trim_matches(['[', ']']);
        name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    });
    let has = |name| request.headers.contains_key(name);
    is_loopback && !has("forwarded") && !has("x-forwarded-for")
}

/// Adds the headers of every response.
pub(crate) fn protect(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        // With no-referrer, browsers would send `Origin: null` with the console's own forms.
        ("referrer-policy", "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let caching = headers.entry(header::CACHE_CONTROL);
    caching.or_insert(HeaderValue::from_static("no-store"));
}
