# Everything that a change must pass.
name: change

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: change-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  # The gate has these too. Here they report early.
  lints:
    uses: ./.github/workflows/job.yml
    with:
      command: .ci/run format scripts clippy

  gate:
    uses: ./.github/workflows/job.yml
    with:
      command: .ci/run
