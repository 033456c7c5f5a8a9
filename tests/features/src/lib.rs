//! No code: the manifest gives the tests of every crate the same features of their dependencies.
#![forbid(unsafe_code)]
