# The suites that take too long for each change, or whose result changes without a commit. A release needs them too.
name: nightly

on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        suite: [
          simulation, elections, mutants, faults, limits, secured, sweep, cuts, volumes, verbs, absences, scale,
          kafka, librdkafka, pipelines, kafka-comparison, schemas, browser, monitoring, buckets, rust-projects, portable,
          containers, dockerfile, packages, arm, rolling-upgrade, semver-checks, cargo-install, fuzz, advisories,
        ]
    uses: ./.github/workflows/job.yml
    with:
      # Each run takes seeds that no earlier run of its workflow has tried.
      command: |
        seeds() { echo "$((GITHUB_RUN_NUMBER * $1))..$(((GITHUB_RUN_NUMBER + 1) * $1))"; }
        SIMULATION_SEEDS=$(seeds 9600) ELECTION_SEEDS=$(seeds 2000) PROPTEST_RNG_SEED=$GITHUB_RUN_NUMBER .ci/run ${{ matrix.suite }}
      minutes: 330
      artifact: ${{ matrix.suite }}
      keep: |
        target/librdkafka-logs
        target/screenshots
        tests/fuzz/artifacts
