//! The web console of a Highwater cluster.
#![forbid(unsafe_code)]
