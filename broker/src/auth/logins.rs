//! State that the logins of all connections share.

use highwater_config::BrokerConfig;
use highwater_security::failures::Failures;

use super::plain::PlainPasswords;
use super::provider::Provider;

#[derive(Debug)]
pub(crate) struct Logins {
    pub(crate) failures: Failures,
    pub(crate) plain: PlainPasswords,
    pub(crate) provider: Option<Provider>,
}

impl Logins {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            failures: Failures::default(),
            plain: PlainPasswords::new(),
            provider: Provider::new(&config.login.oidc),
        }
    }
}
