//! Programs that were written for earlier releases compile and run.
//!
//! The folder of a release has its examples as they were published. Never adapt them to a change: adapt the change.
// Programs that expect a broker at a fixed address are only compiled.
#![allow(dead_code, deprecated)]

mod restored;
mod wire;

#[allow(clippy::all, clippy::pedantic)] // Frozen.
#[path = "releases/07874dc"]
mod release_07874dc {
    mod documentation;
    mod first_steps;
}

#[allow(clippy::all, clippy::pedantic)] // Frozen.
#[path = "releases/52977083"]
mod release_52977083 {
    mod documentation;
    mod examples;
    mod readme;
}

#[allow(clippy::all, clippy::pedantic)] // Frozen.
#[path = "releases/56071dce"]
mod release_56071dce {
    mod documentation;
    mod examples;
}
