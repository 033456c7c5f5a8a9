//! `host:port` as people write it.

use std::net::Ipv6Addr;

use thiserror::Error;

/// Why a text is not an address.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AddressError {
    /// No port.
    #[error("the port is missing; write host:port")]
    PortMissing,
    /// Not a number up to 65535.
    #[error("{port:?} is not a port")]
    Port {
        /// As written.
        port: String,
    },
    /// Port 0 where one must be chosen.
    #[error("port 0 makes no sense here")]
    PortZero,
    /// No host.
    #[error("the host is missing; write 127.0.0.1:port, or 0.0.0.0:port to listen everywhere")]
    HostMissing,
    /// A character that no host name has.
    #[error("{host:?} is not a host name")]
    Host {
        /// As written.
        host: String,
    },
    /// The name of a listener that is empty, too long, or has other characters.
    #[error("{name:?} is not the name of a listener: 1 to 64 letters, digits, `.`, `-` and `_`")]
    ListenerName {
        /// As written.
        name: String,
    },
    /// An IPv6 address without brackets.
    #[error("an IPv6 address needs brackets: [{host}]:port")]
    Brackets {
        /// As written.
        host: String,
    },
}

/// Checks `host:port` and returns it in its plain form. A `plaintext://` in front, as other products
/// write it, is dropped.
pub(crate) fn parse(text: &str, port_zero: bool) -> Result<String, AddressError> {
    const SCHEME: &str = "plaintext://";
    let text = match text.get(..SCHEME.len()) {
        Some(start) if start.eq_ignore_ascii_case(SCHEME) => &text[SCHEME.len()..],
        _ => text,
    };
    let (host, port) = text.rsplit_once(':').ok_or(AddressError::PortMissing)?;
    if host.is_empty() {
        return Err(AddressError::HostMissing);
    }
    check_host(host)?;
    let is_digits = port.bytes().all(|b| b.is_ascii_digit());
    let Some(number) = port.parse::<u16>().ok().filter(|_| is_digits) else {
        let port = port.to_owned();
        return Err(AddressError::Port { port });
    };
    if number == 0 && !port_zero {
        return Err(AddressError::PortZero);
    }
    Ok(format!("{host}:{number}"))
}

/// Checks `name://host:port`, and returns it in its plain form. Without a name it gets `default_name`.
pub(crate) fn parse_listener(
    text: &str,
    default_name: &str,
    port_zero: bool,
) -> Result<String, AddressError> {
    let (name, address) = text.split_once("://").unwrap_or((default_name, text));
    if name.is_empty() || name.len() > 64 || !name.chars().all(is_name_character) {
        let name = name.to_owned();
        return Err(AddressError::ListenerName { name });
    }
    Ok(format!("{name}://{}", parse(address, port_zero)?))
}

/// Checks the name or address of a host, without a port.
pub(crate) fn parse_host(text: &str) -> Result<String, AddressError> {
    check_host(text)?;
    Ok(text.to_owned())
}

/// The host of an address that was checked, without brackets.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')
}

fn check_host(host: &str) -> Result<(), AddressError> {
    let is_valid = if let Some(inner) = host.strip_prefix('[') {
        let address = inner.strip_suffix(']');
        address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
    } else if host.contains(':') {
        let host = host.to_owned();
        return Err(AddressError::Brackets { host });
    } else {
        host.len() <= 253 && host.chars().all(is_name_character)
    };
    if !is_valid {
        let host = host.to_owned();
        return Err(AddressError::Host { host });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_addresses_are_parsed_and_malformed_ones_are_refused() {
        for good in [
            "127.0.0.1:7171",
            "localhost:1",
            "[::1]:80",
            "broker-0.highwater:7171",
        ] {
            assert_eq!(parse(good, false).as_deref(), Ok(good));
        }
        let with_scheme = parse("PLAINTEXT://0.0.0.0:9092", false);
        assert_eq!(with_scheme.as_deref(), Ok("0.0.0.0:9092"));
        assert_eq!(parse("a:0", true).as_deref(), Ok("a:0"));
        assert_eq!(parse("a:0", false), Err(AddressError::PortZero));
        assert_eq!(parse("7171", false), Err(AddressError::PortMissing));
        assert_eq!(parse(":7171", false), Err(AddressError::HostMissing));
        let bare = parse("::1:7171", false);
        assert!(matches!(bare, Err(AddressError::Brackets { .. })));
        for bad in [
            "a:65536",
            "a:-1",
            "a:+1",
            "a:",
            "a b:1",
            "http://a:1",
            "[::g]:1",
            "ä:1",
            "a/:1",
        ] {
            assert!(parse(bad, true).is_err(), "{bad:?}");
        }
        let listener = |text| parse_listener(text, "kafka", false);
        assert_eq!(listener("a:1").as_deref(), Ok("kafka://a:1"));
        assert_eq!(listener("OUTSIDE://a:1").as_deref(), Ok("OUTSIDE://a:1"));
        assert!(listener("://a:1").is_err() && listener("a b://a:1").is_err());
        assert_eq!(host("[::1]:80"), "::1");
        assert_eq!(host("localhost:1"), "localhost");
    }
}
