//! Tells the binary which Cargo profile it was built with: a benchmark of the wrong build misleads.

use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // target/PROFILE/build/PACKAGE/HASH/out; Cargo's own variable only knows `debug` and `release`.
    let out_dir = std::env::var("OUT_DIR").unwrap_or_default();
    let profile = Path::new(&out_dir).ancestors().nth(4);
    let profile = profile.and_then(Path::file_name).unwrap_or_default();
    println!(
        "cargo::rustc-env=HIGHWATER_PROFILE={}",
        profile.to_string_lossy()
    );
}
