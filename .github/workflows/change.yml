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
  # `all` has these steps too. Here they report early.
  lints:
    uses: ./.github/workflows/job.yml
    with:
      command: KEEP_GOING=1 .ci/run format scripts clippy

  all:
    uses: ./.github/workflows/job.yml
    with:
      command: .ci/run
      artifact: logs-and-screenshots
      keep: |
        target/librdkafka-logs
        target/screenshots
