//! The settings of encryption and identity, typed.

use crate::broker::BrokerConfig;

/// Who gets in, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityConfig {
    /// `security.mode`; `None`: not set. [`BrokerConfig::security_mode`] is the mode in force.
    pub mode: Option<SecurityMode>,
}

/// How closed a broker is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityMode {
    /// Plain text, and everybody may do everything.
    Off,
    /// Plain text and TLS on the same ports. Clients that `On` would refuse are served, and counted.
    Permissive,
    /// TLS only, and only for those who prove who they are.
    On,
}

impl BrokerConfig {
    /// The mode in force.
    #[must_use]
    pub fn security_mode(&self) -> SecurityMode {
        self.security.mode.unwrap_or(SecurityMode::Off)
    }
}
