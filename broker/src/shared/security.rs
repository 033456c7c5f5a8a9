//! The mode of security, what logins are checked with, and the audit log.

use std::sync::Arc;

use highwater_config::SecurityMode;

use crate::auth::audit::Audit;
use crate::auth::certificates::Certificates;
use crate::auth::logins::Logins;

/// See the module.
#[derive(Debug)]
pub(crate) struct Security {
    pub(crate) mode: SecurityMode,
    /// `None` if security is off.
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) logins: Logins,
    pub(crate) audit: Audit,
}
