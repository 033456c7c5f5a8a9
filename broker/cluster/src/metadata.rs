//! The state that results from the metadata log, and what can be read from it.
//!
//! It changes only by applying a record, so every broker that has applied the same records has the same state. Nothing here
//! imports the controller.

pub mod authorizer;
pub mod broker_settings;
pub mod identities;
pub mod image;
pub mod image_changes;
pub mod locality;
pub mod partition_health;
pub mod quotas;
pub mod security;
pub mod throttles;
