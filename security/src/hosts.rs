//! The host names under which the admin endpoint and the console accept requests.
//!
//! This prevents DNS rebinding: a web page can make its own host name resolve to 127.0.0.1 and then
//! read the responses of any service there. The browser sends that name in `Host`, so the endpoint
//! rejects names that are not the broker's. IP addresses need no check: a page whose host is an
//! address of this machine was served by this machine.
//!
//! Containers and services have short names that the broker does not know. Names without a dot are
//! therefore allowed, unless the endpoint listens on a loopback address: no public page has such a
//! name, and an attacker who can define names in the private network reaches the endpoint directly.

use std::net::IpAddr;

/// The host names of a server.
#[derive(Debug)]
pub struct AllowedHosts {
    names: Vec<String>,
    is_loopback: bool,
}

impl AllowedHosts {
    /// `names` are the configured names; the server listens on `address`.
    #[must_use]
    pub fn new(names: Vec<String>, address: IpAddr) -> Self {
        Self {
            names,
            is_loopback: address.is_loopback(),
        }
    }

    /// Whether the value of a `Host` header, with or without a port, is allowed.
    #[must_use]
    pub fn contains(&self, host: &str) -> bool {
        let name = match host.strip_prefix('[') {
            // An IPv6 address is enclosed in brackets because it contains colons.
            Some(rest) => rest.split(']').next().unwrap_or_default(),
            None => host.split(':').next().unwrap_or_default(),
        };
        let name = name.strip_suffix('.').unwrap_or(name);
        name.parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || (!self.is_loopback && !name.is_empty() && !name.contains('.'))
            || self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_header_must_be_an_ip_address_or_a_name_of_this_broker() {
        let mut names = AllowedHosts {
            names: vec!["broker1".to_owned(), "hw.example".to_owned()],
            is_loopback: true,
        };
        for own in [
            "localhost",
            "LocalHost:7180",
            "127.0.0.1:7180",
            "10.1.2.3",
            "[::1]:7180",
            "[fe80::1]",
            "broker1:7180",
            "HW.example.",
        ] {
            assert!(names.contains(own), "{own}");
        }
        for foreign in [
            "",
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:7180",
            "broker1.evil.example",
            "xbroker1",
            "[evil.example]",
            "broker1@evil.example",
        ] {
            assert!(!names.contains(foreign), "{foreign}");
        }
        names.is_loopback = false;
        assert!(names.contains("highwater:7180"), "the name of a container");
        for foreign in ["", "evil.example", "evil.example.", "[evil.example]"] {
            assert!(!names.contains(foreign), "{foreign}");
        }
    }
}
