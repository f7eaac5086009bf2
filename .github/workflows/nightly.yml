# `make nightly` has every check that the gate leaves out. `make extended` runs only on demand, on a quiet machine.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      only:
        description: The parts to run, such as "chaos soak"; all if empty

permissions:
  contents: read

jobs:
  # These runners have cgroup v2, so the part `cluster` is skipped. The job of that name in ci.yml covers it.
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: debian:12
      options: --privileged # the tests create network namespaces, and build and run the image
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: {persist-credentials: false, fetch-depth: 0} # several parts install earlier commits
      # The checkout belongs to the runner's user, so git refuses it to the container's root.
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: make nightly
        env: {ONLY: "${{ inputs.only }}"}
