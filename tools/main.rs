//! `highwater`: the broker, its tools, its benchmark and its demo in one binary.

// It has no code, and only selects the features of other crates.
#[cfg(feature = "shared-build")]
use highwater_features as _;

fn main() -> std::process::ExitCode {
    highwater_cli::main()
}
