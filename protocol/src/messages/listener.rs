//! Where a broker listens. A broker registers all of its listeners; clients are told the addresses of the
//! listener through which they came.

use crate::codec::{wire_enum, wire_struct};

wire_enum! {
    /// The protection of a listener's connections.
    pub enum ListenerSecurity {
        /// Neither encrypted nor authenticated.
        Plaintext = 0,
        /// Only TLS.
        Tls = 1,
        /// TLS and plain text, told apart by the first byte.
        Either = 2,
        /// Only TLS, and only with the certificate of a node.
        MutualTls = 3,
    }
}

wire_struct! {
    /// A listener of a broker.
    pub struct Listener {
        /// The name, which is the same on all brokers, and unique on each.
        pub name: String;
        /// Host name or address.
        pub host: String;
        /// TCP port.
        pub port: u16;
        /// The protection of its connections.
        pub security: ListenerSecurity;
    }
}

impl Listener {
    /// Name of the listener for clients, which every broker has. Other brokers connect to it too, unless there is
    /// one for them.
    pub const CLIENTS: &'static str = "clients";

    /// Name of the listener for other brokers, which a broker has unless its security is off.
    pub const BROKERS: &'static str = "brokers";

    /// The listener for clients, without encryption and authentication.
    #[must_use]
    pub fn for_clients(host: impl Into<String>, port: u16) -> Self {
        Self {
            name: Self::CLIENTS.to_owned(),
            host: host.into(),
            port,
            security: ListenerSecurity::Plaintext,
        }
    }
}
