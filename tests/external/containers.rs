//! The image and `docker-compose.yml`, as users run them, on a real Docker Engine.
//!
//! They are not part of a plain `cargo test`, because not every contributor has a Docker Engine:
//!
//! ```text
//! cargo test --test external containers::
//! ```
//!
//! builds the image and runs the tests. Without access to a registry, `.ci/containers` builds the base images of the
//! `Dockerfile` and then does the same. Each run uses its own names and loopback address, and removes everything that
//! it created.

mod cluster;
mod command;
mod compose;
mod image;
