//! Who makes a request.

use std::sync::Arc;

use highwater_protocol::principal::Principal;

/// What the other end of a connection has proved about itself. The default has proved nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    /// Who it is.
    pub(crate) principal: Principal,
    /// The groups that its identity provider names, without the `Group:` of the rules.
    pub(crate) groups: Vec<Arc<str>>,
    /// It has shown this broker's `admin.token`.
    pub(crate) is_local_administrator: bool,
}
