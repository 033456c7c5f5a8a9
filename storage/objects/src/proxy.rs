//! Reaches a store through an HTTP proxy. No message repeats the proxy's URL, which may have a password.
//!
//! The proxy support of hyper-util 0.1, which reqwest uses, does less. Its tunnel has one error for 403 and 503, of which only the
//! second is worth a retry. Its `NO_PROXY` knows neither ports nor `*.example.com`.

use std::net::IpAddr;
use std::time::Duration;
use std::{fmt, io};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use url::Url;

use crate::Error;
use crate::credentials::variable;
use crate::http::Fault;
use crate::location::is_loopback;
use crate::stall::Watched;

/// For the response to CONNECT.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// The proxies for a store, each as `http://[USER:PASSWORD@]HOST[:PORT]`.
pub struct Proxy {
    /// For a store that is reached with HTTPS.
    pub for_https: Option<String>,
    /// For a store that is reached with plain HTTP.
    pub for_http: Option<String>,
    /// The hosts that are reached directly, as in `NO_PROXY`.
    pub bypass: String,
}

impl Proxy {
    /// `environment` for the usual variables, or else a URL. `NO_PROXY` applies to both.
    #[must_use]
    pub fn named(source: &str) -> Self {
        let in_any_case = |name: &str| variable(name).or_else(|| variable(&name.to_uppercase()));
        let url = |name: &str| match source {
            "environment" => in_any_case(name).or_else(|| in_any_case("all_proxy")),
            url => Some(url.to_owned()),
        };
        Self {
            for_https: url("https_proxy"),
            for_http: url("http_proxy"),
            bypass: in_any_case("no_proxy").unwrap_or_default(),
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

/// The checked proxy of one store.
pub(crate) struct Route {
    host: String,
    port: u16,
    /// The value of `Proxy-Authorization`.
    pub(crate) login: Option<String>,
    bypass: String,
    /// The only server to which plain HTTP is forwarded. A metadata service must see this machine, and its responses are secret.
    plain_endpoint: Option<Uri>,
}

impl Route {
    pub(crate) fn new(
        proxy: &Proxy,
        endpoint: Option<&str>,
        allow_http: bool,
    ) -> Result<Self, Error> {
        let plain_endpoint = endpoint
            .filter(|url| url.starts_with("http:"))
            .and_then(|url| url.parse::<Uri>().ok());
        let (text, name) = match plain_endpoint {
            Some(_) => (&proxy.for_http, "HTTP_PROXY"),
            None => (&proxy.for_https, "HTTPS_PROXY"),
        };
        let Some(text) = text else {
            return Err(Error::Invalid(format!(
                "no proxy: the environment lacks {name}"
            )));
        };
        // The variables often have only a host and a port.
        let scheme = if text.contains(':') && !text.contains("://") {
            "http://"
        } else {
            ""
        };
        let url = Url::parse(&format!("{scheme}{text}"))
            .ok()
            .filter(|url| url.scheme() == "http" && url.path() == "/");
        let url = url.ok_or_else(|| {
            Error::invalid("write the proxy as http://HOST[:PORT], or as `environment`")
        })?;
        let login = (!url.username().is_empty()).then(|| {
            let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let pair: Vec<u8> = percent_decode_str(&pair).collect();
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        let route = Self {
            host: url
                .host_str()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned(),
            port: url.port().unwrap_or(80),
            login,
            bypass: proxy.bypass.to_ascii_lowercase(),
            plain_endpoint,
        };
        let is_plain = route
            .plain_endpoint
            .as_ref()
            .is_some_and(|uri| route.carries(uri));
        if is_plain && !is_loopback(&url) && !allow_http {
            return Err(Error::invalid(
                "the endpoint is not encrypted and the proxy is not on loopback; use https://, or allow HTTP",
            ));
        }
        Ok(route)
    }

    /// Whether a request goes through the proxy.
    pub(crate) fn carries(&self, uri: &Uri) -> bool {
        let is_plain = uri.scheme_str() == Some("http");
        if is_plain && self.plain_endpoint.as_ref().and_then(Uri::authority) != uri.authority() {
            return false;
        }
        let host = uri.host().unwrap_or_default().to_ascii_lowercase();
        let port = uri.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        !self
            .bypass
            .split([',', ' '])
            .any(|entry| covers(entry, host.trim_matches(['[', ']']), port))
    }

    pub(crate) async fn connect(&self, time_limit: Duration) -> io::Result<Watched> {
        let socket = Watched::connect(&self.host, self.port, time_limit).await;
        socket.map_err(|error| io::Error::other(format!("cannot reach the proxy: {error}")))
    }

    /// A connection to the server of an `https` URI. The proxy sees only what TLS has encrypted.
    pub(crate) async fn tunnel(&self, uri: &Uri, time_limit: Duration) -> Result<Watched, Fault> {
        let target = format!(
            "{}:{}",
            uri.host().unwrap_or_default(),
            uri.port_u16().unwrap_or(443)
        );
        let login = match &self.login {
            Some(login) => format!("Proxy-Authorization: {login}\r\n"),
            None => String::new(),
        };
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
        let mut socket = self.connect(time_limit).await?;
        socket.write_all(request.as_bytes()).await?;
        let status = read_status(&mut socket).await;
        let status = status.map_err(|error| format!("the proxy gives no valid answer: {error}"))?;
        let rejection = format!("the proxy refuses a connection to {target} with status {status}");
        match status {
            200..=299 => Ok(socket),
            408 | 429 | 500..=599 => Err(rejection.into()),
            // Tinyproxy answers a wrong password with 401.
            401 | 407 => {
                Err(Error::Failed(format!("{rejection}; check its user and password")).into())
            }
            _ => Err(Error::Failed(rejection).into()),
        }
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route").finish_non_exhaustive()
    }
}

/// Reads byte by byte, because what follows the head belongs to TLS.
async fn read_status(socket: &mut Watched) -> io::Result<u16> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == HEAD_BYTES_MAX {
            return Err(io::Error::other("it is too long"));
        }
        head.push(socket.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|rest| rest.split_whitespace().nth(1)?.parse::<u16>().ok());
    status.ok_or_else(|| io::Error::other("it is not HTTP"))
}

/// Whether an entry of `NO_PROXY` means this server. Names are not resolved.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let entry = entry
        .strip_suffix(&format!(":{port}"))
        .unwrap_or(entry)
        .trim_matches(['[', ']']);
    if entry == "*" {
        return true;
    }
    if let Ok(address) = host.parse::<IpAddr>() {
        return is_in_network(address, entry).unwrap_or(false);
    }
    let domain = entry.trim_start_matches(['*', '.']);
    !domain.is_empty() && (host == domain || host.ends_with(&format!(".{domain}")))
}

/// `None` unless `network` is `ADDRESS[/BITS]` of the same family.
fn is_in_network(address: IpAddr, network: &str) -> Option<bool> {
    let Some((base, bits)) = network.split_once('/') else {
        return Some(network.parse::<IpAddr>().ok()? == address);
    };
    let shared_bits = match (address, base.parse::<IpAddr>().ok()?) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(shared_bits >= bits.parse::<u32>().ok()?)
}
