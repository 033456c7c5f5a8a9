//! Who a caller is: certificates, passwords and the tokens of an identity provider; and the audit log. `api/login.rs` has the
//! steps of a login, `access` what a caller may do.

pub(crate) mod audit;
pub(crate) mod caller;
pub(crate) mod certificates;
pub(crate) mod https;
pub(crate) mod logins;
pub(crate) mod plain;
pub(crate) mod provider;
