# What every change must pass. CONTRIBUTING.md describes all workflows, under "Hosted CI".
name: Change

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: change-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

# In a container, the checkout belongs to another user than root, and Git would refuse to read it.
env:
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  check-and-test:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # Tests mount file systems, and keep their files in /dev/shm. An init process reaps what they kill.
      options: --init --privileged --shm-size 8g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          # Pull requests read the cache of `main`. Their own would push it out.
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - uses: ./.github/actions/languages
      - run: make ci
