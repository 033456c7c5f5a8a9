//! The settings of the web console.

use std::path::PathBuf;

/// `console.*`. The command `highwater broker` opens the console; a broker that is started as a library has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// `console.listen`; `None`: there is no console.
    pub listen: Option<String>,
    /// `console.allow`; `None`: it follows from the address and from `security.mode`.
    pub allow: Option<ConsoleAllow>,
    /// `console.hosts`: names besides its own under which browsers may reach it.
    pub hosts: Vec<String>,
    /// `console.trust.file`; `None`: the authorities of the nodes.
    pub trust: Option<PathBuf>,
    /// `console.registry.url`; `None`: the cluster's own registry.
    pub registry_url: Option<String>,
}

/// The most that viewers of the console may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleAllow {
    /// See the state of the cluster.
    Overview,
    /// Also read records.
    Records,
    /// Also change things.
    Changes,
}
