# The checks that take too long for each change, or whose result changes without a commit.
name: nightly

on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Each run takes 9,600 seeds that no earlier run has tried. The seeds below 3,600 belong to the changes.
  simulation:
    strategy:
      fail-fast: false
      matrix:
        part: [0, 1, 2, 3]
    uses: ./.github/workflows/job.yml
    with:
      command: |
        first=$((3600 + (GITHUB_RUN_NUMBER * 4 + ${{ matrix.part }}) * 2400))
        SIMULATION_SEEDS=$first..$((first + 2400)) .ci/run simulation

  all-steps:
    uses: ./.github/workflows/job.yml
    with:
      # Without the recorded trees, no step counts as done.
      command: sed -i '/^#/!s/[^ ]*$/-/' .ci/results.txt && .ci/run --all
      minutes: 330

  fuzz:
    uses: ./.github/workflows/job.yml
    with:
      command: .ci/fuzz
      minutes: 180
      artifact: failing-inputs
      keep: tests/fuzz/artifacts

  advisories:
    uses: ./.github/workflows/job.yml
    with:
      command: .ci/advisories
