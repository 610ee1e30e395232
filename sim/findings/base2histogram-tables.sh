#!/usr/bin/env bash
# The first histogram of base2histogram, which openraft 0.10.0-alpha.37 creates in each node, takes 25 MiB of memory.
#
# Version:  base2histogram 0.2.3 (crates.io), on which openraft 0.10.0-alpha.37 depends.
# Expected: a histogram with the default width of 3 bits has 252 buckets, so a few KiB.
# Seen:     the first one computes the tables of all 16 widths and keeps them. openraft creates it also without its
#           feature `runtime-stats`, which alone reads it.
# Remedy:   replace the crate by one that discards samples, with `[patch.crates-io]`.
#
# Needs Linux and cargo. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
cat >Cargo.toml <<'TOML'
[package]
name = "trial"
edition = "2021"

[dependencies]
base2histogram = "=0.2.3"
TOML
cat >src/main.rs <<'RUST'
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

fn main() {
    let before = resident_kib();
    let mut histogram = base2histogram::Histogram::<()>::new();
    histogram.record(1);
    let first = resident_kib();
    let second = base2histogram::Histogram::<()>::new();
    let after = resident_kib();
    println!("first histogram: {} KiB, second: {} KiB", first - before, after - first);
    println!("{} sample, {} in the second", histogram.total(), second.total());
    assert!(first - before > 20_000 && after - first < 1_000, "the behaviour has changed");
}
RUST
cargo run --quiet
