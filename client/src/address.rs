//! Addresses of brokers, as people write them.

use std::io;
use std::net::Ipv6Addr;
use std::sync::Arc;

use highwater_protocol::limits::PORT_DEFAULT;
use highwater_protocol::variable::unquoted;
use thiserror::Error;

use crate::error::ConnectError;

const LACKS_TLS: &str = "it asks for TLS, but no trust file is set";

/// Reason why an address cannot be used.
#[derive(Debug, Clone, Error)]
#[error("the address {address:?} cannot be used: {problem}")]
pub struct AddressError {
    address: String,
    problem: &'static str,
}

impl From<AddressError> for ConnectError {
    fn from(AddressError { address, problem }: AddressError) -> Self {
        if problem == LACKS_TLS {
            let (address, reason) = (address.into(), problem.to_owned());
            return Self::Tls { address, reason };
        }
        Self::InvalidAddress { address }
    }
}

/// The addresses in a list, each as `HOST:PORT`. Commas, semicolons or spaces separate them. The port and the brackets
/// of an IPv6 address may be missing. A scheme, such as `PLAINTEXT://`, and a slash at the end are dropped.
///
/// # Errors
/// [`AddressError`], also for an empty list, and for a scheme such as `SSL://` unless the connection `has_tls`.
pub fn parse_list(
    list: &str,
    port_default: u16,
    has_tls: bool,
) -> Result<Vec<String>, AddressError> {
    let refused = |address: &str, problem| AddressError {
        address: address.to_owned(),
        problem,
    };
    // Before the list is split: a password may have separators.
    if let Some((_, rest)) = list.rsplit_once('@') {
        let problem = "a user and a password are not part of an address";
        return Err(refused(&format!("***@{rest}"), problem));
    }
    let is_separator = |c: char| matches!(c, ',' | ';') || c.is_whitespace();
    let items = unquoted(list).split(is_separator).map(unquoted);
    let mut addresses = Vec::new();
    for item in items.filter(|item| !item.is_empty()) {
        let address = parse(item, port_default, has_tls);
        addresses.push(address.map_err(|problem| refused(item, problem))?);
    }
    if addresses.is_empty() {
        return Err(refused(list, "it is empty"));
    }
    Ok(addresses)
}

fn parse(item: &str, port_default: u16, has_tls: bool) -> Result<String, &'static str> {
    let (scheme, rest) = item.split_once("://").unwrap_or(("", item));
    let scheme = scheme.to_ascii_lowercase();
    if !has_tls
        && ["ssl", "tls", "https"]
            .iter()
            .any(|word| scheme.contains(word))
    {
        return Err(LACKS_TLS);
    }
    let rest = rest.trim_end_matches('/');
    if rest.contains(['/', '?', '#']) {
        return Err("it has a path");
    }
    let (host, port) = split_port(rest);
    let is_number = host.bytes().all(|byte| byte.is_ascii_digit());
    if host.is_empty() || (is_number && port.is_none()) {
        return Err("it has no host");
    }
    let port = port.map_or(Ok(port_default), str::parse::<u16>);
    let port = port.map_err(|_| "its port is not a number up to 65535")?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let bare = bare.unwrap_or(host);
    let is_in_a_name = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    match bare.split_once('%') {
        // The resolver understands the name of an interface only without brackets.
        Some((_, zone)) if is_ipv6(bare) && zone.parse::<u32>().is_err() => {
            Ok(format!("{bare}:{port}"))
        }
        _ if is_ipv6(bare) => Ok(format!("[{bare}]:{port}")),
        _ if host.chars().all(is_in_a_name) => Ok(format!("{host}:{port}")),
        _ => Err("its host is neither a name nor an IP address"),
    }
}

/// In `::1:7171`, which is also an IPv6 address as a whole, the last part is the port.
fn split_port(address: &str) -> (&str, Option<&str>) {
    let Some((host, port)) = address.rsplit_once(':') else {
        return (address, None);
    };
    let has_port = is_ipv6(host) && port.parse::<u16>().is_ok();
    if !has_port && (address.ends_with(']') || is_ipv6(address)) {
        return (address, None);
    }
    (host, Some(port))
}

fn is_ipv6(host: &str) -> bool {
    let (address, zone) = host.split_once('%').unwrap_or((host, ""));
    address.parse::<Ipv6Addr>().is_ok() && !zone.contains(':')
}

/// For an address with one of the ports that Kafka's listeners usually have, such as 9092 or 29092: the same host with the
/// default port of Highwater's own protocol.
#[must_use]
pub fn instead_of_kafka(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let is_usual = (9092..=9099).contains(&(port.parse::<u16>().ok()? % 10_000));
    is_usual.then(|| format!("{host}:{PORT_DEFAULT}"))
}

/// A listener for Kafka's protocol closes the connection without saying why. The client does not try the default port by
/// itself: during a migration, the two ports of a host can belong to different clusters.
pub(crate) fn explain(mut error: ConnectError) -> ConnectError {
    use io::ErrorKind::{ConnectionReset, UnexpectedEof};
    if let ConnectError::Io { address, source } = &mut error
        && matches!(source.kind(), ConnectionReset | UnexpectedEof)
        && instead_of_kafka(address).is_some()
    {
        let text = format!("{source}, probably a listener for Kafka's protocol");
        *source = Arc::new(io::Error::new(source.kind(), text));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_forms_of_address_lists_are_parsed_and_normalized() {
        for (list, expected) in [
            ("localhost", "localhost:7171"),
            ("10.0.0.1", "10.0.0.1:7171"),
            ("my_broker.example.:1", "my_broker.example.:1"),
            ("http://h", "h:7171"),
            ("http://h:1/", "h:1"),
            ("PLAINTEXT://h:9092", "h:9092"),
            ("SASL_PLAINTEXT://a:1,tcp://b", "a:1 b:7171"),
            (" a:1, b:2 ,\r", "a:1 b:2"),
            ("a:1 b:2;c", "a:1 b:2 c:7171"),
            ("\"a:1,b:2\"", "a:1 b:2"),
            ("'a:1', 'b:2'", "a:1 b:2"),
            ("::1", "[::1]:7171"),
            ("[::1]", "[::1]:7171"),
            ("[::1]:1", "[::1]:1"),
            ("::1:7172", "[::1]:7172"),
            ("2001:db8::1", "[2001:db8::1]:7171"),
            ("2001:db8::1:ab", "[2001:db8::1:ab]:7171"),
            ("1:2:3:4:5:6:7:8", "[1:2:3:4:5:6:7:8]:7171"),
            ("http://[::1]:1/", "[::1]:1"),
            ("[fe80::1%2]:1", "[fe80::1%2]:1"),
            ("[fe80::1%eth0]", "fe80::1%eth0:7171"),
        ] {
            let parsed = parse_list(list, 7171, false).unwrap().join(" ");
            assert_eq!(parsed, expected, "{list}");
            let again = parse_list(&parsed, 1, false).unwrap().join(" ");
            assert_eq!(again, expected, "{list}");
        }
    }

    #[test]
    fn an_invalid_address_is_refused_with_the_reason() {
        for (list, words) in [
            (" , ", "empty"),
            ("7171", "no host"),
            (":7171", "no host"),
            ("http://", "no host"),
            ("h:", "port"),
            ("h:70000", "port"),
            ("h:1/topics", "path"),
            ("h:1:2", "neither"),
            ("${BROKER}:1", "neither"),
            ("[::1", "neither"),
            ("[h]:1", "neither"),
            ("ann:hunter,2@h:1", "\"***@h:1\""),
        ] {
            let error = parse_list(list, 7171, true).unwrap_err().to_string();
            assert!(error.contains(words), "{list}: {error}");
        }
    }

    #[test]
    fn an_address_with_a_tls_scheme_is_refused_if_tls_is_not_configured() {
        for list in ["SSL://h:1", "sasl_ssl://h:1", "https://h:1", "tls://h:1"] {
            assert_eq!(parse_list(list, 7171, true).unwrap(), ["h:1"]);
            let error = ConnectError::from(parse_list(list, 7171, false).unwrap_err());
            assert_eq!(error.code(), "TlsFailed");
        }
    }

    #[test]
    fn a_connect_error_on_a_port_such_as_9092_hints_that_it_may_be_a_kafka_listener() {
        for (address, is_kafka) in [("h:9092", true), ("[::1]:29093", true), ("h:7171", false)] {
            let error = explain(ConnectError::Io {
                address: address.into(),
                source: Arc::new(io::ErrorKind::UnexpectedEof.into()),
            });
            assert_eq!(error.to_string().contains("Kafka"), is_kafka, "{error}");
            assert!(error.is_retriable());
        }
        assert_eq!(instead_of_kafka("[::1]:9092").unwrap(), "[::1]:7171");
    }
}
