//! Who is at the other end of a connection.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::ids::NodeId;
use crate::limits::USER_NAME_BYTES_MAX;

/// The name that stands for clients that have not logged in. No user has it.
pub const ANONYMOUS: &str = "ANONYMOUS";

/// Whether a user may have this name. It must be safe to print, and must not stand for other clients in a rule.
#[must_use]
pub fn is_user_name(name: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(char::is_control)
        && !matches!(name, ANONYMOUS | "*" | "admin.token")
}

/// An identity, written as Kafka writes it: `User:ANONYMOUS`, `User:alice`, `Node:3`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Principal {
    /// A client that has proved nothing.
    #[default]
    Anonymous,
    /// A client that has logged in, or shown a certificate.
    User(Arc<str>),
    /// A broker that has shown the certificate of this node.
    Node(NodeId),
}

/// A text is not a principal.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is not a principal: write User:NAME or Node:ID")]
pub struct InvalidPrincipal(String);

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => write!(f, "User:{ANONYMOUS}"),
            Self::User(name) => write!(f, "User:{name}"),
            Self::Node(node) => write!(f, "Node:{node}"),
        }
    }
}

impl FromStr for Principal {
    type Err = InvalidPrincipal;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let principal = match text.split_once(':') {
            Some(("User", ANONYMOUS)) => Some(Self::Anonymous),
            Some(("User", name)) if !name.is_empty() => Some(Self::User(name.into())),
            Some(("Node", id)) => id.parse().ok().map(|id| Self::Node(NodeId::new(id))),
            _ => None,
        };
        principal.ok_or_else(|| InvalidPrincipal(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_round_trip_through_text_and_malformed_ones_are_refused() {
        for text in ["User:ANONYMOUS", "User:alice", "User:a:b", "Node:3"] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        assert_eq!("User:ANONYMOUS".parse(), Ok(Principal::Anonymous));
        for text in ["", "alice", "User:", "user:alice", "Node:x", "Group:a"] {
            assert!(text.parse::<Principal>().is_err(), "{text}");
        }
    }
}
