//! Encryption, identity and permissions, with brokers in this process.

mod impostors;
mod login;
mod login_kafka;
mod rotation;
mod tls;
