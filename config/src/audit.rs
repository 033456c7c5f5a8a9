//! The settings of the audit log, typed.

use std::path::PathBuf;

use crate::broker::Switch;

/// What is recorded about clients, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditConfig {
    /// `audit.file`; `None`: the lines go to the broker's log.
    pub file: Option<PathBuf>,
    /// `audit.required`
    pub is_required: Switch,
    /// `audit.all`
    pub records_all: Switch,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            file: None,
            is_required: Switch::Off,
            records_all: Switch::Off,
        }
    }
}
