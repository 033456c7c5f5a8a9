# The machine of every job: root on Debian 12, with Rust and a Docker Engine. The other workflows only name a command.
# These workflows pass actionlint, and have not run on a host yet (docs/internals/TESTING.md#hosted-ci).
name: job

on:
  workflow_call:
    inputs:
      command:
        description: Shell commands, which run in the root of the checkout
        type: string
        required: true
      minutes:
        description: The time limit
        type: number
        default: 90
      artifact:
        description: The name under which the files of `keep` are uploaded
        type: string
        default: ''
      keep:
        description: The files to upload, also after a failure
        type: string
        default: ''

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      # The image that the Dockerfile compiles in.
      image: rust:1.100-bookworm
      # Tests create network namespaces, mount loop devices and start containers.
      options: --privileged --init --cgroupns host --volume /dev:/dev --volume /var/lib/docker
    env:
      DOCKER_HOST: unix:///run/highwater-docker.sock
      MAINTAINER: ${{ vars.MAINTAINER }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The last release is built from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/hosted
      # .ci/install takes Helm and two S3 servers from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the command
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -euo pipefail -c "$COMMAND"
      - if: ${{ !cancelled() && inputs.artifact != '' }}
        uses: actions/upload-artifact@v4
        with:
          name: ${{ inputs.artifact }}
          path: ${{ inputs.keep }}
          if-no-files-found: ignore
