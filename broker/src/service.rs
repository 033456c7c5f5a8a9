//! What the broker does for its clients, whichever protocol they speak.
//!
//! A protocol decodes a request, calls a function here with typed parameters, and encodes the result. Nothing here knows a frame,
//! a connection or a protocol. Where the clients of two protocols need different behaviour, that is a parameter.

pub(crate) mod acknowledgement;
pub(crate) mod cluster_client;
pub(crate) mod controller;
pub(crate) mod coordinators;
pub(crate) mod decisions;
pub(crate) mod eventual;
pub(crate) mod fetch;
pub(crate) mod own_registry;
pub(crate) mod produce;
pub(crate) mod schemas;
pub(crate) mod time_slice;
pub(crate) mod topics;
pub(crate) mod transactions;
