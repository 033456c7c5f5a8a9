//! Finds what is wrong with a Highwater cluster, and says what to do.
#![forbid(unsafe_code)]
