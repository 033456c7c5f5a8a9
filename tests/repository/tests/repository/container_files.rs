//! The Dockerfile agrees with the rest of the repository. Tests that need a Docker Engine are in
//! `tests/external/containers`.

use std::path::Path;

use highwater_repository::{is_in_docker_context, read};

use crate::tree::{metadata, our_packages};

#[test]
fn the_dockerfile_uses_the_rust_version_that_the_workspace_requires() {
    let manifest = read("Cargo.toml");
    let (_, rest) = manifest.split_once("\nrust-version = \"").unwrap();
    let (version, _) = rest.split_once('"').unwrap();
    assert!(
        read("Dockerfile").contains(&format!("FROM rust:{version}-bookworm ")),
        "the Dockerfile does not start from Rust {version}"
    );
}

/// Cargo wants every member of the workspace with all its targets, also those that the image does not build.
#[test]
fn the_image_gets_every_crate_that_it_is_built_from() {
    for package in our_packages(&metadata()) {
        let targets = package["targets"].as_array().unwrap().iter();
        let sources = targets.map(|target| &target["src_path"]);
        for file in sources.chain([&package["manifest_path"]]) {
            let file = Path::new(file.as_str().unwrap());
            assert!(is_in_docker_context(file), "{}", file.display());
        }
    }
}

#[test]
fn dockerfile_base_images_name_no_registry_host() {
    for line in read("Dockerfile").lines() {
        if let Some(image) = line.strip_prefix("FROM ") {
            let image = image.split(' ').next().unwrap();
            assert!(!image.contains('/'), "{image}");
        }
    }
}
