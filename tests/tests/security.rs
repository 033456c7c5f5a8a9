//! Encryption, identity and permissions, with brokers in this process. The modules share one binary, because linking is slow.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

#[path = "security/impostors.rs"]
mod impostors;
#[path = "security/login.rs"]
mod login;
#[path = "security/login_kafka.rs"]
mod login_kafka;
#[path = "security/rotation.rs"]
mod rotation;
#[path = "security/tls.rs"]
mod tls;
