//! Converts errors of a schema registry to an exit status and a message.

use highwater_schemas::rest;

use crate::exit::{Exit, Failure};

/// A registry's error as the failure of a command.
pub fn refused(failure: rest::Failure) -> Failure {
    let (exit, code) = match failure.status() {
        401 | 403 => (Exit::Denied, "schema_denied"),
        404 => (Exit::NotFound, "schema_not_found"),
        409 => (Exit::Error, "schema_incompatible"),
        _ => (Exit::Error, "schema_failed"),
    };
    Failure::new(exit, code, failure.message)
}
