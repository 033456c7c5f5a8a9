# Builds and tests the files of a release for a tag vVERSION. It publishes nothing (docs/internals/RELEASING.md).
name: release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  suites:
    uses: ./.github/workflows/nightly.yml

  gate:
    uses: ./.github/workflows/job.yml
    with:
      command: |
        grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml || { echo "Cargo.toml is not $GITHUB_REF_NAME" >&2; exit 1; }
        .ci/run

  files:
    needs: [gate, suites]
    uses: ./.github/workflows/job.yml
    with:
      # The folder gets the name that is uploaded only after its tests have passed.
      command: |
        cargo fetch --locked
        .ci/install images images-aarch64
        .ci/with-qemu packaging/release target/untested
        RELEASE=target/untested .ci/packages
        RELEASE=target/untested .ci/arm
        mv target/untested target/tested
      minutes: 150
      artifact: highwater-${{ github.ref_name }}
      keep: target/tested
