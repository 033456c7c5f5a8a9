//! The checks against histories made by hand, histories of a model with one thing spoilt, and the
//! workload against real brokers.

mod by_hand;
mod copies;
mod coverage;
mod files;
mod groups;
mod model;
mod queues;
mod spoilt;
mod story;
mod tables;
mod transfers;
mod workload;
