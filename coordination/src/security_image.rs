//! The part of the cluster's state that says who is known and who may do what.

/// Users, tokens and rules. Cheap to clone: every table is shared between clones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityImage {}
