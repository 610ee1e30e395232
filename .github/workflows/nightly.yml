# What takes too long for a change, or can fail without one. CONTRIBUTING.md describes all workflows, under "Hosted CI".
name: Nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

# In a container, the checkout belongs to another user than root, and Git would refuse to read it.
env:
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  long-tests:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # Tests make networks and boot systems, and keep their files in /dev/shm. An init process reaps what they kill.
      options: --init --privileged --shm-size 8g
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          cache-on-failure: true
      - uses: ./.github/actions/languages
      - run: make --keep-going test-long worlds short-drills

  worlds:
    strategy:
      fail-fast: false
      matrix:
        world: [faults, logouts, drills, one-region, two-regions, new-region, database-failovers, operators, losses, one-address, guarantees]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          # All kinds use the same build.
          save-if: ${{ matrix.world == 'faults' }}
      # Each night has a hundred seeds that no earlier night had.
      - run: make sim-campaign WORLD="$WORLD" SEEDS="${GITHUB_RUN_NUMBER}00..${GITHUB_RUN_NUMBER}99"
        env:
          WORLD: ${{ matrix.world }}

  advisories:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          cache-targets: false # it builds only cargo-deny
      - run: make advisories
