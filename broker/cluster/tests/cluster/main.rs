//! The decisions of controllers, leaders and followers, through the public interface.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod planners;
mod replication;
mod scenarios;
